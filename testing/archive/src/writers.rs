//! Which member writes the archive: takeovers, a lone member among Go's, and the way back to Go's etcd.

use support::cluster;
use support::failure::{Outcome, ensure};
use support::member::{Member, WAIT};
use support::s3::{Fault, Kind, Relay};

use crate::Scenario;
use crate::client::{Client, State};
use crate::folder::{Folder, INTERVAL, to_revision};
use crate::site::{self, Site};

pub const SCENARIOS: &[Scenario] =
    &[("takeover", takeover), ("lone-member", lone_member), ("way-back", way_back)];

fn is_writer(member: &Member) -> bool {
    member.pid().is_some() && member.metric("kelson_archive_is_writer", &[]).is_ok_and(|value| value > 0.0)
}

/// Waits until a running member writes the archive, and returns its position.
pub fn writer(members: &[Member]) -> Outcome<usize> {
    WAIT.every(INTERVAL / 2).until("a writer", || Ok(members.iter().position(is_writer)))
}

/// Another member goes on when the writer loses the bucket, and when it loses its peers but still reaches the bucket.
fn takeover(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let (mut members, mut to_bucket, mut to_peer) = (Vec::new(), Vec::new(), Vec::new());
    for name in ["a", "b", "c"] {
        let relay = Relay::start(folder.bucket.endpoint)?;
        let mut member = folder.member_through(name, &relay)?;
        to_peer.push(put_behind_relay(&mut member)?);
        members.push(member);
        to_bucket.push(relay);
    }
    cluster::start(&mut members)?;
    let client = Client::of(&members);
    folder.wait_until_archived(client.put_some("before", 3)?.revision)?;

    let first = writer(&members)?;
    to_bucket[first].set(Some(Fault::Hang))?;
    folder.wait_until_archived(client.put_some("no bucket", 3)?.revision)?;
    to_bucket[first].set(None)?;
    WAIT.every(INTERVAL)
        .until_true("one writer", || Ok(members.iter().filter(|it| is_writer(it)).count() == 1))?;

    let cut_off = writer(&members)?;
    let others = members.iter().enumerate().filter(|(at, _)| *at != cut_off);
    let client = Client::of(others.map(|(_, member)| member)).with_timeout(INTERVAL * 6);
    let before = client.put_some("before the cut", 3)?;
    let id =
        members[cut_off].etcdctl_json(&["endpoint", "status"])?[0]["Status"]["header"]["member_id"].as_u64();
    to_peer.iter().for_each(|relay| relay.hang_only(&format!("X-Server-From: {:x}", id.unwrap_or_default())));
    to_peer[cut_off].set(Some(Fault::Hang))?;
    let newest = client.put_some("no peers", 3)?;
    let timeline = folder.wait_until_archived(newest.revision)?;
    ensure!(
        timeline.gaps == 0 && folder.timelines()?.len() == 1,
        "a gap:\n{}",
        folder.archive(&["ls"])?.text
    );
    ensure!(Client::of([&members[cut_off]]).hash_at(newest.revision).is_err(), "the writer was not cut off");
    folder.must_restore(&[&to_revision(before.revision)], &before)?;
    folder.must_restore(&[], &newest)
}

/// Makes the peers reach `member` through a relay.
fn put_behind_relay(member: &mut Member) -> Outcome<Relay> {
    let relay = Relay::start(member.peer_url)?;
    member.flag(format!("--listen-peer-urls={}", member.peer_url)).peer_url = relay.url;
    Ok(relay)
}

/// The only member of ours misses writes, and receives a snapshot. It begins a new timeline, and `ls` names the gap.
fn lone_member(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut members = [folder.member("ours")?, folder.member("go-1")?, folder.member("go-2")?];
    for member in &mut members[1..] {
        member.programs = site.go.clone();
        member.flag("--snapshot-count=5").flag("--snapshot-catchup-entries=5");
    }
    cluster::start(&mut members)?;
    cluster::move_leader(&members, 1)?;
    let client = Client::of(&members[1..]);
    let kept = client.put_some("before", 3)?;
    folder.wait_until_archived(kept.revision)?;

    members[0].kill();
    let lost = client.put_some("lost", 3)?;
    let newest = client.put_some("after", 40)?;
    site::start(&mut members[0])?;
    must_name_gap(&folder, &members[0], &kept, &lost, &newest)
}

/// Fails unless the archive goes on after a gap that holds `lost`, names that gap, and restores the states around it.
pub fn must_name_gap(
    folder: &Folder,
    writer: &Member,
    kept: &State,
    lost: &State,
    newest: &State,
) -> Outcome {
    let after = folder.wait_until_archived(newest.revision)?;
    ensure!(writer.metric("kelson_archive_gaps_total", &[])? == 1.0, "the metric does not count one gap");
    folder.archive(&["ls"])?.succeeded()?.says("gap")?;
    let refused = folder.refused_export(&[&to_revision(lost.revision)])?;
    refused.says("gap")?.says(&format!("revision {} and", kept.revision))?;
    folder.must_restore(&[&to_revision(kept.revision)], kept)?;
    folder.must_restore(&[&after.flag()], newest)
}

/// Go's etcd runs on the same data directory and variables. Back on ours, the timeline goes on with Go's writes.
fn way_back(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    let ours = site::start(&mut member)?.put_some("ours", 3)?;
    folder.wait_for("a verification", |timeline| timeline.is_verified)?;
    member.terminate()?;

    member.programs = site.go.clone();
    let client = site::start(&mut member)?;
    client.state()?.must_equal(&ours)?;
    let by_go = client.put_some("go", 3)?;
    ensure!(!member.log().contains(&folder.bucket.secret_key), "Go's etcd has logged the secret key");
    member.terminate()?;

    member.programs = site.ours.clone();
    let newest = site::start(&mut member)?.put_some("ours again", 3)?;
    folder.wait_until_archived(newest.revision)?;
    folder.must_restore(&[&to_revision(by_go.revision)], &by_go)?;
    folder.must_restore(&[], &newest)
}
