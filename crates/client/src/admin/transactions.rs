//! Administration of transactions: list, describe and abort.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::ordering::{CollectMap as _, OrderBy as _};
use floe_model::{NodeId, TopicName};
use floe_rpc::{
    AbortInPartition, ClusterInfo, ListTransactions, NodeInfo, OpenTransaction, TransactionInfo,
    TransactionPhase,
};
use futures::future::{BoxFuture, join_all};

use super::Admin;
use crate::routing::{Call, TransactionCoordinator};
use crate::{AccessFault, Error, ErrorKind};

/// The timeout of one request of a listing.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which a deposed leader no longer reports its partitions.
const LEADER_CHANGE: Duration = Duration::from_secs(1);

/// The transactions of a cluster, as far as its nodes could be reached.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TransactionList {
    /// What the coordinators know, sorted by transactional id.
    pub transactions: Vec<TransactionInfo>,
    /// The transactions that are open in each partition, according to the partitions' leaders. This is empty
    /// for a user who may not describe the cluster.
    pub open: Vec<OpenTransaction>,
    /// Those of `open` that no coordinator will ever end, because their coordinator has lost them in a disaster
    /// recovery. This is empty if the list is not complete.
    pub orphaned: Vec<OpenTransaction>,
    /// Whether every coordinator has responded. If not, some transactional ids may be missing.
    pub is_complete: bool,
    /// The indexes of the coordinators that have not.
    pub silent_coordinators: Vec<u32>,
    /// The nodes that have not reported their partitions. `open` lacks the partitions that these lead.
    pub silent_nodes: Vec<NodeId>,
}

/// An open transaction that may be orphaned.
struct Suspect {
    open: OpenTransaction,
    /// The transactions that may own it under another producer id, each by its transactional id and its start.
    possible_owners: BTreeSet<(String, Option<i64>)>,
}

impl TransactionList {
    /// The open transactions whose producer id no coordinator has listed for their partition. This includes those that
    /// ended while the list was being read.
    fn suspects(&self) -> Vec<Suspect> {
        let (mut known, mut ending) = (BTreeSet::new(), BTreeMap::<_, BTreeSet<_>>::new());
        for transaction in &self.transactions {
            // The end of a transaction may have given its id a new producer id, which starts at epoch 0.
            let may_have_new_id =
                transaction.phase != TransactionPhase::Ongoing && transaction.producer_epoch.0 == 0;
            for key in &transaction.partitions {
                known.insert((transaction.producer_id, *key));
                let owner = may_have_new_id.then(|| {
                    (
                        transaction.transactional_id.clone(),
                        transaction.began_at_ms,
                    )
                });
                ending.entry(*key).or_default().extend(owner);
            }
        }
        let is_unknown = |one: &&OpenTransaction| {
            self.is_complete && !known.contains(&(one.producer_id, one.key))
        };
        let suspect = |open: &OpenTransaction| Suspect {
            open: open.clone(),
            possible_owners: ending.get(&open.key).cloned().unwrap_or_default(),
        };
        self.open.iter().filter(is_unknown).map(suspect).collect()
    }

    /// Keeps the `suspects` that this later list suspects too. A transaction that is still open has the same owner as
    /// before, so only the owners in both lists remain possible.
    fn confirm(&self, suspects: &mut Vec<Suspect>) {
        let start = |one: &Suspect| (one.open.key, one.open.first_offset);
        let again = self
            .suspects()
            .into_iter()
            .map(|one| (start(&one), one))
            .collect_map();
        suspects.retain_mut(|one| {
            let later = again.get(&start(one));
            one.possible_owners
                .retain(|owner| later.is_some_and(|it| it.possible_owners.contains(owner)));
            later.is_some()
        });
    }
}

impl Admin {
    /// Lists the unfinished transactions, and the partitions in which they hold back consumers. With
    /// `includes_idle`, the list also has the transactional ids that have no unfinished transaction.
    ///
    /// # Errors
    /// `Incompatible` if a node's release does not support transactions; `Unavailable` if no node responds in time.
    pub async fn transactions(&self, includes_idle: bool) -> Result<TransactionList, Error> {
        let mut list = Box::pin(self.list_transactions(includes_idle)).await?;
        let mut suspects = list.suspects();
        // A transaction that has just ended is gone from the next listing, or at the latest after a leader change. The
        // last listing clears those whose owner finished during the one before.
        for pause in [Duration::ZERO, LEADER_CHANGE, Duration::ZERO] {
            if suspects.is_empty() {
                break;
            }
            tokio::time::sleep(pause).await;
            Box::pin(self.list_transactions(false))
                .await?
                .confirm(&mut suspects);
        }
        let orphaned = suspects
            .into_iter()
            .filter(|one| one.possible_owners.is_empty());
        list.orphaned = orphaned.map(|one| one.open).collect();
        Ok(list)
    }

    /// Asks the leaders of partitions first, and then the coordinators. In this order, a transaction that is open in a
    /// partition has always reached its coordinator.
    fn list_transactions(
        &self,
        includes_idle: bool,
    ) -> BoxFuture<'_, Result<TransactionList, Error>> {
        Box::pin(async move {
            let before = self.cluster().await?;
            let mut list = self.open_transactions_in(&before).await?;

            let mut nodes = Vec::from_iter(&before.nodes);
            nodes.retain(|node| before.coordinators.contains(&Some(node.node)));
            let asked = nodes
                .iter()
                .map(|node| self.transactions_of(node, includes_idle));
            let responses = join_all(asked).await;

            let mut transactions = BTreeMap::new();
            let mut answered = BTreeSet::new();
            for (node, response) in nodes.iter().zip(responses) {
                if let Some(listed) = unless_unavailable(response)? {
                    answered.insert(node.node);
                    let by_id = |one: TransactionInfo| (one.transactional_id.clone(), one);
                    transactions.extend(listed.into_iter().map(by_id));
                }
            }
            list.transactions = transactions.into_values().collect();

            // A coordinator that moved during the listing may have been missed on both its old and its new node.
            let after = self.cluster().await?.coordinators;
            for (index, (was_on, is_on)) in (0..).zip(before.coordinators.iter().zip(&after)) {
                if was_on != is_on || !is_on.is_some_and(|node| answered.contains(&node)) {
                    list.silent_coordinators.push(index);
                }
            }
            list.is_complete = list.silent_coordinators.is_empty();
            Ok(list)
        })
    }

    /// Lists the transactions that are open in each partition. Partitions without a reachable leader are omitted.
    ///
    /// # Errors
    /// The same as [`Admin::transactions`].
    pub async fn open_transactions(&self) -> Result<Vec<OpenTransaction>, Error> {
        let cluster = self.cluster().await?;
        Ok(self.open_transactions_in(&cluster).await?.open)
    }

    /// Describes a transactional id. Returns `None` if the id has never been used or has expired.
    ///
    /// # Errors
    /// `Incompatible` if a node's release does not support transactions; `Unavailable`.
    pub async fn describe_transaction(
        &self,
        transactional_id: impl Into<String>,
    ) -> Result<Option<TransactionInfo>, Error> {
        let coordinator = TransactionCoordinator::new(transactional_id.into())?;
        let ask = |call: Call| {
            let id = coordinator.transactional_id().to_owned();
            async move { call.api.describe_transaction(call.context, id).await }
        };
        self.client
            .ask_transaction_coordinator(&coordinator, self.timeout, ask)
            .await
    }

    /// Aborts the open transaction of a transactional id, as its timeout would. Returns `false` if no transaction was
    /// open, which can also be the result of a retry. A transaction whose commit is decided is never aborted.
    ///
    /// # Errors
    /// The same as [`Admin::describe_transaction`].
    pub async fn abort_transaction(
        &self,
        transactional_id: impl Into<String>,
    ) -> Result<bool, Error> {
        let coordinator = TransactionCoordinator::new(transactional_id.into())?;
        let ask = |call: Call| {
            let id = coordinator.transactional_id().to_owned();
            async move { call.api.abort_transaction(call.context, id).await }
        };
        self.client
            .ask_transaction_coordinator(&coordinator, self.timeout, ask)
            .await
    }

    /// Aborts a transaction in one partition of `topic`, without its coordinator. Returns `false` if the transaction
    /// is no longer open there.
    ///
    /// Use this only for a transaction in [`TransactionList::orphaned`]. Any other transaction could still be
    /// committed in its other partitions.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn abort_in_partition(
        &self,
        topic: &TopicName,
        transaction: &OpenTransaction,
    ) -> Result<bool, Error> {
        let client = &self.client;
        client.fresh_layout_of(topic, false, self.timeout).await?;
        let ask = |call: Call| {
            let request = AbortInPartition {
                key: transaction.key,
                producer_id: transaction.producer_id,
                first_offset: transaction.first_offset,
            };
            async move { call.api.abort_in_partition(call.context, request).await }
        };
        client
            .ask_leader(topic, transaction.key, self.timeout, ask)
            .await
    }

    /// Begins a list with what the leaders of partitions know.
    async fn open_transactions_in(&self, cluster: &ClusterInfo) -> Result<TransactionList, Error> {
        let timeout = self.timeout.min(NODE_TIMEOUT);
        let ask = |call: Call| async move { call.api.open_transactions(call.context).await };
        let (alive, down): (Vec<_>, Vec<_>) = cluster.nodes.iter().partition(|node| node.alive);
        let asked = alive
            .iter()
            .map(|node| self.client.ask_once(&node.client_addr, timeout, ask));
        let responses = join_all(asked).await;

        let mut list = TransactionList::default();
        list.silent_nodes.extend(down.iter().map(|node| node.node));
        for (node, response) in alive.iter().zip(responses) {
            match unless_unavailable(response)? {
                Some(open) => list.open.extend(open),
                None => list.silent_nodes.push(node.node),
            }
        }

        // During a leader change, two nodes may report the same partition.
        list.open.order_by_key(|one| (one.key, one.first_offset));
        list.open.dedup_by_key(|one| (one.key, one.first_offset));
        Ok(list)
    }

    /// Reads all pages of one coordinator's list.
    async fn transactions_of(
        &self,
        node: &NodeInfo,
        includes_idle: bool,
    ) -> Result<Vec<TransactionInfo>, Error> {
        let timeout = self.timeout.min(NODE_TIMEOUT);
        let mut transactions: Vec<TransactionInfo> = Vec::new();
        loop {
            let after = transactions.last().map(|one| one.transactional_id.clone());
            let ask = |call: Call| {
                let request = ListTransactions {
                    includes_idle,
                    after: after.clone(),
                };
                async move { call.api.list_transactions(call.context, request).await }
            };
            let addr = &node.client_addr;
            let asked = self.client.ask_once(addr, timeout, ask);
            let page = asked.await?;
            let is_last = !page.has_more || page.transactions.is_empty();
            transactions.extend(page.transactions);
            if is_last {
                return Ok(transactions);
            }
        }
    }
}

/// Turns the failure of one node into `None`, unless it would be the same on every node.
fn unless_unavailable<T>(outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    match outcome {
        Ok(answer) => Ok(Some(answer)),
        Err(error)
            if error.kind() == ErrorKind::Incompatible
                || error.access() == Some(AccessFault::Denied) =>
        {
            Err(error)
        }
        Err(error) => {
            tracing::debug!(%error, "failed to list the transactions of a node");
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{Offset, ProducerEpoch, ProducerId};
    use floe_testkit::partition_key as key;

    use super::*;

    fn open(producer_id: i64, partition: u32) -> OpenTransaction {
        OpenTransaction {
            key: key(partition),
            producer_id: ProducerId(producer_id),
            first_offset: Offset(producer_id),
            high_watermark: Offset(100),
        }
    }

    fn known(phase: TransactionPhase, producer_id: i64, partition: u32) -> TransactionInfo {
        TransactionInfo {
            transactional_id: format!("id-{producer_id}"),
            phase,
            producer_id: ProducerId(producer_id),
            producer_epoch: ProducerEpoch(0),
            coordinator: NodeId(1),
            timeout_ms: 60_000,
            open_for_ms: Some(0),
            began_at_ms: Some(0),
            partitions: vec![key(partition)],
            has_offsets: false,
        }
    }

    /// The orphans according to two lists that have the same open transactions.
    fn orphaned(
        open: &[OpenTransaction],
        lists: [Vec<TransactionInfo>; 2],
        is_complete: bool,
    ) -> Vec<OpenTransaction> {
        let [first, second] = lists.map(|transactions| TransactionList {
            transactions,
            open: open.to_vec(),
            is_complete,
            ..TransactionList::default()
        });
        let mut suspects = first.suspects();
        second.confirm(&mut suspects);
        suspects.retain(|one| one.possible_owners.is_empty());
        suspects.into_iter().map(|one| one.open).collect()
    }

    #[test]
    fn a_transaction_is_orphaned_only_if_no_coordinator_can_own_it() {
        let list = vec![
            known(TransactionPhase::Ongoing, 1, 0),
            known(TransactionPhase::PrepareCommit, 9, 2),
        ];
        let all = [open(1, 0), open(2, 0), open(1, 1), open(3, 2)];
        assert_eq!(
            orphaned(&all, [list.clone(), list.clone()], true),
            [open(2, 0), open(1, 1)]
        );
        assert_eq!(orphaned(&all, [list.clone(), list], false), []);
    }

    #[test]
    fn busy_producers_do_not_hide_an_orphan() {
        let ending = |began_at_ms, epoch| {
            vec![TransactionInfo {
                began_at_ms: Some(began_at_ms),
                producer_epoch: ProducerEpoch(epoch),
                ..known(TransactionPhase::PrepareCommit, 9, 0)
            }]
        };
        assert_eq!(
            orphaned(&[open(3, 0)], [ending(1, 0), ending(2, 0)], true),
            [open(3, 0)]
        );
        assert_eq!(
            orphaned(&[open(3, 0)], [ending(1, 5), ending(1, 5)], true),
            [open(3, 0)]
        );
        assert_eq!(
            orphaned(&[open(9, 0)], [ending(1, 5), ending(1, 5)], true),
            []
        );
    }
}
