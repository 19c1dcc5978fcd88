//! Finds the leaves that no walk has reached: those in free pages, and those below a bad page.

use std::collections::BTreeSet;

use crate::order::Bounds;
use crate::page::{Kind, Page, PageRef};
use crate::page_reader::check_form;

use super::{RawFile, RawRecord, Reached, Trust, is_header_of};

/// A well-formed leaf of an unknown bucket and an unknown commit.
pub struct LooseLeaf<'a> {
    pub id: u64,
    /// [`Trust::Orphaned`] or [`Trust::Unchecked`].
    pub trust: Trust,
    /// Whether its keys are the names of buckets. See [`RawFile::walk_loose_root`].
    pub lists_buckets: bool,
    /// Empty if the leaf lists buckets.
    pub records: &'a [RawRecord<'a>],
}

impl RawFile {
    /// Visits the leaves that are not in `reached`, in file order. Reads those parts of the file twice.
    pub fn loose_leaves(&self, reached: Option<&Reached>, visit: &mut dyn FnMut(LooseLeaf<'_>)) {
        let mut known = BTreeSet::new();
        self.loose_pages(reached, |page| {
            known.extend((0..page.count).filter_map(|index| match page.kind {
                Kind::Branch => Some(page.child(index)),
                Kind::Leaf => {
                    page.leaf(index).ok().filter(|leaf| leaf.is_bucket()).map(|leaf| leaf.bucket_page)
                }
            }));
        });
        self.loose_pages(reached, |page| {
            if page.kind == Kind::Branch || page.count == 0 {
                return;
            }
            let is_known = known.contains(&PageRef { id: page.id, crc: Some(page.compute_crc()) });
            let trust = if is_known { Trust::Orphaned } else { Trust::Unchecked };
            let elements = (0..page.count).filter_map(|index| page.leaf(index).ok());
            let records: Vec<_> = elements
                .filter(|element| !element.is_bucket())
                .map(|element| RawRecord {
                    key: element.key,
                    value: element.value,
                    page: page.id,
                    value_offset: Some(element.value_ref().offset),
                    trust,
                })
                .collect();
            visit(LooseLeaf { id: page.id, trust, lists_buckets: records.is_empty(), records: &records });
        });
    }

    /// Visits the well-formed pages that are not in `reached`.
    fn loose_pages(&self, reached: Option<&Reached>, mut visit: impl FnMut(&Page<'_>)) {
        let is_reached = |id: u64| reached.is_some_and(|reached| reached.0.contains(id));
        let (count, page_size) = (self.page_count(), self.page_size as usize);
        self.with_reader(|mut reader| {
            for id in (2..count).filter(|id| !is_reached(*id)) {
                reader.read_ahead((id..count).take_while(|id| !is_reached(*id)));
                if !reader.pages(id, 1).is_ok_and(|first| is_header_of(id, &first)) {
                    continue;
                }
                let Ok(bytes) = reader.span(id) else { continue };
                // A free page keeps its header when only its overflow pages are reused.
                let mut overflow = bytes.chunks(page_size).zip(id..).skip(1);
                if overflow.any(|(bytes, id)| is_reached(id) || is_header_of(id, bytes)) {
                    continue;
                }
                match Page::parse(PageRef::unchecked(id), &bytes, 0) {
                    Ok(page) if check_form(&page, Bounds::default()).is_ok() => visit(&page),
                    _ => {}
                }
            }
        });
    }
}
