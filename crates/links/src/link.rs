//! One member's link to one peer.
//!
//! | a link is | if |
//! |---|---|
//! | up | the peer has echoed a report that is at most an election timeout old |
//! | sound | it is up, and neither end sends more than 2 % of its packets again |
//! | lossy | one end has sent 10 % or more of its packets again since the link was last sound |

use std::collections::VecDeque;
use std::time::Duration;

use raft::{NodeId, Term};

use crate::report::{Packets, Report, View, millis};

/// Packets are counted over this many election timeouts.
const WINDOW_TIMEOUTS: u32 = 2;
const SOUND_PERCENT_MAX: u64 = 2;
const LOSSY_PERCENT_MIN: u64 = 10;
/// An idle link carries so few packets that one or two losses prove nothing.
const LOSSY_PACKETS_MIN: u32 = 4;
/// A link's trouble is over once the link has been sound for this many election timeouts.
pub const SETTLED_TIMEOUTS: u32 = 10;

#[derive(Debug)]
pub struct Link {
    timeout: Duration,
    /// The peer's last report, and when it arrived.
    pub report: Option<Report>,
    pub heard: Duration,
    /// When the newest report was sent that the peer has echoed.
    answered: Option<Duration>,
    /// The packets to the peer within the window, by tick.
    outgoing: VecDeque<(Duration, Packets)>,
    /// The packets from the peer within the window, as of its last report.
    incoming: Packets,
    sound_since: Option<Duration>,
    /// The share of packets that were last sent again, while the link is lossy. TCP sends almost nothing at times then.
    pub lossy_percent: Option<u64>,
    /// When the link was last sound, and when it last sent a packet again or was down.
    last_sound: Duration,
    last_loss: Duration,
    /// When the link first stopped being sound since it was last settled.
    pub troubled_since: Option<Duration>,
}

impl Link {
    pub fn new(election_timeout: Duration) -> Link {
        Link {
            timeout: election_timeout,
            report: None,
            heard: Duration::ZERO,
            answered: None,
            outgoing: VecDeque::new(),
            incoming: Packets::default(),
            sound_since: None,
            lossy_percent: None,
            last_sound: Duration::ZERO,
            last_loss: Duration::ZERO,
            troubled_since: None,
        }
    }

    pub fn tick(&mut self, now: Duration, packets: Packets) {
        let window = self.timeout * WINDOW_TIMEOUTS;
        self.outgoing.retain(|(at, _)| now - *at < window);
        self.outgoing.push_back((now, packets));
        if packets.resent > 0 || !self.is_up(now) {
            self.last_loss = now;
        }
        let directions = [self.outgoing(), self.incoming];
        let lossy =
            directions.iter().filter(|it| it.resent >= LOSSY_PACKETS_MIN).map(|it| it.resent_percent()).max();
        self.lossy_percent = lossy.filter(|percent| *percent >= LOSSY_PERCENT_MIN).or(self.lossy_percent);
        if self.is_up(now) && directions.iter().all(|it| it.resent_percent() <= SOUND_PERCENT_MAX) {
            (self.lossy_percent, self.last_sound) = (None, now);
            if now - *self.sound_since.get_or_insert(now) >= self.timeout * SETTLED_TIMEOUTS {
                self.troubled_since = None;
            }
        } else if self.sound_since.take().is_some() {
            self.troubled_since.get_or_insert(now);
        }
    }

    pub fn receive(&mut self, now: Duration, me: NodeId, report: Report) {
        if let Some(view) = report.view_of(me) {
            if view.packets.resent > self.incoming.resent {
                self.last_loss = now;
            }
            self.incoming = view.packets;
            // An echo from the future belongs to this member's previous process.
            let echo = view.echo_millis.map(Duration::from_millis).filter(|echo| *echo <= now);
            self.answered = self.answered.max(echo);
        }
        (self.report, self.heard) = (Some(report), now);
    }

    pub fn view(&self, peer: NodeId, now: Duration) -> View {
        View {
            peer,
            echo_millis: self.report.as_ref().map(|report| report.sent_at_millis),
            silent_millis: millis(self.silent_for(now)),
            sound_millis: self.sound_for(now).map(millis),
            packets: self.outgoing(),
            troubled_millis: millis(self.troubled_for(now)),
        }
    }

    pub fn term_sought(&self) -> Term {
        Term(self.report.as_ref().map_or(0, |report| report.term_sought))
    }

    /// Returns the age of the newest report that the peer has echoed. The peer's own report is younger than that.
    pub fn silent_for(&self, now: Duration) -> Duration {
        self.answered.map_or(Duration::MAX, |answered| now - answered)
    }

    pub fn is_up(&self, now: Duration) -> bool {
        self.silent_for(now) <= self.timeout
    }

    pub fn sound_for(&self, now: Duration) -> Option<Duration> {
        self.sound_since.map(|since| now - since)
    }

    /// Returns how long the link has had trouble: zero if it has none, and the maximum if it was never sound.
    pub fn troubled_for(&self, now: Duration) -> Duration {
        match (self.troubled_since, self.sound_since) {
            (Some(since), _) => now - since,
            (None, Some(_)) => Duration::ZERO,
            (None, None) => Duration::MAX,
        }
    }

    /// Returns the time from the first to the last loss of a lossy link, and otherwise zero. A short interruption stays
    /// in the counts for longer than it lasted.
    pub fn lossy_for(&self) -> Duration {
        self.lossy_percent.map_or(Duration::ZERO, |_| self.last_loss.saturating_sub(self.last_sound))
    }

    /// Returns whether the peer has reported that it could lead, and so that it votes and syncs.
    pub fn is_peer_fit(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.can_lead)
    }

    /// Returns the peer's view of its link to `id`.
    pub fn peers_view_of(&self, id: NodeId) -> Option<&View> {
        self.report.as_ref()?.view_of(id)
    }

    fn outgoing(&self) -> Packets {
        self.outgoing.iter().fold(Packets::default(), |sum, (_, packets)| sum.plus(*packets))
    }
}
