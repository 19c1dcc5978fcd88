//! Reads and validates all records, and distributes them to shards.

use std::ops::{ControlFlow, Range};

use super::digits::Trie;
use super::shard::{Metadata, Shard};
use super::workers::{Workers, run_all};
use crate::record::Record;
use crate::revision::{RecordKey, Revision, RevisionPair};
use crate::source::{RecordPages, SourceError};

/// The granularity of the work.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub pages_per_task: usize,
    /// One in this many pages is read in advance, to choose the shards' key ranges.
    pub sample_step: usize,
    pub samples_per_shard: usize,
}

impl Sizes {
    /// A task reads 32 MiB or more. A shard has about 16,000 records, so it is sorted inside the CPU's cache.
    pub const DEFAULT: Sizes = Sizes { pages_per_task: 8192, sample_step: 512, samples_per_shard: 32 };
}

/// Returns the shards in key order, each with its inclusive lower bound, and the newest revision.
pub fn distribute(
    pages: &dyn RecordPages,
    sizes: Sizes,
    workers: &Workers<'_>,
) -> Result<(Vec<(Bound, Shard)>, Revision), SourceError> {
    let bounds = choose_bounds(pages, sizes)?;
    let trie = Trie::new(&bounds);
    let task = |start| start..pages.count().min(start + sizes.pages_per_task);
    let tasks = (0..pages.count()).step_by(sizes.pages_per_task).map(task).collect();
    let (runs, by_thread) = run_all(workers, tasks, |numbers, shards: &mut Vec<Shard>, pause| {
        shards.resize_with(bounds.len(), Shard::default);
        read(pages, numbers, |key, metadata| {
            let at = trie.count_up_to(key) - 1;
            shards[at].push(&bounds[at], key, metadata);
            pause();
        })
    });
    let newest =
        check_order(runs.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())?;
    let mut shards: Vec<_> = bounds.into_iter().map(|bound| (bound, Shard::default())).collect();
    for parts in by_thread {
        shards.iter_mut().zip(parts).for_each(|((_, shard), part)| shard.append(part));
    }
    Ok((shards, newest))
}

/// The smallest key that a shard may hold.
type Bound = Box<[u8]>;

/// Returns ascending bounds that divide the records about evenly. The first is empty.
fn choose_bounds(pages: &dyn RecordPages, sizes: Sizes) -> Result<Vec<Bound>, SourceError> {
    let mut keys = vec![Bound::default()];
    if pages.count() > sizes.sample_step {
        pages.scan((0..pages.count()).step_by(sizes.sample_step), &mut |_, _, value| {
            // The full scan reports malformed records.
            keys.extend(Record::parse(value).map(|record| record.key.into()));
            ControlFlow::Continue(())
        })?;
    }
    keys.sort_unstable();
    let mut bounds: Vec<_> = keys.iter().step_by(sizes.samples_per_shard).cloned().collect();
    bounds.dedup();
    Ok(bounds)
}

/// The records of pages with consecutive ranks. Their revisions ascend.
struct Run {
    last_rank: usize,
    first: RecordKey,
    last: RevisionPair,
}

/// Visits the records of some pages. Returns their runs for [`check_order`].
fn read(
    pages: &dyn RecordPages,
    numbers: Range<usize>,
    mut visit: impl FnMut(&[u8], Metadata),
) -> Result<Vec<Run>, SourceError> {
    let mut runs: Vec<Run> = Vec::new();
    let mut read_record = |rank: usize, key: &[u8], value: &[u8]| {
        let at = SourceError::parse_key(key)?;
        match runs.last_mut().filter(|run| rank == run.last_rank || rank == run.last_rank + 1) {
            Some(run) if at.revision <= run.last => return Err(SourceError::MalformedKey(key.to_vec())),
            Some(run) => (run.last_rank, run.last) = (rank, at.revision),
            None => runs.push(Run { last_rank: rank, first: at, last: at.revision }),
        }
        let malformed = || SourceError::MalformedRecord(at.revision);
        let record = Record::parse(value).map_err(|_| malformed())?;
        visit(record.key, Metadata::of(at, &record, value.len()).ok_or_else(malformed)?);
        Ok(())
    };
    let mut failure = None;
    pages.scan(numbers.step_by(1), &mut |rank, key, value| match read_record(rank, key, value) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => {
            failure = Some(match pages.id(rank) {
                Some(page) => SourceError::OnPage(page, Box::new(error)),
                None => error,
            });
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(runs), Err)
}

/// Checks that revisions also ascend from each run to the next. Returns the newest revision.
fn check_order(mut runs: Vec<Run>) -> Result<Revision, SourceError> {
    runs.sort_unstable_by_key(|run| run.last_rank);
    match runs.windows(2).find(|pair| pair[1].first.revision <= pair[0].last) {
        Some(pair) => Err(SourceError::MalformedKey(pair[1].first.to_bytes().to_vec())),
        None => Ok(runs.last().map_or(Revision::FIRST, |run| run.last.main)),
    }
}
