//! The clients of the liveness phase: one writes the backlog, and another one connects only when the majority is
//! healed, produces to every partition and changes the metadata.
//!
//! Invariant: every partition has a producer of its own, so a partition without a quorum delays no other.

use std::time::Duration;

use floe_client::{Client, ElectLeaders, NodeId, PartitionIndex, Producer, Record, TopicName};
use floe_env::Env;
use floe_jepsen::live::{send, values_of};
use futures::future::join_all;

use super::contents::Contents;
use super::{RETRY, TOPIC, Workload, connect};
use crate::signals::{Phase, Progress};

/// A topic of one partition that is not part of the history. Its replicas are compared like all others.
pub const BACKLOG_TOPIC: &str = "backlog";
const BACKLOG_RECORD_BYTES: usize = 48 << 10;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(4);
/// The time between two requests of one kind.
const INTERVAL: Duration = Duration::from_millis(300);

/// Writes the backlog until the run enters the next phase.
pub async fn write_backlog(workload: &Workload, env: &Env) {
    let signals = &workload.signals;
    signals.until(Phase::Backlog).await;
    let writing = async {
        let client = connect(&workload.seeds, env).await;
        let producer = producer(&client, BACKLOG_TOPIC).await;
        if let Some(node) = workload.backlog_leader {
            move_backlog_leader(&client, node).await;
        }
        loop {
            let record = Record::new(vec![0; BACKLOG_RECORD_BYTES]);
            match producer.send(record).await {
                Ok(_) => signals.add_backlog(BACKLOG_RECORD_BYTES as u64),
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    };
    tokio::select! {
        biased;
        () = signals.until(Phase::Degraded) => {}
        () = writing => {}
    }
}

/// Tries for a moment only, because the backlog is useful under any leader.
async fn move_backlog_leader(client: &Client, node: u32) {
    let request = ElectLeaders {
        topic: TopicName::new(BACKLOG_TOPIC).ok(),
        partition: None,
        to: Some(NodeId(node)),
    };
    let admin = client.admin();
    let moved = tokio::time::timeout(Duration::from_secs(2), admin.elect_leaders(request)).await;
    tracing::debug!(?moved, "the leader of the backlog was moved");
}

/// Tries to make progress as a new client for as long as the liveness phase lasts.
pub async fn witness(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Liveness).await;
    let Some(client) = in_phase(workload, connect(&workload.seeds, env)).await else {
        return;
    };
    let partitions = 0..workload.topic.partitions;
    tokio::join!(
        join_all(partitions.map(|partition| produce(workload, &client, partition))),
        in_phase(workload, extend_backlog(workload, &client)),
        in_phase(workload, change_metadata(workload, &client)),
    );
}

/// Runs `work`, and cancels it when the liveness phase ends.
async fn in_phase<T>(workload: &Workload, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = workload.signals.until(Phase::Converge) => None,
        done = work => Some(done),
    }
}

async fn producer(client: &Client, topic: &str) -> Producer {
    loop {
        let builder = client.producer(topic).delivery_timeout(DELIVERY_TIMEOUT);
        match builder.build().await {
            Ok(producer) => return producer,
            Err(error) => tracing::debug!(topic, %error, "the producer could not be created"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Produces to the main topic. A send is never cancelled, because the history must record its end.
async fn produce(workload: &Workload, client: &Client, partition: u32) {
    let Some(producer) = in_phase(workload, producer(client, TOPIC)).await else {
        return;
    };
    while workload.signals.phase() == Phase::Liveness {
        let process = workload.book.new_process();
        let value = values_of(process).start;
        let record = Contents::of(value).record().partition(partition);
        let records = vec![(PartitionIndex(partition), value, record)];
        if send(workload, &producer, process, records).await {
            workload.signals.made(Progress::Produce(TOPIC, partition));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn extend_backlog(workload: &Workload, client: &Client) {
    let producer = producer(client, BACKLOG_TOPIC).await;
    loop {
        match producer.send(Record::new("witness")).await {
            Ok(_) => workload.signals.made(Progress::Produce(BACKLOG_TOPIC, 0)),
            Err(error) => tracing::debug!(%error, "the backlog topic accepted no record"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn change_metadata(workload: &Workload, client: &Client) {
    // Every request has a new value, so that none can succeed without a commit.
    for retention_bytes in 1 << 40..u64::MAX {
        let request = client.admin().alter_topic(BACKLOG_TOPIC);
        let request = request.config("retention.bytes", retention_bytes.to_string());
        match request.send().await {
            Ok(_) => workload.signals.made(Progress::Metadata),
            Err(error) => tracing::debug!(%error, "the topic was not altered"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
