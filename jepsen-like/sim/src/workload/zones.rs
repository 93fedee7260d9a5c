//! The operator of the scenario `zones`, and the application that starts while a zone is down.
//!
//! Invariant: drains and topics with five replicas wait until all nodes have joined, because a zone may otherwise have too
//! few nodes for its share of the replicas.

use std::time::Duration;

use floe_client::{Client, Record};
use floe_env::Env;
use floe_metadata::offsets_partition_of;
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{GroupName, NodeId};
use floe_rpc::{MoveOrder, NodeOrder};
use futures::future::{join_all, try_join_all};

use super::days::{Checked, expect};
use super::setup::create;
use super::{REPLICATION, TOPIC, Workload, connect, transactions};
use crate::cluster::{Server, calendar};
use crate::plan::{NemesisPlan, TimedEvent, ZoneEvent};
use crate::signals::Phase;

/// The partitions of a topic that the operator creates. They are few, because every replica costs CPU time.
const PARTITIONS: u32 = 2;
/// The delay before a request is repeated. A refusal usually lasts as long as an outage.
const RETRY: Duration = Duration::from_millis(500);
const NEW_TOPIC: &str = "newcomer";

struct Operator<'a> {
    workload: &'a Workload,
    servers: &'a [Server],
    client: Client,
}

/// Creates the topics of the history, and performs each event at its time. Returns when all requests were accepted.
pub async fn perform_events(
    workload: &Workload,
    env: &Env,
    servers: &[Server],
    plan: &NemesisPlan,
) {
    let client = connect(&workload.seeds, env).await;
    create(&client, TOPIC, workload.topic.partitions, REPLICATION).await;
    for topic in transactions::TOPICS {
        create(&client, topic, transactions::PARTITIONS, REPLICATION).await;
    }
    workload.signals.topic_is_ready();
    workload.signals.until(Phase::Faults).await;

    let operator = Operator {
        workload,
        servers,
        client,
    };
    let events = plan.zones.iter().flat_map(|zones| &zones.events);
    join_all(events.map(|timed| operator.perform(*timed))).await;
}

impl Operator<'_> {
    async fn perform(&self, timed: TimedEvent) {
        let signals = &self.workload.signals;
        tokio::time::sleep(Duration::from_millis(timed.at_ms)).await;
        tracing::info!(?timed, "event");

        match timed.event {
            ZoneEvent::Leap { seconds } => {
                calendar::leap(Duration::from_secs(seconds));
                signals.count_effect("skipped-seconds", seconds);
            }
            ZoneEvent::Grow => {
                self.servers.iter().for_each(Server::install);
                self.await_all_nodes().await;
                signals.count_effect("grown-clusters", 1);
            }
            ZoneEvent::CreateTopic { replication } => {
                if replication > REPLICATION {
                    self.await_all_nodes().await;
                }
                let topic = format!("created-{}", timed.at_ms);
                create(&self.client, &topic, PARTITIONS, replication).await;
                signals.count_effect("created-topics", 1);
            }
            ZoneEvent::Drain {
                node,
                cancel_after_ms,
            } => self.drain(NodeId(node), cancel_after_ms).await,
            ZoneEvent::Balance => {
                balance(&self.client).await;
                signals.count_effect("balances", 1);
            }
        }
    }

    async fn drain(&self, node: NodeId, cancel_after_ms: Option<u64>) {
        self.await_all_nodes().await;
        let order = NodeOrder::Drain;
        order_moves(&self.client, MoveOrder::Node { node, order }).await;
        self.workload.signals.count_effect("drains", 1);

        if let Some(delay_ms) = cancel_after_ms {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            let order = NodeOrder::Stay;
            order_moves(&self.client, MoveOrder::Node { node, order }).await;
            self.workload.signals.count_effect("cancelled-drains", 1);
        }
    }

    /// Waits until every running node has all nodes in its metadata, because any of them may place a new topic.
    async fn await_all_nodes(&self) {
        let fewest_known = || {
            let brokers = self.servers.iter().filter_map(Server::broker);
            let counts = brokers.map(|broker| broker.metadata_state().nodes().count());
            counts.min()
        };

        while fewest_known() != Some(self.servers.len()) {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Starts balancing the cluster, however long the request takes.
pub async fn balance(client: &Client) {
    order_moves(client, MoveOrder::Balance { is_on: true }).await;
}

async fn order_moves(client: &Client, order: MoveOrder) {
    loop {
        match client.admin().order_moves(order).await {
            Ok(plan) if plan.is_ordered => return,
            outcome => tracing::debug!(?order, ?outcome, "the moves were not ordered"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Uses a new topic, a new idempotent producer, and a new group on every coordinator. Only the client library retries.
pub async fn start_application(client: &Client) -> Checked {
    let request = client.admin().create_topic(NEW_TOPIC).partitions(1);
    request.replication(REPLICATION).send().await?;

    let producer = client.producer(NEW_TOPIC).build().await?;
    let written = producer.send(Record::new("first")).await?.offset;

    let consume = |coordinator: u32| async move {
        let group = group_on(coordinator).ok_or("no group name maps to a coordinator")?;
        let builder = client.consumer(group.as_str()).topics([NEW_TOPIC]);
        let mut consumer = builder.build().await?;

        let message = consumer.next().await.ok_or("the consumer ended")??;
        consumer.commit().await?;
        expect("the first offset", &message.offset, &written)
    };
    try_join_all((0..OFFSETS_PARTITIONS).map(consume)).await?;
    Ok(())
}

/// The name of an unused group that belongs to this offsets partition.
fn group_on(coordinator: u32) -> Option<GroupName> {
    let names = (0..=u8::MAX).map(|number| format!("newcomer-{number}"));
    let mut groups = names.filter_map(|name| GroupName::new(name.as_str()).ok());
    groups.find(|group| offsets_partition_of(group) == coordinator)
}
