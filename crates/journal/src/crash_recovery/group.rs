//! Recovers one Raft group's log from its partition segments and the journal.
//!
//! The segments supply the older entries. Newer entries that exist only in the journal are loaded
//! into memory.
//!
//! Invariants:
//! - Every entry that was durable is restored or suspended, or the group is marked as damaged.
//! - An entry is restored as applied only if a frame, a checkpoint image, a segment or a state file
//!   proves it. Each of these is written only after the entries it covers were applied.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::LogIndex;
use floe_record::Entry;
use parking_lot::Mutex;

use crate::crash_recovery::journal_scan::JournalFile;
use crate::crash_recovery::replay::{Locator, RaftGroupReplay};
use crate::crash_recovery::rescue;
use crate::crash_recovery::segments::{RecoveredSegments, RecoveryMode, recover_segments};
use crate::crash_recovery::spill::spill;
use crate::crash_recovery::suspension::EntrySources;
use crate::io_failure::is_read_fault;
use crate::log::position::LogPosition;
use crate::log::state::LogState;
use crate::log::tail::{Tail, TailSlot};
use crate::segment::descriptors::Descriptors;
use crate::segment::format::{FileKind, file_name};
use crate::wal::write_through::state::{Excess, Journaled};
use crate::{Damage, LogKind, OpenError};

/// How often an entry is read from a segment before it counts as unreadable.
const READ_ATTEMPTS: usize = 3;
/// The journal is read into the page cache in pieces of this size, because the entries of one group lie far apart.
const READ_AHEAD_BYTES: u64 = 256 << 10;

/// How a group is recovered.
#[derive(Clone, Copy)]
pub(crate) struct GroupOptions<'a> {
    pub(crate) mode: RecoveryMode,
    /// Whether committed entries go to the segments instead of the memory.
    pub(crate) spills: bool,
    /// Whether the log may wait for an unreadable entry that the journal refers to, instead of being damaged.
    pub(crate) may_suspend: bool,
    pub(crate) descriptors: &'a Descriptors,
}

/// Journal files opened to read single entries.
pub(crate) struct SlotFiles<'a> {
    vfs: &'a dyn Vfs,
    files: &'a [JournalFile],
    open: Mutex<BTreeMap<u32, Arc<dyn VfsFile>>>,
    /// The slots and positions of the pieces that were read ahead.
    read_ahead: Mutex<BTreeSet<(u32, u64)>>,
}

impl<'a> SlotFiles<'a> {
    pub(crate) fn new(vfs: &'a dyn Vfs, files: &'a [JournalFile]) -> Self {
        Self {
            vfs,
            files,
            open: Mutex::default(),
            read_ahead: Mutex::default(),
        }
    }

    fn file(&self, slot: u32) -> io::Result<Arc<dyn VfsFile>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&slot) {
            return Ok(file.clone());
        }

        let listed = self.files.iter().find(|file| file.slot == slot);
        let path = &listed.ok_or(io::ErrorKind::NotFound)?.path;
        let file = self.vfs.open(path, OpenMode::READ)?;
        open.insert(slot, file.clone());
        Ok(file)
    }

    /// Reads an entry of the group whose directory is `dir`. Returns `None` if it is damaged.
    pub(crate) fn read(&self, dir: &Path, locator: &Locator) -> io::Result<Option<Entry>> {
        let Some(first_index) = locator.segment else {
            let file = self.file(locator.slot)?;
            let piece = locator.position - locator.position % READ_AHEAD_BYTES;
            let is_new = self.read_ahead.lock().insert((locator.slot, piece));
            if is_new {
                file.read_ahead(piece..piece + READ_AHEAD_BYTES);
            }
            return read_entry(&*file, locator);
        };

        let path = dir.join(file_name(first_index, FileKind::Log));
        for _ in 0..READ_ATTEMPTS {
            let opened = self.vfs.open(&path, OpenMode::READ);
            match opened.and_then(|file| read_entry(&*file, locator)) {
                Err(error) if is_read_fault(&error) || error.kind() == io::ErrorKind::NotFound => {}
                read => return read,
            }
        }
        Ok(None)
    }
}

/// Reads the entry at `locator`. Returns `None` if it is damaged, or if the file holds another entry there.
pub(super) fn read_entry(file: &dyn VfsFile, locator: &Locator) -> io::Result<Option<Entry>> {
    let bytes = file.read_vec(locator.len as usize, locator.position)?;

    match Entry::decode(&Bytes::from(bytes)) {
        Ok((entry, _)) if locator.matches(&entry) && entry.verify_bodies() => Ok(Some(entry)),
        _ => Ok(None),
    }
}

/// Rebuilds the in-memory log state of one Raft group from the group's files and from its records in the journal.
pub(crate) fn recover_group(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    options: GroupOptions<'_>,
) -> Result<LogState, OpenError> {
    let mode = options.mode;
    let image = &replay.image;
    let io = |source| OpenError::io(dir, source);
    let accept_loss = mode == RecoveryMode::AcceptLoss;
    let damage = if accept_loss { None } else { replay.damage };

    // The files of a damaged group stay as they are until it is repaired or rebuilt.
    let segments_mode = match damage {
        Some(_) => RecoveryMode::ReadOnly,
        None => mode,
    };
    let segments =
        match recover_segments(vfs, dir, replay, slots, options.descriptors, segments_mode) {
            // The replica will not run, so its bad blocks must not keep the node from starting.
            Err(error) if damage.is_some() && mode.heals(&error) => RecoveredSegments::none(image),
            found => found.map_err(io)?,
        };

    let mut state = LogState::new(image.start);
    state.damage = damage.or(segments.damage);
    state.damage_recorded = image.damaged && state.damage.is_some();
    state.vote.clone_from(&image.vote);
    state.terms = segments.terms;
    state.suspects = segments.suspects;
    state.segments.list = segments.list;
    state.segments.states = segments.states;
    state.recent.has_file = segments.has_recent_state;
    state.unsynced = segments.unsynced;
    state.written = segments.written;
    state.synced = image.synced;
    state.synced_growing.clone_from(&image.growing);
    state.replay_from = image.replay_from;

    // An untrimmed file continues with entries that the journal only refers to.
    if options.spills && state.damage.is_none() && !segments.is_untrimmed {
        spill(&mut state, vfs, dir, replay, slots, options.descriptors).map_err(io)?;
    }
    state.tail = Tail::new(state.written);
    // Outside a repair, a missing file is left to the damage report.
    let may_suspend = options.may_suspend && (segments.is_untrimmed || accept_loss);
    let options = GroupOptions {
        may_suspend,
        ..options
    };
    refill_tail(&mut state, vfs, dir, replay, slots, options).map_err(io)?;
    restore_positions(&mut state, replay);

    let compaction_damage = segments.compaction.as_ref().and_then(|found| found.damage);
    state.damage = state.damage.or(compaction_damage);
    state.damage_recorded |= image.damaged && compaction_damage.is_some();
    if segments.is_untrimmed && state.damage.is_none() {
        state.through.excess = Excess::Stale;
    }
    state.recovered_compaction = segments.compaction;

    let may_write = mode != RecoveryMode::ReadOnly;
    if may_write && state.damage.is_none() {
        forget_later_states(vfs, dir, &mut state).map_err(io)?;
    }
    if may_write && image.kind == LogKind::State && !state.segments.states.is_empty() {
        // Sync the directory now. Before the next checkpoint syncs it, the log may be purged up to a state machine
        // snapshot that is stored in this directory.
        vfs.sync_dir(dir).map_err(io)?;
    }

    if accept_loss {
        // The repair may have discarded or rewritten synced entries, so reset the synced position.
        state.synced = state.start;
        state.synced_growing = None;
    }
    update_rescue_file(&mut state, vfs, dir, replay, slots, mode)?;

    state.check_invariants();
    Ok(state)
}

/// Writes the rescue file of a damaged group, or removes that of an intact one.
fn update_rescue_file(
    state: &mut LogState,
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    mode: RecoveryMode,
) -> Result<(), OpenError> {
    let io = |source| OpenError::io(dir, source);
    match mode {
        RecoveryMode::Normal | RecoveryMode::Healing | RecoveryMode::AcceptLoss
            if state.damage.is_some() =>
        {
            state.is_stranded = true;
            match rescue::write(vfs, dir, replay, slots) {
                Ok(()) => state.rescued = true,
                // The node must start. The entries stay in the journal until there is space.
                Err(OpenError::DiskFull { .. }) if mode != RecoveryMode::AcceptLoss => {}
                Err(error) => return Err(error),
            }
        }
        // The Raft group is undamaged. Any rescue file is therefore left over from before a repair, and may contradict
        // the current log.
        RecoveryMode::Normal | RecoveryMode::Healing => rescue::remove(vfs, dir).map_err(io)?,
        RecoveryMode::ReadOnly | RecoveryMode::AcceptLoss => {}
    }
    Ok(())
}

/// Whether `entry` can be the next one of a log that ends at `end`.
pub(crate) fn continues(end: &LogPosition, entry: &Entry) -> bool {
    entry.index == end.next_index()
        && end.id.is_none_or(|id| entry.term >= id.term)
        && entry.verify_offsets(end.next_offset).is_ok()
}

/// Loads the entries that are not in a partition segment into memory. If an entry is missing, suspends the end of
/// the log or marks the group as damaged. A repair ends the log there instead of marking it.
fn refill_tail(
    state: &mut LogState,
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    options: GroupOptions<'_>,
) -> io::Result<()> {
    let accept_loss = options.mode == RecoveryMode::AcceptLoss;
    let rescued = if accept_loss {
        rescue::read(vfs, dir)?
    } else {
        BTreeMap::new()
    };

    let unwritten = state.written.next_index()..;
    let in_journal = replay
        .entries
        .range(unwritten.clone())
        .map(|(index, _)| *index);
    let in_rescue_file = rescued.range(unwritten).map(|(index, _)| *index);
    let indexes: BTreeSet<LogIndex> = in_journal.chain(in_rescue_file).collect();

    for index in indexes {
        let end = state.tail.end();
        let is_next = state.damage.is_none() && index == end.next_index();
        let locator = if is_next {
            replay.entries.get(&index)
        } else {
            None
        };
        let from_journal = match locator {
            Some(locator) => slots.read(dir, locator)?,
            None => None,
        };

        let entry = match (from_journal, rescued.get(&index)) {
            (Some(entry), _) if continues(&end, &entry) => entry,
            (_, Some(entry)) if continues(&end, entry) => entry.clone(),
            _ => {
                let index = end.next_index();
                if options.may_suspend && is_next {
                    let sources = EntrySources {
                        dir,
                        replay,
                        slots,
                        rescued,
                    };
                    state.suspects.end = sources.suspend(index, accept_loss)?.map(Box::new);
                }
                if state.suspects.end.is_none() && !accept_loss {
                    state.damage.get_or_insert(Damage::LogGap { index });
                }
                break;
            }
        };

        state.terms.push(entry.index, entry.term);
        state.tail.push(recovered_slot(entry, locator));
    }
    Ok(())
}

/// Wraps `entry` for the in-memory tail, with the place where the journal holds it.
fn recovered_slot(entry: Entry, locator: Option<&Locator>) -> TailSlot {
    let mut slot = TailSlot::new(Arc::new(entry), 0);

    // An entry without a journal location comes from the rescue file. Give it segment number 0, which is
    // older than any journal segment.
    slot.frame_at = Some(locator.map(|locator| locator.frame_at).unwrap_or_default());
    if locator.is_some_and(|locator| locator.segment.is_some()) {
        slot.journaled = Journaled::Referenced;
    }
    slot
}

/// Removes the state machine snapshot files that lie beyond the recovered applied position. Such a snapshot
/// reflects entries that were lost in a crash, and could later be mistaken for a snapshot of new entries with the
/// same indexes.
fn forget_later_states(vfs: &dyn Vfs, dir: &Path, state: &mut LogState) -> io::Result<()> {
    let applied_end = state.applied.next_index();
    let states = &mut state.segments.states;
    let kept = states.partition_point(|position| position.next_index() <= applied_end);
    let later = states.split_off(kept);
    if later.is_empty() {
        return Ok(());
    }

    for position in &later {
        let name = file_name(position.next_index(), FileKind::State);
        vfs.remove_file(&dir.join(name))?;
    }
    vfs.sync_dir(dir)
}

/// Lists the group's files that a previous process wrote and may not have synced.
pub(crate) fn unsynced_files(state: &LogState) -> Vec<String> {
    let synced = state.synced.next_index();
    let growing = state
        .synced_growing
        .as_ref()
        .map(|growing| growing.first_index);

    let mut names: Vec<_> = state.unsynced.names().cloned().collect();
    for segment in &state.segments.list {
        let first_index = segment.first.next_index();
        let grew = segment.end.next_index() > synced || growing == Some(first_index);
        if grew && state.written.next_index() > synced {
            names.push(file_name(first_index, FileKind::Log));
            names.push(file_name(first_index, FileKind::Index));
        }
    }

    // Include the state machine snapshot at exactly the synced position, because its file may have been written
    // after the sync.
    for position in &state.segments.states {
        if position.next_index() >= synced {
            names.push(file_name(position.next_index(), FileKind::State));
        }
    }
    names
}

/// Returns the log index that follows the newest state machine snapshot file that matches this log. All entries
/// before that index were applied, and the snapshot may be the only remaining proof that they were.
fn proven_by_state(state: &LogState) -> LogIndex {
    for position in state.segments.states.iter().rev() {
        if let Some(id) = position.id
            && state.log_id_at(id.index) == Some(id)
        {
            return position.next_index();
        }
    }
    LogIndex(0)
}

/// Derives the durable and applied positions and the byte counters from the recovered log.
fn restore_positions(state: &mut LogState, replay: &RaftGroupReplay) {
    let end = state.tail.end();
    state.terms.purge_before(state.start.next_index());
    state.durable = end.id;

    let proven_end = LogIndex(replay.image.applied).max(proven_by_state(state));
    let applied_end = proven_end.min(end.next_index());
    state.applied = match applied_end.0.checked_sub(1) {
        Some(index) if applied_end > state.written.next_index() => state
            .tail
            .position_after(LogIndex(index))
            .unwrap_or(state.written),
        _ => state.written,
    };

    if let Some((position, bytes)) = &replay.image.state
        && position.id <= state.applied.id
    {
        state.recent.keep(*position, bytes.clone(), position.id);
    }

    restore_roll_counters(state, applied_end);
    let uncommitted = state.tail.from(applied_end);
    state.uncommitted_bytes = uncommitted.map(|slot| slot.charge_bytes).sum();
}

/// Restores the size and age that decide when the active segment rolls. The size includes unwritten applied entries.
fn restore_roll_counters(state: &mut LogState, applied_end: LogIndex) {
    let active = state.segments.list.last().filter(|last| !last.sealed);
    let unwritten_bytes: usize = state
        .tail
        .from(state.written.next_index())
        .take_while(|slot| slot.entry.index < applied_end)
        .map(|slot| slot.entry.encoded_len())
        .sum();
    state.segments.planned_bytes =
        active.map_or(0, |active| active.len_bytes) + unwritten_bytes as u64;

    // A log begins with membership entries that have no time, so the last entry's time stands in for theirs.
    let first_ms = active.map(|active| match active.first.appended_at_ms {
        ..=0 => active.end.appended_at_ms,
        appended_at_ms => appended_at_ms,
    });
    state.segments.planned_first_ms = first_ms.filter(|ms| *ms > 0);
}
