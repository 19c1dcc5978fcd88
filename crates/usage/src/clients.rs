//! Estimates by client. Only the member that answers a request knows its client, so each member counts its own.

use std::collections::BTreeMap;

use mvcc::{Revision, RevisionPair};

use crate::counts::{Moment, Row};
use crate::frequent::{Scored, evict_if_full};
use crate::place::Place;
use crate::report::Figures;
use crate::sample::Sample;
use crate::walk::Write;

/// Longer names are cut, which bounds the table's memory.
const NAME_LEN_MAX: usize = 256;

/// A sample of the requests of one turn, weighted by the keys that they wrote.
#[derive(Default)]
pub struct ClientWrites(Sample<(String, u64), 256>);

impl ClientWrites {
    /// Offers the request that put or deleted `keys` keys at `revision`. Calls `client` only if it is picked.
    pub fn offer(&mut self, revision: Revision, keys: u64, client: impl FnOnce() -> String) {
        self.0.offer(RevisionPair { main: revision, sub: 0 }, keys, || {
            let mut name = client();
            name.truncate(name.floor_char_boundary(NAME_LEN_MAX));
            (name, keys)
        });
    }
}

/// Finds the kinds that the sampled requests wrote, while a turn walks over the new writes.
pub struct Credits<'c>(BTreeMap<Revision, Credit<'c>>);

struct Credit<'c> {
    client: &'c str,
    /// The number of requests that this one represents.
    factor: f64,
    /// The keys that the walk has not met. An earlier turn may have passed them before the request was answered.
    unmet_keys: u64,
    /// The writes and the growth in bytes, by kind in key order.
    kinds: Vec<(String, u64, i64)>,
}

impl<'c> Credits<'c> {
    pub fn of(writes: &'c ClientWrites) -> Credits<'c> {
        let credits = writes.0.iter().map(|(at, (client, keys), factor)| {
            (at.main, Credit { client, factor, unmet_keys: *keys, kinds: Vec::new() })
        });
        Credits(credits.collect())
    }

    pub fn note(&mut self, place: Option<Place<'_>>, write: Write) {
        /// One delete can cover any number of prefixes. The keys beyond these count for the client alone.
        const KINDS_MAX: usize = 64;
        let Some(credit) = self.0.get_mut(&write.record.key.revision.main) else { return };
        let (kind, growth_bytes) = (place.unwrap_or_default().kind, write.counts().live_bytes);
        let is_full = credit.kinds.len() == KINDS_MAX;
        match credit.kinds.last_mut().filter(|last| last.0 == kind) {
            Some(last) => (last.1, last.2) = (last.1 + 1, last.2 + growth_bytes),
            None if is_full => return,
            None => credit.kinds.push((kind.to_owned(), 1, growth_bytes)),
        }
        credit.unmet_keys = credit.unmet_keys.saturating_sub(1);
    }
}

#[derive(Default)]
pub struct Clients {
    /// By client and kind, which is empty if it is not known. Scored by writes.
    rows: BTreeMap<(String, String), Scored<Row>>,
}

impl Clients {
    pub fn add(&mut self, credits: Credits<'_>, now: Moment) {
        // Round only the sums. Rounding each request would bias them.
        let mut sums = BTreeMap::<(&str, &str), (f64, f64)>::new();
        for credit in credits.0.values() {
            let met =
                credit.kinds.iter().map(|(kind, writes, growth_bytes)| (&**kind, *writes, *growth_bytes));
            for (kind, writes, growth_bytes) in
                met.chain([("", credit.unmet_keys, 0)]).filter(|part| part.1 > 0)
            {
                let sum = sums.entry((credit.client, kind)).or_default();
                *sum = (sum.0 + credit.factor * writes as f64, sum.1 + credit.factor * growth_bytes as f64);
            }
        }
        for ((client, kind), (writes, growth_bytes)) in sums {
            evict_if_full(&mut self.rows);
            let row = self.rows.entry((client.to_owned(), kind.to_owned())).or_default();
            row.score += writes.round() as u64;
            row.value.add_activity(writes.round() as u64, growth_bytes.round() as i64, now);
        }
    }

    /// Returns the figures by client and kind.
    pub fn figures(&self, now: Moment) -> BTreeMap<(&str, &str), Figures> {
        self.rows.iter().map(|((client, kind), row)| ((&**client, &**kind), row.value.figures(now))).collect()
    }
}
