//! Creates the topics that exist for the whole run.

use floe_client::{Client, ErrorKind, TopicDefaultEdits};
use floe_env::{Env, Rng};

use super::{
    BACKLOG_TOPIC, RETRY, TOPIC, Workload, connect, processing, queue, table, transactions,
};
use crate::signals::Recovery;

/// Creates the topics, however long it takes, and signals that they are ready.
pub async fn make_topics(workload: &Workload, env: &Env, replication: u32) {
    let client = connect(&workload.seeds, env).await;
    if workload.is_tiered {
        keep_little_locally(&client, &env.rng).await;
    }
    create(&client, TOPIC, workload.topic.partitions, replication).await;
    create(&client, BACKLOG_TOPIC, 1, replication).await;
    table::create(&client, replication, &env.rng).await;
    for topic in transactions::TOPICS {
        create(&client, topic, transactions::PARTITIONS, replication).await;
    }
    // A recovery can lose the queues, so they are created after it.
    if workload.signals.recovery() == Recovery::Over {
        queue::create(&client, replication, &env.rng).await;
        if !workload.has_small_budgets {
            queue::create_ordered(&client, replication).await;
            processing::create(&client, replication).await;
        }
    }
    workload.signals.topic_is_ready();
}

/// The nodes tier all new topics, including those that clients create during the run.
pub(super) async fn keep_little_locally(client: &Client, rng: &Rng) {
    let kept_ms = crate::plan::pick(rng, &["0", "300", "2000"]);
    let edits: TopicDefaultEdits =
        [("local.retention.ms".to_owned(), Some(kept_ms.to_owned()))].into();
    while let Err(error) = client.admin().alter_topic_defaults(&edits).await {
        tracing::debug!(%error, "defaults not set");
        tokio::time::sleep(RETRY).await;
    }
}

/// Creates a topic unless it exists, however long it takes.
pub(super) async fn create(client: &Client, topic: &str, partitions: u32, replication: u32) {
    loop {
        let request = client.admin().create_topic(topic);
        let request = request.partitions(partitions).replication(replication);
        match request.send().await {
            Ok(_) => return,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return,
            Err(error) => tracing::debug!(%error, "topic not made"),
        }
        tokio::time::sleep(RETRY).await;
    }
}
