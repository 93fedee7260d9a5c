//! The shared in-memory state of one Raft group, and the operations that change its log.
//!
//! Each operation updates the log in memory and queues a frame for the journal writer.
//!
//! Invariants:
//! - Locks are taken in this order: the group's state, then a queue.
//! - No code waits for I/O while it holds either lock.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use floe_env::VfsFile;
use floe_model::{LogId, LogIndex, Offset, RaftGroupId};
use floe_record::Entry;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

use crate::background::queue::FileWork;
use crate::compacted::store::CompactedLog;
use crate::log::position::next_index;
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::shared::Node;
use crate::wal::frame::FRAME_HEADER_BYTES;
use crate::wal::position::JournalPosition;
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::write_through::state::Journaled;
use crate::{AppendError, Damage, LogKind, OnDurable};

/// The in-memory state of one group, shared by its handles and the I/O threads.
pub(crate) struct RaftGroupCore {
    pub(crate) id: RaftGroupId,
    pub(crate) kind: LogKind,
    pub(crate) meta: Bytes,
    /// A weak reference, because the node owns its groups.
    node: Weak<Node>,
    state: Mutex<LogState>,
    high_watermark: watch::Sender<Offset>,
    /// Serializes the writes of state machine snapshot files. The thread that writes the file holds the guard,
    /// because the async caller can be cancelled during the write.
    pub(crate) state_file_turn: Arc<tokio::sync::Mutex<()>>,
    /// Shared by the threads that read a segment, and exclusive while a healed file takes a segment's place. It is taken
    /// before the group's lock.
    pub(crate) segment_reads: RwLock<()>,
    /// See [`sync_file`](Self::sync_file).
    file_syncs: Mutex<()>,
    /// Whether the group's directory entry has been synced to disk.
    dir_is_durable: AtomicBool,
    /// Set once the group has compacted segments.
    pub(crate) compacted: OnceLock<Box<CompactedLog>>,
}

impl RaftGroupCore {
    pub(crate) fn new(
        id: RaftGroupId,
        kind: LogKind,
        meta: Bytes,
        node: Weak<Node>,
        state: LogState,
    ) -> Self {
        let high_watermark = watch::Sender::new(state.applied.next_offset);
        Self {
            id,
            kind,
            meta,
            node,
            state: Mutex::new(state),
            high_watermark,
            state_file_turn: Arc::default(),
            segment_reads: RwLock::new(()),
            file_syncs: Mutex::new(()),
            dir_is_durable: AtomicBool::new(false),
            compacted: OnceLock::new(),
        }
    }

    pub(crate) fn dir_is_durable(&self) -> bool {
        self.dir_is_durable.load(Ordering::Acquire)
    }

    pub(crate) fn set_dir_durable(&self) {
        self.dir_is_durable.store(true, Ordering::Release);
    }

    /// Syncs a file of this group, and poisons the store if that fails. The journal writer and the background worker
    /// take turns, because the kernel may report a lost write to only one of them.
    pub(crate) fn sync_file(&self, node: &Node, file: &dyn VfsFile, path: &Path) -> io::Result<()> {
        let _turn = self.file_syncs.lock();
        let cause = match node.health.poisoned() {
            None => file
                .sync_data()
                .err()
                .map(|error| node.health.poison(path, error)),
            earlier => earlier,
        };
        cause.map_or(Ok(()), |cause| Err(io::Error::other(cause.source)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock()
    }

    /// Returns the shared store state. Fails only while the store is being dropped.
    pub(crate) fn node(&self) -> Result<Arc<Node>, AppendError> {
        self.node.upgrade().ok_or(AppendError::Closed)
    }

    pub(crate) fn watch_high_watermark(&self) -> watch::Receiver<Offset> {
        self.high_watermark.subscribe()
    }

    /// Returns the last entry as it was stored.
    pub(crate) fn append(
        self: &Arc<Self>,
        entries: Vec<Entry>,
        done: OnDurable,
    ) -> Result<Option<Arc<Entry>>, AppendError> {
        let node = self.node()?;
        let bytes = entries
            .iter()
            .map(|entry| frame_bytes(entry.encoded_len()))
            .sum();
        check_open(&node)?;
        // A barrier takes no space. Refusing it would block a leader that only reports its direct commits.
        if !entries.is_empty() && !self.has_capacity(&node, bytes) {
            return Err(AppendError::Full);
        }
        // Only a leader appends entries that have no offsets yet.
        let is_leader = entries.first().map(|first| first.base_offset == Offset(-1));
        let mut state = self.state.lock();
        state.check_writable()?;
        let stamped = state.stamp(entries, node.entry_bytes_max())?;
        state.cache_use.is_leader = is_leader.unwrap_or(state.cache_use.is_leader);
        let (generation, applied) = (state.generation, state.applied.next_index().0);
        let mut done = Some(done);
        let mut charged_bytes = 0;
        let last = stamped.len().saturating_sub(1);
        let last_entry = stamped.last().cloned();
        let mut frames = Vec::with_capacity(stamped.len());
        for (nth, entry) in stamped.into_iter().enumerate() {
            charged_bytes += state.push(entry.clone());
            state.journaled_applied = LogIndex(applied);
            frames.push(QueuedFrame {
                group: self.clone(),
                size_bytes: frame_bytes(entry.encoded_len()),
                body: FrameBody::Append {
                    entry,
                    generation,
                    reappend: false,
                    stored_at: None,
                },
                applied,
                done: if nth == last { done.take() } else { None },
            });
        }
        node.budget.appended(charged_bytes);
        let refused = node.queue.push(frames);
        state.check_invariants();
        drop(state);
        refuse(&node, refused);
        node.budget.evict_if_over_limit();
        if let Some(done) = done {
            // There are no entries to write. Queue a barrier that calls `done` once all previously queued changes
            // are durable.
            self.push_frame(&node, FrameBody::Nothing, 0, Some(done));
        }
        Ok(last_entry)
    }

    fn has_capacity(&self, node: &Node, bytes: u64) -> bool {
        // Apply back pressure only to data partitions, so that a backlog of records cannot block
        // replication of metadata and committed offsets.
        let is_pressed = self.kind == LogKind::Data
            && (node
                .budget
                .is_writer_far_behind(bytes, node.health.is_disk_full())
                || node.space.is_overfull(unapplied_segments(node)));
        !is_pressed && node.queue.has_capacity(bytes)
    }

    pub(crate) fn accepts_after(&self, prev: LogId, bytes: u64) -> bool {
        let is_last = self.state.lock().tail.end().id == Some(prev);
        is_last
            && self
                .node()
                .is_ok_and(|node| self.has_capacity(&node, bytes))
    }

    pub(crate) fn needs_applying(&self) -> bool {
        let unapplied_bytes = self.state.lock().uncommitted_bytes;
        self.node().is_ok_and(|node| {
            unapplied_bytes > node.config.uncommitted_group_bytes / 8
                || node.budget.is_uncommitted_half_full()
        })
    }

    pub(crate) fn admit(&self, bytes: u64) -> Result<(), AppendError> {
        let node = self.node()?;
        check_open(&node)?;
        let limit_bytes = node.entry_bytes_max();
        if bytes > limit_bytes {
            return Err(AppendError::TooLarge {
                size_bytes: bytes,
                limit_bytes,
            });
        }
        let state = self.state.lock();
        state.check_writable()?;
        let uncommitted = state.uncommitted_bytes;
        // A group without uncommitted bytes is exempt from the node-wide limit on uncommitted
        // bytes, because groups that have no quorum may have exhausted that limit.
        let pressed = self.kind == LogKind::Data
            && (node.health.is_full()
                || node.budget.is_writer_behind(bytes)
                || (uncommitted > 0 && node.budget.is_uncommitted_full(bytes)));
        let over = uncommitted > 0 && uncommitted + bytes > node.config.uncommitted_group_bytes;
        if pressed || over || !node.queue.has_capacity(bytes) {
            return Err(AppendError::Full);
        }
        Ok(())
    }

    pub(crate) fn has_space_for_replicated(&self, bytes: u64) -> bool {
        let Ok(node) = self.node() else { return false };
        if node.health.is_disk_full() {
            return !node.health.is_journal_full() && !node.budget.is_full(bytes);
        }
        !node.space.is_full_without(unapplied_segments(&node))
            && !node.budget.is_writer_behind(bytes)
            && self.has_memory_for_replicated(false)
    }

    pub(crate) fn has_memory_for_replicated(&self, is_recovery: bool) -> bool {
        let Ok(node) = self.node() else { return false };
        let (budget, state) = (&node.budget, self.state.lock());
        let committed_bytes = || {
            state
                .unwritten_bytes()
                .saturating_sub(state.uncommitted_bytes)
        };
        // Leaders keep far fewer bytes uncommitted, so a follower reaches this limit only if its
        // leader does not report the commit index.
        let config = &node.config;
        let uncommitted_max = (2 * config.tail_bytes).max(4 * config.uncommitted_group_bytes);
        let must_wait = (is_recovery && budget.is_recovery_ahead(committed_bytes))
            || state.uncommitted_bytes > uncommitted_max;
        !must_wait
    }

    /// Makes the group refuse all further changes. After this returns, only the background worker
    /// writes to the group's directory, so the directory can be removed safely.
    pub(crate) async fn mark_deleted(&self) {
        let _no_state_file = self.state_file_turn.lock().await;
        self.state.lock().deleted = true;
    }

    /// Drops a deleted or rescued Raft group's entries from memory, and subtracts their size from the node's memory usage.
    pub(crate) fn forget(&self, node: &Node) {
        let mut state = self.state.lock();
        let uncommitted_bytes = std::mem::take(&mut state.uncommitted_bytes);
        let end = state.tail.end();
        let unwritten_bytes = state.unwritten_bytes();
        let freed_bytes = state.tail.reset(end);
        state.resets += 1;
        state.generation += 1;
        state.suspects.end = None;
        let unsynced = std::mem::take(&mut state.unsynced);
        drop(state);
        drop(unsynced);
        node.budget.committed(uncommitted_bytes);
        node.budget.written(unwritten_bytes);
        node.budget.dropped(freed_bytes);
    }

    /// Queues a frame for the journal writer, without changing the Raft group's in-memory state.
    pub(crate) fn push_frame(
        self: &Arc<Self>,
        node: &Node,
        body: FrameBody,
        payload_bytes: usize,
        done: Option<OnDurable>,
    ) {
        let state = self.state.lock();
        let refused = self.push_frame_locked(node, &state, body, payload_bytes, done);
        drop(state);
        refuse(node, refused);
    }

    /// Like `push_frame`, for a caller that already holds the Raft group's lock.
    ///
    /// If the journal writer has stopped, returns the frame that could not be queued. The caller must
    /// release the lock and then pass the result to `refuse`.
    #[must_use]
    pub(crate) fn push_frame_locked(
        self: &Arc<Self>,
        node: &Node,
        state: &LogState,
        body: FrameBody,
        payload_bytes: usize,
        done: Option<OnDurable>,
    ) -> Vec<QueuedFrame> {
        node.queue.push([QueuedFrame {
            group: self.clone(),
            body,
            applied: state.applied.next_index().0,
            size_bytes: frame_bytes(payload_bytes),
            done,
        }])
    }

    /// Updates the Raft group's in-memory state after one of its journal frames became durable. The
    /// journal writer calls this method in the order of the frames in the journal.
    pub(crate) fn frame_durable(
        self: &Arc<Self>,
        node: &Node,
        body: &FrameBody,
        bundle_at: JournalPosition,
    ) {
        let mut state = self.state.lock();
        match body {
            FrameBody::Append {
                entry,
                generation,
                reappend,
                stored_at,
            } => {
                if let Some(slot) = state.tail.get_mut(entry.index)
                    && slot.generation == *generation
                {
                    slot.frame_at = Some(bundle_at);
                    if stored_at.is_none() {
                        slot.journaled = Journaled::Whole;
                    }
                    if !reappend && next_index(state.durable) <= entry.index {
                        state.durable = Some(entry.log_id());
                    }
                }
                if *reappend {
                    state.note_suspended_frame(entry.index, bundle_at, Journaled::Whole);
                } else {
                    let charge_bytes = crate::log::tail::charge_bytes(entry);
                    state.queued_bytes = state.queued_bytes.saturating_sub(charge_bytes);
                    let is_through = stored_at.is_some();
                    if state.through.took_last_entry.replace(is_through) == Some(!is_through) {
                        Counters::add(&node.counters.write_switches, 1);
                    }
                }
            }
            FrameBody::Reference(id, _) => {
                state.note_suspended_frame(id.index, bundle_at, Journaled::Referenced);
            }
            FrameBody::TruncateFrom(_) => state.structural_in_flight -= 1,
            FrameBody::LogStart { position, reset } => {
                state.structural_in_flight -= 1;
                if state.durable_start.next_index() < position.next_index() {
                    state.durable_start = *position;
                }
                if *reset {
                    // Installing a snapshot (a reset) discards all of the log's earlier files, so `synced` and
                    // `synced_growing` must no longer refer to those files.
                    state.synced = *position;
                    state.synced_growing = None;
                }
                if next_index(state.durable) < position.next_index() {
                    state.durable = position.id;
                }
            }
            FrameBody::Renew { .. } => state.begun_seq = bundle_at.seg_seq,
            FrameBody::Vote(_)
            | FrameBody::Create { .. }
            | FrameBody::Delete
            | FrameBody::Nothing => {}
        }
        state.check_invariants();
        let push = state.enter_write_queue();
        drop(state);
        if push {
            node.work.push_dirty(self.clone(), node.clock.now());
        }
        // The removal of obsolete files is skipped while a truncation or purge is not yet durable, so queue the
        // removal now.
        if matches!(
            body,
            FrameBody::LogStart { .. } | FrameBody::TruncateFrom(_)
        ) {
            node.work.push_files(FileWork::Clean(self.clone()));
        }
    }

    pub(crate) fn applied(self: &Arc<Self>, id: LogId, capture: &mut dyn FnMut() -> Bytes) {
        let Ok(node) = self.node() else { return };
        let mut state = self.state.lock();
        let Some(committed_bytes) = state.apply(id, self.kind, &node.config, capture) else {
            return;
        };
        state.check_invariants();
        let offset = state.applied.next_offset;
        let push = state.enter_write_queue();
        drop(state);
        node.budget.committed(committed_bytes);
        self.publish_high_watermark(offset);
        if push {
            node.work.push_dirty(self.clone(), node.clock.now());
        }
        // Do not wake the background worker while the disk is full, because the worker is pausing before it retries
        // a failed write.
        if node.budget.is_write_due() && !node.health.is_disk_full() {
            node.work.wake();
        }
    }

    pub(crate) fn close_segment(self: &Arc<Self>, id: LogId, capture: &mut dyn FnMut() -> Bytes) {
        let Ok(node) = self.node() else { return };
        let mut state = self.state.lock();
        let is_closed = self.kind == LogKind::Data && state.close_segment(id, capture);
        let push = is_closed && state.enter_write_queue();
        drop(state);
        if push {
            node.work.push_dirty(self.clone(), node.clock.now());
        }
    }

    pub(crate) fn publish_high_watermark(&self, offset: Offset) {
        self.high_watermark.send_if_modified(|current| {
            let changed = *current != offset;
            *current = offset;
            changed
        });
    }

    pub(crate) fn truncate_from(self: &Arc<Self>, index: LogIndex) -> Result<(), AppendError> {
        let node = self.node()?;
        check_open(&node)?;
        let mut state = self.state.lock();
        state.check_writable()?;
        let freed_bytes = state.truncate_from(index)?;
        state.check_invariants();
        state.structural_in_flight += 1;
        let refused =
            self.push_frame_locked(&node, &state, FrameBody::TruncateFrom(index), 0, None);
        drop(state);
        node.budget.committed(freed_bytes);
        node.budget.written(freed_bytes);
        node.budget.dropped(freed_bytes);
        refuse(&node, refused);
        Ok(())
    }

    pub(crate) fn save_vote(
        self: &Arc<Self>,
        vote: Bytes,
        done: OnDurable,
    ) -> Result<(), AppendError> {
        let node = self.node()?;
        check_open(&node)?;
        let limit_bytes = node.frame_bytes_max();
        if frame_bytes(vote.len()) > limit_bytes {
            return Err(AppendError::TooLarge {
                size_bytes: vote.len() as u64,
                limit_bytes,
            });
        }
        let mut state = self.state.lock();
        state.check_writable()?;
        state.vote = Some(vote.clone());
        let len = vote.len();
        let refused = self.push_frame_locked(&node, &state, FrameBody::Vote(vote), len, Some(done));
        drop(state);
        refuse(&node, refused);
        Ok(())
    }

    /// Evicts written entries from memory, oldest first, until about `share_bytes` are freed.
    /// Returns the bytes freed and whether more entries could be evicted.
    pub(crate) fn drop_written(&self, share_bytes: u64) -> (u64, bool) {
        let mut state = self.state.lock();
        let Some(written) = state.written.id else {
            state.in_eviction_queue = false;
            return (0, false);
        };
        let freed_bytes = state.tail.drop_front(written.index, share_bytes);
        let more = freed_bytes > 0 && state.tail.front().next_index() <= written.index;
        state.in_eviction_queue = more;
        state.check_invariants();
        (freed_bytes, more)
    }

    /// Marks the group as damaged and requests a checkpoint to persist the mark, because the next
    /// startup might not detect the damage itself.
    pub(crate) fn set_damage(&self, damage: Damage) {
        // Ignore the damage if the node's storage has already stopped after an I/O error. After a failed sync, a
        // file may lack data that is still in the journal, and the next startup restores that data.
        let node = self.node();
        if node.is_ok_and(|node| node.health.poisoned().is_some()) {
            return;
        }
        let mut state = self.state.lock();
        if state.damage.is_some() {
            return;
        }
        tracing::error!(group = %self.id, %damage, "the log of a Raft group is damaged");
        state.damage = Some(damage);
        drop(state);
        if let Ok(node) = self.node() {
            node.groups.lock().damaged.insert(self.id);
            node.work.want_checkpoint();
        }
    }
}

/// Bytes of a frame in the journal.
pub(crate) fn frame_bytes(payload_bytes: usize) -> u64 {
    (FRAME_HEADER_BYTES + payload_bytes) as u64
}

/// Returns an error if the node's storage has stopped after an I/O error or is shutting down.
pub(crate) fn check_open(node: &Node) -> Result<(), AppendError> {
    match node.health.poisoned() {
        Some(cause) => Err(AppendError::Poisoned(cause)),
        None if node.queue.is_closed() => Err(AppendError::Closed),
        None => Ok(()),
    }
}

/// Passes an error to the callbacks of journal frames that were submitted after the journal writer
/// stopped.
pub(crate) fn refuse(node: &Node, frames: Vec<QueuedFrame>) {
    for done in frames.into_iter().filter_map(|frame| frame.done) {
        done(Err(node.stopped()));
    }
}

/// How many journal segments the unapplied entries can occupy, given that large entries leave a segment half empty.
///
/// These segments must not hold up replication, which alone can free them. Nodes whose journals are full of their own
/// proposals would otherwise wait for each other forever.
pub(crate) fn unapplied_segments(node: &Node) -> usize {
    let count = 2 * node.budget.uncommitted_bytes() / node.config.journal_segment_bytes;
    usize::try_from(count).unwrap_or(usize::MAX)
}
