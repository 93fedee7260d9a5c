//! The public handle to one Raft group's log.
//!
//! Raft accesses the log as entries by index, and consumers access it as record batches by offset.
//! The handle is cheap to clone, because all state lives in `RaftGroupCore`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Level, LogId, LogIndex, Offset, RaftGroupId};
use floe_record::{Entry, StampedBatch};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::log::core::RaftGroupCore;
use crate::{
    AppendError, CompactionError, Damage, LogKind, OnDurable, ReadError, StoreError, SyncReceipt,
};

/// The log of one group.
#[derive(Clone)]
pub struct RaftGroupLog {
    core: Arc<RaftGroupCore>,
}

/// One partition segment, for decisions about retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The offset of the segment's first record.
    pub base_offset: Offset,
    /// Index of its first entry, or 0 for a compacted segment, which has no entries.
    pub first_index: LogIndex,
    /// The offset after the segment's last record.
    pub next_offset: Offset,
    /// Bytes written to it.
    pub size_bytes: u64,
    /// Its size without control entries, such as the acknowledgements of queues.
    pub record_bytes: u64,
    /// The largest record timestamp in milliseconds, or `i64::MIN` if the segment has no records.
    pub max_timestamp_ms: i64,
    /// The append time of the segment's last entry, in milliseconds.
    pub last_appended_at_ms: i64,
}

impl SegmentInfo {
    /// About how many of the segment's bytes belong to `offsets`, assuming that its records have equal sizes.
    #[must_use]
    pub fn bytes_within(&self, offsets: Range<Offset>) -> u64 {
        let count =
            |from: Offset, to: Offset| u128::try_from(to.0.saturating_sub(from.0)).unwrap_or(0);
        let within = count(
            offsets.start.max(self.base_offset),
            offsets.end.min(self.next_offset),
        );
        let bytes = u128::from(self.record_bytes) * within
            / count(self.base_offset, self.next_offset).max(1);
        u64::try_from(bytes).unwrap_or(self.record_bytes)
    }
}

/// A consistent snapshot of a log's positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogProgress {
    /// The last purged entry.
    pub start: Option<LogId>,
    /// The last entry.
    pub last: Option<LogId>,
    /// The last entry that is on disk.
    pub durable: Option<LogId>,
    /// The last entry that is committed and applied.
    pub applied: Option<LogId>,
    /// The first offset that is not applied.
    pub high_watermark: Offset,
    /// Whether the log has lost data.
    pub is_damaged: bool,
}

impl RaftGroupLog {
    pub(crate) fn new(core: Arc<RaftGroupCore>) -> Self {
        Self { core }
    }

    pub(crate) fn core(&self) -> &Arc<RaftGroupCore> {
        &self.core
    }

    /// The group.
    #[must_use]
    pub fn id(&self) -> RaftGroupId {
        self.core.id
    }

    /// The kind of log.
    #[must_use]
    pub fn kind(&self) -> LogKind {
        self.core.kind
    }

    /// The highest feature level whose data the log may contain.
    #[must_use]
    pub fn level(&self) -> Level {
        let node = self.core.node();
        node.map_or(Level::FIRST, |node| node.meta.now().level)
    }

    /// The opaque meta data that the group was created with.
    #[must_use]
    pub fn meta(&self) -> Bytes {
        self.core.meta.clone()
    }

    /// Returns the damage if the log has lost data. A damaged replica does not vote, lead or count
    /// toward a quorum.
    #[must_use]
    pub fn is_damaged(&self) -> Option<Damage> {
        self.core.lock().damage
    }

    /// Marks the log as damaged after a peer detected that it lost acknowledged entries. The mark
    /// survives a restart once the checkpoint that this call requests has completed.
    pub fn mark_damaged(&self) {
        self.core.set_damage(Damage::Recorded);
    }

    /// Appends entries with consecutive indexes. The entries are readable when this returns and
    /// durable when `done` is called. An entry whose `base_offset` is -1 is assigned its offsets
    /// here; any other `base_offset` must match the offset that this log would assign.
    ///
    /// # Errors
    /// On error the log is unchanged. `Full` means that the caller should retry later.
    pub fn append(&self, entries: Vec<Entry>, done: OnDurable) -> Result<(), AppendError> {
        self.core.append(entries, done).map(drop)
    }

    /// Like [`append`](Self::append) for one entry, which it returns with its offsets.
    ///
    /// # Errors
    /// See [`append`](Self::append).
    pub fn append_one(&self, entry: Entry, done: OnDurable) -> Result<Arc<Entry>, AppendError> {
        let last = self.core.append(vec![entry], done)?;
        Ok(last.expect("an entry was appended"))
    }

    /// Whether the log ends with `prev`, and has the capacity to append entries of `bytes` now.
    #[must_use]
    pub fn accepts_after(&self, prev: LogId, bytes: u64) -> bool {
        self.core.accepts_after(prev, bytes)
    }

    /// Whether unapplied entries use so much memory that a follower should apply the committed ones without delay.
    #[must_use]
    pub fn needs_applying(&self) -> bool {
        self.core.needs_applying()
    }

    /// Checks whether a leader may propose an entry with an encoded size of `bytes` now. The check
    /// is stricter than that of `append`, which must accept entries that other leaders admitted.
    ///
    /// # Errors
    /// Returns `TooLarge` if the entry can never be appended, `Full` if a capacity limit is
    /// reached, or the reason why the store has stopped.
    pub fn admit(&self, bytes: u64) -> Result<(), AppendError> {
        self.core.admit(bytes)
    }

    /// Whether this follower has space for `bytes` of entries from its leader.
    ///
    /// Even on a full disk, entries are accepted as long as the journal and memory have space, because the entries
    /// may include the command that trims the log and frees disk space.
    #[must_use]
    pub fn has_space_for_replicated(&self, bytes: u64) -> bool {
        self.core.has_space_for_replicated(bytes)
    }

    /// Whether this follower has enough memory to accept more entries from its leader now.
    /// `is_recovery` marks entries that were committed long ago, which get a lower priority.
    #[must_use]
    pub fn has_memory_for_replicated(&self, is_recovery: bool) -> bool {
        self.core.has_memory_for_replicated(is_recovery)
    }

    /// Saves the Raft vote. The vote is durable when `done` is called.
    ///
    /// # Errors
    /// On error the stored vote is unchanged.
    pub fn save_vote(&self, vote: Bytes, done: OnDurable) -> Result<(), AppendError> {
        self.core.save_vote(vote, done)
    }

    /// The vote saved last.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.core.lock().vote.clone()
    }

    /// Removes the entries from `index` on. The truncation reaches the disk before any later
    /// change.
    ///
    /// # Errors
    /// Returns `Applied` if `index` is already applied, or `Gap` if it is beyond the end of the
    /// log.
    pub fn truncate_from(&self, index: LogIndex) -> Result<(), AppendError> {
        self.core.truncate_from(index)
    }

    /// The id of the last purged entry, or `None` if the log starts at index 0.
    #[must_use]
    pub fn log_start(&self) -> Option<LogId> {
        self.core.lock().start.id
    }

    /// The id of the last entry, or of the last purged entry if the log is empty.
    #[must_use]
    pub fn last_log_id(&self) -> Option<LogId> {
        self.core.lock().tail.end().id
    }

    /// The append time of the last entry. Elections do not change it, because their entries have no time of their own.
    #[must_use]
    pub fn last_appended_at_ms(&self) -> i64 {
        self.core.lock().tail.end().appended_at_ms
    }

    /// The last entry that is on disk.
    #[must_use]
    pub fn durable_log_id(&self) -> Option<LogId> {
        self.core.lock().durable
    }

    /// All positions at once.
    #[must_use]
    pub fn progress(&self) -> LogProgress {
        let state = self.core.lock();
        LogProgress {
            start: state.start.id,
            last: state.tail.end().id,
            durable: state.durable,
            applied: state.applied.id,
            high_watermark: state.applied.next_offset,
            is_damaged: state.damage.is_some(),
        }
    }

    /// The log id at `index`, if that entry is in the log or is the last purged entry.
    #[must_use]
    pub fn log_id_at(&self, index: LogIndex) -> Option<LogId> {
        self.core.lock().log_id_at(index)
    }

    /// Whether the entries from `index` on can be read without disk I/O.
    #[must_use]
    pub fn is_in_memory(&self, index: LogIndex) -> bool {
        index >= self.core.lock().tail.front().next_index()
    }

    /// Like [`read_entries`](Self::read_entries), but returns nothing unless the first entry is in memory.
    #[must_use]
    pub fn entries_in_memory(&self, range: Range<LogIndex>, max_bytes: usize) -> Vec<Entry> {
        self.core.entries_in_memory(&range, max_bytes)
    }

    /// Reads consecutive entries starting at `range.start`. Returns at least one entry, but stops
    /// early at `max_bytes` or at the end of a segment.
    ///
    /// # Errors
    /// Returns `Purged` or `Gap` for an index outside the log, and `Io` or `Damaged` if a partition
    /// segment cannot be read.
    pub async fn read_entries(
        &self,
        range: Range<LogIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        self.core.read_entries(range, max_bytes).await
    }

    /// Records that all entries up to and including `id` are committed and applied.
    ///
    /// The `state` callback serializes the state machine. It is called synchronously if a snapshot is needed at
    /// this entry, for example because a new segment starts after the entry.
    pub fn applied(&self, id: LogId, state: &mut dyn FnMut() -> Bytes) {
        self.core.applied(id, state);
    }

    /// Lets the next checkpoint save `state` as the snapshot after `id`, if that is a partition's last applied entry. A
    /// restart then need not replay the entries up to it.
    pub fn keep_state(&self, id: LogId, state: &Bytes) {
        let mut log = self.core.lock();
        if self.kind() == LogKind::Data && log.applied.id == Some(id) {
            log.note_state(state);
        }
    }

    /// Closes the partition's active segment after `id`, the last applied entry, if the segment has records. Use
    /// this before deleting all of the segment's records, because only closed segments can be removed.
    ///
    /// If a segment is closed, `state` is called synchronously to take a snapshot of the state machine. Applies
    /// only to logs of kind `LogKind::Data`.
    pub fn close_segment(&self, id: LogId, state: &mut dyn FnMut() -> Bytes) {
        self.core.close_segment(id, state);
    }

    /// The last entry that is both applied and durable, which a restart could restore as applied.
    #[must_use]
    pub fn applied_floor(&self) -> Option<LogId> {
        self.core.lock().applied_floor()
    }

    /// Returns the newest saved snapshot of the state machine at or below `applied_floor`, the last entry that is
    /// both applied and durable. A restart replays the log from this snapshot. May read two files.
    #[must_use]
    pub fn latest_state(&self) -> Option<(LogId, Bytes)> {
        self.core.latest_state()
    }

    /// The state files that a restart could use, oldest first: the last entry that each covers, and the next offset.
    #[must_use]
    pub fn state_files(&self) -> Vec<(LogId, Offset)> {
        self.core.state_files()
    }

    /// Reads one of the [`state_files`](Self::state_files). Returns `None` if it is missing or unreadable.
    #[must_use]
    pub fn read_state_file(&self, id: LogId) -> Option<Bytes> {
        self.core.read_state_file(id)
    }

    /// Returns the serialized state machine to use as a Raft snapshot. May read one file.
    ///
    /// For a `LogKind::Data` log, this is the state at the log start that `advance_log_start` selected. For a
    /// `LogKind::State` log, it is the most recently saved state.
    #[must_use]
    pub fn state_at_log_start(&self) -> Option<(LogId, Bytes)> {
        self.core.state_at_log_start()
    }

    /// Runs `read`, which may call the methods that read state files, where waiting for the disk delays no other task.
    ///
    /// # Errors
    /// The store is closed.
    pub async fn reading_states<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, CompactionError> {
        let has_no_files = {
            let state = self.core.lock();
            let segments = &state.segments;
            state.wanted_start.id.is_none()
                && segments.states.is_empty()
                && segments.rolls.is_empty()
                && !state.recent.has_file
        };
        if has_no_files {
            return Ok(read(self));
        }
        let log = self.clone();
        self.core.read_blocking(move |_, _| Ok(read(&log))).await
    }

    /// Durably saves the full state machine as of the applied entry `id`.
    ///
    /// # Errors
    /// Returns `StateBehind` if a newer state is already saved or `id` is not applied, and `Full`
    /// or `Poisoned` if the write fails.
    pub fn save_state(
        &self,
        id: LogId,
        state: Bytes,
    ) -> BoxFuture<'_, Result<SyncReceipt, StoreError>> {
        Box::pin(self.core.save_state(id, state))
    }

    /// Removes the entries up to and including `upto`. Their files are deleted in the background.
    ///
    /// # Errors
    /// Returns `NotCovered` if no saved snapshot of the state machine covers `upto`. A `LogKind::Data` log can be
    /// purged up to the position that `advance_log_start` selected, and a `LogKind::State` log up to its latest
    /// snapshot.
    pub fn purge(&self, upto: LogId) -> Result<(), AppendError> {
        self.core.purge(upto)
    }

    /// The newest entry up to which [`purge`](Self::purge) may remove the log. If there is nothing left to purge,
    /// that entry is at or before `log_start`.
    #[must_use]
    pub fn purgeable(&self) -> Option<LogId> {
        self.core.purgeable()
    }

    /// Selects the next log start: the newest segment boundary at or below offset `before`.
    /// `state_at_log_start` and `purge` use that boundary from now on. Returns `None` if no segment
    /// can be dropped.
    #[must_use]
    pub fn advance_log_start(&self, before: Offset) -> Option<LogId> {
        self.core.advance_log_start(before)
    }

    /// Installs a Raft snapshot. The log now starts after the entry `log_start`, and `state` is the serialized
    /// state machine as of that entry.
    ///
    /// # Errors
    /// Returns `StateBehind` and changes nothing if the log is already applied up to `log_start`.
    pub async fn reset(
        &self,
        log_start: LogId,
        next_offset: Offset,
        state: Bytes,
    ) -> Result<SyncReceipt, StoreError> {
        self.core.reset(log_start, next_offset, state).await
    }

    /// The log end offset, uncommitted records included.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.core.lock().tail.end().next_offset
    }

    /// The first offset that is not applied yet.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.core.lock().applied.next_offset
    }

    /// Follows the high watermark.
    #[must_use]
    pub fn watch_high_watermark(&self) -> watch::Receiver<Offset> {
        self.core.watch_high_watermark()
    }

    /// The lowest offset that this replica still stores.
    #[must_use]
    pub fn first_offset(&self) -> Offset {
        self.core.first_stored_offset()
    }

    /// Reads whole batches, starting with the batch that contains offset `from`. Only batches that
    /// end at or before both `upto` and the high watermark are returned. The first batch is always
    /// included; after that the read stops at `max_bytes` or at the end of a segment.
    ///
    /// If compaction has removed the batch at `from`, the read starts with the next batch that exists. A compacted
    /// batch can have fewer records than offsets, or none.
    ///
    /// # Errors
    /// Returns `OffsetOutOfRange` if `from` is below the first stored offset or above the log end,
    /// and `Io` or `Damaged` if a partition segment cannot be read.
    pub async fn fetch(
        &self,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        if self.core.compacted.get().is_none() {
            match self.core.fetch(from, max_bytes, upto).await {
                // The partition's first compaction has overtaken this call.
                Err(ReadError::OffsetOutOfRange { .. }) if self.core.compacted.get().is_some() => {}
                read => return read,
            }
        }
        Box::pin(self.core.fetch_compacted(from, max_bytes, upto)).await
    }

    /// The first applied record at or after `timestamp_ms`, with its timestamp.
    ///
    /// # Errors
    /// `Io` and `Damaged`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        Box::pin(self.core.compacted_offset_for_timestamp(timestamp_ms)).await
    }

    /// Bytes of the partition segments, compacted or not.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let segments = self.core.segment_infos();
        let in_log: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
        in_log + self.core.compacted_bytes()
    }

    /// Like [`Self::size_bytes`], but also counts the entries that have not been copied to a segment yet. It takes
    /// time in proportion to their number.
    #[must_use]
    pub fn size_with_unwritten_bytes(&self) -> u64 {
        let in_log = self.core.lock().size_with_unwritten_bytes();
        in_log + self.core.compacted_bytes()
    }

    /// The segments from which records are read, oldest first. The last one is the active segment. Compacted segments
    /// take the place of the part of the Raft log that they cover.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.core.readable_segments()
    }

    /// The base offset of the segment that will receive the next applied entry. All earlier
    /// segments are closed, or will be once the applied entries are written.
    #[must_use]
    pub fn growing_from(&self) -> Offset {
        self.core.lock().growing_from()
    }

    /// Sets the size and the time span at which this log closes its active segment and starts a new one. `None`
    /// selects the node's default. The setting is not persisted, so the caller must repeat it after each restart.
    pub fn set_roll(&self, segment_bytes: Option<u64>, segment_ms: Option<i64>) {
        let mut state = self.core.lock();
        state.segments.roll_bytes = segment_bytes;
        state.segments.roll_ms = segment_ms;
    }

    /// The number of segments, without the compacted ones.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.core.lock().segments.count()
    }

    /// While this log has more than `count` segments, [`set_roll`](Self::set_roll) cannot make them shorter than the
    /// node's defaults. The limit is not persisted.
    pub fn limit_short_segments(&self, count: Option<usize>) {
        self.core.lock().segments.short_segments_max = count;
    }

    /// Appended bytes that are not on disk yet.
    #[must_use]
    pub fn queued_bytes(&self) -> u64 {
        self.core.lock().queued_bytes
    }
}
