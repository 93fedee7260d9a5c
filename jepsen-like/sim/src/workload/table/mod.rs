//! Writes and deletes the keys of a topic with a key index, and reads them with get, list and watch.
//!
//! The topic's cleanup policy changes during the run, and its tombstones expire within seconds. Like the trimmed log,
//! it is not part of the history, because the checker expects to read every record. The rules are in [`model`].
//!
//! Invariant: a run is valid only if the table was written to, read to the end and compacted.

mod model;
mod policy;
mod watchers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, Error, Message, Producer, Record, Table, partition_for_key};
use floe_env::{Env, Rng};
use floe_jepsen::Key;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use self::model::{Model, Seen, Violation};
use super::contents::stated_value;
use super::{RETRY, Workload, connect};
use crate::signals::{Phase, Progress};

/// The topic of the table.
pub const TOPIC: &str = "table";
const PARTITIONS: u32 = 2;
const KEYS: u32 = 30;
/// These keys receive most writes, so that the changes of the other keys stay the newest for a long time.
const HOT_KEYS: u32 = 4;
/// The keys from this one on are written to the partition that the default partitioner would not choose.
const FIRST_MISPLACED_KEY: u32 = 25;
const TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of reads in progress. Reads go on while earlier ones wait for a failed node.
const READS_MAX: usize = 8;
/// The number of attempts at the final read, which a power cut may interrupt.
const FINAL_TRIES: u32 = 40;

/// What the workers of the table share.
struct TableRun<'a> {
    workload: &'a Workload,
    model: RefCell<Model>,
    /// The key whose write was acknowledged last.
    last_written: Cell<u32>,
    is_writing: Cell<bool>,
}

fn name_of(key: u32) -> String {
    format!("k{key:02}")
}

fn key_of(name: &[u8]) -> Option<u32> {
    std::str::from_utf8(name.strip_prefix(b"k")?)
        .ok()?
        .parse()
        .ok()
}

fn partition_of(key: u32) -> u32 {
    let usual = partition_for_key(name_of(key).as_bytes(), PARTITIONS);
    (usual + u32::from(key >= FIRST_MISPLACED_KEY)) % PARTITIONS
}

fn seen_in(message: &Message) -> Seen {
    Seen {
        offset: message.offset,
        value: stated_value(message).unwrap_or_default(),
    }
}

fn any_key(rng: &Rng, count: u32) -> u32 {
    u32::try_from(rng.below(count.into())).unwrap_or(0)
}

/// Works until everything was healed, then verifies every key and every watch.
pub async fn use_table(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    // The readers have their own client, so that the writer's requests do not tell them of a new leader.
    let (writer, reader) = (
        connect(&workload.seeds, env).await,
        connect(&workload.seeds, env).await,
    );
    let Some(table) = open(workload, &reader).await else {
        return workload.book.trouble("the table could not be opened");
    };
    let run = TableRun {
        workload,
        model: RefCell::default(),
        last_written: Cell::new(0),
        is_writing: Cell::new(true),
    };
    let [writing, reading, of_keys, of_prefix, altering] = [(); 5].map(|()| env.rng.fork());
    tokio::join!(
        run.learn_loss(),
        workload.restarting(|| run.write(&writer, &table, &writing)),
        workload.restarting(|| run.read(&table, &reading)),
        watchers::watch(&run, &table, watchers::Kind::Keys, &of_keys),
        watchers::watch(&run, &table, watchers::Kind::Prefix, &of_prefix),
        policy::change(workload, &reader, &altering),
    );
    if run.floors().iter().all(Option::is_none) {
        workload
            .book
            .trouble("no write to the table was acknowledged");
    }
    for _ in 0..FINAL_TRIES {
        if run.list(&table).await.is_ok() && run.get_all(&table).await.is_ok() {
            return;
        }
        tokio::time::sleep(RETRY * 5).await;
    }
    let what = "the table cannot be read after everything was healed";
    workload.book.trouble(what.to_owned());
}

/// Creates the table, however long it takes.
pub(super) async fn create(client: &Client, replication: u32, rng: &Rng) {
    let policy = policy::any(rng);
    loop {
        let request = client.admin().create_topic(TOPIC).partitions(PARTITIONS);
        let request = request
            .config("key.index.enable", "true")
            .config("cleanup.policy", policy)
            .config("retention.ms", "-1")
            .config("segment.ms", "1000")
            .config("min.cleanable.dirty.ratio", "0.1")
            .config("delete.retention.ms", "1500");
        match request
            .replication(replication)
            .if_not_exists()
            .send()
            .await
        {
            Ok(_) => return,
            Err(error) => tracing::debug!(%error, "table not created"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn open(workload: &Workload, client: &Client) -> Option<Table> {
    while !workload.is_over() {
        if let Ok(table) = client.table(TOPIC).await {
            return Some(table.timeout(TIMEOUT));
        }
        tokio::time::sleep(RETRY).await;
    }
    None
}

impl TableRun<'_> {
    fn report(&self, outcome: Result<(), Violation>) {
        if let Err(violation) = outcome {
            self.workload.book.trouble(violation.to_string());
        }
    }

    /// Tells the model what the recovery has reported as lost.
    async fn learn_loss(&self) {
        if let Some(loss) = self.workload.signals.loss().await {
            let lost = |key| {
                loss.ranges(&Key(format!("{TOPIC}/{}", partition_of(key))))
                    .collect()
            };
            self.model
                .borrow_mut()
                .lose((0..KEYS).map(|key| (key, lost(key))).collect());
        }
    }

    async fn write(&self, client: &Client, table: &Table, rng: &Rng) {
        let mut producer: Option<Producer> = None;
        while !self.workload.is_over() {
            let Some(open) = &producer else {
                let builder = client.producer(TOPIC).delivery_timeout(TIMEOUT);
                producer = builder.linger(Duration::ZERO).build().await.ok();
                tokio::time::sleep(RETRY).await;
                continue;
            };
            let count = if rng.chance(0.6) { HOT_KEYS } else { KEYS };
            let key = any_key(rng, count);
            if !self.put(open, key, rng.chance(0.25)).await {
                producer = None;
            } else if rng.chance(0.5) {
                // A failed read proves nothing. The same holds for the other reads during faults.
                drop(self.get(table, key).await);
            }
            tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY)).await;
        }
        self.is_writing.set(false);
    }

    async fn put(&self, producer: &Producer, key: u32, deletes: bool) -> bool {
        let value = self.model.borrow_mut().begin_write(key, deletes);
        let record = match deletes {
            true => Record::tombstone(name_of(key)),
            false => Record::new(value.to_be_bytes().to_vec()).key(name_of(key)),
        };
        let Ok(ack) = producer.send(record.partition(partition_of(key))).await else {
            return false;
        };
        self.model.borrow_mut().acknowledge(key, value, ack.offset);
        self.last_written.set(key);
        let progress = Progress::Produce(TOPIC, partition_of(key));
        self.workload.signals.made(progress);
        true
    }

    async fn read(&self, table: &Table, rng: &Rng) {
        let mut reads = FuturesUnordered::new();
        while !self.workload.is_over() {
            if reads.len() < READS_MAX {
                let key = match rng.chance(0.5) {
                    true => self.last_written.get(),
                    false => any_key(rng, KEYS),
                };
                let lists = rng.chance(0.1);
                reads.push(async move {
                    match lists {
                        true => self.list(table).await,
                        false => self.get(table, key).await,
                    }
                });
            }
            let pause = tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY * 3));
            let finishing = async {
                while reads.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = finishing => {}
                () = pause => {}
            }
        }
    }

    async fn get(&self, table: &Table, key: u32) -> Result<(), Error> {
        let floor = self.model.borrow().floor(key);
        let found = table.get(name_of(key)).await?;
        let seen = found.as_ref().map(seen_in);
        self.report(self.model.borrow_mut().check_read(key, floor, seen));
        if let Some(message) = found {
            let progress = Progress::Get(message.partition.0);
            self.workload.signals.made(progress);
        }
        Ok(())
    }

    async fn get_all(&self, table: &Table) -> Result<BTreeMap<u32, Seen>, Error> {
        let floors = self.floors();
        let found = table.get_many((0..KEYS).map(name_of)).await?;
        Ok(self.check_all(&floors, found.iter().flatten()))
    }

    async fn list(&self, table: &Table) -> Result<(), Error> {
        let floors = self.floors();
        let (mut listing, mut found) = (table.list().prefix("k").start(), Vec::new());
        while let Some(message) = listing.next().await {
            found.push(message?);
        }
        self.check_all(&floors, found.iter());
        Ok(())
    }

    fn floors(&self) -> Vec<model::Floor> {
        (0..KEYS)
            .map(|key| self.model.borrow().floor(key))
            .collect()
    }

    /// Checks a read of all keys, and returns the keys that have a value.
    fn check_all<'m>(
        &self,
        floors: &[model::Floor],
        found: impl Iterator<Item = &'m Message>,
    ) -> BTreeMap<u32, Seen> {
        let keyed = |message: &Message| Some((key_of(message.key.as_ref()?)?, seen_in(message)));
        let found: BTreeMap<u32, Seen> = found.filter_map(keyed).collect();
        for (key, floor) in (0..).zip(floors) {
            let seen = found.get(&key).copied();
            self.report(self.model.borrow_mut().check_read(key, *floor, seen));
        }
        found
    }
}
