//! Settles the topics that are closed for their deletion or replacement (ADR 76).
//!
//! The controller has the leaders refuse producers, ends the open transactions, writes one final backup for all closed
//! topics, and reports what each had. A new controller finds the closings in the metadata, and starts over.
//!
//! Invariants:
//! - An end is reported only when no leader can acknowledge a record after it.
//! - A topic that its final backup lacks stays closed for a further one while its uploads advance, for at most
//!   [`UPLOAD_LIMIT`]. Every other step has a short time limit, so a failure cannot keep a topic from being deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Closing, ClosingPurpose, ClosingStep, FinalOffsets, State, Topic};
use floe_model::{NodeId, Offset, RaftGroupId, TopicIdPartition, TopicName};
use floe_remote::Backup;
use floe_rpc::ReplacedTopic;
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};

use super::Backups;
use super::collection::{ask_replicas, positions};
use super::coverage::{groups_of, is_covered};
use super::protocol::{ClosedPartition, GROUPS_MAX, Request};
use super::rounds::Writer;
use crate::core::Core;
use crate::features::topics::deletion::closing_command;
use crate::metadata::METADATA_TIMEOUT;

/// Topics that are closed within this time of each other share a backup.
const GATHER_PAUSE: Duration = Duration::from_millis(100);
/// How often a backup is postponed for further topics.
const GATHER_PAUSES_MAX: usize = 10;
/// The longest wait for leaders and transactions. It outlasts an election.
const CLOSE_LIMIT: Duration = Duration::from_secs(8);
/// Aborting a transaction fences its producer, so one that is about to commit gets this long.
const TRANSACTION_GRACE: Duration = Duration::from_secs(2);
/// The longest wait for uploads that keep advancing. It suffices for hundreds of GiB, and ends a copy that always fails late.
const UPLOAD_LIMIT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CONCURRENT_PROPOSALS: usize = 32;

type ClosedPartitions = BTreeMap<RaftGroupId, ClosedPartition>;
/// The version of each partition's closing.
type Versions = BTreeMap<RaftGroupId, u64>;

/// When this controller has first postponed each unsettled closing, by its version.
pub(super) type Postponements = BTreeMap<u64, Duration>;

/// A topic that waits for the controller.
struct Unsettled<'a> {
    topic: &'a Topic,
    closing: &'a Closing,
}

impl Unsettled<'_> {
    fn all(state: &State) -> impl Iterator<Item = Unsettled<'_>> {
        let closings = state.deletions().closings();
        closings
            .filter(|(_, closing)| closing.settled.is_none())
            .filter_map(|(topic_id, closing)| {
                let topic = state.topic(topic_id)?;
                Some(Unsettled { topic, closing })
            })
    }

    fn needs_backup(&self) -> bool {
        self.closing.purpose != ClosingPurpose::ReplacementIfEmpty && is_covered(&self.topic.config)
    }

    fn final_offsets(&self, closed: &ClosedPartitions, backup: Option<&Backup>) -> FinalOffsets {
        let offsets_of = |group: RaftGroupId| Some((group, closed.get(&group)?.offsets.clone()));
        let partitions: BTreeMap<RaftGroupId, Range<Offset>> =
            groups_of(self.topic).filter_map(offsets_of).collect();

        let is_saved = |group: RaftGroupId| {
            let saved = backup.and_then(|backup| backup.partitions.get(&group));
            // A restored topic has the Raft groups of the deleted one, whose entries a backup may have kept.
            let saved = saved.filter(|saved| saved.at_ms >= self.topic.created_at_ms);
            let both = saved.zip(partitions.get(&group));
            both.is_some_and(|(saved, offsets)| saved.saved_offset >= offsets.end)
        };
        let is_backed_up = self.needs_backup() && groups_of(self.topic).all(is_saved);

        FinalOffsets {
            partitions,
            is_backed_up,
        }
    }
}

fn has_unsettled(state: &State) -> bool {
    Unsettled::all(state).next().is_some()
}

/// Waits until a topic is closed and not settled.
pub(super) async fn await_unsettled(core: &Core) {
    core.metadata
        .wait_for(|view| has_unsettled(&view.state))
        .await;
}

/// Settles the closed topics if this node is the controller. Otherwise it only pauses.
pub(super) async fn settle_all(
    backups: &Backups,
    writer: &mut Writer<'_>,
    postponements: &mut Postponements,
) {
    let core = &*backups.core;
    let state = gather(core).await;
    if !core.controller.is_local() {
        return;
    }
    let topics: Vec<_> = Unsettled::all(&state).collect();

    // The leaders that have responded within the limit count, whatever became of the others.
    let mut closed = ClosedPartitions::new();
    let closing = Box::pin(close_partitions(backups, &state, &topics, &mut closed));
    let _timely = tokio::time::timeout(CLOSE_LIMIT, closing).await;

    let mut backup = None;
    if topics.iter().any(Unsettled::needs_backup) {
        let awaited = storable_groups(&topics, &closed);
        backup = Box::pin(writer.write_final_backup(&awaited)).await;
    }

    let is_lacking = |unsettled: &&Unsettled<'_>| {
        let offsets = unsettled.final_offsets(&closed, backup.as_ref());
        unsettled.needs_backup() && !offsets.is_backed_up
    };
    let mut lacking: Vec<_> = topics.iter().filter(is_lacking).collect();
    if !Box::pin(have_advanced(backups, &lacking, &closed)).await {
        lacking.clear();
    }
    postpone(postponements, &lacking, core.env.clock.now());

    // A deposed controller must not deny the topics the backup that its successor is writing.
    if core.confirmed_metadata().await.is_err() || !core.controller.is_local() {
        return;
    }
    let mut proposals = Vec::new();
    for unsettled in &topics {
        if postponements.contains_key(&unsettled.closing.version) {
            continue;
        }
        let offsets = unsettled.final_offsets(&closed, backup.as_ref());
        proposals.push(Box::pin(propose_settlement(core, unsettled, offsets)));
    }
    let proposing = stream::iter(proposals).buffer_unordered(CONCURRENT_PROPOSALS);
    proposing.collect::<()>().await;
}

/// Whether the leaders have stored more of any of the topics since they were `closed`. The topics share the uploads, so
/// one that has not advanced may only be waiting for another.
async fn have_advanced(
    backups: &Backups,
    topics: &[&Unsettled<'_>],
    closed: &ClosedPartitions,
) -> bool {
    let mut versions = Versions::new();
    for unsettled in topics {
        let groups = groups_of(unsettled.topic).filter(|group| closed.contains_key(group));
        versions.extend(groups.map(|group| (group, unsettled.closing.version)));
    }

    let groups = versions.keys().copied().collect();
    let current = ask_to_close(backups, &groups, &versions).await;
    current.iter().any(|(group, now)| {
        let before = closed.get(group);
        before.is_some_and(|before| now.progress.is_beyond(before.progress))
    })
}

/// Leaves those of the `advancing` topics in `postponements` that have time left.
fn postpone(postponements: &mut Postponements, advancing: &[&Unsettled<'_>], now: Duration) {
    let earlier = std::mem::take(postponements);

    for unsettled in advancing {
        let version = unsettled.closing.version;
        let since = earlier.get(&version).copied().unwrap_or(now);
        if now < since + UPLOAD_LIMIT {
            tracing::info!(topic = %unsettled.topic.name, "the deletion of a topic is waiting for its uploads");
            postponements.insert(version, since);
        }
    }
}

/// Closes the partitions, unless they are closed already, and returns those whose end is final.
async fn ask_to_close(
    backups: &Backups,
    groups: &BTreeSet<RaftGroupId>,
    versions: &Versions,
) -> ClosedPartitions {
    let request = |part: &[RaftGroupId]| {
        Request::Close(part.iter().map(|group| (*group, versions[group])).collect())
    };
    ask_replicas(backups, groups, &request).await
}

/// Returns the metadata once no further topics are being closed.
async fn gather(core: &Core) -> Arc<State> {
    let mut state = core.metadata.state();

    for _ in 0..GATHER_PAUSES_MAX {
        let known = Unsettled::all(&state).count();
        tokio::time::sleep(GATHER_PAUSE).await;

        state = core.metadata.state();
        if Unsettled::all(&state).count() <= known {
            break;
        }
    }
    state
}

/// Returns when every partition is in `closed`, and those that need a backup have no open transaction.
async fn close_partitions(
    backups: &Backups,
    state: &State,
    topics: &[Unsettled<'_>],
    closed: &mut ClosedPartitions,
) {
    let clock = &backups.core.env.clock;
    let aborts_from = clock.now() + TRANSACTION_GRACE;

    let mut versions = Versions::new();
    let mut backed_up = BTreeSet::<RaftGroupId>::new();
    for unsettled in topics {
        let version = unsettled.closing.version;
        versions.extend(groups_of(unsettled.topic).map(|group| (group, version)));
        if unsettled.needs_backup() {
            backed_up.extend(groups_of(unsettled.topic));
        }
    }

    let mut pending: BTreeSet<RaftGroupId> = versions.keys().copied().collect();
    loop {
        closed.extend(ask_to_close(backups, &pending, &versions).await);
        pending.retain(|group| match closed.get(group) {
            Some(partition) => partition.has_open_transaction && backed_up.contains(group),
            None => true,
        });
        if pending.is_empty() {
            return;
        }

        if clock.now() >= aborts_from {
            let blocked = pending.iter().filter(|group| closed.contains_key(*group));
            let keys: Vec<_> = blocked.filter_map(|group| key_of(state, *group)).collect();
            abort_transactions(backups, state, &keys).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn key_of(state: &State, group: RaftGroupId) -> Option<TopicIdPartition> {
    let (topic, partition) = state.partition_of(group)?;
    Some(TopicIdPartition {
        topic_id: topic.topic_id,
        partition: partition.index,
    })
}

/// A transaction that stayed open could commit after the final backup, which has none of its records. A partition does
/// not know the coordinator, so every node is asked.
async fn abort_transactions(backups: &Backups, state: &State, keys: &[TopicIdPartition]) {
    let nodes: Vec<NodeId> = state
        .nodes()
        .map(|node| node.registration.node_id)
        .filter(|node| backups.core.is_alive(*node))
        .collect();

    for part in keys.chunks(GROUPS_MAX) {
        let mut calls = Vec::new();
        for &node in &nodes {
            let request = Request::AbortTransactions(part.to_vec());
            calls.push(backups.call::<()>(node, request));
        }
        join_all(calls).await;
    }
}

/// The partitions of which a backup can have all records.
fn storable_groups(topics: &[Unsettled<'_>], closed: &ClosedPartitions) -> BTreeSet<RaftGroupId> {
    let is_settled = |group: &RaftGroupId| {
        let partition = closed.get(group);
        partition.is_some_and(|partition| !partition.has_open_transaction)
    };

    let backed_up = topics.iter().filter(|unsettled| unsettled.needs_backup());
    backed_up
        .flat_map(|unsettled| groups_of(unsettled.topic))
        .filter(is_settled)
        .collect()
}

async fn propose_settlement(core: &Core, unsettled: &Unsettled<'_>, offsets: FinalOffsets) {
    let topic = &unsettled.topic.name;
    if unsettled.needs_backup() && !offsets.is_backed_up {
        tracing::warn!(%topic, "the final backup of a topic has failed, so a restore may lack its newest records");
    }

    let version = unsettled.closing.version;
    let step = ClosingStep::Settle { version, offsets };
    let command = closing_command(core, unsettled.topic.topic_id, step);
    if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
        tracing::info!(%topic, %error, "could not complete the closing of a topic; retrying");
    }
}

impl Backups {
    /// Counts the offsets that the topic with this name has now, without closing it.
    pub(crate) async fn count_existing(&self, name: &TopicName) -> Option<ReplacedTopic> {
        let state = self.core.confirmed_metadata().await.ok()?;
        let topic = state.topic_named(name)?;

        let groups = groups_of(topic).collect();
        let reported = Box::pin(positions(self, &groups, Request::Status)).await;
        let counts = groups_of(topic).map(|group| {
            let position = reported.get(&group)?;
            let count = position.high_watermark.0 - position.log_start_offset.0;
            Some(count.max(0).unsigned_abs())
        });

        Some(ReplacedTopic {
            topic_id: topic.topic_id,
            records: counts.sum(),
            is_backed_up: false,
        })
    }
}
