//! Applies committed membership changes: validates them, then updates raft and the network.

use bytes::Bytes;
use membership::{MemberChange, MemberId};
use raft::{ConfChangeType, ConfChangeV2, Entry, EntryKind, Index, codec};

use super::ApplyStage;
use crate::error::Error;
use crate::state::inputs::RaftInput;

/// How long a removed member keeps running, so that it can inform the other members that its removal is
/// committed. Source: etcd `server/etcdserver/server.go`.
const REMOVED_LINGERS: std::time::Duration = std::time::Duration::from_secs(1);

/// A configuration change decoded from an entry.
struct Committed {
    /// The request id that the proposer waits for; 0 if the entry has none.
    id: u64,
    change: ConfChangeV2,
}

impl ApplyStage {
    /// Applies a configuration change. An invalid change is passed to raft with node id 0, which makes it a
    /// no-op on every member.
    pub(super) fn apply_conf_change(&mut self, entry: &Entry) -> Result<(), apply::Fatal> {
        let Committed { id, mut change } = read(entry)?;
        let outcome = match self.change_members(&change)? {
            Ok(()) => self.conf_state.after(&change).map_err(|error| {
                tracing::warn!(%error, "a committed membership change would leave raft without a valid configuration");
                Error::NotEnoughStartedMembers
            }),
            Err(error) => Err(error),
        };
        let answer = match outcome {
            Ok(conf_state) => {
                self.conf_state = conf_state;
                self.conf_state_changed = true;
                self.update_peers(&change);
                Ok(apply::Outcome::Done)
            }
            Err(error) => {
                for single in &mut change.changes {
                    single.node_id = 0;
                }
                Err(error)
            }
        };
        self.send_conf_change_to_raft(entry.index, change);
        self.raft_waits = true;
        if id != 0 {
            self.answers.push((id, answer));
        }
        Ok(())
    }

    fn send_conf_change_to_raft(&mut self, index: Index, change: ConfChangeV2) {
        let expected = self.conf_state.clone();
        self.to_raft.send(RaftInput::ConfChange { index, change, expected }).ok();
    }

    /// Applies the change to the member list. The inner error means that the change was rejected.
    fn change_members(&mut self, change: &ConfChangeV2) -> Result<Result<(), Error>, apply::Fatal> {
        let Some((id, member_change)) = member_change(change)? else { return Ok(Ok(())) };
        let max_learners = self.shared.local.config.max_learners;
        if let Err(reason) = self.state.cluster.validate(&member_change, max_learners) {
            tracing::warn!(%reason, member_id = %id, "a committed membership change does not apply");
            return Ok(Err(reason.into()));
        }
        // Make sure that raft will accept the change before the member list is modified.
        if let Err(error) = self.conf_state.after(change) {
            tracing::warn!(%error, member_id = %id, "a committed membership change would leave raft without a valid configuration");
            return Ok(Err(Error::NotEnoughStartedMembers));
        }
        self.log_member_change(id, &member_change);
        let writes = self.state.cluster.apply(member_change);
        self.state.record_membership(writes);
        Ok(Ok(()))
    }

    fn update_peers(&mut self, change: &ConfChangeV2) {
        let [single] = change.changes[..] else { return };
        let id = MemberId(single.node_id);
        match self.state.cluster.member(id) {
            Some(member) => self.shared.local.note_peer(member),
            None => self.forget_member(id),
        }
    }

    /// Logs a change that is about to be applied to the member list.
    fn log_member_change(&self, id: MemberId, change: &MemberChange) {
        let (cluster_id, local_member_id) = (self.shared.local.cluster_id, self.shared.local.member_id);
        let before = self.state.cluster.member(id);
        let was_learner = before.is_some_and(|member| member.is_learner);
        match change {
            MemberChange::Add(member) => tracing::info!(
                %cluster_id,
                %local_member_id,
                added_peer_id = %id,
                added_peer_peer_urls = ?member.peer_urls,
                added_peer_is_learner = member.is_learner,
                "added member"
            ),
            MemberChange::Promote(_) => tracing::info!(
                %cluster_id,
                %local_member_id,
                promoted_member_id = %id,
                "promote member"
            ),
            MemberChange::UpdatePeerUrls { peer_urls, .. } => tracing::info!(
                %cluster_id,
                %local_member_id,
                updated_remote_peer_id = %id,
                updated_remote_peer_urls = ?peer_urls,
                updated_remote_peer_is_learner = was_learner,
                "updated member"
            ),
            MemberChange::Remove(_) => tracing::info!(
                %cluster_id,
                %local_member_id,
                removed_remote_peer_id = %id,
                removed_remote_peer_urls = ?before.map_or(&[][..], |member| &member.peer_urls),
                removed_remote_peer_is_learner = was_learner,
                "removed member"
            ),
        }
    }

    fn forget_member(&self, id: MemberId) {
        let local = &self.shared.local;
        local.forget_peer(id);
        if id != local.member_id {
            return;
        }
        let removed = local.clone();
        self.runtime.spawn(async move {
            tokio::time::sleep(REMOVED_LINGERS).await;
            removed.stop_as_removed();
        });
    }
}

/// Returns the entry's change to the member list, if it has one. Fails if the entry is malformed.
pub fn member_change_of(entry: &Entry) -> Result<Option<MemberChange>, apply::Fatal> {
    Ok(member_change(&read(entry)?.change)?.map(|(_, change)| change))
}

/// Returns the affected member and the change to the member list, or `None` if only raft is affected.
/// Compat: etcd only proposes changes of a single member.
fn member_change(change: &ConfChangeV2) -> Result<Option<(MemberId, MemberChange)>, apply::Fatal> {
    let [single] = change.changes[..] else { return Ok(None) };
    let id = MemberId(single.node_id);
    let context = &change.context[..];
    let member_change = match single.change {
        ConfChangeType::AddNode => MemberChange::from_add_context(context, false),
        ConfChangeType::AddLearnerNode => MemberChange::from_add_context(context, true),
        ConfChangeType::UpdateNode => MemberChange::from_update_context(context),
        ConfChangeType::RemoveNode => Ok(MemberChange::Remove(id)),
    };
    let member_change = member_change.map_err(|error| malformed(error.to_string()))?;
    let named = match &member_change {
        MemberChange::Add(member) => member.id,
        MemberChange::Promote(id) | MemberChange::Remove(id) => *id,
        MemberChange::UpdatePeerUrls { id, .. } => *id,
    };
    if named != id {
        return Err(malformed(format!("a change of member {id} carries the record of {named}")));
    }
    Ok(Some((id, member_change)))
}

fn read(entry: &Entry) -> Result<Committed, apply::Fatal> {
    let unreadable = |error: codec::CodecError| malformed(error.to_string());
    let data: Bytes = entry.data.clone();
    match entry.kind {
        EntryKind::ConfChange => {
            let change = codec::decode_conf_change(data).map_err(unreadable)?;
            Ok(Committed { id: change.id, change: change.into() })
        }
        EntryKind::ConfChangeV2 => {
            Ok(Committed { id: 0, change: codec::decode_conf_change_v2(data).map_err(unreadable)? })
        }
        EntryKind::Normal => unreachable!("the caller checked the entry kind"),
    }
}

fn malformed(reason: String) -> apply::Fatal {
    apply::Fatal::Command(apply::CommandError::Malformed(reason))
}
