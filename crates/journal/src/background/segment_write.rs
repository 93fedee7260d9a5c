//! Copies a group's applied entries from memory to its partition segment, one chunk at a time.
//!
//! Invariants:
//! - Only entries that are both applied and durable in the journal are written, in index order.
//! - The `written` position advances under the group's lock after the write returns, and only if no
//!   reset or purge made the write obsolete.
//! - Every write is [noted](crate::segment::unsynced) for the next sync before it begins.
//! - Retrying a chunk after a crash or a full disk writes the same bytes again.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use floe_env::OpenMode;
use floe_model::{LogIndex, Term};
use floe_record::{Entry, EntryBody};

use crate::background::direct_write::{DirectWriter, direct_bytes_min};
use crate::background::index_fill::{Fill, keep_pace};
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::position::LogPosition;
use crate::log::state::LogState;
use crate::log::tail_budget::WRITE_CHUNK_BYTES_MAX;
use crate::metrics::Counters;
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, encode_header, file_name};
use crate::segment::index_file::{self, SegmentSummary};
use crate::segment::list::SegmentMeta;
use crate::segment::sparse_index::{IndexPoint, SparseIndex};
use crate::segment::state_file;
use crate::segment::unsynced::Write;
use crate::shared::Node;
use crate::wal::write_through::preparation::trim;
use crate::wal::write_through::state::Prerequisite;

/// The outcome of one write step for a group.
#[derive(Default)]
pub(crate) struct WriteOutcome {
    /// Files with new bytes, to be synced by the next checkpoint.
    pub(crate) files: Vec<String>,
    /// Whether a file was created, so the group's directory needs a sync.
    pub(crate) new_names: bool,
    /// Whether the group's directory was created, so its parent needs a sync.
    pub(crate) new_dir: bool,
    /// The bytes that were written to the page cache, and that the next sync has to write to the disk.
    pub(crate) bytes: u64,
    /// Whether the journal writer had already written the entries through.
    pub(crate) is_written_through: bool,
    /// Whether the group has more entries that are due to be written.
    pub(crate) more: bool,
}

impl WriteOutcome {
    /// Describes files that a previous process wrote and may not have synced.
    pub(crate) fn unsynced(files: Vec<String>) -> Self {
        Self {
            files,
            new_names: true,
            new_dir: true,
            ..Self::default()
        }
    }
}

enum Plan {
    Nothing,
    /// Complete the sparse index before the segment is closed.
    Fill(Fill),
    Roll(RollPlan),
    Write(WritePlan),
    /// These three are the [`Prerequisite`]s of the same names.
    Count(WritePlan),
    Return,
    Trim,
}

struct RollPlan {
    after: LogPosition,
    state: Option<Bytes>,
    sealed: Option<(SegmentSummary, SparseIndex)>,
    epoch: (u64, u64),
}

struct WritePlan {
    first: LogPosition,
    is_new: bool,
    len_bytes: u64,
    max_timestamp_ms: i64,
    entries: Vec<Arc<Entry>>,
    /// Whether more entries remain than fit in this chunk.
    is_cut_short: bool,
    /// Whether the entries belong in the page cache.
    is_cached: bool,
    epoch: (u64, u64),
}

/// Estimates how much of a chunk of the usual size `group` can fill.
pub(crate) fn next_chunk_bytes(group: &RaftGroupCore) -> u64 {
    let state = group.lock();
    let mut size_bytes = 0;
    for slot in state.tail.from(state.written.next_index()) {
        size_bytes += slot.charge_bytes;
        if size_bytes >= WRITE_CHUNK_BYTES_MAX {
            break;
        }
    }
    size_bytes
}

/// Writes the next chunk of `group`.
pub(crate) fn write_chunk(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    chunk_bytes: u64,
    direct: &mut DirectWriter,
) -> Result<WriteOutcome, IoFailure> {
    let plan = {
        let mut state = group.lock();
        let is_cached = state.cache_use.is_worthwhile(node);
        let plan = plan(&state, chunk_bytes, is_cached);
        if matches!(plan, Plan::Write(_)) {
            (state.through.is_copying, state.through.cursor) = (true, None);
        } else if matches!(plan, Plan::Return) {
            let from = state.written.next_index();
            group.return_to_journal(node, &mut state, from);
        }
        plan
    };
    let outcome = match plan {
        Plan::Nothing | Plan::Return => Ok(WriteOutcome::default()),
        Plan::Trim => {
            trim(node, group)?;
            Ok(WriteOutcome {
                more: true,
                ..WriteOutcome::default()
            })
        }
        Plan::Fill(fill) => fill.carry_out(node, group).map(|()| WriteOutcome {
            more: group.lock().has_work(),
            ..WriteOutcome::default()
        }),
        Plan::Roll(roll) => carry_out_roll(node, group, &roll),
        Plan::Count(write) => Ok(WriteOutcome {
            is_written_through: true,
            ..count_as_written(node, group, &write, 0)
        }),
        Plan::Write(write) => {
            let written = carry_out_write(node, group, &write, direct);
            group.lock().through.is_copying = false;
            written
        }
    };

    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let active = group
                .lock()
                .active_segment()
                .map(|it| it.first.next_index());
            let is_restored =
                active.is_some_and(|first_index| group.restore_segment(node, first_index));
            if !is_restored {
                group.strand(node, &node.group_dir(group.id));
            }
            Ok(WriteOutcome {
                more: is_restored,
                ..WriteOutcome::default()
            })
        }
        outcome => outcome.map_err(|error| IoFailure::write(&node.group_dir(group.id), error)),
    }
}

fn plan(state: &LogState, chunk_bytes: u64, is_cached: bool) -> Plan {
    match state.prerequisite() {
        _ if !state.has_work() => return Plan::Nothing,
        Some(Prerequisite::Count(end)) => {
            return Plan::Count(write_plan(state, end, u64::MAX, is_cached));
        }
        Some(Prerequisite::Return) => return Plan::Return,
        Some(Prerequisite::Trim) => return Plan::Trim,
        Some(Prerequisite::Wait) => return Plan::Nothing,
        None => {}
    }
    if let Some(roll) = state
        .segments
        .rolls
        .front()
        .filter(|_| state.is_roll_reached())
    {
        if let Some(fill) = Fill::before_roll(state) {
            return Plan::Fill(fill);
        }
        return Plan::Roll(RollPlan {
            after: roll.after,
            state: roll.state.clone(),
            sealed: sealed_summary(state),
            epoch: state.writer_epoch(),
        });
    }
    Plan::Write(write_plan(
        state,
        state.copyable_end(),
        chunk_bytes,
        is_cached,
    ))
}

fn write_plan(state: &LogState, end: LogIndex, chunk_bytes: u64, is_cached: bool) -> WritePlan {
    let (mut bytes, mut entries) = (0, Vec::new());
    for slot in state.tail.from(state.written.next_index()) {
        if slot.entry.index >= end || bytes >= chunk_bytes {
            break;
        }
        bytes += slot.entry.encoded_len() as u64;
        entries.push(slot.entry.clone());
    }
    let next = entries.last().map(|last| last.index.next());
    let growing = state.active_segment();
    let (first, len_bytes, max_timestamp_ms) = growing
        .map_or((state.written, SEGMENT_HEADER_BYTES, i64::MIN), |last| {
            (last.first, last.len_bytes, last.max_timestamp_ms)
        });
    WritePlan {
        first,
        is_new: growing.is_none(),
        len_bytes,
        max_timestamp_ms,
        entries,
        is_cut_short: next < Some(state.writable_end()) || !state.segments.rolls.is_empty(),
        is_cached,
        epoch: state.writer_epoch(),
    }
}

/// Builds the contents of the index file for the partition's active segment, which is about to be closed. Returns
/// `None` if there is no active segment.
fn sealed_summary(state: &LogState) -> Option<(SegmentSummary, SparseIndex)> {
    let last = state.segments.list.last().filter(|last| !last.sealed)?;
    let summary = SegmentSummary {
        first_index: last.first.next_index(),
        log_len: last.len_bytes,
        control_bytes: last.control_bytes,
        end: last.end,
        max_timestamp_ms: last.max_timestamp_ms,
        terms: terms_between(state, last.first.next_index(), last.end.next_index()),
    };
    Some((summary, last.index.clone().unwrap_or_default()))
}

fn terms_between(state: &LogState, from: LogIndex, to: LogIndex) -> Vec<(LogIndex, Term)> {
    state.terms.between(from, to)
}

fn carry_out_roll(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    roll: &RollPlan,
) -> io::Result<WriteOutcome> {
    let dir = node.group_dir(group.id);
    let mut files = Vec::new();
    let mut bytes = 0;
    let mut write = |name: String, content: &[u8]| {
        write_whole(node, group, &name, content)?;
        bytes += content.len() as u64;
        files.push(name);
        io::Result::Ok(())
    };
    if let Some((summary, index)) = &roll.sealed {
        // Closing the segment takes its descriptor out of the cache.
        group.restore_segment(node, summary.first_index);
        match node
            .vfs
            .remove_file(&dir.join(file_name(summary.first_index, FileKind::Uncommitted)))
        {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let content = index_file::encode(group.id, summary, index);
        write(file_name(summary.first_index, FileKind::Index), &content)?;
    }
    if let Some(state) = &roll.state {
        let content = state_file::encode(group.id, &roll.after, state);
        write(
            file_name(roll.after.next_index(), FileKind::State),
            &content,
        )?;
    }
    let mut state = group.lock();
    if state.writer_epoch() == roll.epoch {
        state.segments.rolls.pop_front();
        if roll.state.is_some() {
            state.segments.add_state(roll.after);
        }
        if let Some(last) = state.segments.list.last_mut()
            && roll.sealed.is_some()
        {
            last.sealed = true;
            last.index = None;
        }
    }
    let more = state.has_work();
    drop(state);
    if let Some((summary, _)) = &roll.sealed {
        // The next reader loads the index from its file.
        node.cache.forget((group.id, summary.first_index));
    }
    Counters::add(&node.counters.segment_bytes_written, bytes);
    Ok(WriteOutcome {
        new_names: !files.is_empty(),
        files,
        new_dir: false,
        bytes,
        is_written_through: false,
        more,
    })
}

/// Writes an index or state file. If its descriptor cannot be held, it gets its one sync now instead of later.
fn write_whole(node: &Node, group: &RaftGroupCore, name: &str, content: &[u8]) -> io::Result<()> {
    let path = node.group_dir(group.id).join(name);
    let descriptors = &node.cache.descriptors;
    let descriptor = descriptors.count(node.vfs.open(&path, OpenMode::CREATE)?);

    let write = Write {
        name: name.to_owned(),
        descriptor: &descriptor,
        position: 0,
        size_bytes: content.len() as u64,
    };
    let is_held = group.lock().unsynced.hold(descriptors, &write);
    node.cache.shrink();

    descriptor.file.set_len(0)?;
    descriptor.file.write_at(content, 0)?;
    if is_held {
        return Ok(());
    }
    group.sync_file(node, &*descriptor.file, &path)
}

fn carry_out_write(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    write: &WritePlan,
    direct: &mut DirectWriter,
) -> io::Result<WriteOutcome> {
    let dir = node.group_dir(group.id);
    let first_index = write.first.next_index();
    if write.is_new {
        node.vfs.create_dir_all(&dir)?;
    }
    let key = (group.id, first_index);
    let segment = node.cache.open(&*node.vfs, &dir, key, write.is_new)?;
    // If a file with this name already exists, it holds unsynced leftover data from a previous process and must be
    // truncated. Skip the truncation for an empty file, because ext4 flushes a truncated file on close.
    if write.is_new && segment.file().len_bytes()? > 0 {
        segment.file().set_len(0)?;
    }
    if !write.is_new && segment.file().len_bytes()? < write.len_bytes {
        // Another program has replaced or shortened the file, and extending it would hide that.
        return Err(io::ErrorKind::NotFound.into());
    }
    let file_header = write.is_new.then(|| encode_header(group.id, &write.first));
    let entries = write.entries.iter();
    let headers: Vec<_> = entries.clone().map(|entry| entry.header_bytes()).collect();
    let mut slices = Vec::with_capacity(1 + 3 * headers.len());
    slices.extend(file_header.as_ref().map(|header| IoSlice::new(header)));
    for (entry, header) in entries.zip(&headers) {
        slices.push(IoSlice::new(header));
        slices.extend(entry.body_parts().map(IoSlice::new));
    }
    let bytes = slices.iter().map(|slice| slice.len() as u64).sum();
    let at = if write.is_new { 0 } else { write.len_bytes };

    let noted = Write {
        name: file_name(first_index, FileKind::Log),
        descriptor: &segment.descriptor,
        position: at,
        size_bytes: bytes,
    };
    group.lock().unsynced.note(&node.cache.descriptors, noted);

    let is_direct = !write.is_cached
        && bytes >= direct_bytes_min(node)
        && direct.write(&*node.vfs, &segment, &slices, at)?;
    if !is_direct {
        segment.file().write_vectored_at(&mut slices, at)?;
    }
    Counters::add(&node.counters.segment_bytes_written, bytes);
    Ok(count_as_written(
        node,
        group,
        write,
        if is_direct { 0 } else { bytes },
    ))
}

/// Makes the entries of `write` readable from their segment. `cached_bytes` of them are only in the page cache.
fn count_as_written(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    write: &WritePlan,
    cached_bytes: u64,
) -> WriteOutcome {
    let mut state = group.lock();
    let mut freed_bytes = 0;
    let mut queue = false;
    if state.writer_epoch() == write.epoch {
        freed_bytes = note_written(&mut state, write);
        state.check_invariants();
        group.prove_committed(node, &mut state, &write.entries);
        queue = !std::mem::replace(&mut state.in_eviction_queue, true);
    }
    let more = write.is_cut_short && state.has_work();
    drop(state);
    node.budget.written(freed_bytes);
    if queue {
        node.budget.queue(group);
    }
    node.budget.enforce();
    keep_pace(node, group, freed_bytes);
    WriteOutcome {
        files: vec![file_name(write.first.next_index(), FileKind::Log)],
        new_names: write.is_new,
        new_dir: write.is_new && !group.dir_is_durable(),
        bytes: cached_bytes,
        is_written_through: false,
        more,
    }
}

/// Advances `written` past the entries of `write`. Returns the number of bytes that can now be
/// evicted from memory.
fn note_written(state: &mut LogState, write: &WritePlan) -> u64 {
    if write.is_new {
        state.segments.list.push(SegmentMeta::empty(write.first));
    }
    let Some(last) = state.segments.list.last_mut() else {
        return 0;
    };
    let mut written_bytes = 0;
    for entry in &write.entries {
        note_entry(last, entry);
        written_bytes += crate::log::tail::charge_bytes(entry);
    }
    debug_assert!(write.max_timestamp_ms <= last.max_timestamp_ms);
    state.written = last.end;
    written_bytes
}

/// Updates the in-memory description of a partition's active segment for an entry that was added at its end.
pub(crate) fn note_entry(segment: &mut SegmentMeta, entry: &Entry) {
    if let Some(index) = &mut segment.index {
        index.add_if_due(IndexPoint {
            base_offset: entry.base_offset,
            index: entry.index,
            max_timestamp_ms: segment.max_timestamp_ms,
            position: segment.len_bytes,
        });
    }
    let timestamps = entry
        .batches()
        .iter()
        .map(|batch| batch.header().max_timestamp_ms);
    segment.max_timestamp_ms = timestamps.fold(segment.max_timestamp_ms, i64::max);

    let size_bytes = entry.encoded_len() as u64;
    segment.len_bytes += size_bytes;
    if matches!(entry.body, EntryBody::Control(_)) {
        segment.control_bytes += size_bytes;
    }

    segment.end = LogPosition {
        id: Some(entry.log_id()),
        next_offset: entry.next_offset(),
        appended_at_ms: entry.appended_at_ms,
    };
}

#[cfg(test)]
mod tests {
    use floe_model::{LogId, Offset};

    use super::*;
    use crate::log::start::move_start;

    /// A log of `count` applied and durable entries, none of which is in a segment yet.
    fn unwritten(count: u64) -> (LogState, u64) {
        let mut state = LogState::new(LogPosition::ORIGIN);
        let mut charged_bytes = 0;
        for index in 0..count {
            let entry = Entry {
                term: Term(1),
                index: LogIndex(index),
                base_offset: Offset(0),
                appended_at_ms: 5,
                body: EntryBody::Control(Bytes::from_static(b"value")),
            };
            charged_bytes += state.push(Arc::new(entry));
        }
        let last = LogId {
            term: Term(1),
            index: LogIndex(count - 1),
        };
        state.durable = Some(last);
        state.applied = state.tail.end();
        (state, charged_bytes)
    }

    /// Plans a write, purges up to `index`, and then completes the write. Returns the total bytes
    /// that both report as written.
    fn counted_with_purge_up_to(state: &mut LogState, index: u64) -> u64 {
        let Plan::Write(write) = plan(state, WRITE_CHUNK_BYTES_MAX, true) else {
            panic!("there is something to write");
        };
        let position = state.tail.position_after(LogIndex(index)).unwrap();
        let (purged_bytes, _) = move_start(state, position);
        let is_noted = state.writer_epoch() == write.epoch;
        purged_bytes
            + if is_noted {
                note_written(state, &write)
            } else {
                0
            }
    }

    #[test]
    fn what_a_purge_overtakes_is_counted_as_written_once() {
        let (mut state, charged_bytes) = unwritten(4);
        assert_eq!(counted_with_purge_up_to(&mut state, 3), charged_bytes);
        assert_eq!(state.written, state.start);
        assert!(!state.has_work());
    }

    #[test]
    fn what_a_purge_leaves_is_written_by_the_next_plan() {
        let (mut state, charged_bytes) = unwritten(4);
        assert_eq!(counted_with_purge_up_to(&mut state, 1), charged_bytes / 2);
        let Plan::Write(write) = plan(&state, WRITE_CHUNK_BYTES_MAX, true) else {
            panic!("two entries are left");
        };
        assert!(write.is_new);
        assert_eq!(note_written(&mut state, &write), charged_bytes / 2);
        assert_eq!(state.written, state.applied);
    }
}
