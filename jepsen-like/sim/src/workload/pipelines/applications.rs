//! The writers of the inputs, and the three applications that process them.
//!
//! Invariant: an application passes an input only together with its output, or after that was acknowledged.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use floe_client::{Client, Error, PartitionIndex, Producer, Record, Start};
use floe_env::{Env, Rng};
use futures::future::join_all;

use super::{
    ABORTED, ARCHIVE, BALANCES, DEAD_LETTERS, GROUP, INBOX, INVOICES, Id, Ledger, ORDERS, QUEUE,
    RESULTS, TASKS, TIMEOUT, UNCOVERED, id_of,
};
use crate::cluster::wall_now_ms;
use crate::plan::pick;
use crate::signals::{Phase, Signals};
use crate::workload::queue::retrying;
use crate::workload::{RETRY, connect};

/// The longest pause between two records of an input.
const WRITE_PAUSE_MAX: Duration = Duration::from_millis(300);
/// The longest time that an unrelated transaction stays open. It spans more than one backup.
const BLOCKING_MAX: Duration = Duration::from_secs(2);

/// What the applications keep from one cluster to the next.
pub struct Applications {
    /// What the running cluster has acknowledged or inherited.
    pub ledger: RefCell<Ledger>,
    next_id: Cell<Id>,
    signals: Signals,
}

impl Applications {
    /// Applications that have written nothing.
    pub fn new(signals: Signals) -> Self {
        Self {
            ledger: RefCell::default(),
            next_id: Cell::default(),
            signals,
        }
    }

    /// Runs until the future is dropped. New inputs are written only while faults are injected.
    pub async fn run(&self, seeds: &str, env: &Env) {
        let client = &connect(seeds, env).await;
        let rng = &env.rng;

        let writers = [ORDERS, TASKS, INBOX, UNCOVERED]
            .map(|topic| retrying(move || self.write(client, topic, rng)));
        tokio::join!(
            join_all(writers),
            retrying(|| self.block_outputs(client, rng)),
            retrying(|| self.bill(client, rng)),
            retrying(|| self.work(client, rng)),
            retrying(|| self.archive(client)),
        );
    }

    async fn write(&self, client: &Client, topic: &'static str, rng: &Rng) -> Result<(), Error> {
        let producer = producer(client, topic).await?;

        while self.signals.phase() == Phase::Faults {
            let id = self.new_id();
            self.send(&producer, topic, id).await?;
            tokio::time::sleep(rng.jitter(Duration::ZERO, WRITE_PAUSE_MAX)).await;
        }
        Ok(())
    }

    /// The exactly-once pipeline, with a tiered and a compacted output.
    async fn bill(&self, client: &Client, rng: &Rng) -> Result<(), Error> {
        let mut producer = client
            .transactional_producer(GROUP)
            .transaction_timeout(TIMEOUT)
            .build()
            .await?;
        let mut orders = client
            .consumer(GROUP)
            .topics([ORDERS])
            .start(Start::Start)
            .session_timeout(TIMEOUT)
            .rebalance_timeout(TIMEOUT)
            .manual_commit()
            .build()
            .await?;

        while let Some(order) = orders.next().await {
            let id = id_of(&order?).expect("an input has an id");
            let mut transaction = producer.begin().await?;
            let invoice = transaction.enqueue(INVOICES, record(id)).await?;
            // Work repeats after a restore, and with the same key, compaction would remove the earlier output.
            let key = self.new_id().to_string();
            let balance = transaction.enqueue(BALANCES, record(id).key(key)).await?;
            // This key gives compaction something to remove.
            let total = transaction
                .enqueue(BALANCES, Record::new("total").key("total"))
                .await?;

            let (invoice, balance, _) = tokio::try_join!(invoice, balance, total)?;
            tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY / 2)).await;
            transaction.commit_with(&mut orders).await?;

            self.signals.count_effect("pipeline-commits", 1);
            let mut ledger = self.ledger.borrow_mut();
            ledger.acknowledged(INVOICES, &invoice, id, wall_now_ms());
            ledger.acknowledged(BALANCES, &balance, id, wall_now_ms());
        }
        Ok(())
    }

    /// The consumer of the queue. Each task gets a result or a dead letter.
    async fn work(&self, client: &Client, rng: &Rng) -> Result<(), Error> {
        let results = producer(client, RESULTS).await?;
        let mut tasks = client
            .queue(QUEUE)
            .topics([TASKS])
            .in_flight(2)
            .build()
            .await?;

        while let Some(task) = tasks.try_next().await? {
            if rng.chance(0.3) {
                task.reject("bad").await?;
                self.signals.count_effect("dead-letters", 1);
            } else {
                let id = id_of(task.message()).expect("an input has an id");
                self.send(&results, RESULTS, id).await?;
                task.ack().await?;
            }
        }
        Ok(())
    }

    /// An application without a group, which deletes each input that it has processed.
    async fn archive(&self, client: &Client) -> Result<(), Error> {
        let archive = producer(client, ARCHIVE).await?;
        let mut inbox = client.reader().topic(INBOX, Start::Start).build().await?;

        while let Some(message) = inbox.next().await {
            let message = message?;
            let id = id_of(&message).expect("an input has an id");
            self.send(&archive, ARCHIVE, id).await?;

            let before = message.offset + 1;
            self.ledger.borrow_mut().trim_requested(before);
            client
                .admin()
                .timeout(TIMEOUT)
                .trim(INBOX, PartitionIndex(0), before)
                .await?;
            self.signals.count_effect("inputs-trimmed", 1);
        }
        Ok(())
    }

    /// Leaves transactions open in the outputs, so that the records behind them cannot be stored yet.
    async fn block_outputs(&self, client: &Client, rng: &Rng) -> Result<(), Error> {
        let mut producer = client
            .transactional_producer("blocker")
            .transaction_timeout(TIMEOUT)
            .build()
            .await?;

        while self.signals.phase() == Phase::Faults {
            if rng.chance(0.93) {
                tokio::time::sleep(RETRY).await;
                continue;
            }

            let topic = pick(rng, &[INVOICES, BALANCES, RESULTS, DEAD_LETTERS, ARCHIVE]);
            let mut transaction = producer.begin().await?;
            transaction
                .enqueue(topic, Record::new(ABORTED).key(ABORTED))
                .await?
                .await?;
            self.signals.count_effect("outputs-blocked", 1);

            tokio::time::sleep(rng.jitter(Duration::ZERO, BLOCKING_MAX)).await;
            transaction.abort().await?;
        }
        Ok(())
    }

    fn new_id(&self) -> Id {
        self.next_id.replace(self.next_id.get() + 1)
    }

    async fn send(&self, producer: &Producer, topic: &'static str, id: Id) -> Result<(), Error> {
        let ack = producer.send(record(id)).await?;
        self.ledger
            .borrow_mut()
            .acknowledged(topic, &ack, id, wall_now_ms());
        self.signals.count_effect("pipeline-records", 1);
        Ok(())
    }
}

fn record(id: Id) -> Record {
    Record::new(id.to_string()).key(id.to_string())
}

async fn producer(client: &Client, topic: &str) -> Result<Producer, Error> {
    client
        .producer(topic)
        .delivery_timeout(TIMEOUT)
        .linger(Duration::ZERO)
        .build()
        .await
}
