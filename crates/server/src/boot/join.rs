//! The first start of a member that was added to a running cluster. It gets the cluster id and its own id
//! from the running members.

use std::time::Duration;

use golang::resolve::are_same_urls;
use membership::{Member, MemberId, Version};
use proto::version::RELEASE;
use raft::HardState;

use super::database::FileAge;
use super::{BootError, Booted, Dir, LogState, Result};
use crate::network::{AskError, RemoteCluster, RemoteVersion};

/// How long the running members have to answer. Source: etcd `server/etcdserver/cluster_util.go`.
const ASK_LIMIT: Duration = Duration::from_secs(10);

/// The oldest cluster version that this release can join.
const CLUSTER_VERSION_MIN: Version = Version::new(3, 0);

impl Dir<'_> {
    pub(super) fn join(&self) -> Result<Booted> {
        let config = self.config;
        let named = self.initial_members()?;
        // The cluster already has this member's peer URLs, so the advertised ones are not checked.
        let me = membership::own_member(&named, &config.name, &[], |_, _| Ok(()))
            .map_err(|error| BootError::Config(error.to_string()))?;
        let others = named.iter().filter(|member| member.id != me);
        let urls: Vec<&String> = others.flat_map(|member| &member.peer_urls).collect();
        let mut answers = self.ask_each(&urls);
        if answers.is_empty() {
            answers.push(self.ask_cluster(&urls, ASK_LIMIT).map_err(|error| {
                BootError::Config(format!(
                    "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs ({error})"
                ))
            })?);
        }
        if let Some(booted) = self.repair_if_remembered(&answers)? {
            return Ok(booted);
        }
        let remote = choose_answer(&config.name, &named, answers.remove(0), answers.into_iter());
        let me = own_id(&config.name, &named, &remote).map_err(|error| {
            BootError::Config(format!("error validating peerURLs {}: {error}", describe(&remote)))
        })?;
        self.must_be_compatible(&remote, me)?;
        self.refuse_too_many_learners(remote.members.iter())?;
        self.refuse_file_without_log()?;
        tracing::info!(
            local_member_id = %me,
            cluster_id = %remote.cluster_id,
            "starting local member"
        );
        let mut wal = self.create_log(me, remote.cluster_id)?;
        wal.sync()?;
        let db = self.open_db(FileAge::MayBeUnborn)?;
        // Connect to these members until the log supplies the member list.
        for member in remote.members.iter().filter(|member| member.id != me) {
            self.network.set_peer(member.id, &member.peer_urls);
        }
        let log = LogState { hard_state: HardState::default(), snapshot: None, entries: Vec::new() };
        self.assemble(wal, db, me, remote.cluster_id, log)
    }

    /// Fetches the member list from the first of `urls` that returns one.
    fn ask_cluster(&self, urls: &[&String], limit: Duration) -> std::result::Result<RemoteCluster, AskError> {
        let mut last = AskError::Unreachable("no other member is named".to_owned());
        for url in urls {
            match self.runtime.block_on(self.network.ask_members(url, limit)) {
                Ok(cluster) if cluster.members.is_empty() => {
                    last = AskError::Malformed("the member knows no members".to_owned());
                }
                Ok(cluster) => return Ok(cluster),
                Err(error) => {
                    tracing::warn!(address = url.as_str(), %error, "failed to get cluster response");
                    last = error;
                }
            }
        }
        Err(last)
    }

    /// Checks that this release supports the cluster's version. During a downgrade the cluster's version may
    /// be one minor release above this release.
    fn must_be_compatible(&self, remote: &RemoteCluster, me: MemberId) -> Result<()> {
        let own: Version = RELEASE.parse().expect("`RELEASE` is a valid version");
        let mut own = own.without_patch();
        let others: Vec<&Member> = remote.members.iter().filter(|member| member.id != me).collect();
        let asked = others.iter().flat_map(|member| &member.peer_urls);
        let is_downgrading = asked
            .clone()
            .any(|url| self.runtime.block_on(self.network.ask_downgrade_enabled(url, ASK_LIMIT)) == Ok(true));
        if is_downgrading {
            own.minor += 1;
        }
        let versions: Vec<RemoteVersion> = asked
            .filter_map(|url| self.runtime.block_on(self.network.ask_version(url, ASK_LIMIT)).ok())
            .collect();
        let mut decided = versions.iter().filter_map(|version| version.cluster).peekable();
        let is_compatible = decided.peek().is_some()
            && decided.all(|cluster| (CLUSTER_VERSION_MIN..=own).contains(&cluster.without_patch()));
        if is_compatible {
            return Ok(());
        }
        Err(BootError::Config("incompatible with current running cluster".to_owned()))
    }
}

/// Returns `first`, unless it does not match `--initial-cluster` and one of the `others` does. Right after
/// `member add`, a lagging member may not know the joining member yet.
///
/// Another answer counts only if it lists the joining member as never started. Otherwise that answer may be
/// outdated too, and offer the id of a member that was removed.
fn choose_answer(
    own_name: &str,
    named: &[Member],
    first: RemoteCluster,
    mut others: impl Iterator<Item = RemoteCluster>,
) -> RemoteCluster {
    if own_id(own_name, named, &first).is_ok() {
        return first;
    }
    let expects_this_member = |other: &RemoteCluster| {
        let me = own_id(own_name, named, other).ok();
        other.cluster_id == first.cluster_id
            && other.members.iter().any(|member| Some(member.id) == me && member.attributes.name.is_empty())
    };
    others.find(expects_this_member).unwrap_or(first)
}

/// Returns this member's id. Matches `--initial-cluster` to the running members by URL, because names may
/// differ.
fn own_id(own_name: &str, named: &[Member], remote: &RemoteCluster) -> std::result::Result<MemberId, String> {
    if named.len() != remote.members.len() {
        return Err("member count is unequal".to_owned());
    }
    let mut own = None;
    for running in &remote.members {
        let Some(member) = named.iter().find(|member| are_same_urls(&member.peer_urls, &running.peer_urls))
        else {
            let urls = running.peer_urls.join(" ");
            return Err(format!("PeerURLs: no match found for existing member ({}, [{urls}])", running.id));
        };
        if member.attributes.name == own_name {
            own = Some(running.id);
        }
    }
    own.ok_or_else(|| format!("couldn't find local name {own_name:?} among the running members"))
}

/// Formats the running members for an error message.
fn describe(remote: &RemoteCluster) -> String {
    let members: Vec<String> = remote
        .members
        .iter()
        .map(|member| format!("{}:[{}]", member.id, member.peer_urls.join(" ")))
        .collect();
    format!("{{ClusterID:{} Members:[{}]}}", remote.cluster_id, members.join(" "))
}

#[cfg(test)]
mod tests {
    use membership::{Attributes, ClusterId};

    use super::*;

    fn member(id: u64, name: &str, url: &str) -> Member {
        Member {
            id: MemberId(id),
            peer_urls: vec![url.to_owned()],
            is_learner: false,
            attributes: Attributes { name: name.to_owned(), client_urls: Vec::new() },
        }
    }

    #[test]
    fn a_lagging_member_does_not_keep_a_new_one_from_joining() {
        let named = [member(7, "a", "http://127.0.0.1:1"), member(8, "me", "http://127.0.0.1:2")];
        let answer =
            |members: &[Member]| RemoteCluster { cluster_id: ClusterId(1), members: members.to_vec() };
        let (without_me, before_removal) = (answer(&named[..1]), answer(&named));
        let after_add = answer(&[named[0].clone(), member(9, "", "http://127.0.0.1:2")]);
        let choose = |others: &[&RemoteCluster]| {
            choose_answer("me", &named, without_me.clone(), others.iter().copied().cloned())
        };
        assert_eq!(choose(&[&without_me, &before_removal, &after_add]), after_add);
        assert_eq!(choose(&[&without_me, &before_removal]), without_me);
    }

    #[test]
    fn members_are_matched_by_their_urls_whatever_they_are_called() {
        let named = [member(0, "hex", "http://127.0.0.1:1"), member(0, "me", "http://127.0.0.1:2")];
        let running = [member(7, "a", "http://127.0.0.1:1"), member(8, "", "http://127.0.0.1:2")];
        let mut remote = RemoteCluster { cluster_id: ClusterId(1), members: running.to_vec() };
        assert_eq!(own_id("me", &named, &remote), Ok(MemberId(8)));
        remote.members[1].peer_urls = vec!["http://127.0.0.1:3".to_owned()];
        let error = own_id("me", &named, &remote).unwrap_err();
        assert_eq!(error, "PeerURLs: no match found for existing member (8, [http://127.0.0.1:3])");
        remote.members.pop();
        assert_eq!(own_id("me", &named, &remote).unwrap_err(), "member count is unequal");
    }
}
