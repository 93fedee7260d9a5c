//! Opens a replica: starts its Raft group with the right state machine, and makes it available to request handlers.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::LogKind;
use floe_metadata::{RaftGroupOwner, ReplicaSet, State};
use floe_model::{RaftGroupId, ReplicaId, Term};
use floe_raft::{OpenRaftGroupError, RaftGroup, RaftGroupSpec, StateMachine, Voter};
use parking_lot::Mutex;

use crate::core::Core;
use crate::features::replicas::Replicas;
use crate::metadata::METADATA_TIMEOUT;
use crate::offsets_partition::{OffsetsMachine, OffsetsPartitionState};
use crate::partition::{Partition, PartitionEvent, PartitionListener, PartitionMachine};

/// The delay before a replica that stopped because of an error is reopened.
const REOPEN: Duration = Duration::from_secs(5);

/// A replica that this node should hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct AssignedReplica {
    pub(super) group: RaftGroupId,
    pub(super) replica: ReplicaId,
    /// Whether the replica replaces an earlier replica of the same group on this disk.
    pub(super) succeeds: bool,
}

/// Opens one replica, unless the metadata no longer assigns it to this disk.
pub(super) async fn open(
    replicas: &Arc<Replicas>,
    state: &State,
    assigned: AssignedReplica,
) -> Result<(), OpenRaftGroupError> {
    let core = &replicas.core;
    let group = assigned.group;
    let Some(set) = state.replica_set(group) else {
        return Ok(());
    };
    match state.owner_of(group) {
        Some(RaftGroupOwner::Partition(key)) => {
            let Some(topic) = state.topic(&key.topic_id) else {
                return Ok(());
            };
            let Some(mut spec) = spec(core, set, LogKind::Data) else {
                return Ok(());
            };
            spec.base_term = state.base_term(&key.topic_id);
            let applied = Arc::new(Mutex::default());
            let account = core.state_budgets.account();
            let machine = PartitionMachine::new(group, Arc::clone(&applied), core.metadata.clone());
            let machine = machine
                .charged_to(Arc::clone(&account))
                .observed_by(core.hooks.clone());
            let raft = run_unless_outdated(replicas, assigned, spec, Box::new(machine)).await?;
            raft.log()
                .set_roll(topic.config.segment_bytes(), topic.config.segment_ms());
            let name = topic.name.clone();
            let (env, tasks) = (core.env.clone(), core.tasks.clone());
            let append_seconds = core.metrics.append_seconds.clone();
            let partition = Partition::new(
                key,
                name,
                raft,
                applied,
                account,
                core.metadata.clone(),
                env,
                tasks,
                append_seconds,
                core.config.raft.suspect_after,
            );
            core.remote.note_opened(group);
            core.partitions.insert(Arc::clone(&partition));
            // An election that ended before the insertion was not noted.
            partition.note_elected();
            core.hooks.publish(group, PartitionEvent::Opened);
            Ok(())
        }
        Some(RaftGroupOwner::Offsets(index)) => {
            let Some(spec) = spec(core, set, LogKind::State) else {
                return Ok(());
            };
            let applied = OffsetsPartitionState::default();
            let machine = OffsetsMachine::new(applied.clone(), core.metadata.clone());
            let raft = run_unless_outdated(replicas, assigned, spec, Box::new(machine)).await?;
            let replica = core.offsets_partitions.insert(index, raft);
            for feature in core.hooks.features() {
                feature.on_offsets_replica(&replica, &applied);
            }
            Ok(())
        }
        Some(RaftGroupOwner::Metadata) | None => Ok(()),
    }
}

/// Like `run`, but stops the replica again if the disk turns out to be restored meanwhile, or a recovery begins.
async fn run_unless_outdated(
    replicas: &Replicas,
    assigned: AssignedReplica,
    spec: RaftGroupSpec,
    machine: Box<dyn StateMachine>,
) -> Result<RaftGroup, OpenRaftGroupError> {
    let core = &replicas.core;
    let is_outdated = || {
        core.journal.starts().is_outdated(assigned.replica)
            || core.metadata.state().recovery(assigned.group).is_some()
    };
    if !is_outdated() {
        let raft = run(replicas, assigned, spec, machine).await?;
        if !is_outdated() {
            return Ok(raft);
        }
        core.raft.close_group(assigned.group).await;
    }
    Err(OpenRaftGroupError::ShuttingDown)
}

/// Starts the Raft group of a replica. Fails if the replica is damaged.
async fn run(
    replicas: &Replicas,
    assigned: AssignedReplica,
    spec: RaftGroupSpec,
    machine: Box<dyn StateMachine>,
) -> Result<RaftGroup, OpenRaftGroupError> {
    let core = &replicas.core;
    if assigned.succeeds || comes_back(core, assigned).await {
        return core.raft.open_successor(spec, machine).await;
    }
    let group = assigned.group;
    let damage = || core.journal.group(group)?.is_damaged();
    if damage().is_some() {
        // The replica may have been running when the damage was detected.
        core.raft.close_group(group).await;
    }
    let has_log = core.journal.group(group).is_some();
    // The semaphore is never closed.
    let _turn = match has_log {
        true => replicas.replays.acquire().await.ok(),
        false => None,
    };
    let opened = core.raft.open_group(spec, machine).await;
    opened.map_err(|error| match damage() {
        Some(damage) => OpenRaftGroupError::Damaged { group, damage },
        None => error,
    })
}

/// Whether `assigned` is a new replica of a Raft group whose earlier replica was deleted from this disk.
///
/// Stale metadata could still name the deleted replica, so the metadata is confirmed with the controller first. The
/// deleted replica must never restart with an empty log, because it would have forgotten its Raft votes.
async fn comes_back(core: &Core, assigned: AssignedReplica) -> bool {
    if !core.journal.is_deleted(assigned.group) {
        return false;
    }
    let newest = core.confirmer.confirm(METADATA_TIMEOUT / 4).await;
    newest.is_ok_and(|state| {
        let set = state.replica_set(assigned.group);
        let mine = set.and_then(|set| set.kept_on(core.config.node_id));
        mine.is_some_and(|mine| mine.replica_id == assigned.replica)
    })
}

/// Reopens a replica whose Raft group stopped because of an error.
pub(crate) async fn reopen(replicas: Arc<Replicas>, group: RaftGroupId) {
    let core = &replicas.core;
    loop {
        replicas.stops.note(group, core.env.clock.now());
        tokio::time::sleep(REOPEN).await;
        tracing::warn!(%group, "reopening a replica that stopped because of an error");
        core.raft.close_group(group).await;
        let state = core.metadata.state();
        let set = state.replica_set(group);
        let Some(mine) = set.and_then(|set| set.kept_on(core.config.node_id)) else {
            return;
        };
        let assigned = AssignedReplica {
            group,
            replica: mine.replica_id,
            succeeds: false,
        };
        match open(&replicas, &state, assigned).await {
            Ok(()) | Err(OpenRaftGroupError::ShuttingDown) => return,
            // This replica cannot run again. The reconciler task will open the new replica that the controller assigns
            // as its replacement.
            Err(OpenRaftGroupError::Damaged { .. } | OpenRaftGroupError::OtherReplica { .. }) => {
                replicas.changed.notify_one();
                return;
            }
            Err(error) => tracing::error!(%group, %error, "could not open the replica"),
        }
    }
}

/// The Raft configuration of this node's replica, or `None` if the replica is assigned to a different disk.
fn spec(core: &Core, set: &ReplicaSet, kind: LogKind) -> Option<RaftGroupSpec> {
    let mine = set.kept_on(core.config.node_id)?;
    if mine.node_uuid != core.process.identity.node_uuid {
        return None;
    }
    let founding = set.founding.iter().map(|replica| Voter {
        replica_id: replica.replica_id,
        node_id: replica.node_id,
        node_uuid: replica.node_uuid,
    });
    let founders: Vec<_> = founding.collect();
    let is_founder = founders
        .iter()
        .any(|voter| voter.replica_id == mine.replica_id);
    Some(RaftGroupSpec {
        group: set.raft_group,
        kind,
        timers: false,
        replica_id: mine.replica_id,
        founders: if is_founder { founders } else { Vec::new() },
        base_term: Term(0),
    })
}
