//! The report that members exchange. It is a protobuf message, so later releases can add fields.

use std::time::Duration;

use prost::Message;
use raft::NodeId;

/// A member's account of itself and of its links.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    /// The sender's clock.
    #[prost(uint64, tag = "1")]
    pub(crate) sent_at_millis: u64,
    /// The last term in which the sender's process was a candidate, or 0.
    #[prost(uint64, tag = "2")]
    pub(crate) term_sought: u64,
    #[prost(bool, tag = "3")]
    pub(crate) can_lead: bool,
    #[prost(message, repeated, tag = "4")]
    pub(crate) views: Vec<View>,
}

/// The sender's view of its link to one peer.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct View {
    #[prost(fixed64, tag = "1")]
    pub peer: NodeId,
    /// The `sent_at_millis` of the peer's last report. It shows the peer that the link works in both directions.
    #[prost(uint64, optional, tag = "2")]
    pub echo_millis: Option<u64>,
    /// The age of the newest report that the peer has echoed.
    #[prost(uint64, tag = "3")]
    pub silent_millis: u64,
    /// How long the link has been sound, if it is.
    #[prost(uint64, optional, tag = "4")]
    pub sound_millis: Option<u64>,
    /// The recent packets to the peer.
    #[prost(message, required, tag = "5")]
    pub packets: Packets,
    /// How long the link has had trouble.
    #[prost(uint64, tag = "6")]
    pub troubled_millis: u64,
}

/// Counts of TCP segments with data.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Packets {
    /// All segments, including those that were sent again.
    #[prost(uint32, tag = "1")]
    pub sent: u32,
    #[prost(uint32, tag = "2")]
    pub resent: u32,
}

impl Report {
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Returns `None` if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Report> {
        Report::decode(bytes).ok()
    }

    pub(crate) fn view_of(&self, peer: NodeId) -> Option<&View> {
        self.views.iter().find(|view| view.peer == peer)
    }
}

impl Packets {
    pub fn plus(self, other: Packets) -> Packets {
        Packets {
            sent: self.sent.saturating_add(other.sent),
            resent: self.resent.saturating_add(other.resent),
        }
    }

    pub(crate) fn resent_percent(self) -> u64 {
        u64::from(self.resent) * 100 / u64::from(self.sent.max(self.resent).max(1))
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
