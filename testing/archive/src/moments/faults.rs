//! Kills leaders and writers, and breaks the network to the bucket.

use std::thread::sleep;

use support::cluster;
use support::failure::Outcome;
use support::member::{Member, WAIT};
use support::s3::{Fault, Relay};

use crate::folder::INTERVAL;
use crate::writers;

/// Injects each fault once. Every fault is over when this returns.
pub fn round(members: &mut [Member], relay: &Relay) -> Outcome {
    hit_uploads(relay, Fault::CutUploads { every: 1 }, 2)?;
    // From here on, uploads also break off while members die and take over.
    relay.set(Some(Fault::CutUploads { every: 3 }))?;
    let leader = cluster::leader(members)?;
    members[leader].kill();
    cluster::leader(members)?;
    restart(&mut members[leader])?;

    let writer = writers::writer(members)?;
    members[writer].kill();
    writers::writer(members)?;
    restart(&mut members[writer])?;

    hit_uploads(relay, Fault::LoseAnswers, 2)?;
    for fault in [Fault::Hang, Fault::Refuse] {
        relay.set(Some(fault))?;
        sleep(INTERVAL * 3);
    }
    relay.set(None)
}

fn hit_uploads(relay: &Relay, fault: Fault, count: u64) -> Outcome {
    let goal = relay.cut_uploads() + count;
    relay.set(Some(fault))?;
    WAIT.until_true(&format!("{fault:?} hits {count} uploads"), || Ok(relay.cut_uploads() >= goal))
}

fn restart(member: &mut Member) -> Outcome {
    member.start()?;
    member.wait_until_ready()
}
