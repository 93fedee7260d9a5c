//! The controller's part of a backup: it collects the leaders' reports, and stores them with the metadata.
//!
//! Invariants:
//! - A backup lists every partition of its metadata snapshot. One without a report keeps its previous values.
//! - The metadata is read last, so it knows every topic that a report or a committed offset refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, State};
use floe_model::{Level, NodeId, RaftGroupId, versioned};
use floe_remote::{BACKUPS_FOLDER, Backup, Chunk, GroupBackup, Stamp};
use floe_rpc::{ClusterReply, ClusterRequest, Payload};
use futures::future::join_all;

use super::garbage::MissingObjects;
use super::reports::{Purpose, Reply, Request};
use super::{Backups, Failure};
use crate::core::Core;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::features::remote::{marker, millis};
use crate::metadata::METADATA_TIMEOUT;

/// The limit on the Raft groups in one request, so that the response fits in a control message.
pub(super) const GROUPS_MAX: usize = 1024;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause before a failed backup is tried again.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The longest pause before leaders are asked again for their copies.
const POLL_MAX: Duration = Duration::from_secs(1);

/// What this node has done since it became the controller.
#[derive(Default)]
pub(super) struct Progress {
    /// The newest backup that it has stored.
    pub(super) stored: Option<Stamp>,
    /// The Raft groups whose part of that backup is much older than the backup.
    pub(super) outdated: Vec<RaftGroupId>,
    /// Why the latest backup has failed, and since when they fail.
    pub(super) backup_failure: Option<(String, Duration)>,
    pub(super) sweep_failure: Option<String>,
    /// What the last sweep did not find.
    pub(super) missing_objects: BTreeMap<RaftGroupId, MissingObjects>,
    /// The Raft groups whose next copy must not reuse chunks, because one of those is lost.
    pub(super) lost_copies: BTreeSet<RaftGroupId>,
}

/// The backups that the metadata knows of, oldest first. The last ones may never have been stored.
pub(super) fn recorded(state: &State) -> impl DoubleEndedIterator<Item = Stamp> + '_ {
    state
        .backups()
        .iter()
        .map(|&(at_ms, random)| Stamp { at_ms, random })
}

/// Writes a backup at every interval while this node is the controller. Runs until the future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let (core, interval) = (&*backups.core, backups.core.config.remote.backup_interval);
    let mut has_failed = false;
    loop {
        tokio::time::sleep(if has_failed {
            RETRY_MAX.min(interval)
        } else {
            POLL_MAX.min(interval / 4)
        })
        .await;
        let state = core.metadata.state();
        let Some(store) = backups
            .store()
            .filter(|_| core.controller.is_here() && state.level() >= Level::TIERED)
        else {
            (*backups.progress.lock(), has_failed) = (Progress::default(), false);
            continue;
        };
        let formed_at_ms = state.formation().map_or(0, |it| it.formed_at_ms);
        let last_ms = recorded(&state)
            .next_back()
            .map_or(formed_at_ms, |last| last.at_ms);
        if !has_failed && last_ms.abs_diff(core.clock.wall_ms()) < millis(interval).unsigned_abs() {
            continue;
        }
        let outcome = Box::pin(back_up(&backups, store)).await;
        has_failed = outcome.is_err();
        let mut progress = backups.progress.lock();
        let since = progress.backup_failure.take().map(|(_, since)| since);
        match outcome {
            Ok((stamp, outdated)) => (progress.stored, progress.outdated) = (Some(stamp), outdated),
            Err(failure) => {
                if since.is_none() {
                    tracing::warn!(%failure, "cannot write a backup to the bucket");
                }
                progress.backup_failure =
                    Some((failure.to_string(), since.unwrap_or(core.env.clock.now())));
            }
        }
    }
}

/// Returns the new backup, and the Raft groups for which it has only outdated values.
async fn back_up(
    backups: &Backups,
    store: BackupStore<'_>,
) -> Result<(Stamp, Vec<RaftGroupId>), Failure> {
    let (core, interval) = (&*backups.core, backups.core.config.remote.backup_interval);
    marker::check(core, store.bucket, store.cluster).await?;
    let stamp = Stamp {
        at_ms: core.clock.wall_ms(),
        random: core.env.rng.next_u64(),
    };
    let previous = previous_backup(store, &core.metadata.state()).await?;
    let offsets = core
        .metadata
        .state()
        .offsets_partitions()
        .map(|it| it.replica_set.raft_group)
        .collect();
    let lost_copies = backups.progress.lock().lost_copies.clone();
    let mut reports = collect_all(backups, &offsets, &previous, &lost_copies).await;
    let renewed: BTreeSet<_> = lost_copies
        .iter()
        .filter(|it| reports.contains_key(it))
        .collect();
    let command = Command::RecordBackup {
        at_ms: stamp.at_ms,
        random: stamp.random,
    };
    core.propose_once(&command, METADATA_TIMEOUT)
        .await
        .map_err(Error::from)?;
    let state = Box::pin(backups.queues.with_start_offsets(core.metadata.state())).await;
    let mut entry = |group| {
        (
            group,
            reports
                .remove(&group)
                .or_else(|| previous.group(group).cloned())
                .unwrap_or_default(),
        )
    };
    let mut backup = Backup {
        metadata: bytes::Bytes::new(),
        next_group: state.next_raft_group(),
        partitions: partition_groups(&state).map(&mut entry).collect(),
        offsets: offsets.into_iter().map(&mut entry).collect(),
    };
    let live: BTreeSet<_> = backup.partitions.keys().copied().collect();
    let outdated = outdated(&backup, &previous, stamp.at_ms - 2 * millis(interval));
    let encoded = core.env.spawn.blocking(move || {
        backup.metadata = state.snapshot().into();
        backup.encode()
    });
    store
        .put(
            BACKUPS_FOLDER,
            stamp,
            encoded.await.map_err(|_| Error::ShuttingDown)?.into(),
        )
        .await?;
    let is_still_lost = |group: &RaftGroupId| !renewed.contains(group) && live.contains(group);
    backups.progress.lock().lost_copies.retain(is_still_lost);
    Ok((stamp, outdated))
}

/// The reports of all leaders. The `offsets` partitions come first, so that committed offsets seldom lie beyond the records.
async fn collect_all(
    backups: &Backups,
    offsets: &BTreeSet<RaftGroupId>,
    previous: &Backup,
    lost_copies: &BTreeSet<RaftGroupId>,
) -> BTreeMap<RaftGroupId, GroupBackup> {
    let (core, mut reports) = (&*backups.core, BTreeMap::new());
    let reusable = |group| {
        let saved = previous
            .group(group)
            .filter(|_| !lost_copies.contains(&group));
        saved.map(|it| it.file.clone()).unwrap_or_default()
    };
    let partitions = partition_groups(&core.metadata.state()).collect();
    for groups in [offsets.clone(), partitions] {
        let deadline = core.env.clock.now() + core.config.remote.backup_interval / 4;
        reports.extend(collect(backups, groups, Purpose::Backup, &reusable, deadline).await);
    }
    reports
}

/// The Raft groups that were already in the previous backup, and whose report is from before `before_ms`.
fn outdated(backup: &Backup, previous: &Backup, before_ms: i64) -> Vec<RaftGroupId> {
    let all = backup.partitions.iter().chain(&backup.offsets);
    let outdated =
        all.filter(|(group, it)| previous.group(**group).is_some() && it.at_ms < before_ms);
    outdated.map(|(group, _)| *group).collect()
}

fn partition_groups(state: &State) -> impl Iterator<Item = RaftGroupId> + '_ {
    state
        .topics()
        .flat_map(|topic| &topic.partitions)
        .map(|it| it.replica_set.raft_group)
}

/// The previous backup. An older one is no substitute for a damaged one, because the sweeper may be deleting its chunks.
async fn previous_backup(store: BackupStore<'_>, state: &State) -> Result<Backup, Failure> {
    for stamp in recorded(state).rev() {
        let mut found = store.backup(stamp).await;
        // The first wrong answer may have been caused on its way.
        if matches!(found, Err(BackupError::Format { .. })) {
            found = store.backup(stamp).await;
        }
        match found {
            Err(error) if error.is_not_found() => {}
            Err(BackupError::Format { .. }) => break,
            found => return Ok(found?),
        }
    }
    Ok(Backup::default())
}

/// Where all partitions whose leaders answer begin and end.
pub(super) async fn positions(
    backups: &Backups,
    state: &State,
) -> BTreeMap<RaftGroupId, GroupBackup> {
    let groups = partition_groups(state).collect();
    collect(
        backups,
        groups,
        Purpose::Status,
        &|_| Vec::new(),
        Duration::ZERO,
    )
    .await
}

/// Asks the replicas of `groups` until each leader has finished its copy, or until `deadline`.
async fn collect(
    backups: &Backups,
    mut groups: BTreeSet<RaftGroupId>,
    purpose: Purpose,
    reusable: &(impl Fn(RaftGroupId) -> Vec<Chunk> + Sync),
    deadline: Duration,
) -> BTreeMap<RaftGroupId, GroupBackup> {
    let (core, mut reports) = (&*backups.core, BTreeMap::new());
    loop {
        let (state, mut requests) = (core.metadata.state(), BTreeMap::<NodeId, Request>::new());
        for set in groups.iter().filter_map(|group| state.replica_set(*group)) {
            let file = reusable(set.raft_group);
            let leaving = set.moving.iter().flat_map(|moving| &moving.leaving);
            for replica in set
                .replicas
                .iter()
                .chain(leaving)
                .filter(|it| it.node_id == core.config.node_id || core.is_alive(it.node_id))
            {
                requests
                    .entry(replica.node_id)
                    .or_default()
                    .push((set.raft_group, file.clone()));
            }
        }
        groups.clear();
        for (group, report) in join_all(
            requests
                .iter()
                .map(|(node, request)| ask(backups, *node, purpose, request)),
        )
        .await
        .concat()
        {
            match report {
                Some(report) => drop(reports.insert(group, report)),
                None => drop(groups.insert(group)),
            }
        }
        if groups.is_empty() || core.env.clock.now() >= deadline {
            return reports;
        }
        tokio::time::sleep(POLL_MAX.min(core.config.remote.backup_interval / 20)).await;
    }
}

/// A node that does not answer reports nothing.
async fn ask(backups: &Backups, node: NodeId, purpose: Purpose, request: &Request) -> Reply {
    let (core, mut reply) = (&*backups.core, Reply::new());
    for part in request.chunks(GROUPS_MAX) {
        if node == core.config.node_id {
            reply.extend(backups.report(purpose, part.to_vec()));
            continue;
        }
        match call::<Reply>(core, node, purpose, part).await {
            Some(reports) => reply.extend(reports),
            None => break,
        }
    }
    reply
}

pub(super) async fn call<T: serde::de::DeserializeOwned>(
    core: &Core,
    node: NodeId,
    purpose: Purpose,
    groups: &[(RaftGroupId, Vec<Chunk>)],
) -> Option<T> {
    let request = Payload(versioned::encode(&(purpose, groups)).into());
    let request = ClusterRequest::ReportForBackup(request);
    match core.raft.cluster_call(node, request, ANSWER_TIMEOUT).await {
        Ok(ClusterReply::BackupReport(report)) => versioned::decode_any_size(&report.0).ok(),
        Ok(_) | Err(_) => None,
    }
}
