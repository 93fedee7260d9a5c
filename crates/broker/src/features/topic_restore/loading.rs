//! Writes this node's replicas of the topics that are being restored.
//!
//! Invariants:
//! - All replicas of a partition write the same log, so an unfinished one is merely a follower that lags.
//! - No write is in progress when the reconciler gets a replica back, so a load is never canceled.

use std::sync::Arc;

use floe_journal::LogKind;
use floe_metadata::{ReplicaSet, RestoreStep, RunningRestore};
use floe_model::ReplicaId;
use floe_raft::Voter;
use floe_raft::survivor::create_empty;
use futures::future::join_all;

use super::plan::{Plan, is_uncopied};
use super::{TopicRestores, final_error};
use crate::core::Core;
use crate::core::remote::restore::{LoadError, partitions, unusable};
use crate::core::remote::store::BackupStore;
use crate::error::{Error, RetryCause};

/// How many tiered partitions are loaded at a time. Copies pass through memory, so they are loaded one by one.
const CONCURRENT_PARTITIONS: usize = 32;

/// A replica that is assigned to this disk.
struct Assigned<'a> {
    set: &'a ReplicaSet,
    replica: ReplicaId,
}

/// Runs until it is dropped.
pub(super) async fn run(restores: Arc<TopicRestores>) {
    let disk = restores.core.process.identity.node_uuid;
    loop {
        for restore in restores.next_check().await {
            let assigned = local_assignments(&restores.core, &restore);
            if assigned.is_empty() || restore.loaded.contains(&disk) || is_uncopied(&restore.plan) {
                continue;
            }

            let outcome = Box::pin(load(&restores, &restore, &assigned)).await;
            restores
                .report(&restore, outcome.map(|()| RestoreStep::Loaded(disk)))
                .await;
        }
    }
}

fn local_assignments<'a>(core: &Core, restore: &'a RunningRestore) -> Vec<Assigned<'a>> {
    let disk = core.process.identity.node_uuid;
    let assigned = restore.replica_sets().filter_map(|set| {
        let replica = set
            .replicas
            .iter()
            .find(|replica| replica.node_uuid == disk)?
            .replica_id;
        Some(Assigned { set, replica })
    });
    assigned.collect()
}

async fn load(
    restores: &TopicRestores,
    restore: &RunningRestore,
    assigned: &[Assigned<'_>],
) -> Result<(), Error> {
    let core = &*restores.core;
    let store = restores.store()?;
    let is_running = || {
        core.metadata
            .state()
            .restores()
            .is_running(&restore.topic.topic_id)
    };

    // A node that replays old metadata must not write to replicas that have run since.
    core.confirmed_metadata().await?;
    let has_former_replica = assigned.iter().any(|new| {
        let stored = core.raft.stored_spec(new.set.raft_group);
        stored.is_some_and(|stored| stored.replica_id != new.replica)
    });
    if has_former_replica {
        return Err(Error::Retry(RetryCause::FormerReplicaPresent));
    }

    let groups = assigned.iter().map(|new| new.set.raft_group).collect();
    let _withheld = restores.replicas.withhold(groups).await;
    if !is_running() {
        return Err(Error::Retry(RetryCause::RestoreEnded));
    }

    let plan = Plan::read(store, &restore.plan)
        .await
        .map_err(final_error)?;
    let has_copies = plan.partitions.values().any(|saved| !saved.file.is_empty());
    let concurrency = if has_copies { 1 } else { CONCURRENT_PARTITIONS };

    for part in assigned.chunks(concurrency) {
        // Once the restore has ended, the remaining replicas catch up from their leaders or are not needed.
        if !is_running() {
            return Err(Error::Retry(RetryCause::RestoreEnded));
        }

        let loads = part
            .iter()
            .map(|replica| Box::pin(load_replica(core, store, restore, &plan, replica)));
        for outcome in join_all(loads).await {
            outcome.map_err(final_error)?;
        }
    }
    Ok(())
}

async fn load_replica(
    core: &Core,
    store: BackupStore<'_>,
    restore: &RunningRestore,
    plan: &Plan,
    assigned: &Assigned<'_>,
) -> Result<(), LoadError> {
    let group = assigned.set.raft_group;
    let saved = plan
        .partitions
        .get(&group)
        .ok_or_else(|| unusable(format!("it lacks the Raft group {group}")))?;

    let peers = assigned
        .set
        .replicas
        .iter()
        .filter(|replica| replica.replica_id != assigned.replica)
        .map(|peer| Voter {
            replica_id: peer.replica_id,
            node_id: peer.node_id,
            node_uuid: peer.node_uuid,
        })
        .collect();

    let target = partitions::Target {
        journal: &core.journal,
        log: create_empty(&core.journal, group, LogKind::Data, assigned.replica).await?,
        known: restore.base_term,
        level: core.metadata.state().level(),
        peers,
        now_ms: restore.topic.created_at_ms,
        is_mirrored: false,
        source_group: plan.source_of(group),
        forgets_producers: plan.origin.is_some(),
    };
    partitions::restore(plan.source_store(store), target, saved).await
}
