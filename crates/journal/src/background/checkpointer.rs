//! Syncs partition segments one file at a time, writes the image, frees journal segments.
//!
//! Of a group that writes much each piece is synced at once, so that a checkpoint finds little to do.
//! Invariant: a journal segment is freed only after (a) every entry in it is in a *synced*
//! partition segment, superseded, or durable in a newer journal segment, and (b) an image that
//! says everything else in it is synced. The decision and the image are taken at one moment, per
//! group under its lock; segments go strictly oldest first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::OpenMode;
use floe_model::RaftGroupId;

use crate::background::checkpoint_image::{CheckpointImage, GrowingImage};
use crate::background::segment_write::Piece;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::shared::{Node, groups_dir};

/// Entries that reach their segment this long after their leader appended them are part of a replica recovery.
const RECOVERED_AGE_MS: i64 = 10_000;

/// Files of one group that were written since their last sync.
struct UnsyncedFiles {
    group: Arc<RaftGroupCore>,
    files: BTreeSet<String>,
    unsynced_bytes: u64,
    new_names: bool,
}

/// The checkpoint of a store.
pub(crate) struct Checkpointer {
    dirty: BTreeMap<RaftGroupId, UnsyncedFiles>,
    /// The group that wrote last, which may have much to sync.
    latest: Option<RaftGroupId>,
    /// Groups that the running checkpoint has still to sync.
    running: Option<VecDeque<RaftGroupId>>,
    new_group_dirs: bool,
    generation: u64,
    scan_from_seq: u64,
}

impl Checkpointer {
    /// Goes on after the image of `generation`, from which recovery scanned `scan_from_seq`.
    pub(crate) fn new(generation: u64, scan_from_seq: u64) -> Self {
        Self {
            dirty: BTreeMap::new(),
            latest: None,
            running: None,
            new_group_dirs: true,
            generation,
            scan_from_seq,
        }
    }

    /// Notes what a write left unsynced.
    pub(crate) fn note(&mut self, group: &Arc<RaftGroupCore>, piece: Piece) {
        if piece.files.is_empty() {
            return;
        }
        self.new_group_dirs |= piece.new_dir;
        let dirty = self.dirty.entry(group.id).or_insert_with(|| UnsyncedFiles {
            group: group.clone(),
            files: BTreeSet::new(),
            unsynced_bytes: 0,
            new_names: false,
        });
        dirty.new_names |= piece.new_names;
        dirty.unsynced_bytes += piece.bytes;
        self.latest = Some(group.id);
        dirty.files.extend(piece.files);
    }

    /// Forgets what a group wrote: its files are not its own any more.
    pub(crate) fn forget(&mut self, id: RaftGroupId) {
        self.dirty.remove(&id);
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Begins a checkpoint of what is dirty now, unless one runs.
    pub(crate) fn begin(&mut self) {
        if self.running.is_none() {
            self.running = Some(self.dirty.keys().copied().collect());
        }
    }

    /// Syncs a group that has written much since its last sync. `true` when there was one.
    pub(crate) fn sync_large(&mut self, node: &Node) -> Result<bool, IoFailure> {
        let is_large = |id: &RaftGroupId| {
            let dirty = self.dirty.get(id);
            dirty.is_some_and(|dirty| dirty.unsynced_bytes >= node.budget.piece_bytes())
        };
        let Some(id) = self.latest.take().filter(is_large) else {
            return Ok(false);
        };
        self.sync_new_dirs(node)?;
        self.sync(node, id, true)?;
        Ok(true)
    }

    /// Makes the names of new groups durable, before anything in them counts as synced. `true` when
    /// there were any.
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

    /// Syncs what a group wrote; `false` when it wrote nothing.
    fn sync(
        &mut self,
        node: &Node,
        id: RaftGroupId,
        has_just_written: bool,
    ) -> Result<bool, IoFailure> {
        let Some(mut dirty) = self.dirty.remove(&id) else {
            return Ok(false);
        };
        let synced = sync_group(node, &dirty, has_just_written);
        if !matches!(synced, Ok(true)) {
            // Not settled: the next checkpoint syncs these files again.
            dirty.unsynced_bytes = 0;
            self.dirty.insert(id, dirty);
        }
        synced.map(|_| true)
    }

    /// Does one sync of the running checkpoint, or its last step. `true` when it is finished.
    pub(crate) fn advance(&mut self, node: &Node) -> Result<bool, IoFailure> {
        if self.running.is_none() {
            return Ok(true);
        }
        if self.sync_new_dirs(node)? {
            return Ok(false);
        }
        while let Some(id) = self.running.as_mut().and_then(VecDeque::pop_front) {
            if self.sync(node, id, false)? {
                return Ok(false);
            }
        }
        self.finish(node)?;
        self.running = None;
        Counters::add(&node.counters.checkpoints, 1);
        Ok(true)
    }

    fn finish(&mut self, node: &Node) -> Result<(), IoFailure> {
        let dir = &node.config.dir;
        let (image, free_up_to) = self.image(node);
        let path = image_path(dir, image.generation);
        let bytes = image.encode();
        let write = |error| IoFailure::write(&path, error);
        let file = node.vfs.open(&path, OpenMode::CREATE).map_err(write)?;
        file.set_len(0).map_err(write)?;
        file.write_at(&bytes, 0).map_err(write)?;
        let synced = file.sync_data().and_then(|()| node.vfs.sync_dir(dir));
        synced.map_err(|error| IoFailure::sync(&path, error))?;
        Counters::add(&node.counters.segment_bytes_written, bytes.len() as u64);
        self.generation = image.generation;
        self.scan_from_seq = image.scan_from_seq;
        note_recorded(node, &image);
        if let Some(seg_seq) = free_up_to {
            for surplus in node.space.free_up_to(seg_seq) {
                // A file that stays is found and removed by the next start.
                drop(node.vfs.remove_file(&node.space.path(surplus.slot)));
            }
        }
        node.health.set_journal_full(node.space.usage().is_full);
        Ok(())
    }

    /// The image of this moment, and up to where it allows to free the journal.
    fn image(&self, node: &Node) -> (CheckpointImage, Option<u64>) {
        // Read before the group table, so that the table already reflects every frame in these segments.
        let sealed = node.space.sealed();
        let (live, deleted, lost) = {
            let groups = node.groups.lock();
            let live: Vec<Arc<RaftGroupCore>> = groups.live.values().cloned().collect();
            let deleted = groups.deleted.iter().copied().collect();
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
        let image = CheckpointImage {
            generation: self.generation + 1,
            scan_from_seq: free_up_to.map_or(self.scan_from_seq, |seq| seq + 1),
            groups: live
                .iter()
                .map(|group| group.lock().image(group.id, group.kind, group.meta.clone()))
                .collect(),
            deleted,
            lost,
        };
        (image, free_up_to)
    }
}

/// Notes which damage a durable image tells the next start of.
fn note_recorded(node: &Node, image: &CheckpointImage) {
    let groups = node.groups.lock();
    for damaged in image.groups.iter().filter(|group| group.damaged) {
        let live = groups.live.get(&damaged.id);
        // Other meta data means that the group was renewed since the image, so the damage is not its own.
        if let Some(group) = live.filter(|group| group.meta == damaged.meta) {
            group.lock().damage_recorded = true;
        }
    }
}

/// Whether the oldest journal segment waits for entries that can be written.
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

/// Queues again what pins the oldest journal segment without a chance to be applied soon. `true`
/// when something is queued.
pub(crate) fn reappend_oldest(node: &Node) -> bool {
    // On a full disk the previous attempt may still be queued, and every retry would add another copy.
    if node.health.is_disk_full() && node.queue.bytes() > 0 {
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
            frames += group.reappend(node, seg_seq);
        }
    }
    Counters::add(&node.counters.frames_reappended, frames);
    frames > 0
}

/// The path of the image of `generation`.
pub(crate) fn image_path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("ckpt.{}", generation & 1))
}

/// Syncs the files of a group. Returns `false` if a truncation, purge or reset makes the synced position uncertain.
fn sync_group(
    node: &Node,
    dirty: &UnsyncedFiles,
    has_just_written: bool,
) -> Result<bool, IoFailure> {
    let group = &dirty.group;
    let (written, growing, resets) = {
        let state = group.lock();
        if state.deleted {
            return Ok(true);
        }
        if state.structural_in_flight > 0 {
            return Ok(false);
        }
        (state.written, growing_image(&state), state.resets)
    };
    // A recovering replica writes gigabytes of old records that nobody is about to read. Caching them would
    // evict what consumers do read, and fresh pages cost more CPU time than the writes themselves.
    let is_recovering = has_just_written
        && written.appended_at_ms.saturating_add(RECOVERED_AGE_MS) < node.clock.wall_ms();
    let dir = node.group_dir(group.id);
    for name in &dirty.files {
        let path = dir.join(name);
        let file = match node.vfs.open(&path, OpenMode::WRITE) {
            Ok(file) => file,
            // Purged since.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(IoFailure::write(&path, error)),
        };
        file.sync_data()
            .map_err(|error| IoFailure::sync(&path, error))?;
        Counters::add(&node.counters.checkpoint_syncs, 1);
        if is_recovering {
            file.evict_from_cache();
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
    let mut state = group.lock();
    if state.structural_in_flight > 0 || state.resets != resets {
        return Ok(false);
    }
    if state.synced.next_index() < written.next_index() {
        state.synced = written;
        state.synced_growing = growing;
    }
    Ok(true)
}

fn growing_image(state: &LogState) -> Option<GrowingImage> {
    let last = state.segments.list.last().filter(|last| !last.sealed)?;
    let first_index = last.first.next_index();
    Some(GrowingImage {
        first_index,
        len_bytes: last.len_bytes,
        max_timestamp_ms: last.max_timestamp_ms,
        terms: state.terms.between(first_index, last.end.next_index()),
    })
}
