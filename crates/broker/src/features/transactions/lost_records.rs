//! Aborts a transaction at its commit if a repair may have taken some of its records in a partition (ADR 120).
//!
//! The coordinator asks a partition only if the transaction may be older than that partition's history, or if the
//! partition has no leader, because only an election reveals a repair. The question is a marker with the number 0,
//! which older releases confirm without writing it.
//!
//! Invariants:
//! - Any other commit sends no message and does not wait.
//! - A commit proceeds without an answer only if the partition lacks a running majority, and none of its nodes can have
//!   been down for as long as a repair takes since the transaction began.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::ReplicaSet;
use floe_model::{
    LeaderEpoch, NodeId, Participant, ProducerId, ProducerIdentity, TopicIdPartition,
    TransactionError, TransactionMarker, TransactionNumber, TransactionOutcome, TransactionalId,
    timeouts,
};
use floe_raft::survivor::history_of;
use floe_rpc::{TransactionCall, TransactionReply};
use floe_transaction::{Action, Effect, Phase};
use futures::future::join_all;

use super::handle::TransactionCoordinator;
use super::{Transactions, peers};
use crate::core::Core;
use crate::error::{Error, RetryCause};

/// The number of a marker that only asks about the open transaction. Transactions are numbered from 1.
pub(super) const QUESTION: TransactionNumber = TransactionNumber(0);
/// How long one attempt to commit waits for the answers. An attempt of the native client takes two seconds.
const ANSWER_WAIT: Duration = Duration::from_millis(1500);
const _: () = assert!(ANSWER_WAIT.as_millis() < timeouts::CLIENT_ATTEMPT.as_millis());
/// The pause between two attempts to ask a partition.
const RETRY: Duration = Duration::from_millis(20);
/// For this long after a node's last report, a coordinator assumes that the node has not been repaired.
const REPORT_LEASE: Duration = Duration::from_secs(15);
/// A repair that loses records takes at least this long. The margin covers the time that a decision takes.
pub(crate) const REPAIR_DURATION_MIN: Duration =
    REPORT_LEASE.saturating_add(Duration::from_secs(2));
/// How many histories a coordinator remembers. Forgetting them only causes further questions.
const HISTORIES_MAX: usize = 10_000;

/// What a coordinator has learned about repaired partitions in its current epoch.
#[derive(Default)]
pub(super) struct KnownRepairs {
    epoch: LeaderEpoch,
    histories: BTreeMap<TopicIdPartition, u32>,
    /// The transactions that were unfinished when `histories` last changed.
    older: BTreeSet<(ProducerId, TransactionNumber)>,
}

/// Must precede the proposal of a producer's action. If it aborts the transaction, the state machine refuses the commit.
pub(super) async fn prepare(
    transactions: &Transactions,
    coordinator: &TransactionCoordinator,
    id: &TransactionalId,
    action: &Action,
) -> Result<(), Error> {
    let core = &transactions.core;
    if let Action::Add { participants, .. } = action {
        // A transaction that begins with this action then does not count as older.
        note_repaired(core, coordinator, &partitions_of(participants))?;
    }

    let &Action::End {
        producer,
        outcome: TransactionOutcome::Commit,
        ..
    } = action
    else {
        return Ok(());
    };
    let Some(open) = open_transaction(coordinator, id, producer) else {
        return Ok(());
    };
    if !has_lost_records(transactions, coordinator, producer, &open).await? {
        return Ok(());
    }

    let abort = Action::Abort {
        number: open.number,
    };
    let effect = coordinator
        .submit(id.clone(), abort, core.env.clock.now())
        .await?;
    if effect == Effect::Changed {
        tracing::warn!(transactional_id = ?id.as_str(), "refused a commit, because a repair has discarded a part of the transaction");
    }
    Ok(())
}

/// Asks the partitions that may have been repaired since the transaction began whether they have lost a part of it.
async fn has_lost_records(
    transactions: &Transactions,
    coordinator: &TransactionCoordinator,
    producer: ProducerIdentity,
    open: &OpenTransaction,
) -> Result<bool, Error> {
    let core = &transactions.core;
    let began_at_ms = open.began_at_ms;

    // The claims are read before the histories, so that an election cannot end unnoticed in between.
    let awaits_election = |set: &ReplicaSet| {
        core.claimant(set.raft_group).is_none() && must_answer(core, set, began_at_ms)
    };
    let leaderless: Vec<bool> = open
        .keys
        .iter()
        .map(|key| has_replicas(core, *key, awaits_election))
        .collect();

    let repaired = note_repaired(core, coordinator, &open.keys)?;
    let transaction = (producer.producer_id, open.number);
    let may_predate_repair = coordinator.repairs.lock().older.contains(&transaction);

    let mut questions = Vec::new();
    for (&key, is_leaderless) in open.keys.iter().zip(leaderless) {
        let is_repaired = may_predate_repair && repaired.contains(&key);
        if is_repaired || is_leaderless {
            let is_needed =
                move |set: &ReplicaSet| is_repaired || must_answer(core, set, began_at_ms);
            questions.push(ask_partition(transactions, key, producer, is_needed));
        }
    }

    // One reported loss decides, even if other partitions have not answered.
    let answers = join_all(questions).await;
    if answers.contains(&Ok(true)) {
        return Ok(true);
    }
    for answer in answers {
        answer?;
    }
    Ok(false)
}

/// Serves the question on the leader of a partition.
pub(super) async fn answer_locally(
    core: &Core,
    key: TopicIdPartition,
    question: TransactionMarker,
) -> Result<(), Error> {
    let (partition, epoch) = core.leader_replica(key).await?;
    if partition.history(epoch) == 0 {
        return Ok(());
    }

    let (partition, _) = core.confirmed_leader_replica(key, Some(epoch)).await?;
    let can_commit = partition
        .can_commit(question.producer_id, question.producer_epoch)
        .await?;
    if !can_commit {
        return Err(TransactionError::InvalidState.into());
    }
    Ok(())
}

fn partitions_of<'a>(
    participants: impl IntoIterator<Item = &'a Participant>,
) -> Vec<TopicIdPartition> {
    let keys = participants
        .into_iter()
        .filter_map(|participant| match participant {
            Participant::Partition(key) => Some(*key),
            Participant::Offsets(_) => None,
        });
    keys.collect()
}

struct OpenTransaction {
    number: TransactionNumber,
    began_at_ms: i64,
    keys: Vec<TopicIdPartition>,
}

fn open_transaction(
    coordinator: &TransactionCoordinator,
    id: &TransactionalId,
    producer: ProducerIdentity,
) -> Option<OpenTransaction> {
    let state = coordinator.state.transactions.lock();
    let record = state.get(id)?;
    if record.phase() != Phase::Ongoing || record.producer() != producer {
        return None;
    }

    Some(OpenTransaction {
        number: record.number(),
        began_at_ms: record.began_at_ms()?,
        keys: partitions_of(record.participants()),
    })
}

/// Returns those of `keys` that have ever been repaired, and notes their histories.
fn note_repaired(
    core: &Core,
    coordinator: &TransactionCoordinator,
    keys: &[TopicIdPartition],
) -> Result<BTreeSet<TopicIdPartition>, Error> {
    let state = core.metadata.state();
    let mut histories = Vec::new();
    for key in keys {
        let Some(partition) = state.partition(key) else {
            continue;
        };
        let (_, epoch) = core.newest_leader(&partition.replica_set);
        let history = history_of(epoch.term());
        if history > history_of(state.base_term(&key.topic_id)) {
            histories.push((*key, history));
        }
    }
    if histories.is_empty() {
        return Ok(BTreeSet::new());
    }

    let mut known = coordinator.repairs.lock();
    let epoch = coordinator.replica.serving_epoch()?;
    if known.epoch != epoch || known.histories.len() > HISTORIES_MAX {
        known.epoch = epoch;
        known.histories.clear();
    }

    let mut has_changed = false;
    for &(key, history) in &histories {
        has_changed |= known.histories.insert(key, history) != Some(history);
    }
    if has_changed {
        let records = coordinator.state.transactions.lock();
        known.older = records
            .unfinished()
            .map(|(_, record)| (record.producer().producer_id, record.number()))
            .collect();
    }

    Ok(histories.into_iter().map(|(key, _)| key).collect())
}

/// Whether a commit waits for a partition without a leader. It does not if the partition has just failed, because a
/// postponed commit also holds back the consumers of the other partitions.
fn must_answer(core: &Core, set: &ReplicaSet, began_at_ms: i64) -> bool {
    let age_ms = core.clock.wall_ms().saturating_sub(began_at_ms);
    let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));

    has_running_majority(core, set)
        || set
            .kept()
            .any(|replica| may_be_repaired(core, replica.node_id, age))
}

/// Whether a node may have finished a repair that began within the last `period`.
fn may_be_repaired(core: &Core, node: NodeId, period: Duration) -> bool {
    let now = core.env.clock.now();
    let since_start = match core.cluster.peer_facts.get(node) {
        _ if node == core.config.node_id => now.saturating_sub(core.process.started_at),
        Some(heard) if now.saturating_sub(heard.heard_at) <= REPORT_LEASE => heard.since_start(now),
        Some(_) | None => return true,
    };

    // A repair runs while the node is down, so it must fit between the period's beginning and the node's start.
    since_start + REPORT_LEASE < period
}

fn has_running_majority(core: &Core, set: &ReplicaSet) -> bool {
    let running = set
        .kept()
        .filter(|replica| core.is_running(replica.node_id));
    2 * running.count() > set.kept().count()
}

/// Whether the partition exists and its replicas meet `condition`.
fn has_replicas(
    core: &Core,
    key: TopicIdPartition,
    condition: impl FnOnce(&ReplicaSet) -> bool,
) -> bool {
    let state = core.metadata.state();
    state
        .partition(&key)
        .is_some_and(|partition| condition(&partition.replica_set))
}

/// Whether a partition says that it cannot commit the producer's transaction. If an answer is needed but
/// missing, the error makes the producer retry.
async fn ask_partition(
    transactions: &Transactions,
    key: TopicIdPartition,
    producer: ProducerIdentity,
    is_needed: impl FnOnce(&ReplicaSet) -> bool,
) -> Result<bool, Error> {
    let question = TransactionMarker {
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        number: QUESTION,
        outcome: TransactionOutcome::Abort,
        coordinator_epoch: LeaderEpoch(-1),
    };

    let asking = async {
        loop {
            let call = TransactionCall::WriteMarker(Participant::Partition(key), question);
            match peers::call(transactions, call).await {
                TransactionReply::Written => return false,
                TransactionReply::Refused(_) => return true,
                TransactionReply::Verified(_) | TransactionReply::Unavailable => {}
            }
            tokio::time::sleep(RETRY).await;
        }
    };

    let core = &transactions.core;
    match tokio::time::timeout(ANSWER_WAIT, asking).await {
        Ok(is_lost) => Ok(is_lost),
        Err(_) if has_replicas(core, key, is_needed) => {
            Err(Error::Retry(RetryCause::PartitionUnchecked))
        }
        Err(_) => Ok(false),
    }
}
