//! The clients that produce, read and consume in groups while faults are injected.
//!
//! Every operation is recorded in the [`Book`](crate::book::Book). An operation is recorded as failed only if
//! the client knows that it had no effect. Otherwise its outcome is unknown.

mod bytes_compared;
mod caller;
mod churn;
mod contents;
pub mod days;
mod hoard;
mod joint;
mod kafka;
mod liveness;
mod lookups;
mod migrate;
mod mirror;
mod names;
mod operator;
pub mod pipelines;
mod probe;
mod processing;
mod produce;
pub mod queue;
mod schemas;
mod setup;
mod storm;
mod table;
mod tables_compared;
mod throttle;
mod trim;
mod zombie;
pub mod zones;

pub use bytes_compared::{compare_logs, compare_replicas};
pub use churn::churn;
pub use hoard::{hoard, hoard_producers};
pub use kafka::{KAFKA_GROUP, Rollout, transactions};
pub use liveness::{BACKLOG_TOPIC, witness, write_backlog};
pub use lookups::look_up;
pub use migrate::migrate;
pub use mirror::{ModelSources, mirror};
pub use names::contend;
pub use operator::resume_service;
pub use probe::probe;
pub use processing::process_concurrently;
pub use queue::{use_ordered_queue, use_queues};
pub use schemas::{DirectParsers, use_registry};
pub use setup::make_topics;
pub use storm::storm;
pub use table::{TOPIC as TABLE_TOPIC, use_table};
pub use throttle::throttle;
pub use trim::{TOPIC as TRIMMED_TOPIC, trim};
pub use zombie::{GROUP as ZOMBIE_GROUP, run_zombies};

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, Message, Offset, PartitionIndex};
use floe_env::{Env, Rng};
use floe_jepsen::live::{self, Follower, Run};
use floe_jepsen::{Key, Value};

use crate::book::Book;
use crate::net::Links;
use crate::signals::{Phase, Recovery, Signals};

/// The topic under test.
pub const TOPIC: &str = "log";
/// The group of the native consumers.
pub const GROUP: &str = "tally";

/// The replication factor of a topic, if the cluster has enough nodes.
const REPLICATION: u32 = 3;
/// The session timeout of a native consumer. It is short, so that faults outlast it.
pub const SESSION: Duration = Duration::from_secs(3);
/// The delay before a failed operation is retried.
pub const RETRY: Duration = Duration::from_millis(100);
/// Longest time between two operations of a burst.
const BREATH: Duration = Duration::from_millis(60);
/// Longest time between two bursts.
const REST: Duration = Duration::from_secs(3);
/// The longest pause of a group member while its commits are subject to a time limit.
const TIMED_PAUSE_MAX: Duration = Duration::from_millis(160);

/// What all workers of a client host share.
#[derive(Clone)]
pub struct Workload {
    /// Where everything is written down.
    pub book: Book,
    /// The course of the run.
    pub signals: Signals,
    /// The network, for workers that provoke a race between nodes.
    pub links: Links,
    /// The number of nodes.
    pub nodes: u32,
    /// Addresses of all nodes.
    pub seeds: String,
    /// The topic that everybody uses.
    pub topic: Topic,
    /// Decides which group protocol the Kafka consumers use.
    pub rollout: Rollout,
    /// The version of the transaction protocol in this run.
    pub transaction_version: transactions::TransactionVersion,
    /// Whether the budgets of replicated state are so small that a client can fill them.
    pub has_small_budgets: bool,
    /// Whether the cluster has a bucket.
    pub is_tiered: bool,
    /// Whether the clocks of nodes are changed.
    pub has_skew: bool,
    /// Whether the recovery leaves the nodes running, so that readers need not restart.
    pub is_recovery_online: bool,
    /// The node that is to lead the partition of the backlog.
    pub backlog_leader: Option<u32>,
}

/// One incarnation of a topic. A topic that is created again under the same name gets a new label in the
/// history.
#[derive(Clone)]
pub struct Topic {
    /// The name in the cluster.
    pub name: &'static str,
    /// The name in the history.
    pub label: String,
    /// How many partitions it has.
    pub partitions: u32,
}

impl Topic {
    /// The log of a partition.
    fn key(&self, partition: u32) -> Key {
        Key(format!("{}/{partition}", self.label))
    }
}

impl Workload {
    /// The replication factor of the topics.
    pub fn replication(&self) -> u32 {
        self.nodes.min(REPLICATION)
    }

    fn is_over(&self) -> bool {
        self.signals.phase() >= Phase::Stop
    }

    /// Runs a client that the operator stops for a recovery, and starts again afterwards.
    pub async fn restarting<F: Future<Output = ()>>(&self, client: impl Fn() -> F) {
        if self.signals.recovery() == Recovery::Planned {
            tokio::select! {
                biased;
                () = self.signals.until_recovery(Recovery::Underway) => {}
                () = Box::pin(client()) => return,
            }
        }
        self.after_recovery(Box::pin(client())).await;
    }

    /// Runs a client only after the recovery, if the run has one. A recovery can undo deletions and lose topics, and
    /// does not report that.
    pub async fn after_recovery(&self, client: impl Future<Output = ()>) {
        self.signals.until_recovery(Recovery::Over).await;
        client.await;
    }

    /// Retries until it is connected. Returns `None` if the run ends first.
    async fn connect(&self, env: &Env) -> Option<Client> {
        tokio::select! {
            biased;
            client = connect(&self.seeds, env) => Some(client),
            () = self.over() => None,
        }
    }
}

/// Connects, however long it takes.
pub async fn connect(seeds: &str, env: &Env) -> Client {
    loop {
        match Client::connect_in(env.clone(), seeds).await {
            Ok(client) => return client,
            Err(error) => tracing::debug!(%error, "not connected"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

impl Run for Workload {
    fn book(&self) -> &live::Book {
        &self.book
    }

    fn topic(&self) -> &str {
        self.topic.name
    }

    fn begin(&self) -> BTreeMap<PartitionIndex, Offset> {
        let partitions = (0..self.topic.partitions).map(PartitionIndex);
        partitions
            .map(|partition| (partition, Offset::ZERO))
            .collect()
    }

    fn key(&self, partition: PartitionIndex) -> Key {
        self.topic.key(partition.0)
    }

    fn value_of(&self, message: &Message) -> Option<Value> {
        let value = contents::value_of(message);
        if value.is_none() {
            let place = self.key(message.partition);
            self.book.trouble(format!(
                "unexpected or altered record at {place}@{}",
                message.offset
            ));
        }
        value
    }

    fn acked(&self, partition: PartitionIndex, offset: Offset) {
        if self.topic.name == TOPIC {
            self.signals.acknowledged(partition.0, offset);
        }
    }

    fn reached(&self, follower: Follower, partition: PartitionIndex, next: Offset) {
        if follower == Follower::Group {
            self.signals.consumed(GROUP, partition.0, next);
        }
    }

    fn is_over(&self) -> bool {
        Self::is_over(self)
    }

    async fn over(&self) {
        self.signals.until(Phase::Stop).await;
    }

    async fn pause(&self, rng: &Rng) {
        member_pause(self, rng).await;
    }

    fn polls(&self, rng: &Rng) -> u64 {
        5 + rng.below(100)
    }
}

/// Runs all workers of the client host with this number until the run stops.
pub async fn client_host(workload: Workload, env: Env, number: u32) {
    workload.signals.until(Phase::Faults).await;
    if let Some(client) = workload.connect(&env).await {
        let rng = |_worker: &str| env.rng.fork();
        let (producer, reader, member) = (rng("producer"), rng("reader"), rng("member"));
        let (kafka_producer, kafka_member) = (rng("producer"), rng("member"));
        let transactional = rng("transactions");
        let read = || live::read(&workload, &client, Follower::Reader(0), &reader);
        let reading = async {
            if workload.is_recovery_online {
                Box::pin(read()).await;
            } else {
                workload.restarting(read).await;
            }
        };
        tokio::join!(
            produce::run(&workload, &client, &producer),
            reading,
            workload.restarting(|| live::consume(&workload, &client, GROUP, SESSION, &member)),
            workload.restarting(|| kafka::produce(&workload, &env, &kafka_producer)),
            workload.restarting(|| kafka::consume(&workload, &env, &kafka_member, number)),
            workload.restarting(|| transactions::transact(&workload, &env, &transactional, number)),
        );
    }
    workload.signals.worker_finished();
}

/// Pauses a group member or a transactional producer. While commits are subject to a time limit, the pause is always short,
/// so that the cluster is not blamed for an idle member.
async fn member_pause(workload: &Workload, rng: &Rng) {
    match workload.signals.phase() {
        Phase::Liveness | Phase::Converge => {
            tokio::time::sleep(rng.jitter(Duration::ZERO, TIMED_PAUSE_MAX)).await
        }
        _ => pause(rng).await,
    }
}

/// Pauses a worker between operations. Operations come in bursts, because races need them close together, and
/// the cost of a run is proportional to their number.
async fn pause(rng: &Rng) {
    let longest = if rng.chance(0.1) { REST } else { BREATH };
    tokio::time::sleep(rng.jitter(Duration::ZERO, longest)).await;
}
