//! Repeatedly creates, writes, extends, reads and deletes a topic under the same name.
//!
//! Each incarnation is a separate log in the history, so the checker detects a record that is sent to one
//! incarnation and read from another.

use std::time::Duration;

use floe_client::{Client, ErrorKind, Producer};
use floe_env::{Env, Rng};
use floe_jepsen::live::{drain_once, values_of};
use floe_jepsen::{Action, SentValue, Stage, TopicChange};

use super::contents::Contents;
use super::produce::{build, choose, write};
use super::{RETRY, Topic, Workload};
use crate::signals::Phase;

const NAME: &str = "churn";
/// The time limit for one incarnation after all faults are healed.
const LIFE_LIMIT: Duration = Duration::from_secs(60);

/// Runs one incarnation after another until the run is over, and completes the last one.
pub async fn churn(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let Some(client) = workload.connect(env).await else {
        return;
    };
    let rng = env.rng.fork();
    let mut old: Option<Producer> = None;
    for life in 1.. {
        let mut workload = workload.clone();
        workload.topic = Topic {
            name: NAME,
            label: format!("{NAME}#{life}"),
            partitions: 1 + u32::try_from(rng.below(3)).unwrap_or(0),
        };
        let change = |change| Action::Topic {
            change,
            topic: NAME.to_owned(),
            incarnation: life,
        };
        let process = workload.book.new_process();
        let label = workload.topic.label.clone();
        let (book, signals) = (workload.book.clone(), workload.signals.clone());
        let living = async {
            let open = workload.book.begin(process, change(TopicChange::Create));
            make(&workload, &client).await;
            let made = change(TopicChange::Create);
            workload.book.end(open, Stage::Ok, made, None);
            let mut producer = fill(&workload, &client, &rng).await;
            if rng.chance(0.5) {
                grow(&mut workload.topic, &client).await;
                producer = fill(&workload, &client, &rng).await.or(producer);
            }
            if let Some(old) = old.take() {
                write_late(&workload, &old, &rng).await;
            }
            while let Err(error) = drain_once(&workload, &client).await {
                tracing::debug!(?error, "reading the life of a topic again");
                tokio::time::sleep(RETRY).await;
            }
            let open = workload.book.begin(process, change(TopicChange::Delete));
            let stage = match delete(&workload, &client).await {
                true => Stage::Ok,
                false => Stage::Info,
            };
            let deleted = change(TopicChange::Delete);
            workload.book.end(open, stage, deleted, None);
            old = producer;
        };
        let patience = async {
            signals.until(Phase::Converge).await;
            tokio::time::sleep(LIFE_LIMIT).await;
        };
        tokio::select! {
            biased;
            () = living => {}
            () = patience => {
                book.trouble(format!("{label} did not come to its end"));
                return;
            }
        }
        if workload.is_over() {
            return;
        }
        tokio::time::sleep(rng.jitter(Duration::ZERO, Duration::from_secs(2))).await;
    }
}

/// Creates the topic. The previous incarnation is known to be deleted.
async fn make(workload: &Workload, client: &Client) {
    let topic = &workload.topic;
    let mut is_unsure = false;
    loop {
        let request = client.admin().create_topic(topic.name);
        match request
            .partitions(topic.partitions)
            .replication(workload.replication())
            .send()
            .await
        {
            Ok(_) => return,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                if !is_unsure {
                    let label = &topic.label;
                    workload
                        .book
                        .trouble(format!("what was deleted before {label} is back"));
                }
                return;
            }
            Err(error) => {
                tracing::debug!(%error, "topic not made");
                // After any error, the request may still have been applied.
                is_unsure = true;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Adds a partition to the topic, which must leave the existing ones unchanged.
async fn grow(topic: &mut Topic, client: &Client) {
    let wanted = topic.partitions + 1;
    loop {
        let request = client.admin().alter_topic(topic.name).partitions(wanted);
        if let Err(error) = request.send().await {
            tracing::debug!(%error, "no partition added");
        }
        // Regardless of the response, an earlier attempt may have been applied.
        if let Ok(found) = client.admin().describe_topic(topic.name).await
            && found.partitions.len() == wanted as usize
        {
            topic.partitions = wanted;
            return;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Sends some records; the producer is kept for later.
async fn fill(workload: &Workload, client: &Client, rng: &Rng) -> Option<Producer> {
    let mut process = workload.book.new_process();
    let mut values = values_of(process);
    let producer = build(client, &workload.topic, rng).await?;
    for _ in 0..3 + rng.below(10) {
        let count = usize::try_from(1 + rng.below(8)).unwrap_or(1);
        let values = values.by_ref().take(count);
        if !write(workload, &producer, process, values, rng).await {
            process = workload.book.new_process();
        }
    }
    Some(producer)
}

/// Sends with a producer that was created before the topic was deleted and recreated. The record must reach the
/// new topic, or be lost at a node that has not learned of the deletion.
async fn write_late(workload: &Workload, producer: &Producer, rng: &Rng) {
    let topic = &workload.topic;
    let process = workload.book.new_process();
    for (partition, value) in choose(topic, values_of(process).take(2), rng) {
        let action = || {
            let key = topic.key(partition);
            let offset = None;
            Action::Send(vec![SentValue { key, value, offset }])
        };
        let open = workload.book.begin(process, action());
        let record = Contents::of(value).record().partition(partition);
        let error = producer
            .send(record)
            .await
            .err()
            .map(|error| error.to_string());
        workload.book.end(open, Stage::Info, action(), error);
    }
}

/// Deletes the topic. Returns `false` if the run ends before the deletion is confirmed.
async fn delete(workload: &Workload, client: &Client) -> bool {
    loop {
        match client.admin().delete_topic(NAME).await {
            Ok(_) => return true,
            Err(error) if error.kind() == ErrorKind::NotFound => return true,
            Err(error) => tracing::debug!(%error, "topic not deleted"),
        }
        if workload.signals.phase() >= Phase::Drain {
            return false;
        }
        tokio::time::sleep(RETRY).await;
    }
}
