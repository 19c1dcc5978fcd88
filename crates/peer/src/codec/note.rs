//! Carries a [`Note`] inside a keep-alive of the message stream.
//!
//! Compat: etcd and Kelson's earlier releases skip a keep-alive, whatever its other fields hold. So they never act on a
//! note, even if one of them has just replaced the process that it was meant for. `POST /raft` knows no keep-alives, so a
//! note must never be posted.

use bytes::Bytes;
use links::Report;
use raft::{Entry, Message};
use server::Note;

/// The first byte of the keep-alive's context. The report follows it.
const REPORT: u8 = 1;
/// The whole context. The keep-alive has the request as its entry, and the term in `log_term`.
const PROPOSAL: u8 = 2;

pub fn wrap(note: Note) -> Message {
    match note {
        Note::Report(report) => Message {
            context: [&[REPORT], &report.to_bytes()[..]].concat().into(),
            ..Message::link_heartbeat()
        },
        Note::Proposal { term, data } => Message {
            context: Bytes::from_static(&[PROPOSAL]),
            log_term: term,
            entries: vec![Entry { data, ..Entry::default() }],
            ..Message::link_heartbeat()
        },
    }
}

/// Returns `None` for a plain keep-alive, and for a note that this release does not know.
pub fn unwrap(mut keep_alive: Message) -> Option<Note> {
    match &keep_alive.context[..] {
        [REPORT, report @ ..] => Report::from_bytes(report).map(Note::Report),
        [PROPOSAL] => {
            Some(Note::Proposal { term: keep_alive.log_term, data: keep_alive.entries.pop()?.data })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::BytesMut;
    use links::{Links, Standing};
    use raft::Term;

    use super::*;
    use crate::codec::message::{MessageDecoder, MessageEncoder};
    use crate::codec::{Decode, Encode, Frame};

    fn transmitted(message: &Message) -> Frame {
        let (mut bytes, mut decoder) = (BytesMut::new(), MessageDecoder::default());
        MessageEncoder.message(message, &mut bytes);
        decoder.feed(bytes.freeze());
        decoder.next().unwrap().unwrap()
    }

    #[test]
    fn a_note_is_a_keep_alive_without_a_term() {
        let second = Duration::from_secs(1);
        let report = Links::new(1, second).report(second, Standing { term_sought: Term(4), can_lead: true });
        for note in [Note::Report(report), Note::Proposal { term: Term(4), data: "request".into() }] {
            let message = wrap(note.clone());
            assert!(message.is_link_heartbeat() && message.term == Term::ZERO);
            assert_eq!(transmitted(&message), Frame::Note(note));
        }
    }

    #[test]
    fn no_damage_to_a_report_causes_a_panic() {
        let second = Duration::from_secs(1);
        let report = Links::new(1, second).report(second, Standing { term_sought: Term(4), can_lead: true });
        let whole = [&wrap(Note::Report(report)).context[..], &[0xff; 64]].concat();
        let mut decoded = 0;
        for (len, at) in (1..=whole.len()).flat_map(|len| (0..len).map(move |at| (len, at))) {
            for byte in [0, 1, 0x80, 0xff] {
                let mut context = whole[..len].to_vec();
                context[at] = byte;
                decoded += usize::from(
                    unwrap(Message { context: context.into(), ..Message::link_heartbeat() }).is_some(),
                );
            }
        }
        assert!(decoded > 0, "the damaged notes reach the report's decoder");
    }

    #[test]
    fn unknown_and_malformed_notes_are_skipped() {
        for context in [&[3, 1][..], &[PROPOSAL], &[REPORT, 0xff]] {
            let message = Message { context: context.to_vec().into(), ..Message::link_heartbeat() };
            assert_eq!(transmitted(&message), Frame::Heartbeat);
        }
    }
}
