//! Decides whether a leader hands over because of its links, and to which voter.
//!
//! A successor must have a sound link to every member that the leader reaches. So each hand-over is a gain, and the
//! successor has no reason to hand back. Each of those links must have been sound for as long as the leader's own link
//! has had trouble. That rules out a member that has failed or returned, which one peer always notices before another.

use std::time::Duration;

use raft::{NodeId, Term};

use crate::Links;
use crate::link::{Link, SETTLED_TIMEOUTS};

/// Trouble must last this many election timeouts. Every member that is still connected has answered by then.
const TROUBLE_TIMEOUTS: f64 = 1.5;
/// Loss that begins within this many election timeouts after a hand-over for loss has come with the leadership.
const INHERITED_TIMEOUTS: u32 = 3;
/// A report on a lossy link counts for this many election timeouts after its arrival.
const REPORT_TIMEOUTS: u32 = 2;
/// The pause between two hand-overs of one member doubles up to this many election timeouts, because each attempt delays writes.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// Raft's knowledge of one of the leader's peers.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub id: NodeId,
    pub is_voter: bool,
    /// Whether the peer has answered raft within the last election timeout.
    pub answers: bool,
    /// Whether the peer receives new entries, as opposed to a snapshot or a search for the end of its log.
    pub is_replicating: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandOver {
    pub to: NodeId,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The leader does not reach this voter, and the successor does.
    CutLink(NodeId),
    /// The leader has no quorum without lossy links, and the successor has one.
    PacketLoss { percent: u64 },
}

/// The state of one term as the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leadership {
    term: Term,
    since: Duration,
    /// Whether a link was lossy when the term began, as it is after a hand-over for loss.
    began_with_loss: bool,
}

/// Spaces out a member's hand-overs. One may fail, or the member may be elected again.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    next: Duration,
    pause: Duration,
}

impl Attempts {
    fn record(&mut self, now: Duration, timeout: Duration) {
        let pause_max = timeout * PAUSE_TIMEOUTS_MAX;
        let pause = if now > self.next + pause_max { timeout } else { 2 * self.pause };
        self.pause = pause.clamp(timeout, pause_max);
        self.next = now + self.pause;
    }
}

impl Links {
    /// Returns the hand-over that the leader of `term` should begin now, if any. Call this after each tick as the leader.
    /// Of several possible successors, the first in `peers` is chosen.
    pub fn successor(&mut self, now: Duration, term: Term, peers: &[Peer]) -> Option<HandOver> {
        let leadership = self.leadership.filter(|it| it.term == term).unwrap_or_else(|| Leadership {
            term,
            since: now,
            began_with_loss: self.links.values().any(|link| link.lossy_percent.is_some()),
        });
        self.leadership = Some(leadership);
        if now < self.attempts.next {
            return None;
        }
        let hand_over = Survey { links: self, leadership, now, peers }.choose()?;
        self.attempts.record(now, self.timeout);
        Some(hand_over)
    }
}

/// The leader's knowledge at one moment.
struct Survey<'a> {
    links: &'a Links,
    leadership: Leadership,
    now: Duration,
    peers: &'a [Peer],
}

impl Survey<'_> {
    fn choose(&self) -> Option<HandOver> {
        self.voters().filter(|(peer, link)| self.is_eligible(peer, link)).find_map(|(peer, link)| {
            let reason = self.cut_link(peer, link).or_else(|| self.packet_loss(peer, link))?;
            Some(HandOver { to: peer.id, reason })
        })
    }

    fn all(&self) -> impl Iterator<Item = (&Peer, &Link)> {
        self.peers.iter().filter_map(|peer| Some((peer, self.links.links.get(&peer.id)?)))
    }

    fn voters(&self) -> impl Iterator<Item = (&Peer, &Link)> {
        self.all().filter(|(peer, _)| peer.is_voter)
    }

    /// Returns whether one member and `others` further voters are a quorum.
    fn is_quorum(&self, others: usize) -> bool {
        2 * (1 + others) > 1 + self.voters().count()
    }

    fn trouble_min(&self) -> Duration {
        self.links.timeout.mul_f64(TROUBLE_TIMEOUTS)
    }

    fn is_eligible(&self, candidate: &Peer, link: &Link) -> bool {
        let mut reached = self.all().filter(|(peer, own)| peer.answers || own.is_up(self.now));
        candidate.is_replicating
            && self.now - link.heard <= self.links.timeout * REPORT_TIMEOUTS
            && link.is_peer_fit()
            && reached.all(|(peer, own)| peer.id == candidate.id || self.holds(link, peer.id, own))
    }

    /// Returns whether the candidate behind `candidate` has a sound link to `id`. `own` is the leader's link to `id`.
    fn holds(&self, candidate: &Link, id: NodeId, own: &Link) -> bool {
        let needed = own.troubled_for(self.now).min(self.links.timeout * SETTLED_TIMEOUTS);
        let sound_millis = candidate.peers_view_of(id).and_then(|view| view.sound_millis);
        sound_millis.is_some_and(|sound| Duration::from_millis(sound) >= needed)
    }

    fn cut_link(&self, candidate: &Peer, link: &Link) -> Option<Reason> {
        // If this link has trouble too, the leader has been paused, or the whole network loses packets.
        link.sound_for(self.now).filter(|sound| *sound >= self.links.timeout)?;
        let is_cut =
            |peer: &Peer, own: &Link| !peer.answers && own.silent_for(self.now) >= self.trouble_min();
        // The voter has answered the candidate after it stopped answering the leader, so it has not simply failed.
        let is_alive = |id| {
            let silent = link.peers_view_of(id).map(|view| Duration::from_millis(view.silent_millis));
            silent
                .is_some_and(|silent| silent.saturating_add(link.silent_for(self.now)) <= self.links.timeout)
        };
        self.voters()
            .filter(|(peer, own)| peer.id != candidate.id && is_cut(peer, own))
            .find(|(peer, own)| is_alive(peer.id) && self.holds(link, peer.id, own))
            .map(|(peer, _)| Reason::CutLink(peer.id))
    }

    fn packet_loss(&self, candidate: &Peer, link: &Link) -> Option<Reason> {
        // The candidate's report may be late. It must cover enough of the loss to show that its other links have none.
        link.peers_view_of(self.links.me)
            .filter(|view| Duration::from_millis(view.troubled_millis) >= self.trouble_min())?;
        let percent = self.voters().filter_map(|(_, own)| own.lossy_percent).max()?;
        let usable = self.voters().filter(|(peer, own)| !self.is_unusable(peer, own));
        let held = self.voters().filter(|(peer, own)| {
            peer.id != candidate.id && own.is_peer_fit() && self.holds(link, peer.id, own)
        });
        let gains = !self.is_quorum(usable.count()) && self.is_quorum(held.count());
        (gains && !self.has_inherited_loss()).then_some(Reason::PacketLoss { percent })
    }

    fn is_unusable(&self, peer: &Peer, own: &Link) -> bool {
        own.lossy_for() >= self.trouble_min()
            || (!peer.answers && own.troubled_for(self.now) >= self.trouble_min())
    }

    /// Returns whether the loss has followed the leadership to this member, as when the leader's traffic exceeds a
    /// limit on bandwidth. It would follow to the next leader, too.
    fn has_inherited_loss(&self) -> bool {
        let Leadership { since, began_with_loss, .. } = self.leadership;
        let at_start = since..since + self.links.timeout * INHERITED_TIMEOUTS;
        began_with_loss
            && self.voters().any(|(_, own)| own.troubled_since.is_some_and(|since| at_start.contains(&since)))
    }
}
