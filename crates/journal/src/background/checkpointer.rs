//! Takes checkpoints, which allow old journal segments to be reused.
//!
//! A checkpoint syncs the partition segments in small steps, writes a checkpoint image, and
//! then frees the journal segments that are no longer needed. Groups with a high write rate are
//! also synced after each chunk, which keeps checkpoints short.
//!
//! Invariants:
//! - A journal segment is freed only when each of its entries is in a synced partition segment, has
//!   been superseded, or is durable in a newer journal segment.
//! - A journal segment is freed only after an image that covers its other frames is synced.
//! - The image is captured in the same step that selects the segments to free. Each group is read
//!   under its lock.
//! - Journal segments are freed strictly oldest first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use floe_env::{OpenMode, VfsFile};
use floe_model::{Level, RaftGroupId};

use crate::background::checkpoint_image::{CheckpointImage, GrowingImage};
use crate::background::image_file::{image_path, write_image};
use crate::background::segment_write::WriteOutcome;
use crate::crash_recovery::rescue::rescue_stranded;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::segment::format::{FileKind, file_name};
use crate::shared::{Node, groups_dir};
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;
use crate::wal::prewriter::adopt;

/// The number of groups that one step of a checkpoint syncs while unwritten entries pile up. One sync after the other
/// would limit a node with many partitions to one small chunk for each round trip to the disk.
const GROUPS_PER_STEP_BACKLOG: usize = 64;
/// The kernel evicts only whole folios (groups of pages), which have at most this size.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Files of one group that were written since their last sync.
struct UnsyncedFiles {
    group: Arc<RaftGroupCore>,
    files: BTreeSet<String>,
    unsynced_bytes: u64,
    new_names: bool,
}

/// Tracks unsynced files and the progress of the current checkpoint.
pub(crate) struct Checkpointer {
    dirty: BTreeMap<RaftGroupId, UnsyncedFiles>,
    /// The Raft groups that were written since the last call of `sync_large`.
    recent: Vec<RaftGroupId>,
    /// The groups that the running checkpoint has not synced yet.
    running: Option<VecDeque<RaftGroupId>>,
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
        });
        dirty.new_names |= outcome.new_names;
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

    /// Starts a checkpoint that will sync all Raft groups that currently have unsynced files. Does nothing if a
    /// checkpoint is already running.
    pub(crate) fn begin(&mut self) {
        if self.running.is_none() {
            self.running = Some(self.dirty.keys().copied().collect());
        }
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

    /// Takes the groups that the next step of the running checkpoint syncs. While segment writes keep up, that is one
    /// group, so that journal writes do not queue behind a burst of syncs.
    fn next_to_sync(&mut self, node: &Node) -> Vec<RaftGroupId> {
        let count = match is_late(node) {
            true => GROUPS_PER_STEP_BACKLOG,
            false => 1,
        };
        let Some(running) = &mut self.running else {
            return Vec::new();
        };
        let waiting = std::iter::from_fn(|| running.pop_front());
        let dirty = waiting.filter(|id| self.dirty.contains_key(id));
        dirty.take(count).collect()
    }

    /// Performs one step of the running checkpoint. A step either syncs some Raft groups' files or, at the end,
    /// writes the checkpoint file. Returns `true` when the checkpoint is complete.
    pub(crate) fn advance(&mut self, node: &Node) -> Result<bool, IoFailure> {
        if self.running.is_none() {
            return Ok(true);
        }
        if self.sync_new_dirs(node)? {
            return Ok(false);
        }
        let ids = self.next_to_sync(node);
        if !ids.is_empty() {
            return self.sync(node, &ids).map(|()| false);
        }
        rescue_stranded(node);
        self.finish(node)?;
        self.running = None;
        Counters::add(&node.counters.checkpoints, 1);
        Ok(true)
    }

    fn finish(&mut self, node: &Node) -> Result<(), IoFailure> {
        let (image, free_up_to) = self.image(node);
        write_image(node, &image)?;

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
        Ok(())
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
            if level >= Level::CONSISTENT_BACKUPS {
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

/// Syncs the unsynced files of a Raft group. Returns `false` if a concurrent truncation, purge or snapshot
/// installation makes it uncertain up to which log position the files are synced.
fn sync_group(node: &Node, dirty: &UnsyncedFiles) -> Result<bool, IoFailure> {
    let group = &dirty.group;
    let (written, growing, resets, is_cached, synced_before) = {
        let state = group.lock();
        if state.deleted {
            return Ok(true);
        }
        if state.structural_in_flight > 0 {
            return Ok(false);
        }
        (
            state.written,
            growing_image(&state),
            state.resets,
            state.cache_use.is_worthwhile(node),
            state.synced_growing.clone(),
        )
    };
    let dir = node.group_dir(group.id);
    for name in &dirty.files {
        group.check_written_file(node, name);
        let path = dir.join(name);
        let file = match node.vfs.open(&path, OpenMode::WRITE) {
            Ok(file) => file,
            // The check above has reported the file unless it was purged.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(IoFailure::write(&path, error)),
        };
        group
            .sync_file(node, &*file, &path)
            .map_err(|error| IoFailure::sync(&path, error))?;
        Counters::add(&node.counters.checkpoint_syncs, 1);
        if !is_cached {
            let is_this_file =
                |before: &&GrowingImage| *name == file_name(before.first_index, FileKind::Log);
            let before = synced_before.as_ref().filter(is_this_file);
            evict_new_part(&*file, before.map_or(0, |before| before.len_bytes));
        }
    }
    if dirty.new_names {
        match node.vfs.sync_dir(&dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(IoFailure::sync(&dir, error));
            }
            _ => {}
        }
    }
    let answered = node.space.answered();
    let mut state = group.lock();
    if state.structural_in_flight > 0 || state.resets != resets {
        return Ok(false);
    }
    if !state.is_stranded && state.synced.next_index() < written.next_index() {
        state.synced = written;
        state.synced_growing = growing;
        state.advance_replay_start(answered);
    }
    Ok(true)
}

/// Evicts what was written to `file` since it had `old_bytes`. The older part may have been cached for consumers.
fn evict_new_part(file: &dyn VfsFile, old_bytes: u64) {
    let len_bytes = file.len_bytes().unwrap_or(0);
    // The last block stays, because the next write completes it.
    let end = len_bytes - len_bytes % JOURNAL_BLOCK_BYTES as u64;
    file.evict_from_cache(old_bytes - old_bytes % FOLIO_BYTES_MAX..end);
}

fn growing_image(state: &LogState) -> Option<GrowingImage> {
    let last = state.segments.list.last().filter(|last| !last.sealed)?;
    let first_index = last.first.next_index();
    Some(GrowingImage {
        first_index,
        len_bytes: last.len_bytes,
        control_bytes: last.control_bytes,
        max_timestamp_ms: last.max_timestamp_ms,
        terms: state.terms.between(first_index, last.end.next_index()),
        last_points: Vec::new(),
    })
}
