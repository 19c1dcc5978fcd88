//! Sends every kind of peer request from our client to etcd and to ours, and checks the responses.

use std::time::Duration;

use membership::{ClusterId, MemberId, Version};
use mvcc::Revision;
use peer::{PeerConfig, PeerNetwork};
use prometheus::Registry;
use prost::Message as _;
use proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use server::{AskError, Network};
use support::failure::{During, OrFail, Outcome, ensure};
use support::member::Member;
use tokio::runtime::{Builder, Runtime};

use crate::Builds;

const LIMIT: Duration = Duration::from_secs(20);

pub fn run(builds: &Builds) -> Outcome<String> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let network = PeerNetwork::start(PeerConfig::default(), &Registry::new())?;
    for (programs, minor) in [(&builds.etcd_3_7, 7), (&builds.etcd_3_6, 6), (&builds.ours, 7)] {
        let folder = tempfile::tempdir()?;
        let mut member = Member::new("m0", programs, folder.path())?;
        member.start()?;
        member.wait_until_ready()?;
        ask_all(&member, &runtime, &*network, minor).during(programs.etcd.display())?;
    }
    network.stop();
    Ok("etcd 3.7, etcd 3.6 and ours answered everything".to_owned())
}

fn ask_all(member: &Member, runtime: &Runtime, network: &dyn Network, minor: u64) -> Outcome {
    for n in 0..3 {
        member.etcdctl(&["put", &format!("k{n}"), "v"])?;
    }
    let granted = member.etcdctl_json(&["lease", "grant", "600"])?;
    let lease = granted["id"].as_i64().or_else(|| granted["ID"].as_i64()).or_fail("no lease id")?;
    let hex = format!("{lease:x}");
    member.etcdctl(&["put", "leased", "v", "--lease", &hex])?;
    let status = member.etcdctl_json(&["endpoint", "status"])?;
    let header = &status[0]["Status"]["header"];
    let number = |name: &str| header[name].as_u64().or_fail(format!("no {name} in {status}"));
    let (own, cluster_id) = (MemberId(number("member_id")?), ClusterId(number("cluster_id")?));

    let (url, wait) = (member.peer_url.to_string(), |asked| runtime.block_on(asked));
    let response = runtime.block_on(network.ask_members(&url, LIMIT))?;
    let urls: Vec<_> = response.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    expect("the cluster", &(response.cluster_id, urls), &(cluster_id, vec![(own, vec![url.clone()])]))?;
    expect("the name", &response.members[0].attributes.name, &"m0".to_owned())?;
    let version = runtime.block_on(network.ask_version(&url, LIMIT))?;
    let minor = u32::try_from(minor)?;
    expect("the version", &version.server.without_patch(), &Version::new(3, minor.into()))?;
    expect("a downgrade", &wait(network.ask_downgrade_enabled(&url, LIMIT)), &Ok(false))?;

    let refused = |status, text: &str| AskError::Refused { status, text: text.to_owned() };
    let promoted = |id| runtime.block_on(network.ask_promote(&url, id, None, LIMIT));
    expect("promoting nobody", &promoted(MemberId(5)), &Err(refused(404, "membership: ID not found")))?;
    let not_learner = refused(412, "membership: can only promote a learner member");
    expect("promoting a voter", &promoted(own), &Err(not_learner))?;

    let renewed = |id| runtime.block_on(network.ask_renew(&url, server::LeaseId(id), LIMIT));
    expect("renewing", &renewed(lease), &Ok(600))?;
    let no_lease = refused(404, "lease not found");
    expect("renewing nothing", &renewed(5), &Err(no_lease.clone()))?;
    let times = |id| {
        let request = LeaseTimeToLiveRequest { id, keys: true }.encode_to_vec();
        runtime.block_on(network.ask_lease_times(&url, request.into(), LIMIT))
    };
    let response = times(lease)?;
    let response = LeaseTimeToLiveResponse::decode(response)?;
    let keys: Vec<&[u8]> = response.keys.iter().map(AsRef::as_ref).collect();
    expect("a lease", &(response.id, response.granted_ttl, keys), &(lease, 600, vec![&b"leased"[..]]))?;
    expect("no lease", &times(5), &Err(no_lease))?;

    let hashed = |cluster, revision| runtime.block_on(network.ask_hash_kv(&url, cluster, revision, LIMIT));
    let answer = hashed(cluster_id, 3)?;
    let revisions = (answer.hash_revision, answer.revision);
    let revision = |number| Revision::from_wire(number).or_fail("no revision");
    expect("a hash", &revisions, &(revision(3)?, revision(5)?))?;
    let future = refused(400, "mvcc: required revision is a future revision");
    expect("a hash of the future", &hashed(cluster_id, 99), &Err(future))?;
    let mismatch = refused(412, "cluster ID mismatch");
    expect("a hash of another cluster", &hashed(ClusterId(1), 3), &Err(mismatch))
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, response: &T, expected: &T) -> Outcome {
    ensure!(response == expected, "{what}: got {response:?}, expected {expected:?}");
    Ok(())
}
