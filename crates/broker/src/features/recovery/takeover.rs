//! Executes the recoveries whose first voter is on this node.
//!
//! Invariants:
//! - A log is written only after the reconciler has closed its replica, and only on confirmed metadata.
//! - Every step can be repeated. A log that has reached the recovery's term is complete, and is never changed here again.
//! - What a group keeps is logged before its takeover, because the command may not live to report it.
//! - The term jumps after a backup has been loaded, so that the state machine learns of the loss (ADR 62).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::{LogKind, RaftGroupLog};
use floe_metadata::{Command, Recovery, RecoverySource, RecoveryStep, State, Takeover};
use floe_model::{LeaderEpoch, Offset, RaftGroupId, Term};
use floe_raft::survivor::{self, NewLog, TERMS_AFTER_LOSS};
use floe_remote::{Backup, Stamp};
use futures::future::join_all;

use super::{COMMAND_GROUPS_MAX, Recoveries, backup_store, compacted};
use crate::core::Core;
use crate::core::remote::restore::{LoadError, partitions, unusable};
use crate::core::remote::store::BackupStore;
use crate::metadata::METADATA_TIMEOUT;
use crate::metadata::terms::newest_term;
use crate::offsets_partition::{OffsetsMachine, OffsetsPartitionState};
use crate::report::wording::name_of;

/// The pause before the remaining recoveries are attempted again.
const RETRY: Duration = Duration::from_secs(1);
/// How many logs are taken over at a time. They share their writes to the journal.
const CONCURRENT: usize = 32;
const _: () = assert!(CONCURRENT <= COMMAND_GROUPS_MAX);

/// A recovery that this node must execute.
#[derive(Clone, Copy)]
struct Assignment {
    group: RaftGroupId,
    recovery: Recovery,
}

/// A backup, with the metadata that it has.
struct LoadedBackup {
    stamp: Stamp,
    backup: Backup,
    metadata: State,
}

/// Runs until it is dropped.
pub(super) async fn run(recoveries: Arc<Recoveries>) {
    let core = &*recoveries.core;
    let mut suspended = recoveries.replicas.suspended.subscribe();

    // Without a recovery, the node has no timer.
    while suspended
        .wait_for(|groups| !groups.is_empty())
        .await
        .is_ok()
    {
        let local = assignments(&recoveries, &core.metadata.state());
        if !local.is_empty()
            && let Ok(state) = core.confirmed_metadata().await
        {
            Box::pin(execute_all(core, &state, assignments(&recoveries, &state))).await;
        }

        drop(tokio::time::timeout(RETRY, suspended.changed()).await);
    }
}

fn assignments(recoveries: &Recoveries, state: &State) -> Vec<Assignment> {
    let core = &*recoveries.core;
    let starts = core.journal.starts();
    let suspended = recoveries.replicas.suspended.borrow();

    let local = suspended.iter().filter_map(|&group| {
        let recovery = *state.viable_recovery(state.replica_set(group)?)?;
        let is_local = recovery.first_voter.node_uuid == core.process.identity.node_uuid
            && !starts.is_outdated(recovery.first_voter.replica_id);
        is_local.then_some(Assignment { group, recovery })
    });
    local.collect()
}

async fn execute_all(core: &Core, state: &State, assignments: Vec<Assignment>) {
    let needs_backup =
        |it: &Assignment| matches!(it.recovery.source, RecoverySource::Backup { .. });
    let (downloads, others): (Vec<_>, Vec<_>) = assignments.into_iter().partition(needs_backup);

    for some in others.chunks(CONCURRENT) {
        let takeovers = some.iter().map(|&assignment| async move {
            let outcome = Box::pin(execute(core, state, assignment, &mut None)).await;
            note_outcome(state, assignment, outcome)
        });
        let takeovers = join_all(takeovers).await;
        report(core, takeovers.into_iter().flatten().collect()).await;
    }

    // Copies pass through memory, so they are loaded one by one.
    let mut backup = None;
    for assignment in downloads {
        let outcome = Box::pin(execute(core, state, assignment, &mut backup)).await;
        report(
            core,
            Vec::from_iter(note_outcome(state, assignment, outcome)),
        )
        .await;
    }
}

fn note_outcome(
    state: &State,
    assignment: Assignment,
    outcome: Result<Takeover, LoadError>,
) -> Option<Takeover> {
    if let Err(error) = &outcome {
        let name = name_of(state, assignment.group);
        tracing::warn!(name, %error, "could not recover a Raft group; retrying");
    }
    outcome.ok()
}

async fn report(core: &Core, takeovers: Vec<Takeover>) {
    if takeovers.is_empty() {
        return;
    }

    let command = Command::Recover(RecoveryStep::Complete(takeovers));
    if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
        tracing::info!(%error, "could not report recovered Raft groups; retrying");
    }
}

/// Makes the local replica the only member of its group. `backup` caches the backup that was read last.
async fn execute(
    core: &Core,
    state: &State,
    assignment: Assignment,
    backup: &mut Option<LoadedBackup>,
) -> Result<Takeover, LoadError> {
    let Assignment { group, recovery } = assignment;
    let replica = recovery.first_voter.replica_id;
    let kind = match state.partition_of(group) {
        Some(_) => LogKind::Data,
        None => LogKind::State,
    };

    let log = match recovery.source {
        RecoverySource::Replica(_) => {
            let log = core.journal.group(group);
            log.ok_or_else(|| io::Error::other("the surviving log is missing"))?
        }
        RecoverySource::Backup { .. } | RecoverySource::Empty => {
            survivor::create_empty(&core.journal, group, kind, replica).await?
        }
    };

    let is_complete = survivor::last_entry(&log).is_some_and(|last| last.term >= recovery.term);
    let mut snapshot = None;
    match recovery.source {
        RecoverySource::Replica(_) if !is_complete && kind == LogKind::Data => {
            snapshot = compacted::state_beyond_log(&log, &core.metadata).await?;
        }
        RecoverySource::Backup { at_ms, random } if !is_complete => {
            let store =
                backup_store(core, state).ok_or_else(|| unusable("remote.url is not set"))?;
            let backup = read_backup(store, Stamp { at_ms, random }, backup).await?;
            load(core, state, store, backup, log.clone(), recovery.term).await?;
        }
        RecoverySource::Replica(_) | RecoverySource::Backup { .. } | RecoverySource::Empty => {}
    }

    if !is_complete {
        log_what_is_kept(state, &log, recovery.source);
    }

    let last = core
        .raft
        .take_over(group, replica, recovery.term, snapshot)
        .await?;
    let epoch = LeaderEpoch::from_term(last.term);
    Ok(Takeover {
        group,
        recovery,
        epoch: epoch.ok_or_else(|| io::Error::other("the leader epochs are exhausted"))?,
        log_index: last.index,
    })
}

/// The manual and `floe cluster recover` quote this message.
fn log_what_is_kept(state: &State, log: &RaftGroupLog, source: RecoverySource) {
    let (from, last_write_at_ms) = match source {
        RecoverySource::Replica(_) => ("replica", Some(log.last_appended_at_ms())),
        RecoverySource::Backup { at_ms, .. } => ("backup", Some(at_ms)),
        RecoverySource::Empty => ("empty", None),
    };
    let end = (log.kind() == LogKind::Data).then(|| survivor::end_offset(log).0);
    let name = name_of(state, log.id());

    tracing::warn!(
        name,
        from,
        end,
        last_write_at_ms,
        "continuing without the lost replicas; any later writes are lost"
    );
}

async fn read_backup<'a>(
    store: BackupStore<'_>,
    stamp: Stamp,
    cache: &'a mut Option<LoadedBackup>,
) -> Result<&'a LoadedBackup, LoadError> {
    if let Some(cached) = cache.take().filter(|cached| cached.stamp == stamp) {
        return Ok(cache.insert(cached));
    }

    let backup = store.backup(stamp).await?;
    let metadata = State::from_snapshot(&backup.metadata).map_err(unusable)?;
    Ok(cache.insert(LoadedBackup {
        stamp,
        backup,
        metadata,
    }))
}

/// Writes the backup's part of a group into its new log, in a term well before the recovery's `term`.
async fn load(
    core: &Core,
    state: &State,
    store: BackupStore<'_>,
    loaded: &LoadedBackup,
    log: RaftGroupLog,
    term: Term,
) -> Result<(), LoadError> {
    let group = log.id();
    let saved = loaded.backup.group(group);
    let saved = saved.ok_or_else(|| unusable(format!("it lacks the Raft group {group}")))?;

    // With the backup's own term, the gap also covers the losses that lie between the backup and this one.
    let before_loss = Term(term.0.saturating_sub(TERMS_AFTER_LOSS));
    let known = newest_term(&loaded.metadata, group).min(before_loss);

    if log.kind() == LogKind::State {
        let offsets = OffsetsPartitionState::default();
        let file = store.file(&saved.file).await?;
        offsets.restore(Some(&file)).map_err(unusable)?;

        let mut machine = OffsetsMachine::new(offsets, core.metadata.clone());
        NewLog::begin(&core.journal, &log, known, &[], Offset::ZERO, &mut machine).await?;
        return Ok(());
    }

    let target = partitions::Target {
        journal: &core.journal,
        log,
        known,
        level: state.level(),
        peers: Vec::new(),
        now_ms: core.clock.wall_ms(),
        is_mirrored: partitions::is_mirrored(state, group),
        source_group: group,
        forgets_producers: false,
    };
    Box::pin(partitions::restore(store, target, saved)).await
}
