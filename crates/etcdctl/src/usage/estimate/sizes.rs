//! Estimates the bytes of each place, and the objects of each writer, from a sample of the values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prost::Message;
use proto::mvccpb::KeyValue;

use super::census::{KEY_LEN_MAX, Piece};
use super::tally::{Name, Tally, writer_of};

/// The kinds share this many values in proportion to their keys.
const SHARED_PICKS: u64 = 400;
/// Each of the largest [`SAMPLED_KINDS`] gets at least this many. The other kinds are given the mean size of all keys.
const PICKS_MIN: u64 = 4;
const SAMPLED_KINDS: usize = 256;

/// A key to read, which stands for `weight` keys of its kind.
#[derive(Clone, Copy)]
pub struct Pick<'p> {
    pub key: &'p [u8],
    piece: &'p Piece,
    weight: f64,
}

pub struct Sample<'p> {
    pick: Pick<'p>,
    bytes: f64,
    writer: Option<String>,
}

impl<'p> Pick<'p> {
    pub fn measure(self, kv: &KeyValue) -> Sample<'p> {
        Sample { pick: self, bytes: kv.encoded_len() as f64, writer: writer_of(&kv.value) }
    }
}

/// Picks keys at even distances within each kind.
pub fn pick(pieces: &[Piece]) -> Vec<Pick<'_>> {
    let count_of = |pieces: &[&Piece]| pieces.iter().map(|piece| piece.count).sum::<u64>();
    let mut kinds = BTreeMap::<_, Vec<&Piece>>::new();
    for piece in pieces {
        kinds.entry(&piece.kind).or_default().push(piece);
    }
    let mut kinds: Vec<Vec<&Piece>> = kinds.into_values().collect();
    kinds.sort_by_cached_key(|pieces| Reverse(count_of(pieces)));
    let total: u64 = pieces.iter().map(|piece| piece.count).sum();
    let mut picks = Vec::new();
    for pieces in kinds.iter().take(SAMPLED_KINDS) {
        let count = count_of(pieces);
        let weight = count as f64 / (count * SHARED_PICKS / total).max(PICKS_MIN).min(count) as f64;
        // The distance from the start of the current piece to the next pick.
        let mut distance = weight / 2.0;
        for piece in pieces {
            let mut picked = BTreeMap::<usize, f64>::new();
            while distance < piece.count as f64 {
                *picked
                    .entry((distance * piece.keys.len() as f64 / piece.count as f64) as usize)
                    .or_default() += weight;
                distance += weight;
            }
            distance -= piece.count as f64;
            let pick = |(at, weight): (usize, f64)| Some(Pick { key: piece.keys.get(at)?, piece, weight });
            picks.extend(picked.into_iter().filter_map(pick).filter(|pick| pick.key.len() < KEY_LEN_MAX));
        }
    }
    picks
}

/// Gives each piece the mean size of the samples of its part, or else of its kind, or else of the store.
pub fn tally(pieces: &[Piece], samples: &[Sample<'_>]) -> Tally {
    let (mut sampled, mut tally) = (Tally::default(), Tally::default());
    let names = |piece: &Piece| Name::of_place(piece.kind.as_deref(), piece.part.as_deref());
    for Sample { pick, bytes, writer } in samples {
        sampled.add_objects(names(pick.piece), pick.weight, pick.weight * bytes);
        tally.add_objects(
            Name::of_writer(pick.piece.kind.as_deref(), writer.as_deref()),
            pick.weight,
            pick.weight * bytes,
        );
    }
    for piece in pieces {
        let (names, count) = (names(piece), piece.count as f64);
        let narrowest_first = names.iter().rev().filter(|name| !matches!(name, Name::Namespace(_)));
        let mean = narrowest_first.filter_map(|name| sampled.mean_bytes(name)).next().unwrap_or_default();
        tally.add_objects(names, count, count * mean);
    }
    tally
}

#[cfg(test)]
mod tests {
    use super::super::census::tests::{census_of, sorted};
    use super::super::tally::report;
    use super::*;

    #[test]
    fn few_large_objects_are_not_hidden_by_many_small_ones() {
        let events = (0..20_000).map(|n| format!("/registry/events/team-{}/e{n}", n % 7));
        let keys = sorted(events.chain((0..30).map(|n| format!("/registry/secrets/shop/s{n}"))));
        let pieces = census_of(&keys).pieces();
        let picks = pick(&pieces);
        assert!(picks.len() as u64 <= SHARED_PICKS + PICKS_MIN);
        let samples = picks.iter().map(|pick| {
            let len = if pick.key.starts_with(b"/registry/secrets/") { 100_000 } else { 1000 };
            pick.measure(&KeyValue { value: vec![0; len].into(), ..KeyValue::default() })
        });
        let report = report(Some((&tally(&pieces, &samples.collect::<Vec<_>>()), true)), None);
        let kinds =
            report.kinds.iter().map(|row| (&row.kind[..], row.figures.unwrap().live_bytes() / 100_000));
        assert_eq!(kinds.collect::<Vec<_>>(), [("events", 200), ("secrets", 30)]);
        assert_eq!(report.total.unwrap().objects, Some(20_030));
    }
}
