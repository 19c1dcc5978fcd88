//! The state of the links between members, and when a leader hands over to a better connected member.
//!
//! Once per heartbeat, each member sends every peer a [`Report`] on all its links. So a leader also knows the links
//! between its followers, and [`Links::successor`] can compare them with its own. Only the leader decides, and an
//! ordinary election follows, so a wrong report can cost a hand-over but no data.
//!
//! A link is judged by whether it answers and by the packets that TCP sends again, never by its delay. Load and distance
//! cause delay, too, and the load would follow the leadership to the next member.
//!
//! etcd sends no reports. No member can show that it reaches a member of etcd, so a leader that reaches one stays.
//!
//! All limits are multiples of the election timeout. Times are readings of the member's own clock.

mod link;
mod report;
mod successor;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{NodeId, Term};

use link::Link;
pub use report::{Packets, Report};
use successor::{Attempts, Leadership};
pub use successor::{HandOver, Peer, Reason};

/// An announcement counts for this many election timeouts. Followers have given up on a silent leader by then.
const RECENT_TIMEOUTS: u32 = 5;

/// What a member says about itself in its report.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    /// The last term in which this process was a candidate, or zero.
    pub term_sought: Term,
    /// Whether the member could take over as the leader at once.
    pub can_lead: bool,
}

/// One member's links to its peers.
#[derive(Debug)]
pub struct Links {
    me: NodeId,
    timeout: Duration,
    links: BTreeMap<NodeId, Link>,
    leadership: Option<Leadership>,
    attempts: Attempts,
}

impl Links {
    pub fn new(me: NodeId, election_timeout: Duration) -> Links {
        Links {
            me,
            timeout: election_timeout,
            links: BTreeMap::new(),
            leadership: None,
            attempts: Attempts::default(),
        }
    }

    /// Sets the peers, each with the packets sent to it since the last call. Call this once per heartbeat.
    pub fn tick(&mut self, now: Duration, peers: impl IntoIterator<Item = (NodeId, Packets)>) {
        let mut before = std::mem::take(&mut self.links);
        for (id, packets) in peers {
            let mut link = before.remove(&id).unwrap_or_else(|| Link::new(self.timeout));
            link.tick(now, packets);
            self.links.insert(id, link);
        }
    }

    /// Returns the peers of the last tick.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.links.keys().copied()
    }

    /// Returns the report for all peers.
    pub fn report(&self, now: Duration, standing: Standing) -> Report {
        Report {
            sent_at_millis: report::millis(now),
            term_sought: standing.term_sought.0,
            can_lead: standing.can_lead,
            views: self.links.iter().map(|(id, link)| link.view(*id, now)).collect(),
        }
    }

    /// Records a peer's report. Ignores a sender that was no peer at the last tick.
    pub fn receive(&mut self, now: Duration, from: NodeId, report: Report) {
        if let Some(link) = self.links.get_mut(&from) {
            link.receive(now, self.me, report);
        }
    }

    /// Returns whether `leader` has recently announced `term` as its own. Such a leader appends a proposal that names a
    /// term only in that term, and never forwards it. A process that restarts cannot lead the same term again, so the
    /// announcement cannot pass to another release.
    pub fn has_announced(&self, now: Duration, leader: NodeId, term: Term) -> bool {
        let is_recent = |link: &Link| now - link.heard <= self.timeout * RECENT_TIMEOUTS;
        self.links.get(&leader).is_some_and(|link| link.term_sought() == term && is_recent(link))
    }

    /// Returns whether `peer` has reported that it cannot lead. A member of etcd never does.
    pub fn is_unfit(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.report.is_some() && !link.is_peer_fit())
    }

    /// Returns whether a report of `peer` has arrived after `time`.
    pub fn is_heard_after(&self, peer: NodeId, time: Duration) -> bool {
        self.links.get(&peer).is_some_and(|link| link.heard > time)
    }
}
