//! Chooses the timeline and the span that hold a moment.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use mvcc::Revision;

use crate::catalog::Catalog;
use crate::coverage::Span;
use crate::names::Timeline;
use crate::time;

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Newest,
    /// The state after the last entry at or before this time.
    Time(Timestamp),
    /// The state after the entry that created this revision.
    Revision(Revision),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChoiceError {
    /// No timeline has a base.
    Empty,
    UnknownTimeline(Timeline),
    /// Each of these timelines fits. The span runs from its first to its last moment.
    Several(Vec<(Timeline, Span)>),
    /// No span holds `wanted`. The other two are the nearest moments that can be restored.
    NotCovered {
        wanted: Moment,
        before: Option<Moment>,
        after: Option<Moment>,
    },
}

/// Returns the timeline that holds `moment`. Only `named` is considered, if it is given.
///
/// For the newest moment, every timeline counts that was written to within `retention` of the last write to any. The
/// newest timeline may well be that of an empty cluster, which has replaced the wanted one.
pub fn choose(
    catalogs: &[Catalog],
    named: Option<Timeline>,
    moment: Moment,
    retention: Duration,
) -> Result<&Catalog, ChoiceError> {
    let catalogs = catalogs.iter().filter(|catalog| named.is_none_or(|named| named == catalog.timeline));
    let mut fitting: Vec<(&Catalog, Vec<Span>)> =
        catalogs.map(|catalog| (catalog, catalog.spans())).collect();
    let all: Vec<Span> = fitting.iter().flat_map(|(_, spans)| spans).copied().collect();
    let Some(newest) = all.iter().map(|span| span.to).max() else {
        return Err(named.map_or(ChoiceError::Empty, ChoiceError::UnknownTimeline));
    };
    let recent = newest.checked_sub(retention).unwrap_or(Timestamp::MIN);
    fitting.retain(|(_, spans)| match moment {
        Moment::Newest => spans.iter().any(|span| span.to >= recent),
        _ => spans.iter().any(|span| holds(span, moment)),
    });
    match &fitting[..] {
        [] => Err(not_covered(&all, moment)),
        [(catalog, _)] => Ok(catalog),
        several => {
            let whole = several.iter().filter_map(|(catalog, spans)| {
                let Span { to, last_index, last_revision, .. } = *spans.last()?;
                Some((catalog.timeline, Span { to, last_index, last_revision, ..spans[0] }))
            });
            Err(ChoiceError::Several(whole.collect()))
        }
    }
}

impl Catalog {
    /// Returns the span that holds `moment`.
    pub fn span_of(&self, moment: Moment) -> Result<Span, ChoiceError> {
        let spans = self.spans();
        match spans.iter().rfind(|span| holds(span, moment)) {
            Some(span) => Ok(*span),
            None if spans.is_empty() => Err(ChoiceError::UnknownTimeline(self.timeline)),
            None => Err(not_covered(&spans, moment)),
        }
    }
}

fn holds(span: &Span, moment: Moment) -> bool {
    match moment {
        Moment::Newest => true,
        Moment::Time(time) => (span.from..=span.to).contains(&time),
        Moment::Revision(revision) => (span.first_revision..=span.last_revision).contains(&revision),
    }
}

fn not_covered(spans: &[Span], wanted: Moment) -> ChoiceError {
    fn nearest<T: Ord + Copy>(ends: impl Iterator<Item = [T; 2]>, wanted: T) -> [Option<T>; 2] {
        let (before, after): (Vec<T>, Vec<T>) = ends.flatten().partition(|end| *end < wanted);
        [before.into_iter().max(), after.into_iter().min()]
    }
    let [before, after] = match wanted {
        Moment::Newest => [None, None],
        Moment::Time(time) => {
            nearest(spans.iter().map(|it| [it.from, it.to]), time).map(|it| it.map(Moment::Time))
        }
        Moment::Revision(revision) => {
            let ends = spans.iter().map(|span| [span.first_revision, span.last_revision]);
            nearest(ends, revision).map(|end| end.map(Moment::Revision))
        }
    };
    ChoiceError::NotCovered { wanted, before, after }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Newest => f.write_str("the newest moment"),
            Moment::Time(at) => write!(f, "'{}'", time::exact(*at)),
            Moment::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}

impl fmt::Display for ChoiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChoiceError::Empty => f.write_str("the archive holds nothing that can be restored"),
            ChoiceError::UnknownTimeline(timeline) => {
                write!(f, "the archive has no base of timeline {timeline}")
            }
            ChoiceError::Several(timelines) => {
                write!(f, "{} timelines fit; choose one with --timeline:", timelines.len())?;
                timelines.iter().try_for_each(|(timeline, span)| {
                    let (from, to) = (time::show(span.from), time::show(span.to));
                    let Span { first_revision, last_revision, .. } = span;
                    write!(f, "\n  {timeline}  {from} to {to}, revisions {first_revision} to {last_revision}")
                })
            }
            ChoiceError::NotCovered { wanted, before, after } => match (before, after) {
                (Some(before), Some(after)) => {
                    write!(
                        f,
                        "{wanted} lies in a gap of the archive; the nearest moments are {before} and {after}"
                    )
                }
                (Some(last), None) => write!(f, "{wanted} lies after the archive's end, which is {last}"),
                (None, Some(first)) => {
                    write!(f, "{wanted} lies before the archive's beginning, which is {first}")
                }
                (None, None) => write!(f, "the archive does not hold {wanted}"),
            },
        }
    }
}

impl std::error::Error for ChoiceError {}
