//! The part of a view's interface that watches use.

use std::sync::Arc;

use bytes::Bytes;

use crate::{History, HistoryLimit, MvccError, Revision, RevisionPair, View};

/// An immutable state of the store. It is a trait so that tests can substitute a fake. See [`View`] for the
/// methods.
pub trait StoreView {
    fn revision(&self) -> Revision;
    fn compact_revision(&self) -> Option<Revision>;
    fn history(
        &self,
        from: Revision,
        limit: HistoryLimit,
        wanted: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<History, MvccError>;
    fn record(&self, at: RevisionPair) -> Result<Option<Bytes>, MvccError>;
    fn read_ahead(&self, _revisions: Vec<RevisionPair>) {}
}

impl StoreView for View {
    fn revision(&self) -> Revision {
        View::revision(self)
    }

    fn compact_revision(&self) -> Option<Revision> {
        View::compact_revision(self)
    }

    fn history(
        &self,
        from: Revision,
        limit: HistoryLimit,
        wanted: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<History, MvccError> {
        View::history(self, from, limit, wanted)
    }

    fn record(&self, at: RevisionPair) -> Result<Option<Bytes>, MvccError> {
        View::record(self, at)
    }

    fn read_ahead(&self, revisions: Vec<RevisionPair>) {
        View::read_ahead(self, revisions);
    }
}

impl<V: StoreView + ?Sized> StoreView for Arc<V> {
    fn revision(&self) -> Revision {
        V::revision(self)
    }

    fn compact_revision(&self) -> Option<Revision> {
        V::compact_revision(self)
    }

    fn history(
        &self,
        from: Revision,
        limit: HistoryLimit,
        wanted: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<History, MvccError> {
        V::history(self, from, limit, wanted)
    }

    fn record(&self, at: RevisionPair) -> Result<Option<Bytes>, MvccError> {
        V::record(self, at)
    }

    fn read_ahead(&self, revisions: Vec<RevisionPair>) {
        V::read_ahead(self, revisions);
    }
}
