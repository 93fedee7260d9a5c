//! Chooses the file for the journal writer's next bundle, and creates one if none is free.
//!
//! Invariants:
//! - A segment is never sealed without its header.
//! - The name of a new file is durable before a bundle is written to it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Step;

use super::{CurrentSegment, JournalWriter, SPACE_RETRY};
use crate::StoreError;
use crate::io_failure::IoFailure;
use crate::shared::Node;
use crate::wal::file::open_for_writing;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;
use crate::wal::restoration::{create_folder, restore};
use crate::wal::space::{FreeSegment, SealedSegment};

/// A safety margin for disk space that others may consume between the free space check and the
/// write.
const GROWTH_MARGIN_BYTES: u64 = 1 << 20;
/// The size of a short journal file, not counting its first bundle.
const SHORT_FILE_BYTES: u64 = 1 << 20;
/// A busy writer fills a file that is not preallocated within this time, after which the file can be reused.
const GROWING_TIME_MAX: Duration = Duration::from_secs(5);

impl JournalWriter {
    /// Ensures that the current segment has space for `padded` bytes, switching to a new segment if
    /// necessary.
    pub(super) fn reserve_space(&mut self, padded: u64) -> Result<(), Step> {
        let segment_bytes = self.node.config.journal_segment_bytes;
        if let Some(current) = &self.current
            && current.used_bytes.max(JOURNAL_BLOCK_BYTES as u64) + padded <= current.limit_bytes
            && !self.should_leave(current)
        {
            if self.can_grow(current, padded) {
                return Ok(());
            }
            // The current file cannot grow. Switch to a preallocated file if one is free, so that
            // votes can still be written.
            if self.node.space.usage().free == 0 {
                self.node.health.refuse_write();
                self.node.work.wake();
                return Err(Step::IdleFor(SPACE_RETRY));
            }
        }

        let mut limit_bytes = segment_bytes.max(padded + segment_bytes / 16);
        let segment = match self.node.space.take() {
            Ok(segment) => segment,
            Err(slot) if self.needs_short_file() => {
                limit_bytes = padded + SHORT_FILE_BYTES;
                self.create_segment(slot, limit_bytes + GROWTH_MARGIN_BYTES)?
            }
            Err(slot) => self.create_segment(slot, segment_bytes)?,
        };

        self.switch_to(segment, limit_bytes);
        Ok(())
    }

    /// Seals the current segment, and begins the next one in the file `segment`.
    fn switch_to(&mut self, segment: FreeSegment, limit_bytes: u64) {
        let path = self.node.space.path(segment.slot);
        self.node.write_mode.note(&path, segment.direct);
        self.node.space.set_current(segment.slot);

        let seg_seq = self.end.next_seg_seq;
        self.end.next_seg_seq += 1;
        let next = CurrentSegment {
            seg_seq,
            segment,
            used_bytes: 0,
            limit_bytes,
            opened_at: self.node.clock.now(),
            entries: BTreeMap::new(),
        };
        if let Some(full) = self.current.replace(next) {
            self.node.space.seal(SealedSegment {
                seg_seq: full.seg_seq,
                segment: full.segment,
                entries: Arc::new(full.entries),
            });
        }

        let usage = self.node.space.usage();
        self.node.health.set_journal_full(usage.is_full);
        if usage.used * 4 >= usage.max {
            self.node.work.want_journal_space();
        }
    }

    /// Whether to leave a growing file early for a preallocated one, in which a write needs one disk operation instead of
    /// several. Large entries bypass the journal, so a node could otherwise stay in its first file for days. On a saturated
    /// disk, the file is filled so that it can be reused.
    fn should_leave(&self, current: &CurrentSegment) -> bool {
        let node = &self.node;
        let now = node.clock.now();

        !current.segment.prewritten
            && now >= current.opened_at + GROWING_TIME_MAX
            && current.used_bytes > 0
            && node.space.has_files_to_spare()
            && !node.saturation.is_saturated(now)
    }

    /// Whether the disk has space for the next journal write, of `padded` bytes. A preallocated file needs no
    /// additional space up to the segment size.
    fn can_grow(&self, current: &CurrentSegment, padded: u64) -> bool {
        // The first write is always attempted, because a segment must not be sealed without its header.
        let fits = current.used_bytes + padded <= self.node.config.journal_segment_bytes;
        if current.segment.prewritten && (fits || current.used_bytes == 0) {
            return true;
        }

        // Continue if the free space cannot be determined.
        let free = self.node.vfs.available_bytes(self.node.space.dir());
        free.map_or(true, |free| free >= padded + GROWTH_MARGIN_BYTES)
    }

    /// Whether a whole journal file does not fit on the disk, and a checkpoint cannot free one either. The changes that
    /// free disk space must still be written, also after a restart, which continues only a preallocated file.
    fn needs_short_file(&self) -> bool {
        let node = &self.node;
        let free = node.vfs.available_bytes(node.space.dir());
        free.is_ok_and(|free| free < node.config.journal_segment_bytes)
            && node.health.is_disk_full()
            && !can_checkpoint_free_file(node)
    }

    /// Creates a journal file without preallocating it. This happens at the first startup and when
    /// the free pool is empty.
    fn create_segment(&self, slot: u32, needed_bytes: u64) -> Result<FreeSegment, Step> {
        let node = &self.node;
        let path = node.space.path(slot);

        // Peers must also see a disk that stalls here.
        node.counters.journal_time.start(node.clock.now());
        let created = node.vfs.available_bytes(node.space.dir()).and_then(|free| {
            if free < needed_bytes {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let (file, direct) = open_for_writing(&*node.vfs, &path)?;
            node.vfs.sync_dir(node.space.dir())?;
            Ok((file, direct))
        });
        node.counters.journal_time.stop(node.clock.now());

        match created {
            Ok((file, direct)) => Ok(FreeSegment {
                slot,
                file,
                direct,
                prewritten: false,
            }),
            Err(source) => {
                node.space.abandon();
                let failure = match source.kind() {
                    io::ErrorKind::NotFound => match create_folder(node) {
                        Ok(()) => return Err(Step::Again),
                        Err(failure) => failure,
                    },
                    _ => IoFailure::write(&path, source),
                };

                // No data was written yet, so it is safe to wait for space and retry.
                match node.fail(failure) {
                    StoreError::Full => Err(Step::IdleFor(SPACE_RETRY)),
                    _ => Err(Step::Again),
                }
            }
        }
    }

    /// Restores the current file if it was deleted. If the disk lacks the space, the next check of the files asks again.
    pub(super) fn restore_if_deleted(&mut self) {
        let node = &self.node;
        if let Some(current) = &mut self.current
            && node.space.take_current_missing()
            && node.is_missing(&node.space.path(current.segment.slot))
        {
            match restore(node, &current.segment) {
                Ok(Some(restored)) => current.segment = restored,
                Ok(None) => {}
                Err(failure) => drop(node.fail(failure)),
            }
        }
    }
}

/// Whether a checkpoint alone frees the oldest journal file. The writer must not wait for anything else, because that
/// may need disk space or one of the frames that it has yet to write.
fn can_checkpoint_free_file(node: &Node) -> bool {
    let Some((seg_seq, entries)) = node.space.sealed().into_iter().next() else {
        return false;
    };

    let groups = node.groups.lock();
    entries.iter().all(|(id, &highest)| {
        groups.live.get(id).is_none_or(|group| {
            let state = group.lock();
            let needs_only_sync =
                state.structural_in_flight == 0 && highest < state.written.next_index();
            needs_only_sync || !state.pins(seg_seq, highest)
        })
    })
}
