//! An ordered queue with the same consumers as the others. Its topic has few keys, and is neither trimmed nor compacted,
//! so nothing but a redrive excuses a record that overtakes its key.
//!
//! Invariant: a run is valid only if the queue has run empty.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use floe_client::{Client, Record, TopicId};
use floe_env::{Env, Rng};
use futures::future::join_all;

use super::{FINISH_LIMIT, PARTITIONS, QueueRun, TIMEOUT, create_queue, retrying};
use crate::signals::Phase;
use crate::workload::{RETRY, Workload, connect};

/// The topic of the ordered queue.
pub const ORDERED_TOPIC: &str = "ordered-jobs";
pub(super) const ORDERED_GROUP: &str = "ordered";
/// The keys of each partition. One further draw gives a record without a key.
const KEYS: u64 = 5;

/// Creates the topic and the queue unless they exist. The topic of the dead letters must exist.
pub(in crate::workload) async fn create_ordered(client: &Client, replication: u32) -> TopicId {
    let admin = client.admin().timeout(TIMEOUT);
    let topic = retrying(|| {
        let topic = admin.create_topic(ORDERED_TOPIC).partitions(PARTITIONS);
        topic.replication(replication).if_not_exists().send()
    })
    .await;

    create_queue(client, ORDERED_GROUP, ORDERED_TOPIC).await;
    topic.topic_id
}

/// Works until everything was healed, lets the queue run empty, and checks the order of its deliveries.
pub async fn use_ordered_queue(workload: &Workload, env: &Env) {
    if workload.has_small_budgets {
        return;
    }

    workload.signals.until(Phase::Faults).await;
    let client = &connect(&workload.seeds, env).await;
    super::create_dead_letters(client, workload.replication()).await;
    let run = QueueRun {
        workload,
        topic: ORDERED_TOPIC,
        topic_id: create_ordered(client, workload.replication()).await,
        groups: &[ORDERED_GROUP],
        is_compacted: false,
        model: RefCell::default(),
        is_resetting: Cell::default(),
    };

    let write_and_drain = async {
        tokio::join!(
            run.write_few_keys(client, &env.rng),
            Box::pin(run.redrive(client, env))
        );
        tokio::time::timeout(FINISH_LIMIT, run.drained(client)).await
    };
    let is_drained = tokio::select! {
        biased;
        drained = Box::pin(write_and_drain) => drained.is_ok(),
        () = Box::pin(run.consume(client, env, ORDERED_GROUP)) => false,
    };

    if is_drained {
        Box::pin(run.account(client)).await;
        let pairs = run.model.borrow_mut().check_order(ORDERED_GROUP);
        workload.signals.count_effect("queue-ordered-pairs", pairs);
    } else {
        let trouble =
            "never-finished: the ordered queue did not run empty after everything was healed";
        workload.book.trouble(trouble);
    }
    run.report();
}

impl QueueRun<'_> {
    async fn write_few_keys(&self, client: &Client, rng: &Rng) {
        let mut producer = self.producer(client).await;

        while !self.workload.is_over() {
            let partition = rng.below(PARTITIONS.into()) as u32;
            let keys = Vec::from_iter((0..=rng.below(3)).map(|_| rng.below(KEYS + 1)));
            let sends = keys.iter().map(|&key| {
                let record = Record::new("job").partition(partition);
                match key {
                    KEYS => producer.send(record),
                    _ => producer.send(record.key(key.to_string())),
                }
            });
            let acks = join_all(sends).await;

            for (&key, ack) in keys.iter().zip(&acks) {
                let Ok(ack) = ack else { continue };
                let place = (partition, ack.offset.0);
                let mut model = self.model.borrow_mut();
                model.committed.insert(place);
                if key < KEYS {
                    model.keys.insert(place, key);
                }
            }

            if acks.iter().any(Result::is_err) {
                producer = self.producer(client).await;
            }
            tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY * 5)).await;
        }
    }
}
