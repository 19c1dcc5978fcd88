//! Delays commit notices: appends without entries, which only carry the leader's commit index.
//!
//! A notice wakes a follower, which may compete with our clients for the CPU. So notices are sent after
//! clients are answered, and are dropped if the next entries carry the commit index in time. Otherwise a
//! client that writes sequentially would wait for both followers on every put.

use std::time::Duration;

use raft::{Configuration, Entry, EntryKind, Index, Message, MessageType, NodeId};

/// How long a notice waits for the next entries. Followers apply the last write of a burst this much later.
const DELAY: Duration = Duration::from_millis(1);

/// The notices that are not sent yet.
#[derive(Default)]
pub struct CommitNotices {
    messages: Vec<Message>,
    due: Duration,
}

impl CommitNotices {
    /// Queues notices. Each replaces an earlier one for the same follower.
    pub fn enqueue(&mut self, messages: Vec<Message>, now: Duration) {
        if messages.is_empty() {
            return;
        }
        self.messages.retain(|old| messages.iter().all(|new| new.to != old.to));
        if self.messages.is_empty() {
            self.due = now + DELAY;
        }
        self.messages.extend(messages);
    }

    /// Returns the notices to send now. Drops notices whose commit index is at most `sent`, because appends
    /// with entries have already carried `sent` to every follower.
    pub fn take_due(&mut self, sent: Index, now: Duration) -> Vec<Message> {
        self.messages.retain(|notice| notice.commit > sent);
        if now < self.due { Vec::new() } else { std::mem::take(&mut self.messages) }
    }

    /// Returns the time until the queued notices are due, or `None` if there are none.
    pub fn due_in(&self, now: Duration) -> Option<Duration> {
        (!self.messages.is_empty()).then(|| self.due.saturating_sub(now))
    }
}

/// Returns the commit index that `messages` carry to every follower along with entries, or `None` if some
/// follower gets no entries.
pub fn sent_with_entries(messages: &[Message], configuration: &Configuration, me: NodeId) -> Option<Index> {
    let sent_to = |id| {
        let appends = messages.iter().filter(|it| it.kind == MessageType::App && it.to == id);
        appends.filter(|append| !append.entries.is_empty()).map(|append| append.commit).max()
    };
    let members = configuration.voters.incoming.0.iter().chain(&configuration.learners);
    members.filter(|id| **id != me).map(|id| sent_to(*id)).min().flatten()
}

/// Removes and returns the commit notices that may be delayed. An empty append to a follower that is not
/// replicating is also a probe, so it stays in `messages`.
///
/// Nothing is delayed if a membership change was committed. Applying a removal disconnects the removed
/// member, which would then never get its notice.
pub fn extract(
    committed: &[Entry],
    messages: &mut Vec<Message>,
    is_replicating: impl Fn(NodeId) -> bool,
) -> Vec<Message> {
    if committed.iter().any(|entry| entry.kind != EntryKind::Normal) {
        return Vec::new();
    }
    let may_wait = |message: &mut Message| {
        message.kind == MessageType::App && message.entries.is_empty() && is_replicating(message.to)
    };
    messages.extract_if(.., may_wait).collect()
}

#[cfg(test)]
mod tests {
    use raft::{Index, JointConfig, MajorityConfig};

    use super::*;

    #[test]
    fn notices_go_when_no_entries_have_carried_the_commit_in_time() {
        let notice = |commit| vec![Message { commit: Index(commit), ..Message::new(MessageType::App, 2) }];
        let mut notices = CommitNotices::default();
        assert_eq!(notices.due_in(DELAY), None);
        notices.enqueue(notice(7), DELAY);
        assert_eq!(notices.due_in(DELAY), Some(DELAY));
        assert_eq!(notices.take_due(Index(6), DELAY), []);
        assert_eq!(notices.take_due(Index(6), 2 * DELAY), notice(7));
        assert_eq!(notices.due_in(DELAY), None);
        notices.enqueue(notice(8), DELAY);
        notices.enqueue(notice(9), DELAY);
        assert_eq!(notices.take_due(Index(8), DELAY), []);
        assert_eq!(notices.take_due(Index(9), DELAY), []);
        assert_eq!(notices.due_in(DELAY), None, "the commit is sent");
    }

    #[test]
    fn a_notice_is_replaced_only_by_one_for_the_same_follower() {
        let notice = |commit, to| Message { commit: Index(commit), ..Message::new(MessageType::App, to) };
        let mut notices = CommitNotices::default();
        notices.enqueue(vec![notice(7, 2), notice(7, 3)], Duration::ZERO);
        notices.enqueue(vec![notice(8, 2)], DELAY / 2);
        assert_eq!(notices.take_due(Index(0), DELAY), [notice(7, 3), notice(8, 2)]);
    }

    #[test]
    fn a_commit_counts_as_sent_only_if_every_follower_gets_entries() {
        const ME: NodeId = 1;
        let append = |to, commit, entries| Message {
            commit: Index(commit),
            entries,
            ..Message::new(MessageType::App, to)
        };
        let some = || vec![Entry::default()];
        let voters = JointConfig { incoming: MajorityConfig([ME, 2].into()), ..JointConfig::default() };
        let configuration = Configuration { voters, learners: [3].into(), ..Configuration::default() };
        let sent = |messages: &[Message]| sent_with_entries(messages, &configuration, ME);
        assert_eq!(sent(&[append(2, 5, some()), append(3, 4, some()), append(3, 5, some())]), Some(Index(5)));
        assert_eq!(sent(&[append(2, 5, some()), append(3, 5, Vec::new())]), None);
        assert_eq!(sent(&[append(2, 5, some())]), None);
    }

    #[test]
    fn only_pure_commit_notices_are_delayed() {
        const KNOWN: NodeId = 2;
        const UNKNOWN: NodeId = 3;
        let append = |to, entries| Message { entries, ..Message::new(MessageType::App, to) };
        let all = || {
            vec![
                append(KNOWN, Vec::new()),
                append(KNOWN, vec![Entry::default()]),
                append(UNKNOWN, Vec::new()),
                Message::new(MessageType::Heartbeat, KNOWN),
            ]
        };
        let extract_of = |kind| {
            let mut messages = all();
            let committed = [Entry::default(), Entry { kind, ..Entry::default() }];
            let notices = extract(&committed, &mut messages, |id| id == KNOWN);
            (notices, messages)
        };
        assert_eq!(extract_of(EntryKind::Normal), (all()[..1].to_vec(), all()[1..].to_vec()));
        assert_eq!(extract_of(EntryKind::ConfChange), (Vec::new(), all()));
    }
}
