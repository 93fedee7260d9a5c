//! Replaces the outdated replicas of a restored node.
//!
//! The metadata replica comes first, because only current metadata lists the replicas that the disk has forgotten
//! altogether. The id of the new metadata replica was allocated after the restore, so it separates the outdated replicas
//! from their successors. The other replicas are reported as damaged, and the reconciler deletes each one when its Raft
//! group has removed it.

use std::io;
use std::time::Duration;

use floe_journal::{LogKind, StoreError};
use floe_metadata::{Command, MetadataEffect, MetadataRefusal, RaftGroupOwner, State};
use floe_model::{Backoff, Level, RaftGroupId, ReplicaId, Term};
use floe_raft::{OpenRaftGroupError, RaftGroupSpec, survivor};
use floe_rpc::{ClusterReply, ClusterRequest, Payload};
use futures::stream::{self, StreamExt as _};

use super::{RETRY, record, witness};
use crate::core::Core;
use crate::error::NodeFailure;
use crate::features::lifecycle::restore::state::Evidence;
use crate::features::lifecycle::{Lifecycle, seeds};
use crate::metadata::terms::newest_term;
use crate::metadata::{METADATA_TIMEOUT, MetadataMachine, MetadataPublisher};

/// The timeout of a request to one peer.
const ANSWER: Duration = Duration::from_secs(2);
/// The longest interval between two reports to the controller.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// The interval at which the log repeats why the rebuild cannot begin.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of replicas in one report.
const REPORT_REPLICAS_MAX: usize = 4096;
/// How many only replicas are prepared concurrently, so that they share journal writes.
const CONCURRENT: usize = 64;

/// Stops all replicas, and waits until the metadata quorum has removed this node's replica and named its successor.
pub(super) async fn retire_metadata_replica(lifecycle: &Lifecycle) -> Result<(), NodeFailure> {
    let core = &lifecycle.core;
    witness::until_loaded(lifecycle).await;
    core.controller.set_group(None);
    for group in core.raft.groups() {
        core.close_partition(group.id());
        core.raft.close_group(group.id()).await;
    }
    let mut outdated = None;
    let mut backoff = Backoff::new(RETRY / 4, REPORT_INTERVAL_MAX);
    let mut reminder_at = core.env.clock.now() + REPORT_INTERVAL_MAX;
    let successor = loop {
        match (report_restored(lifecycle, outdated).await?, outdated) {
            (Some(current), Some(outdated)) if current != outdated => break current,
            (Some(current), None) => {
                outdated = Some(current);
                backoff.reset();
                continue;
            }
            (Some(_), Some(_)) => {}
            (None, _) => seeds::check(lifecycle).await.map_or(Ok(()), Err)?,
        }
        if core.env.clock.now() >= reminder_at {
            reminder_at = core.env.clock.now() + REMINDER_INTERVAL;
            tracing::warn!(
                "the restored node is waiting until the other nodes have replaced its metadata replica, which needs a majority of them and feature level 10; see floe doctor"
            );
        }
        tokio::time::sleep(backoff.next_delay()).await;
    };
    tracing::info!(replica = %successor, "the metadata quorum has replaced the outdated replica of this node");
    record(core, move |starts| starts.outdate_below(successor)).await;
    Ok(())
}

/// Reports the restore to the controller through any peer, and returns this node's current metadata replica.
async fn report_restored(
    lifecycle: &Lifecycle,
    outdated: Option<ReplicaId>,
) -> Result<Option<ReplicaId>, NodeFailure> {
    let core = &lifecycle.core;
    // Every node marks its directory before the level rises, and a marked peer makes this node do so too.
    let is_below_level = core.journal.level() < Level::BUDGETS_AND_REPAIR;
    *lifecycle.restore.is_below_level.lock() = is_below_level;
    if is_below_level {
        return Ok(None);
    }
    let command = Payload::from(floe_metadata::encode(&Command::ReportRestored {
        node: core.process.registration.clone(),
        forgotten_max: core.journal.starts().newest(),
        outdated,
    }));
    for peer in core.raft.peer_addresses().into_keys() {
        let command = command.clone();
        let request = ClusterRequest::ProposeMetadata { command };
        let reply = core.raft.cluster_call(peer, request, ANSWER).await;
        let Ok(ClusterReply::Proposed { outcome, .. }) = reply else {
            continue;
        };
        match floe_metadata::decode_outcome(&outcome) {
            Ok(Ok(MetadataEffect::NodeRegistered {
                metadata_replica, ..
            })) => return Ok(Some(metadata_replica)),
            Ok(Err(MetadataRefusal::StaleIncarnation { known, .. })) => {
                lifecycle.note_restored(Evidence::Registration(known));
            }
            Ok(Err(refusal)) => return Err(seeds::rejected(core, refusal)),
            other => tracing::error!(?other, "unexpected result of the report of a restore"),
        }
    }
    Ok(None)
}

/// Replaces the outdated metadata replica with the empty replica `replica_id`, unless that has already happened.
pub(super) async fn open_metadata_replica(
    lifecycle: &Lifecycle,
    publisher: &MetadataPublisher,
    replica_id: ReplicaId,
) -> Result<(), NodeFailure> {
    let core = &lifecycle.core;
    witness::until_loaded(lifecycle).await;
    let group = RaftGroupId::METADATA;
    while core.controller.group().is_none() {
        let spec = RaftGroupSpec {
            group,
            kind: LogKind::State,
            timers: true,
            replica_id,
            founders: Vec::new(),
            base_term: floe_model::Term(0),
        };
        let machine = Box::new(MetadataMachine::new(publisher.clone()));
        let opened = match core.journal.group(group) {
            Some(_) => core.raft.open_successor(spec, machine).await,
            None => core.raft.open_group(spec, machine).await,
        };
        match opened {
            Ok(opened) => core.controller.set_group(Some(opened)),
            // A checkpoint must first record the end of the old replica.
            Err(
                OpenRaftGroupError::Store {
                    source: StoreError::NotDamaged(_) | StoreError::Full,
                    ..
                }
                | OpenRaftGroupError::ShuttingDown,
            ) => tokio::time::sleep(RETRY / 4).await,
            Err(error) => return Err(NodeFailure::Metadata(error.into())),
        }
    }
    Ok(())
}

/// Has the outdated replicas of partitions and offsets partitions replaced, and returns when none is left.
pub(super) async fn replace_other_replicas(lifecycle: &Lifecycle) {
    let core = &lifecycle.core;
    lifecycle.replicas.changed.notify_one();
    let mut has_found = false;
    loop {
        // Registering clears the damage marks of an earlier start.
        let registered = core.metadata.wait_for(|view| {
            let node = view.state.node(core.config.node_id);
            node.is_some_and(|node| node.registration == core.process.registration)
        });
        registered.await;
        let Ok(state) = core.confirmer.confirm(METADATA_TIMEOUT).await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let (mut only, mut unreported) = (Vec::new(), Vec::new());
        let outdated = core.outdated_replicas(&state);
        if outdated.is_empty() {
            break;
        }
        has_found = true;
        for (set, replica) in outdated {
            if set.kept().count() == 1 {
                only.push((set.raft_group, replica));
            } else if !state.is_damaged(replica) {
                unreported.push((set.raft_group, replica));
            }
        }
        let is_waiting = only.is_empty() && unreported.is_empty();
        report_damaged(core, &unreported).await;
        keep_only_replicas(lifecycle, &state, only).await;
        if is_waiting {
            let layout = state.layout_version();
            core.metadata
                .wait_for(|view| view.state.layout_version() != layout)
                .await;
        }
        tokio::time::sleep(RETRY).await;
    }
    if has_found {
        tracing::info!("no outdated replica of the restored node is left");
    }
}

async fn report_damaged(core: &Core, replicas: &[(RaftGroupId, ReplicaId)]) {
    let me = &core.process.registration;
    for replicas in replicas.chunks(REPORT_REPLICAS_MAX) {
        let command = Command::ReportDamaged {
            node_id: me.node_id,
            node_uuid: me.node_uuid,
            incarnation: me.incarnation,
            replicas: replicas.to_vec(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => tracing::info!(
                replicas = replicas.len(),
                "outdated replicas will be rebuilt once their Raft groups have removed them"
            ),
            Err(error) => tracing::warn!(%error, "could not report outdated replicas; retrying"),
        }
    }
}

/// Lets replicas continue that have no other replica to be rebuilt from, or to contradict.
async fn keep_only_replicas(
    lifecycle: &Lifecycle,
    state: &State,
    only: Vec<(RaftGroupId, ReplicaId)>,
) {
    let core = &lifecycle.core;
    let prepared = stream::iter(only).map(|(group, replica)| async move {
        let prepared = prepare_only_replica(core, state, group, replica).await;
        let report = |error: &io::Error| tracing::warn!(%group, %error, "could not prepare an only replica; retrying");
        prepared.inspect_err(report).ok().map(|()| (group, replica))
    });
    let prepared = prepared
        .buffer_unordered(CONCURRENT)
        .filter_map(std::future::ready);
    let (groups, replicas): (Vec<_>, Vec<_>) = prepared.unzip().await;
    if groups.is_empty() {
        return;
    }
    record(core, move |starts| starts.keep(replicas.clone())).await;
    lifecycle.replicas.changed.notify_one();
    for group in &groups {
        tracing::error!(%group, "the only replica continues from the restored state; any later records are lost");
    }
    let mut rewound = lifecycle.restore.rewound.lock();
    let (_, rewound) = rewound.get_or_insert((core.env.clock.now(), Vec::new()));
    rewound.extend(groups);
}

/// Moves the replica to a term above all that it may have forgotten, because clients ignore a leader with an older epoch.
/// The size of the jump tells the state machine that the end of the log is lost (ADR 62).
async fn prepare_only_replica(
    core: &Core,
    state: &State,
    group: RaftGroupId,
    replica: ReplicaId,
) -> io::Result<()> {
    let log = match core.journal.group(group) {
        // The reconciler reports the damage.
        Some(log) if log.is_damaged().is_some() => return Ok(()),
        Some(log) if survivor::replica_of(&log)? == replica => log,
        stored => {
            if stored.is_some() {
                // This earlier replica has left the group.
                core.raft
                    .delete_group(group)
                    .await
                    .map_err(io::Error::other)?;
            }
            let kind = match state.owner_of(group) {
                Some(RaftGroupOwner::Offsets(_)) => LogKind::State,
                Some(RaftGroupOwner::Metadata | RaftGroupOwner::Partition(_)) | None => {
                    LogKind::Data
                }
            };
            survivor::create_empty(&core.journal, group, kind, replica).await?
        }
    };
    let last = log.last_log_id().or_else(|| log.log_start());
    let newest = newest_term(state, group).max(last.unwrap_or_default().term);
    let after_loss = Term(newest.0 + survivor::TERMS_AFTER_LOSS);
    survivor::make_only_member(&core.journal, &log, after_loss).await
}
