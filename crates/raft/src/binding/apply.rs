//! Applies committed entries to a group's state machine, and builds and installs its snapshots.
//!
//! A snapshot of a `Data` group (a partition) is the small state at the start of its log. A
//! snapshot of a `State` group (metadata or offsets) is the whole state at the time of the request.
//!
//! Invariants:
//! - The state machine has applied exactly the entries up to `applied`, in order.
//! - The applied position reported to openraft at startup never exceeds what the segments and the
//!   durable journal can restore. Openraft would delete a log that ends before that position.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_journal::{LogKind, RaftGroupLog, StoreError, SyncReceipt};
use floe_model::{LogId, LogIndex, Offset};
use floe_record::{Entry, EntryBody};
use futures::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;

use super::layout::{self, RaftGroupState};
use super::saved_state;
use super::type_config::{
    LogEntry, RaftLogId, StoredMembership, Types, from_raft, invalid_data, to_raft,
};
use crate::survivor::is_after_loss;
use crate::{AppliedEntry, CorruptState, ReportedVoters, StateMachine};

/// The maximum bytes of entries per read when the log is replayed. With larger reads, the decoded entries make a
/// restart take more memory than the running node.
const REPLAY_BYTES: usize = 1 << 20;

/// For every this many bytes in the last snapshot, one entry must be applied before the next snapshot is due. A large
/// state machine is thus saved less often, and the average cost of an entry does not grow with its size.
const SNAPSHOT_BYTES_PER_ENTRY: u64 = 256;

/// The delay before a snapshot is saved again after the disk was full. Openraft would stop the replica on an error, and
/// freeing disk space takes a while.
const FULL_RETRY: Duration = Duration::from_millis(500);

/// How often a damaged state file is read again before the replica stops. The peers thus get five seconds to heal it.
const HEALING_POLLS: u32 = 50;
/// The interval between those reads. It is short, because a replica may be waiting for the snapshot.
const HEALING_POLL: Duration = Duration::from_millis(100);

/// An observer that is notified of every applied entry, in order to detect when a new leader is ready to serve.
pub(crate) trait ApplyWatch: Send + Sync + 'static {
    /// The entry `id` is applied.
    fn applied(&self, id: LogId);

    /// The entries since the last snapshot are so large that the next one is due, however few they are.
    fn log_has_grown(&self) {}
}

/// The state of one replica.
pub(crate) struct Applier {
    log: RaftGroupLog,
    /// The mutex is never locked. It only provides `Sync`, which openraft requires.
    machine: Mutex<Box<dyn StateMachine>>,
    watch: Arc<dyn ApplyWatch>,
    applied: Option<LogId>,
    membership: StoredMembership,
    next_offset: Offset,
    /// Whether entries were applied after the last snapshot that the log was given.
    is_ahead_of_state: bool,
    /// The log index at which the next snapshot is due.
    snapshot_due: LogIndex,
    /// The bytes of the entries that were applied since the last snapshot of a `State` group.
    logged_bytes: u64,
    /// The size of that snapshot.
    snapshot_bytes: u64,
    /// The least value of `logged_bytes` at which a snapshot is due.
    state_bytes: u64,
}

/// The reason why a state machine could not be restored to the applied position.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    State(#[from] CorruptState),
    #[error("cannot read the log or the state file: {0}")]
    Log(#[from] io::Error),
}

impl Applier {
    /// Restores `machine` from the newest snapshot on disk, and then replays the log up to the last applied index that
    /// the journal has recorded.
    pub(crate) async fn restore(
        log: RaftGroupLog,
        mut machine: Box<dyn StateMachine>,
        watch: Arc<dyn ApplyWatch>,
        state_bytes: u64,
    ) -> Result<Self, RestoreError> {
        let restore = |log: &RaftGroupLog| (saved_state::restore(log, machine.as_mut()), machine);
        let (restored, machine) = log
            .reading_states(restore)
            .await
            .map_err(io::Error::other)?;
        let (applied, state) = restored?.unzip();
        let snapshot_bytes = state.as_ref().map_or(0, |state| state.machine.len() as u64);
        if log.lacks_state() {
            return Err(io::Error::other("a state file is damaged and is being healed").into());
        }

        let (membership, next_offset) = match state {
            Some(state) => (state.membership, state.next_offset),
            None => (StoredMembership::default(), Offset::ZERO),
        };
        let mut applier = Self {
            log,
            machine: Mutex::new(machine),
            watch,
            applied,
            membership,
            next_offset,
            is_ahead_of_state: false,
            snapshot_due: LogIndex(0),
            logged_bytes: 0,
            snapshot_bytes,
            state_bytes,
        };
        applier.replay().await?;
        applier.keep_state();

        Ok(applier)
    }

    /// Gives a partition's log the current state, so that the next start need not replay the entries before it.
    pub(crate) fn keep_state(&mut self) {
        let is_needed = self.log.kind() == LogKind::Data && self.is_ahead_of_state;
        let Some(applied) = self.applied.filter(|_| is_needed) else {
            return;
        };

        let state = self.state();
        self.log.keep_state(applied, &state);
        self.is_ahead_of_state = false;
    }

    /// Takes the reported voters if the applied membership is older. Returns the entry from which they count.
    pub(crate) fn assume(&mut self, reported: &ReportedVoters) -> Option<LogId> {
        let (id, membership) = self.applied.zip(reported.replacing(&self.membership))?;
        tracing::warn!(group = %self.log.id(), "the log lacks a change of the membership; using the voters in the metadata");
        self.membership = StoredMembership::new(Some(to_raft(id)), membership);
        Some(id)
    }

    async fn replay(&mut self) -> Result<(), RestoreError> {
        let durable = self.log.durable_log_id().or_else(|| self.log.log_start());
        let floor = self.log.applied_floor().min(durable);
        let end = floor.map_or(0, |id| id.index.0 + 1);
        Ok(self.apply_log(end).await?)
    }

    /// Applies the entries of the log from the applied position to `end`.
    async fn apply_log(&mut self, end: u64) -> io::Result<()> {
        let mut next = self.applied.map_or(0, |id| id.index.0 + 1);
        while next < end {
            let range = LogIndex(next)..LogIndex(end);
            let entries = self.log.read_entries(range, REPLAY_BYTES).await;
            for entry in entries.map_err(invalid_data)? {
                next = entry.index.0 + 1;
                self.apply_one(&entry)?;
            }
        }
        Ok(())
    }

    pub(crate) fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// Applies the next committed entry, and returns what its proposer is told.
    pub(crate) fn apply_entry(&mut self, entry: &Entry) -> io::Result<AppliedEntry> {
        let outcome = self.apply_one(entry)?;
        Ok(AppliedEntry {
            log_id: entry.log_id(),
            base_offset: entry.base_offset,
            offset_count: entry.offset_count(),
            appended_at_ms: entry.appended_at_ms,
            outcome,
        })
    }

    /// Applies one entry and reports it to the journal. Returns the state machine's result.
    fn apply_one(&mut self, entry: &Entry) -> io::Result<Bytes> {
        let id = entry.log_id();
        let follows_loss = self
            .applied
            .is_some_and(|applied| is_after_loss(applied.term, id.term));
        if follows_loss {
            self.machine.get_mut().reconcile_after_loss();
        }

        // If all records of the partition have been deleted, close the active segment so that its file can be deleted
        // too. Closing had to wait for this new entry, because a log always keeps the segment that holds its last
        // entry.
        if !matches!(entry.body, EntryBody::Data(_)) && self.machine.get_mut().is_emptied() {
            self.close_segment();
        }
        if let EntryBody::Control(command) = &entry.body
            && let Some(before) = self.machine.get_mut().compacts_before(command)
            && self.log.growing_from() < before
        {
            self.close_segment();
        }

        let outcome = match &entry.body {
            EntryBody::Membership(bytes) => {
                let membership = layout::decode_membership(bytes).map_err(invalid_data)?;
                self.membership = StoredMembership::new(Some(to_raft(id)), membership);
                Bytes::new()
            }
            EntryBody::Blank => Bytes::new(),
            EntryBody::Data(_) | EntryBody::Control(_) => {
                let applied = self.machine.get_mut().apply(entry);
                applied.map_err(invalid_data)?
            }
        };

        self.applied = Some(id);
        self.next_offset = entry.next_offset();
        self.is_ahead_of_state = true;
        self.offer_state(|log, state| log.applied(id, state));
        self.watch.applied(id);

        if self.log.kind() == LogKind::State {
            self.logged_bytes += entry.encoded_len() as u64;
            if self.has_log_grown() {
                self.watch.log_has_grown();
            }
        }

        Ok(outcome)
    }

    fn has_log_grown(&self) -> bool {
        self.logged_bytes >= self.state_bytes.max(self.snapshot_bytes)
    }

    /// Closes the segment that ends with the last applied entry.
    fn close_segment(&mut self) {
        let Some(applied) = self.applied else { return };
        self.offer_state(|log, state| log.close_segment(applied, state));
    }

    /// Runs `call`, which may take a snapshot, and tells the state machine if that snapshot goes into a state file.
    fn offer_state(&mut self, call: impl FnOnce(&RaftGroupLog, &mut dyn FnMut() -> Bytes)) {
        let (machine, mut is_taken) = (self.machine.get_mut().as_mut(), false);
        call(&self.log, &mut || {
            is_taken = true;
            state_bytes(&self.membership, self.next_offset, machine)
        });
        self.is_ahead_of_state &= !is_taken;
        if is_taken && self.log.growing_from() == self.next_offset {
            machine.note_saved(self.next_offset);
        }
    }

    fn state(&mut self) -> Bytes {
        let machine = self.machine.get_mut().as_mut();
        state_bytes(&self.membership, self.next_offset, machine)
    }
}

fn state_bytes(
    membership: &StoredMembership,
    next_offset: Offset,
    machine: &mut dyn StateMachine,
) -> Bytes {
    layout::encode_state(&RaftGroupState {
        membership: membership.clone(),
        next_offset,
        machine: machine.snapshot(),
    })
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        Ok((self.applied.map(to_raft), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let is_applied_directly = entry.is_unread() && Some(entry.id()) <= self.applied;
            let applied = if is_applied_directly {
                None
            } else {
                Some(self.apply_entry(&LogEntry::into_entry(entry)?)?)
            };

            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let is_early = self.applied.is_some_and(|id| id.index < self.snapshot_due);
        if !force && is_early && !self.has_log_grown() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let state = match (self.log.kind(), self.applied) {
            (LogKind::State, Some(applied)) => Some((applied, self.state())),
            (LogKind::State | LogKind::Data, _) => None,
        };
        if let Some((applied, bytes)) = &state {
            let entries = bytes.len() as u64 / SNAPSHOT_BYTES_PER_ENTRY;
            self.snapshot_due = LogIndex(applied.index.0 + entries);
            (self.logged_bytes, self.snapshot_bytes) = (0, bytes.len() as u64);
        }
        SnapshotBuilder {
            log: self.log.clone(),
            state,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let Some(id) = meta.last_log_id.as_ref().map(from_raft) else {
            return Err(io::Error::from(io::ErrorKind::InvalidData));
        };
        let state = layout::decode_state(&snapshot).map_err(invalid_data)?;

        let starts_there = self.log.log_start() == Some(id);
        if !starts_there && self.log.log_id_at(id.index) == Some(id) {
            // The local log already contains the snapshot's last entry. Applying the log up to that entry gives the
            // same state as installing the snapshot, and keeps the later entries that this replica has acknowledged.
            return self.apply_log(id.index.0 + 1).await;
        }

        // Reset the log so that it starts at the snapshot. Skip the reset if the log already starts there.
        if !starts_there {
            let reset = self.log.reset(id, state.next_offset, snapshot).await;
            reset.map_err(io::Error::other)?;
        }

        let restored = self.machine.get_mut().restore(Some(&state.machine));
        restored.map_err(invalid_data)?;

        self.applied = Some(id);
        self.membership = state.membership;
        self.next_offset = state.next_offset;
        self.watch.applied(id);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        saved_snapshot(&self.log)
            .await
            .map(|(id, bytes)| snapshot_of(id, bytes))
            .transpose()
    }
}

/// Reads the state that serves as the snapshot. If its file is damaged, waits a while for it to be healed, because
/// openraft stops a replica that has no snapshot.
async fn saved_snapshot(log: &RaftGroupLog) -> Option<(LogId, Bytes)> {
    for _ in 0..HEALING_POLLS {
        match log
            .reading_states(RaftGroupLog::state_at_log_start)
            .await
            .ok()?
        {
            None if log.lacks_state() => tokio::time::sleep(HEALING_POLL).await,
            saved => return saved,
        }
    }
    None
}

fn snapshot_of(id: LogId, bytes: Bytes) -> io::Result<SnapshotOf<Types, Bytes>> {
    let state = layout::decode_state(&bytes).map_err(invalid_data)?;
    let meta = SnapshotMetaOf::<Types> {
        last_log_id: Some(to_raft(id)),
        last_membership: state.membership,
    };
    Ok(SnapshotOf::<Types, Bytes> {
        meta,
        snapshot: bytes,
    })
}

/// Builds one snapshot from the state that was captured when the snapshot was requested.
pub(crate) struct SnapshotBuilder {
    log: RaftGroupLog,
    /// The id of the last applied entry, and the encoded state machine at that entry. Only the metadata group and
    /// offsets partitions (`LogKind::State`) set this field.
    state: Option<(LogId, Bytes)>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let none = || io::Error::new(io::ErrorKind::NotFound, "no state is saved");
        let (id, bytes) = match self.state.take() {
            Some((id, bytes)) => match self.save(id, &bytes).await {
                Ok(_) => (id, bytes),
                // A newer snapshot has already been saved, so return the newer snapshot.
                Err(StoreError::StateBehind { .. }) => {
                    saved_snapshot(&self.log).await.ok_or_else(none)?
                }
                Err(error) => return Err(io::Error::other(error)),
            },
            None => saved_snapshot(&self.log).await.ok_or_else(none)?,
        };
        snapshot_of(id, bytes)
    }
}

impl SnapshotBuilder {
    /// Saves a snapshot to disk. Retries while the disk is full, because returning an error would stop the replica.
    async fn save(&self, id: LogId, bytes: &Bytes) -> Result<SyncReceipt, StoreError> {
        loop {
            match self.log.save_state(id, bytes.clone()).await {
                Err(StoreError::Full) => tokio::time::sleep(FULL_RETRY).await,
                saved => return saved,
            }
        }
    }
}
