//! Takes checkpoints, which allow old journal segments to be reused.
//!
//! A checkpoint syncs the partition segments in small steps, writes a checkpoint image, and
//! then frees the journal segments that are no longer needed. Groups with a high write rate are
//! also synced after each chunk, which keeps checkpoints short.
//!
//! A sync costs several disk operations however little it writes, so a checkpoint syncs only the groups that its
//! [needs](CheckpointNeed) name. Under load, each group is therefore synced once per pass through the journal.
//! A long checkpoint also writes images in between, so that a crash does not undo its progress.
//!
//! Invariants:
//! - A journal segment is freed only when each of its entries is in a synced partition segment, has
//!   been superseded, or is durable in a newer journal segment.
//! - A journal segment is freed only after an image that covers its other frames is synced.
//! - The image is captured in the same step that selects the segments to free. Each group is read
//!   under its lock.
//! - Journal segments are freed strictly oldest first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use floe_model::{Level, RaftGroupId};

use crate::background::checkpoint_image::CheckpointImage;
use crate::background::direct_write::DirectWriter;
use crate::background::image_file::{image_path, write_image};
use crate::background::recent_states::{save_large_states, take_large_states};
use crate::background::segment_sync::{UnsyncedFiles, start_writeback, sync_group};
use crate::background::segment_write::{WriteOutcome, next_chunk_bytes, write_chunk};
use crate::crash_recovery::rescue::rescue_stranded;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::tail_budget::WRITE_CHUNK_BYTES_MIN;
use crate::metrics::Counters;
use crate::shared::{Node, groups_dir};
use crate::wal::prewriter::adopt;

/// The number of groups that one step of a checkpoint syncs while unwritten entries pile up. One sync after the other
/// would limit a node with many partitions to one small chunk for each round trip to the disk.
const GROUPS_PER_STEP_MAX: usize = 64;
/// Otherwise a step takes one more group for each this many. The groups of a step share the file system's transaction,
/// which costs as many disk operations as their data.
const DIRTY_GROUPS_PER_STEP_GROUP: usize = 500;
/// An image within a checkpoint waits for this many journal bytes for each byte of the last one, which bounds their cost.
const JOURNAL_BYTES_PER_IMAGE_BYTE: u64 = 32;

/// What a checkpoint is needed for, which determines the groups that it syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckpointNeed {
    /// All groups with unsynced files.
    All,
    /// The groups that keep the oldest journal segment from being freed.
    JournalSpace,
    /// The groups with entries that were written through, which a restart would have to verify.
    WrittenThrough,
    /// One group.
    Group(RaftGroupId),
}

/// How far a step has taken a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    Ended {
        has_freed: bool,
        /// Whether it had to sync groups that kept the oldest journal segment from being freed.
        has_synced_for_space: bool,
    },
}

/// Tracks unsynced files and the progress of the current checkpoint.
pub(crate) struct Checkpointer {
    dirty: BTreeMap<RaftGroupId, UnsyncedFiles>,
    /// The Raft groups that were written since the last call of `sync_large`.
    recent: Vec<RaftGroupId>,
    /// The groups that the running checkpoint has not synced yet.
    running: Option<VecDeque<RaftGroupId>>,
    /// How many groups a step of the running checkpoint syncs while the worker keeps up.
    groups_per_step: usize,
    /// Whether the running checkpoint syncs groups in order to free the oldest journal segment.
    syncs_for_space: bool,
    /// Whether the running checkpoint has freed a journal segment.
    has_freed: bool,
    /// What the journal had written when the running checkpoint began or wrote its last image.
    journal_bytes_at_image: u64,
    last_image_bytes: u64,
    new_group_dirs: bool,
    generation: u64,
    scan_from_seq: u64,
}

impl Checkpointer {
    /// Creates a checkpointer that continues from the last checkpoint on disk, which crash recovery has loaded.
    pub(crate) fn new(generation: u64, scan_from_seq: u64) -> Self {
        Self {
            dirty: BTreeMap::new(),
            recent: Vec::new(),
            running: None,
            groups_per_step: 1,
            syncs_for_space: false,
            has_freed: false,
            journal_bytes_at_image: 0,
            last_image_bytes: 0,
            new_group_dirs: true,
            generation,
            scan_from_seq,
        }
    }

    /// Records the files that a write left unsynced.
    pub(crate) fn note(&mut self, group: &Arc<RaftGroupCore>, outcome: WriteOutcome) {
        if outcome.files.is_empty() {
            return;
        }
        self.new_group_dirs |= outcome.new_dir;
        let dirty = self.dirty.entry(group.id).or_insert_with(|| UnsyncedFiles {
            group: group.clone(),
            files: BTreeSet::new(),
            unsynced_bytes: 0,
            new_names: false,
            is_written_through: false,
        });
        dirty.new_names |= outcome.new_names;
        dirty.is_written_through |= outcome.is_written_through;
        dirty.unsynced_bytes += outcome.bytes;
        self.recent.push(group.id);
        dirty.files.extend(outcome.files);
    }

    /// Discards a group's list of unsynced files, after those files were moved away.
    pub(crate) fn forget(&mut self, id: RaftGroupId) {
        self.dirty.remove(&id);
    }

    /// The path of the image that a restart would load, if there is one.
    pub(crate) fn current_image(&self, node: &Node) -> Option<PathBuf> {
        (self.generation > 0).then(|| image_path(&node.config.dir, self.generation))
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts a checkpoint that will sync the groups with unsynced files that `needs` name.
    pub(crate) fn begin(&mut self, node: &Node, needs: &BTreeSet<CheckpointNeed>) {
        debug_assert!(self.running.is_none());

        let oldest = node.space.sealed().into_iter().next();
        let oldest = oldest.filter(|_| needs.contains(&CheckpointNeed::JournalSpace));
        let pins_oldest = |group: &RaftGroupCore| {
            oldest.as_ref().is_some_and(|(seg_seq, entries)| {
                let highest = entries.get(&group.id);
                highest.is_some_and(|highest| group.lock().pins(*seg_seq, *highest))
            })
        };
        let is_needed = |dirty: &&UnsyncedFiles| {
            needs.contains(&CheckpointNeed::All)
                || needs.contains(&CheckpointNeed::Group(dirty.group.id))
                || (dirty.is_written_through && needs.contains(&CheckpointNeed::WrittenThrough))
                || pins_oldest(&dirty.group)
        };

        self.syncs_for_space = self.dirty.values().any(|dirty| pins_oldest(&dirty.group));
        let needed = self.dirty.values().filter(is_needed);
        self.running = Some(needed.map(|dirty| dirty.group.id).collect());
        self.groups_per_step = 1 + self.dirty.len() / DIRTY_GROUPS_PER_STEP_GROUP;
        self.has_freed = false;
        self.journal_bytes_at_image = node.counters.journal_bytes();
    }

    /// Syncs the recently written groups that have at least one chunk of unsynced bytes.
    /// Returns whether a group was synced.
    pub(crate) fn sync_large(&mut self, node: &Node) -> Result<bool, IoFailure> {
        let is_large = |id: &RaftGroupId| {
            let dirty = self.dirty.get(id);
            dirty.is_some_and(|dirty| dirty.unsynced_bytes >= node.budget.chunk_bytes())
        };
        let ids: Vec<_> = self.recent.drain(..).filter(is_large).collect();
        if ids.is_empty() {
            return Ok(false);
        }
        self.sync_new_dirs(node)?;
        self.sync(node, &ids).map(|()| true)
    }

    /// Syncs the files of one group. Returns whether none of them is left unsynced.
    pub(crate) fn sync_now(&mut self, node: &Node, id: RaftGroupId) -> Result<bool, IoFailure> {
        self.sync_new_dirs(node)?;
        self.sync(node, &[id])?;
        Ok(!self.dirty.contains_key(&id))
    }

    /// Syncs the directory that contains the Raft groups' directories, if a group directory was newly created. The
    /// files in a new directory are not durable before this sync. Returns whether a sync was needed.
    fn sync_new_dirs(&mut self, node: &Node) -> Result<bool, IoFailure> {
        if !self.new_group_dirs {
            return Ok(false);
        }
        let groups = groups_dir(&node.config.dir);
        let synced = node.vfs.sync_dir(&groups);
        synced.map_err(|error| IoFailure::sync(&groups, error))?;
        self.new_group_dirs = false;
        Ok(true)
    }

    /// Syncs the dirty files of the groups `ids` together.
    fn sync(&mut self, node: &Node, ids: &[RaftGroupId]) -> Result<(), IoFailure> {
        let groups: Vec<_> = ids.iter().filter_map(|id| self.dirty.remove(id)).collect();
        if groups.len() > 1 {
            let is_late = is_late(node);
            for dirty in &groups {
                start_writeback(node, dirty, is_late);
            }
        }

        let outcomes: Vec<_> = groups.iter().map(|_| OnceLock::new()).collect();
        node.vfs.run_overlapped(groups.len(), &|nth| {
            outcomes[nth].get_or_init(|| sync_group(node, &groups[nth]));
        });
        let mut failures = Vec::new();
        for (mut dirty, outcome) in groups.into_iter().zip(outcomes) {
            let outcome = outcome.into_inner();
            if !matches!(outcome, Some(Ok(true))) {
                // The sync did not complete, so the next checkpoint must sync these files again.
                dirty.unsynced_bytes = 0;
                self.dirty.insert(dirty.group.id, dirty);
            }
            failures.extend(outcome.and_then(Result::err));
        }
        // A failure that can be retried must not hide a failed sync, which must never be retried.
        let is_fatal = |failure: &IoFailure| matches!(failure, IoFailure::Fatal { .. });
        failures
            .into_iter()
            .max_by_key(is_fatal)
            .map_or(Ok(()), Err)
    }

    /// Takes the groups that the next step of the running checkpoint syncs. While segment writes keep up, these are few,
    /// so that journal writes do not queue behind a burst of syncs.
    fn next_to_sync(&mut self, node: &Node) -> Vec<RaftGroupId> {
        let count = match is_late(node) {
            true => GROUPS_PER_STEP_MAX,
            false => self.groups_per_step.min(GROUPS_PER_STEP_MAX),
        };
        let Some(running) = &mut self.running else {
            return Vec::new();
        };

        let waiting = std::iter::from_fn(|| running.pop_front());
        let dirty = waiting.filter(|id| self.dirty.contains_key(id));
        dirty.take(count).collect()
    }

    /// Writes the few entries that a group has gathered in memory. They add no operation to its coming sync, and
    /// postpone its next one.
    fn top_up(&mut self, node: &Node, id: RaftGroupId) -> Result<(), IoFailure> {
        let Some(group) = self.dirty.get(&id).map(|dirty| dirty.group.clone()) else {
            return Ok(());
        };
        if node.health.is_disk_full() || next_chunk_bytes(&group) >= WRITE_CHUNK_BYTES_MIN {
            return Ok(());
        }

        let mut buffered = DirectWriter::disabled();
        match write_chunk(node, &group, WRITE_CHUNK_BYTES_MIN, &mut buffered) {
            Ok(outcome) => self.note(&group, outcome),
            Err(failure @ IoFailure::Fatal { .. }) => return Err(failure),
            // The write queue retries the write, and the checkpoint may free the space for it.
            Err(failure) => drop(node.note_failure(failure)),
        }
        Ok(())
    }

    /// Performs one step of the running checkpoint. A step either syncs some Raft groups' files or writes an image.
    pub(crate) fn advance(&mut self, node: &Node) -> Result<Progress, IoFailure> {
        debug_assert!(self.running.is_some());
        if self.sync_new_dirs(node)? {
            return Ok(Progress::Running);
        }

        if self.is_interim_image_due(node) {
            self.save_image(node)?;
            return Ok(Progress::Running);
        }

        let ids = self.next_to_sync(node);
        if !ids.is_empty() {
            ids.iter().try_for_each(|id| self.top_up(node, *id))?;
            self.sync_new_dirs(node)?;
            self.sync(node, &ids)?;
            return Ok(Progress::Running);
        }

        rescue_stranded(node);
        self.save_image(node)?;
        self.running = None;
        Counters::add(&node.counters.checkpoints, 1);

        Ok(Progress::Ended {
            has_freed: self.has_freed,
            has_synced_for_space: self.syncs_for_space,
        })
    }

    /// Whether to save the progress of the running checkpoint. After a crash, the groups that it has synced would otherwise
    /// be written again, and all groups would replay what they have applied since the previous checkpoint.
    fn is_interim_image_due(&self, node: &Node) -> bool {
        let has_more = self.running.as_ref().is_some_and(|ids| !ids.is_empty());
        let written_bytes = node.counters.journal_bytes() - self.journal_bytes_at_image;
        let interval_bytes = JOURNAL_BYTES_PER_IMAGE_BYTE * self.last_image_bytes;

        has_more
            && written_bytes >= interval_bytes.max(node.config.journal_segment_bytes)
            && !node.health.is_disk_full()
    }

    /// Writes an image, and frees the journal segments that it makes obsolete.
    fn save_image(&mut self, node: &Node) -> Result<(), IoFailure> {
        self.journal_bytes_at_image = node.counters.journal_bytes();
        let (mut image, free_up_to) = self.image(node);
        let large_states = take_large_states(node, &mut image);
        self.last_image_bytes = write_image(node, &image)?;

        self.has_freed |= image.scan_from_seq > self.scan_from_seq;
        self.generation = image.generation;
        self.scan_from_seq = image.scan_from_seq;
        note_recorded(node, &image);
        if let Some(seg_seq) = free_up_to {
            for surplus in node.space.free_up_to(seg_seq) {
                let path = node.space.path(surplus.slot);
                if !adopt(node, surplus) {
                    // If removal fails, the next startup finds the file and removes it.
                    drop(node.vfs.remove_file(&path));
                }
            }
        }
        node.health.set_journal_full(node.space.usage().is_full);

        save_large_states(node, &large_states)
    }

    /// Builds the contents of the next checkpoint file (the image) from the current state of all Raft groups. Also
    /// returns the sequence number of the newest journal segment that may be freed once that file is durable.
    fn image(&self, node: &Node) -> (CheckpointImage, Option<u64>) {
        // List the completed journal segments before reading the table of Raft groups, so that the table already
        // reflects every change that is recorded in those segments.
        let sealed = node.space.sealed();
        let covered = node.space.answered();
        let level = node.meta.now().level;
        let (live, deleted, lost) = {
            let mut groups = node.groups.lock();
            if level >= Level::EXTENDED_CHECKPOINTS {
                groups.shrink_deleted();
            }
            let live: Vec<Arc<RaftGroupCore>> = groups.live.values().cloned().collect();
            let deleted = groups.deleted.clone();
            (live, deleted, groups.lost.keys().copied().collect())
        };
        let by_id: BTreeMap<RaftGroupId, &Arc<RaftGroupCore>> =
            live.iter().map(|group| (group.id, group)).collect();
        let mut free_up_to = None;
        for (seg_seq, entries) in sealed {
            let pinned = entries.iter().any(|(id, highest)| {
                let group = by_id.get(id);
                group.is_some_and(|group| group.lock().pins(seg_seq, *highest))
            });
            if pinned {
                break;
            }
            free_up_to = Some(seg_seq);
        }
        let is_final = node.work.is_closing() && !node.health.is_disk_full();
        let image = CheckpointImage {
            generation: self.generation + 1,
            scan_from_seq: free_up_to.map_or(self.scan_from_seq, |seq| seq + 1),
            covered,
            groups: live
                .iter()
                .map(|group| {
                    let mut state = group.lock();
                    state.advance_replay_start(covered);
                    state.image(group.id, group.kind, group.meta.clone(), level, is_final)
                })
                .collect(),
            deleted,
            lost,
        };
        (image, free_up_to)
    }
}

/// Whether the memory or the journal fills up faster than segment writes and checkpoints free it.
pub(crate) fn is_late(node: &Node) -> bool {
    let usage = node.space.usage();
    node.budget.is_backlogged() || usage.sealed > usage.max / 4
}

/// Sets the `damage_recorded` flag of each Raft group that is listed as damaged in `image`, the checkpoint file
/// that has just become durable.
fn note_recorded(node: &Node, image: &CheckpointImage) {
    let groups = node.groups.lock();
    for damaged in image.groups.iter().filter(|group| group.damaged) {
        let live = groups.live.get(&damaged.id);
        // Different meta data means that the damaged Raft group was replaced by an empty group with the same id
        // after the checkpoint was captured. The damage does not apply to the replacement.
        if let Some(group) = live.filter(|group| group.meta == damaged.meta) {
            group.lock().damage_recorded = true;
        }
    }
}

/// Whether the oldest journal segment holds applied entries that still have to be written to
/// partition segments.
pub(crate) fn awaits_writes(node: &Node) -> bool {
    let Some((_, entries)) = node.space.sealed().into_iter().next() else {
        return false;
    };
    let groups = node.groups.lock();
    entries.iter().any(|(id, highest)| {
        let group = groups.live.get(id);
        group.is_some_and(|group| {
            let state = group.lock();
            state.is_dirty() && state.written.next_index() <= *highest
        })
    })
}

/// Appends the unapplied entries of the oldest journal segment to the journal again, so that the
/// segment can be freed. Returns whether any frames are queued.
///
/// A clone of `in_flight` exists until the copies are durable.
pub(crate) fn reappend_oldest(node: &Node, in_flight: &Arc<()>) -> bool {
    // On a slow or full disk the previous attempt may still be queued, and every retry would add another copy.
    if Arc::strong_count(in_flight) > 1 {
        return true;
    }
    let Some((seg_seq, entries)) = node.space.sealed().into_iter().next() else {
        return false;
    };
    let mut frames = 0;
    for (id, highest) in entries.iter() {
        let group = node.groups.lock().live.get(id).cloned();
        if let Some(group) = group
            && group.lock().pins(seg_seq, *highest)
        {
            frames += group.reappend(node, seg_seq, in_flight);
        }
    }
    Counters::add(&node.counters.frames_reappended, frames);
    frames > 0
}
