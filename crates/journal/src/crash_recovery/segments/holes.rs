//! Keeps a log open past damaged entries that were written through, so that they can be healed from the peers.
//!
//! The journal has no copy of such an entry, but it knows its term, and where the next ones begin.
//!
//! Invariant: entries are skipped only up to an intact, committed one, so the replica can run. Otherwise the end of
//! its log is [suspended](crate::log::suspended).

use std::io;
use std::sync::Arc;

use floe_env::VfsFile;

use super::{Recovery, RecoveryMode};
use crate::background::segment_write::note_entry;
use crate::log::healing::suspects::GroupFile;
use crate::segment::list::SegmentMeta;

impl Recovery<'_> {
    /// Like `scan_rest`, but continues after damaged entries that the journal only refers to.
    pub(super) fn scan_past_holes(
        &mut self,
        file: &Arc<dyn VfsFile>,
        meta: &mut SegmentMeta,
        len_bytes: u64,
    ) -> io::Result<bool> {
        while !self.scan_rest(file, meta, len_bytes)? {
            if self.mode == RecoveryMode::AcceptLoss || !self.skip_hole(meta)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Extends `meta` to the end of the first intact entry after a hole. Returns `false` if there is none.
    fn skip_hole(&mut self, meta: &mut SegmentMeta) -> io::Result<bool> {
        let replay = self.replay;
        let first_index = meta.first.next_index();
        let hole = meta.end.next_index();

        let damaged = replay.entries.get(&hole);
        let is_written_through =
            damaged.is_some_and(|locator| locator.segment == Some(first_index));
        if !is_written_through {
            return Ok(false);
        }

        let later = replay.entries.range(hole.next()..);
        for (&index, locator) in later.take_while(|(index, _)| **index < replay.settled_end()) {
            if locator.segment == Some(first_index)
                && let Some(entry) = self.slots.read(self.dir, locator)?
            {
                for (index, skipped) in replay.entries.range(hole..=index) {
                    self.out.terms.push(*index, skipped.id.term);
                }
                meta.len_bytes = locator.position;
                note_entry(meta, &entry);

                if self.mode == RecoveryMode::Healing {
                    self.out.suspects.add(GroupFile::Segment(first_index));
                }
                return Ok(true);
            }
        }
        Ok(false)
    }
}
