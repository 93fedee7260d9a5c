//! The clients of a run against a real cluster: producers, manually assigned readers, and group members.
//!
//! They use one topic, which other applications may use too.
//!
//! Invariant: the run recognizes its records by their value, `RUN VALUE PADDING`, and ignores all others.
//! Records from before the run are not read.

mod produce;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, Message, Offset, PartitionIndex};
use floe_env::{Env, Rng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::run::Run;
use super::{Book, Follower, Pulse, consume, drain, read};
use crate::{Key, Value};

const PRODUCERS: usize = 4;
const READERS: usize = 2;
const MEMBERS: usize = 2;
/// Who consumes the topic of a run.
pub const FOLLOWERS: [Follower; READERS + 1] =
    [Follower::Reader(0), Follower::Reader(1), Follower::Group];
/// The session timeout of a group member.
const SESSION: Duration = Duration::from_secs(6);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Padding of a value, bytes at most.
const PADDING_BYTES_MAX: u64 = 200;

/// The topic of a run.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its name.
    pub topic: String,
    /// Whether it was made for this run.
    pub is_scratch: bool,
    /// Where the run begins, per partition.
    pub begin: BTreeMap<PartitionIndex, Offset>,
}

impl Target {
    /// How many partitions it has.
    pub fn partitions(&self) -> u32 {
        u32::try_from(self.begin.len()).unwrap_or(u32::MAX)
    }
}

/// One run, as its clients see it. Clones share it.
#[derive(Clone)]
pub struct Workload {
    /// The cluster.
    pub client: Client,
    /// Where records go.
    pub target: Target,
    /// The run's id. It prefixes each value, and is part of the names of the group and the temporary topic.
    pub run: String,
    /// The history.
    pub book: Book,
    /// What can be seen of it.
    pub pulse: Pulse,
    /// When to stop.
    pub stop: CancellationToken,
}

impl Workload {
    /// Starts all clients; they end after `stop`.
    pub fn start(&self, env: &Env) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let new = || (self.clone(), env.rng.fork());
        for _ in 0..PRODUCERS {
            let (workload, rng) = new();
            tasks.spawn(async move { produce::run(&workload, &rng).await });
        }
        for reader in 0..READERS {
            let (workload, rng) = new();
            let reader = Follower::Reader(reader);
            tasks.spawn(async move { read(&workload, &workload.client, reader, &rng).await });
        }
        for _ in 0..MEMBERS {
            let (workload, rng) = new();
            tasks.spawn(async move {
                let (client, group) = (&workload.client, &workload.run);
                consume(&workload, client, group, SESSION, &rng).await;
            });
        }
        tasks
    }

    /// Performs the final read. Returns `false` if it did not complete within `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        drain(self, &self.client, &[&self.run], limit).await
    }

    /// The group of this run.
    pub fn group(&self) -> String {
        self.run.clone()
    }

    fn bytes_of(&self, value: Value, rng: &Rng) -> String {
        let padding = usize::try_from(rng.below(PADDING_BYTES_MAX)).unwrap_or(0);
        format!("{} {value} {}", self.run, ".".repeat(padding))
    }
}

impl Run for Workload {
    fn book(&self) -> &Book {
        &self.book
    }

    fn topic(&self) -> &str {
        &self.target.topic
    }

    fn begin(&self) -> BTreeMap<PartitionIndex, Offset> {
        self.target.begin.clone()
    }

    fn key(&self, partition: PartitionIndex) -> Key {
        Key(format!("{}/{}", self.target.topic, partition.0))
    }

    /// In the run's own temporary topic, a foreign record is a violation.
    fn value_of(&self, message: &Message) -> Option<Value> {
        let text = message.value.as_deref();
        let text = text.and_then(|bytes| std::str::from_utf8(bytes).ok());
        let value = text.and_then(|text| {
            let (value, _) = text.strip_prefix(&self.run)?.trim_start().split_once(' ')?;
            value.parse().ok()
        });
        if value.is_none() && self.target.is_scratch {
            let place = self.key(message.partition);
            let what = format!("unexpected record at {place}@{}", message.offset);
            self.book.trouble(what);
        }
        value
    }

    fn acked(&self, partition: PartitionIndex, offset: Offset) {
        self.pulse.acked(partition, offset, self.book.elapsed());
    }

    fn reached(&self, follower: Follower, partition: PartitionIndex, next: Offset) {
        self.pulse.reached(follower, partition, next);
    }

    fn operation_ended(&self) {
        self.pulse.operation_ended();
    }

    fn is_over(&self) -> bool {
        self.stop.is_cancelled()
    }

    async fn over(&self) {
        self.stop.cancelled().await;
    }

    async fn pause(&self, rng: &Rng) {
        tokio::time::sleep(rng.jitter(Duration::ZERO, PAUSE_MAX)).await;
    }

    fn polls(&self, rng: &Rng) -> u64 {
        50 + rng.below(500)
    }
}
