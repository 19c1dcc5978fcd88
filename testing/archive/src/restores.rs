//! What goes wrong in a restore: leases, compactions, revisions, and files that were not meant.

use std::fs;
use std::io::BufRead;

use jiff::Timestamp;
use serde_json::{Value, json};
use support::failure::{OrFail, Outcome, ensure};
use support::http;
use support::member::{Member, Programs, WAIT};
use support::s3::{Fault, Kind};

use crate::Scenario;
use crate::client::{self, encode, list, number};
use crate::folder::{INTERVAL, to_revision, to_time};
use crate::site::{self, Site};
use crate::snapshot::{self, Restored};
use crate::tool;

pub const SCENARIOS: &[Scenario] = &[
    ("leases-in-replay", leases_in_replay),
    ("compaction", compaction),
    ("revisions", revisions),
    ("restore-wipes-nothing", restore_wipes_nothing),
    ("older-etcd", older_etcd),
];

/// A lease lives and dies in a replay exactly where the log says, however long ago its TTL has passed.
fn leases_in_replay(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    let client = site::start(&mut member)?;
    let long = client.grant(3600)?;
    client.call("kv/put", &client::put("long", "value", long))?;
    folder.wait_until_archived(client.revision()?)?;

    // Renewals are not in the log. A replay that counted time would reject the later puts.
    let short = client.grant(3)?;
    for number in 0..10 {
        client.call("lease/keepalive", &json!({ "ID": short.to_string() }))?;
        client.call("kv/put", &client::put(&format!("short/{number}"), "value", short))?;
        std::thread::sleep(INTERVAL);
    }
    let alive = client.state()?;
    ensure!(alive.keys.len() == 11, "the lease has expired although it was renewed");
    let expired =
        WAIT.until("the lease expires", || client.state().map(|it| (it.keys.len() == 1).then_some(it)))?;
    folder.wait_until_archived(expired.revision)?;

    folder.must_restore(&[&to_revision(alive.revision)], &alive)?;
    let restored = Restored::start(site, &folder.export(&[])?)?;
    restored.state()?.must_equal(&expired)?;
    let leases = restored.client.call("lease/leases", &json!({}))?;
    let ids: Vec<i64> = list(&leases["leases"]).iter().map(|lease| number(&lease["ID"])).collect();
    ensure!(ids == [long], "the restored leases are {ids:?} instead of {long}");
    Ok(())
}

/// Revisions that are compacted and defragmented away before they reach the bucket can still be restored.
fn compaction(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    let client = site::start(&mut member)?;
    folder.wait_until_archived(client.put_some("keys", 3)?.revision)?;
    folder.relay.set(Some(Fault::Hang))?;
    let mut states = Vec::new();
    for _ in 0..3 {
        states.push(client.put_some("keys", 5)?);
        let all = json!({ "key": client::ALL_KEYS, "range_end": client::ALL_KEYS });
        client.compact(client::revision_of(&client.call("kv/deleterange", &all)?))?;
        client.call("maintenance/defragment", &json!({}))?;
    }
    let newest = client.put_some("last", 1)?;
    let hash = client.hash_at(newest.revision)?;
    folder.relay.set(None)?;
    folder.wait_until_archived(newest.revision)?;

    ensure!(client.state_at(states[0].revision).is_err(), "the cluster has not compacted its history");
    states.iter().try_for_each(|state| folder.must_restore(&[&to_revision(state.revision)], state))?;
    let restored = Restored::start(site, &folder.export(&[])?)?.client.hash_at(newest.revision)?;
    ensure!(restored == hash, "restored {restored:?}, but the cluster has {hash:?}");
    Ok(())
}

/// After a restore to an earlier moment the revision is above all that clients have seen, and their watches end.
fn revisions(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    let client = site::start(&mut member)?;
    folder.wait_until_archived(client.revision()?)?;
    let wanted = client.put_some("wanted", 3)?;
    let moment = Timestamp::now() + INTERVAL * 2;
    WAIT.until_true("the moment passes", || Ok(Timestamp::now() > moment + INTERVAL))?;

    // The second restore goes back into the first timeline, whose revisions are far below the second one's.
    for round in ["first.db", "second.db"] {
        let seen = site::start(&mut member)?.put_some("mistake", 10)?.revision;
        folder.wait_until_archived(seen)?;
        member.wipe()?;
        folder.archive(&["export", &to_time(moment), "-o", round])?.succeeded()?;
        snapshot::restore(&member, &site.dir.join(round))?;
        let restored = site::start(&mut member)?.state()?;
        restored.must_have_keys_of(&wanted)?;
        let revision = restored.revision;
        ensure!(
            revision >= seen + 1_000_000_000,
            "the revision is {revision} after clients have seen {seen}"
        );
        must_cancel_watch(&member, seen + 1)?;
    }
    Ok(())
}

/// Fails unless a watch from `revision` is told that the history is compacted.
fn must_cancel_watch(member: &Member, revision: i64) -> Outcome {
    let request = json!({ "create_request": { "key": encode("wanted/0"), "start_revision": revision } });
    let url = format!("{}/v3/watch", member.client_url);
    let response =
        http::Client::new(http::TIMEOUT).open("POST", &url, &[], request.to_string().as_bytes())?;
    let mut lines = response.body.lines().map_while(|line| serde_json::from_str::<Value>(&line.ok()?).ok());
    let end = lines.find(|line| line["result"]["canceled"] == true).or_fail("an old watch goes on")?;
    ensure!(number(&end["result"]["compact_revision"]) > revision, "the watch ended with {end}");
    Ok(())
}

/// `export` and `snapshot restore` replace nothing, and neither they nor the restored cluster touch the old backups.
fn restore_wipes_nothing(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Minio)?;
    let mut member = folder.member("a")?;
    let state = site::start(&mut member)?.put_some("keys", 3)?;
    let old = folder.wait_until_archived(state.revision)?;
    member.terminate()?;
    let stored = || folder.bucket.list(&folder.key(""));
    let (files, database) = (stored()?, member.data_dir.join("member/snap/db"));
    let content = fs::read(&database)?;

    let link = site.dir.join("link.db");
    std::os::unix::fs::symlink(&database, &link)?;
    for target in [&database, &link, &member.data_dir] {
        folder.archive(&["export", "-o", &target.display().to_string()])?.failed()?.says("exists")?;
    }
    let file = folder.export(&[])?;
    ensure!(snapshot::restore(&member, &file).is_err(), "snapshot restore took a directory that holds data");
    ensure!(fs::read(&database)? == content, "the member's database has changed");
    folder.refused_export(&[&to_revision(state.revision + 1)])?.says("end")?;
    folder.archive(&["prune", &old.flag(), "--force"])?.failed()?;
    folder.archive(&["prune", &old.flag(), "--force", "--dry-run"])?.succeeded()?;
    ensure!(stored()? == files, "reading the archive has changed it");

    member.wipe()?;
    snapshot::restore(&member, &file)?;
    let newest = site::start(&mut member)?.put_some("new", 3)?;
    let new = folder.wait_until_archived(newest.revision)?;
    let now = stored()?;
    ensure!(new.name != old.name, "the restored cluster writes into the old timeline");
    ensure!(files.iter().all(|file| now.contains(file)), "the restored cluster has deleted old files");

    // `snapshot save FILE` stays local, although the variables name a bucket.
    let endpoint = crate::buckets::endpoint(&member);
    tool::run(folder.command(&site.ours.etcdctl).args([&endpoint, "snapshot", "save", "local.db"]))?
        .succeeded()?;
    ensure!(
        folder.files("on-demand")?.is_empty() && folder.files("local")?.is_empty(),
        "local.db was uploaded"
    );
    snapshot::take_state(site, &site.dir.join("local.db"))?.must_equal(&newest)
}

/// With `--etcd-version`, Go's etcd 3.6 takes the export of a cluster of 3.7.
fn older_etcd(site: &Site) -> Outcome {
    let folder = site.folder(Kind::Garage)?;
    let mut member = folder.member("a")?;
    let state = site::start(&mut member)?.put_some("keys", 3)?;
    folder.wait_until_archived(state.revision)?;
    let older = Programs::in_folder(site.options.upstream.join("etcd-3.6"));
    Restored::start_with(site, &older, &folder.export(&["--etcd-version=3.6"])?)?.state()?.must_equal(&state)
}
