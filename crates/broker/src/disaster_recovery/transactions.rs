//! Reconciles the transactions on a surviving disk, whose coordinators and participants may have lost different parts
//! of their logs.
//!
//! Invariants:
//! - A transaction whose outcome is on the disk keeps that outcome. Every other transaction that a coordinator knows is
//!   aborted.
//! - Afterwards no offset is staged, because the coordinator that would send its marker may have lost the transaction.
//! - A commit marker never ends an earlier transaction of its producer, whose own marker was lost.
//! - No producer id is used for another transaction, because partitions may remember later epochs and transaction
//!   numbers for it than the coordinator does.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use floe_group::offsets::{Command, OffsetsRefusal, apply};
use floe_journal::Journal;
use floe_model::{
    LeaderEpoch, Participant, ProducerEpoch, RaftGroupId, TransactionMarker, TransactionNumber,
    TransactionOutcome,
};
use floe_raft::survivor;
use floe_record::marker_batch;

use super::gaps::HiddenTransaction;
use super::{SurvivalError, gaps, in_group, readable};
use crate::metadata::MetadataWatch;
use crate::offsets_partition::OffsetsPartitionState;

/// Decides all transactions, and commits or discards their staged offsets. The coordinators write the markers to the
/// partitions once the node runs.
pub(super) fn reconcile(
    stored: &BTreeMap<RaftGroupId, OffsetsPartitionState>,
    at_ms: i64,
) -> Result<(), OffsetsRefusal> {
    let mut committed = BTreeSet::new();
    for state in stored.values() {
        let mut transactions = state.transactions.lock();
        let records = transactions.records(None);
        committed.extend(records.filter_map(|(_, record)| record.committed()));
        transactions.retire_producers();
    }
    for state in stored.values() {
        let mut groups = state.groups.lock();
        let staging: Vec<_> = groups.staging_transactions().collect();
        for (producer_id, number) in staging {
            let outcome = match committed.contains(&(producer_id, number)) {
                true => TransactionOutcome::Commit,
                false => TransactionOutcome::Abort,
            };
            let marker = Command::EndTransaction {
                producer_id,
                number,
                outcome,
            };
            apply(&mut groups, at_ms, marker)?;
        }
    }
    Ok(())
}

/// An open transaction that must be aborted in one partition before the coordinator's marker arrives.
pub(super) struct Abort {
    pub(super) group: RaftGroupId,
    pub(super) hidden: HiddenTransaction,
    producer_epoch: ProducerEpoch,
}

/// Finds the open transactions that a pending commit marker would end, although they may be earlier ones.
///
/// A partition does not know the number of an open transaction. That transaction is the one being committed if the
/// partition has the marker of its predecessor, or if its epoch belongs to no other transaction.
pub(super) async fn doubtful_commits(
    journal: &Journal,
    metadata: &MetadataWatch,
    stored: &BTreeMap<RaftGroupId, OffsetsPartitionState>,
) -> Result<Vec<Abort>, SurvivalError> {
    let (state, mut pending) = (metadata.state(), BTreeMap::<_, Vec<_>>::new());
    for coordinator in stored.values() {
        for (_, record) in coordinator.transactions.lock().unfinished() {
            let commit = record
                .marker(LeaderEpoch(0))
                .filter(|it| it.outcome == TransactionOutcome::Commit);
            for participant in record.participants() {
                if let Participant::Partition(key) = participant
                    && let Some((marker, partition)) = commit.zip(state.partition(key))
                {
                    let commits = pending.entry(partition.replica_set.raft_group).or_default();
                    commits.push((marker, record.exclusive_epoch()));
                }
            }
        }
    }
    let mut aborts = Vec::new();
    for (group, commits) in pending {
        let Some(log) =
            readable(journal, group).filter(|log| survivor::end_offset(log) == log.next_offset())
        else {
            continue;
        };
        let gaps::Replayed {
            state: partition, ..
        } = gaps::replay(&log, metadata)
            .await
            .map_err(in_group(group))?;
        for hidden in gaps::all_open(&partition, partition.next_offset) {
            let id = hidden.producer_id;
            let commit = commits.iter().find(|(marker, _)| marker.producer_id == id);
            if let Some((&(marker, exclusive), producer_epoch)) =
                commit.zip(partition.open_epoch(id))
                && partition.transactions.last_ended(id).0 + 1 < marker.number.0
                && exclusive != Some(producer_epoch)
            {
                aborts.push(Abort {
                    group,
                    hidden,
                    producer_epoch,
                });
            }
        }
    }
    Ok(aborts)
}

/// Appends the markers of those `aborts` that belong to `group`.
pub(super) async fn write_aborts(
    journal: &Journal,
    group: RaftGroupId,
    aborts: &[Abort],
    at_ms: i64,
) -> io::Result<()> {
    for abort in aborts.iter().filter(|abort| abort.group == group) {
        // Like an operator's marker, it leaves the producer's last ended transaction as it is.
        let marker = TransactionMarker {
            producer_id: abort.hidden.producer_id,
            producer_epoch: abort.producer_epoch,
            number: TransactionNumber(0),
            outcome: TransactionOutcome::Abort,
            coordinator_epoch: LeaderEpoch(-1),
        };
        if let Some(log) = readable(journal, group) {
            survivor::append_batches(&log, vec![marker_batch(&marker, at_ms)], at_ms).await?;
        }
    }
    Ok(())
}
