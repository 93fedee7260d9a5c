//! The files that may be damaged, for one Raft group and for the node.
//!
//! Nothing here is persisted, because a restart finds the same damage again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use floe_model::{Level, LogIndex, RaftGroupId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::compacted::segment_file;
use crate::log::core::RaftGroupCore;
use crate::log::healing::check::SegmentReport;
use crate::log::healing::protocol::PART_BYTES;
use crate::log::position::{LogPosition, next_index};
use crate::log::start::newest_state;
use crate::log::suspended::SuspendedEnd;
use crate::segment::format::{FileKind, file_name};
use crate::segment::survey::Hole;
use crate::shared::Node;
use crate::{Damage, Journal, LogKind, RaftGroupLog, ReadError};

/// A file of a group. Files are healed in this order, because a state is rebuilt from entries and earlier states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupFile {
    Manifest,
    /// The compacted segment with this number.
    Compacted(u64),
    /// The `.log` and `.idx` files of the segment that starts at this index.
    Segment(LogIndex),
    /// The state before this index.
    State(LogIndex),
}

impl GroupFile {
    pub(crate) fn name(self) -> String {
        match self {
            Self::Manifest => crate::compacted::MANIFEST_NAME.to_owned(),
            Self::Compacted(id) => segment_file::file_name(id),
            Self::Segment(index) => file_name(index, FileKind::Log),
            Self::State(index) => file_name(index, FileKind::State),
        }
    }
}

/// What is known about one suspect file.
#[derive(Default)]
pub(crate) struct Suspect {
    /// The last check of a segment, unless a read has failed since.
    pub(crate) report: Option<Arc<SegmentReport>>,
    /// The attempts that have left damage in the file.
    pub(crate) failures: u32,
    /// How often the file could not be read back after it was written anew.
    pub(crate) failed_rewrites: u32,
}

/// The suspect files of one group.
#[derive(Default)]
pub(crate) struct Suspects {
    pub(crate) files: BTreeMap<GroupFile, Suspect>,
    /// The known holes of each segment, which reads go around.
    pub(crate) holes: BTreeMap<LogIndex, Vec<Hole>>,
    /// The files without which the log is not fully known: a lost manifest, or a segment whose terms are unknown.
    pub(crate) essential: BTreeSet<GroupFile>,
    /// The entries after the tail, of which the first was unreadable at the start.
    pub(crate) end: Option<Box<SuspendedEnd>>,
    /// The segments in which a repair has left gaps, until the peers have been asked for them. The number counts the
    /// attempts in which every peer replied.
    pub(crate) unsettled: BTreeMap<GroupFile, u32>,
    /// The end of a segment that healing has closed, until it has its state file.
    pub(crate) state_due: Option<LogPosition>,
    /// Whether a repair has discarded parts of the compacted segments, which a peer may still have.
    pub(crate) has_compacted_gaps: bool,
    /// Whether the replica has failed to open, and must stay closed until the next attempt to heal it has ended.
    pub(crate) is_held: bool,
    /// The attempts that found the replica closed and healed nothing.
    pub(crate) held_attempts: u32,
    /// Counts the segments that were written anew. A read that was planned before a change must be planned again.
    pub(crate) rewrites: u64,
}

impl Suspects {
    /// Returns whether the file was not suspect before.
    pub(crate) fn add(&mut self, file: GroupFile) -> bool {
        let is_new = !self.files.contains_key(&file);
        self.files.entry(file).or_default().report = None;
        is_new
    }

    pub(crate) fn add_essential(&mut self, file: GroupFile) {
        self.add(file);
        self.essential.insert(file);
    }

    pub(crate) fn remove(&mut self, file: GroupFile) {
        self.files.remove(&file);
        self.essential.remove(&file);
        self.unsettled.remove(&file);
    }

    pub(crate) fn has(&self, file: GroupFile) -> bool {
        self.files.contains_key(&file)
    }

    /// Whether the replica is certain not to be running.
    pub(crate) fn keep_closed(&self) -> bool {
        self.is_held || !self.essential.is_empty() || self.end.is_some()
    }

    /// Whether there is nothing to heal.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.end.is_none()
    }
}

/// The state of healing and of the scrub on one node.
#[derive(Default)]
pub(crate) struct Healing {
    /// The groups with new suspect files.
    pub(super) reported: Mutex<BTreeSet<RaftGroupId>>,
    pub(super) wake: Notify,
    /// Notified when a missing file has made a log damaged.
    pub(crate) stranded: Notify,
    /// The number of files per group that repeated attempts could not heal.
    pub(super) unreadable: Mutex<BTreeMap<RaftGroupId, usize>>,
    pub(crate) healed_files: AtomicU64,
    pub(crate) scrubbed_bytes: AtomicU64,
    pub(crate) scrub_rounds: AtomicU64,
    /// The wall time since which every file has been checked, while the scrub runs.
    pub(super) checked_since_ms: Mutex<Option<i64>>,
}

impl Healing {
    pub(crate) fn report(&self, group: RaftGroupId) {
        self.reported.lock().insert(group);
        self.wake.notify_one();
    }
}

impl Node {
    /// Whether damage is healed from peers instead of stopping the replica.
    pub(crate) fn heals(&self) -> bool {
        self.config.heals && self.meta.now().level >= Level::BUDGETS_AND_REPAIR
    }
}

impl RaftGroupCore {
    /// Asks for `file` to be checked and healed. Returns `false` if this store does not heal.
    pub(crate) fn suspect(&self, file: GroupFile) -> bool {
        let Some(node) = self.node().ok().filter(|node| node.heals()) else {
            return false;
        };

        if self.lock().suspects.add(file) {
            node.healing.report(self.id);
        }
        true
    }

    /// Handles a read of `file` that the operating system has failed with `error`, and returns the read's error.
    pub(crate) fn failed_to_read(&self, file: GroupFile, error: ReadError) -> ReadError {
        tracing::debug!(group = %self.id, file = file.name(), %error, "a read failed");

        if self.suspect(file) {
            ReadError::Unreadable { file: file.name() }
        } else {
            error
        }
    }

    /// Handles a read that found `damage` in `file`, and returns the read's error.
    pub(crate) fn found_damage(&self, file: GroupFile, damage: Damage) -> ReadError {
        if self.suspect(file) {
            return ReadError::Unreadable { file: file.name() };
        }

        self.set_damage(damage);
        let recorded = self.lock().damage;
        match recorded {
            Some(damage) => ReadError::Damaged(damage),
            // The store has stopped after a failed sync, and the next startup restores the data from the journal.
            None => ReadError::Io {
                path: file.name().into(),
                source: Arc::new(std::io::ErrorKind::InvalidData.into()),
            },
        }
    }
}

impl RaftGroupLog {
    /// Whether the replica must not be opened yet, because files that it needs are being healed.
    #[must_use]
    pub fn awaits_healing(&self) -> bool {
        let state = self.core().lock();
        // A caller that has just found the log undamaged must not open it without its end.
        state.suspects.end.is_some() || (state.damage.is_none() && state.suspects.keep_closed())
    }

    /// Whether the state for a restart or for a snapshot is being healed. It is then not returned by
    /// [`latest_state`](Self::latest_state) or [`state_at_log_start`](Self::state_at_log_start).
    #[must_use]
    pub fn lacks_state(&self) -> bool {
        let state = self.core().lock();
        let mut needed = newest_state(&state).into_iter().chain([state.wanted_start]);
        needed.any(|at| state.suspects.has(GroupFile::State(at.next_index())))
    }

    /// Reads a partition's snapshot. If it is damaged, keeps the replica closed and returns `true`, because only a
    /// closed replica can take a peer's later snapshot instead.
    #[must_use]
    pub fn hold_for_damaged_snapshot(&self) -> bool {
        let is_damaged = self.kind() == LogKind::Data
            && self.state_at_log_start().is_none()
            && self.lacks_state();
        if is_damaged {
            self.note_failed_opening();
        }
        is_damaged
    }

    /// Reads the latest state and the applied entries after it, and returns whether they need no healing first.
    pub async fn can_open(&self) -> bool {
        let is_healable =
            self.is_damaged().is_none() && self.core().node().is_ok_and(|node| node.heals());
        if !is_healable {
            return true;
        }
        if self.awaits_healing() {
            return false;
        }

        let Ok(latest) = self.reading_states(Self::latest_state).await else {
            return true;
        };

        let mut next = next_index(latest.map(|(id, _)| id));
        let end = next_index(self.applied_floor());
        let mut is_readable = !self.lacks_state();
        while is_readable && next < end {
            match self.read_entries(next..end, PART_BYTES).await {
                Ok(entries) => next = entries.last().map_or(end, |last| last.index.next()),
                Err(ReadError::Unreadable { .. }) => is_readable = false,
                Err(_) => break,
            }
        }

        if !is_readable {
            self.note_failed_opening();
        }
        is_readable
    }

    /// Reports that the replica could not be opened. If files are suspect, the log
    /// [awaits healing](Self::awaits_healing), which may then move its start.
    pub fn note_failed_opening(&self) {
        let suspects = &mut self.core().lock().suspects;
        suspects.is_held = !suspects.files.is_empty();
    }

    /// Whether every other replica has been asked for the gaps that a repair has left, and what they had is in place.
    #[must_use]
    pub fn gaps_settled(&self) -> bool {
        self.core().lock().suspects.unsettled.is_empty()
    }

    /// Whether a file of this replica may be damaged and has not been healed.
    #[must_use]
    pub fn has_suspects(&self) -> bool {
        !self.core().lock().suspects.is_empty()
    }

    /// Whether some entries of the log are known to be unreadable.
    #[must_use]
    pub fn has_holes(&self) -> bool {
        let state = self.core().lock();
        let mut holes = state.suspects.holes.values().flatten();
        holes.any(|hole| hole.indexes.end > state.start.next_index())
    }
}

impl Journal {
    /// Lists the groups with damaged files that repeated attempts could not heal, and the number of those files.
    #[must_use]
    pub fn unreadable_files(&self) -> Vec<(RaftGroupId, usize)> {
        let unreadable = self.node().healing.unreadable.lock().clone();
        let is_stored = |(id, _): &(RaftGroupId, usize)| self.group(*id).is_some();
        unreadable.into_iter().filter(is_stored).collect()
    }
}
