//! Grows the replicated state until its budgets refuse more, and shrinks it again, while the other clients work.
//!
//! Invariants:
//! - Each budget refuses growth long before [`ITEMS_MAX`] items exist.
//! - A deletion is never refused, and nothing that can be deleted remains once the faults have ended.

use std::time::Duration;

use floe_client::{Client, Error, ErrorKind, Record};
use floe_env::Env;
use floe_metadata::{offsets_partition_of, transaction_partition_of};
use floe_model::{GroupName, Offset, PartitionIndex, TopicName, TopicPartition, TransactionalId};
use futures::future::join_all;

use super::transactions::PRODUCERS;
use super::{BACKLOG_TOPIC, GROUP, RETRY, TOPIC, Workload, connect};
use crate::book::Book;
use crate::signals::{Phase, Signals};

/// Twice the number of items that the largest budget has room for.
const ITEMS_MAX: usize = 100;
/// The longest time for which a budget stays full.
const FULL_MAX: Duration = Duration::from_secs(4);
/// Twice the number of producers that their budget has room for.
const PRODUCERS_MAX: usize = 1_536;
const PRODUCERS_AT_ONCE: usize = 32;
/// A healthy cluster acknowledges a record within this time, unless the producer has to wait for room.
const PATIENCE: Duration = Duration::from_secs(2);

/// A kind of state. Groups and transactional ids go to the coordinators that the other clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Item {
    Group,
    Topic,
    TransactionalId,
}

/// Fills and empties the budgets for as long as faults are injected.
pub async fn hoard(workload: &Workload, env: &Env) {
    if !workload.has_small_budgets {
        return;
    }
    workload.signals.until(Phase::Faults).await;
    let Some(client) = workload.connect(env).await else {
        return;
    };
    let cycle = async |item: Item| {
        let mut names = (0..).map(|number| format!("hoard-{number}"));
        while workload.signals.phase() == Phase::Faults {
            let mut tried = Vec::new();
            tokio::select! {
                biased;
                () = workload.signals.until(Phase::Backlog) => {}
                () = fill(workload, &client, item, &mut names, &mut tried) => {}
            }
            if item == Item::TransactionalId {
                return;
            }
            let full = env.rng.jitter(Duration::ZERO, FULL_MAX);
            drop(tokio::time::timeout(full, workload.signals.until(Phase::Backlog)).await);
            for name in tried {
                delete(workload, &client, item, &name).await;
            }
        }
    };
    let ids = async {
        // An id cannot be deleted, so the other clients must have theirs before the budget is full.
        for (id, _) in PRODUCERS {
            while !matches!(client.admin().describe_transaction(id).await, Ok(Some(_))) {
                if workload.is_over() {
                    return;
                }
                tokio::time::sleep(RETRY).await;
            }
        }
        cycle(Item::TransactionalId).await;
    };
    tokio::join!(cycle(Item::Group), cycle(Item::Topic), ids);
}

/// Writes with ever new producers until they are delayed, and then waits until evictions have made room.
pub async fn hoard_producers(seeds: &str, env: &Env, book: &Book, signals: &Signals) {
    let client = &connect(seeds, env).await;
    let write = || async move {
        let builder = client.producer(BACKLOG_TOPIC).delivery_timeout(PATIENCE);
        match builder.build().await {
            Ok(producer) => producer.send(Record::new("hoard")).await.is_ok(),
            Err(_) => false,
        }
    };

    let mut written = 0;
    loop {
        let outcomes = join_all((0..PRODUCERS_AT_ONCE).map(|_| write())).await;
        let accepted = outcomes.into_iter().filter(|is_ok| *is_ok).count();

        written += accepted;
        if written > PRODUCERS_MAX {
            return book.trouble(format!(
                "the budget of producers accepted {written} of them"
            ));
        }

        // A full budget still admits a few, because the other clients delete topics and their producers are evicted.
        if accepted < PRODUCERS_AT_ONCE / 4 {
            break;
        }
    }
    signals.count_effect("producers-before-a-delay", written as u64);

    while !write().await {
        tokio::time::sleep(RETRY).await;
    }
    signals.count_effect("delayed-producers-admitted", 1);
}

/// Creates items until one is refused. `tried` gets every item that may exist.
async fn fill(
    workload: &Workload,
    client: &Client,
    item: Item,
    names: &mut impl Iterator<Item = String>,
    tried: &mut Vec<String>,
) {
    let mut created = 0;
    for name in names.filter(|name| item.is_crowding(name)) {
        tried.push(name.clone());
        match item.create(client, &name, workload).await {
            Ok(()) => created += 1,
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                tracing::info!(?item, created, %error, "refused");
                return workload.signals.count_effect(item.refusal(), 1);
            }
            Err(_) => tokio::time::sleep(RETRY).await,
        }
        if created > ITEMS_MAX {
            let what = format!("the budget of {item:?} accepted more than {ITEMS_MAX} items");
            return workload.book.trouble(what);
        }
    }
}

async fn delete(workload: &Workload, client: &Client, item: Item, name: &str) {
    while !workload.is_over() {
        let deleted = match item {
            Item::Topic => client.admin().delete_topic(name).await.map(drop),
            _ => client.admin().delete_group(name).await,
        };
        match deleted.as_ref().map_err(Error::kind) {
            Ok(()) | Err(ErrorKind::NotFound) => return,
            Err(ErrorKind::InvalidInput) => {
                let what = format!("the deletion of {item:?} {name} was refused: {deleted:?}");
                return workload.book.trouble(what);
            }
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

impl Item {
    /// Whether an item of this name shares its budget with the other clients.
    fn is_crowding(self, name: &str) -> bool {
        let of_group = |name| {
            GroupName::new(name)
                .ok()
                .map(|name| offsets_partition_of(&name))
        };
        let of_id = |id| {
            TransactionalId::new(id)
                .ok()
                .map(|id| transaction_partition_of(&id))
        };
        match self {
            Self::Group => of_group(name) == of_group(GROUP),
            Self::Topic => true,
            Self::TransactionalId => of_id(name) == of_id(PRODUCERS[0].0),
        }
    }

    async fn create(self, client: &Client, name: &str, workload: &Workload) -> Result<(), Error> {
        let admin = client.admin();
        match self {
            Self::Group => {
                let partitions = (0..workload.topic.partitions).map(PartitionIndex);
                let places = partitions.filter_map(|partition| {
                    let topic = TopicName::new(TOPIC).ok()?;
                    Some((TopicPartition { topic, partition }, Offset::ZERO))
                });
                admin.seek_group(name, &places.collect::<Vec<_>>()).await
            }
            Self::Topic => admin
                .create_topic(name)
                .replication(workload.replication())
                .send()
                .await
                .map(drop),
            Self::TransactionalId => client.transactional_producer(name).build().await.map(drop),
        }
    }

    /// The name under which a run counts the refusals.
    fn refusal(self) -> &'static str {
        match self {
            Self::Group => "refused-groups",
            Self::Topic => "refused-topics",
            Self::TransactionalId => "refused-transactional-ids",
        }
    }
}
