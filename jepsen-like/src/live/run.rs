//! The interface between a real or simulated run and its clients, and the operations that all clients share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_client::{
    Client, Consumer, Error, ErrorKind, Message, Offset, OutOfRange, PartitionIndex, Producer,
    Record, Start,
};
use floe_env::Rng;

use super::{Book, Follower};
use crate::{Action, Key, PolledValues, SentValue, Stage, Value};

/// Before something that failed is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// The size of the range of values that each process may send.
const VALUES_PER_PROCESS: u64 = 1 << 24;
/// How long a poll waits for its first message.
const FIRST: Duration = Duration::from_millis(500);
/// And this long for each further one.
const FURTHER: Duration = Duration::from_millis(3);
/// The maximum number of messages in one poll, including messages from outside this run.
const POLL_MESSAGES_MAX: usize = 500;
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(200);

/// A run and the topic that its clients use.
pub trait Run: Sync {
    /// Where everything is written down.
    fn book(&self) -> &Book;
    /// The name of the topic.
    fn topic(&self) -> &str;
    /// The offset at which the run starts in each partition.
    fn begin(&self) -> BTreeMap<PartitionIndex, Offset>;
    /// The log of a partition.
    fn key(&self, partition: PartitionIndex) -> Key;
    /// The unique value of a record from this run. An unexpected record is reported as a violation.
    fn value_of(&self, message: &Message) -> Option<Value>;
    /// A record was acknowledged.
    fn acked(&self, partition: PartitionIndex, offset: Offset);
    /// Reports that `follower` has consumed all records before `next`.
    fn reached(&self, follower: Follower, partition: PartitionIndex, next: Offset);
    /// An operation ended.
    fn operation_ended(&self) {}
    /// Whether clients are to end.
    fn is_over(&self) -> bool;
    /// Resolves when clients are to end.
    fn over(&self) -> impl Future<Output = ()> + Send;
    /// What a client does between two operations.
    fn pause(&self, rng: &Rng) -> impl Future<Output = ()> + Send;
    /// The number of polls after which a reader or member is replaced by a new one.
    fn polls(&self, rng: &Rng) -> u64;
}

/// What one poll came to.
pub(super) struct PollOutcome {
    pub(super) polled: PolledValues,
    /// What ended it.
    pub(super) error: Option<Error>,
    /// Whether the poll returned the maximum number of messages, in which case the caller polls again at once.
    pub(super) is_full: bool,
}

/// Values that no other process sends.
#[must_use]
pub fn values_of(process: u64) -> Range<Value> {
    let first = process * VALUES_PER_PROCESS;
    first..first + VALUES_PER_PROCESS
}

/// Sends records, each with its partition and value, and records the outcome. Returns `true` if all were
/// acknowledged.
pub async fn send<R: Run>(
    run: &R,
    producer: &Producer,
    process: u64,
    records: Vec<(PartitionIndex, Value, Record)>,
) -> bool {
    let sent = records.iter().map(|(partition, value, _)| SentValue {
        key: run.key(*partition),
        value: *value,
        offset: None,
    });
    let mut sent: Vec<SentValue> = sent.collect();
    let open = run.book().begin(process, Action::Send(sent.clone()));
    let mut deliveries = Vec::new();
    for (_, _, record) in records {
        deliveries.push(producer.enqueue(record).await);
    }
    // An acknowledgement is reported when it arrives, because another record may be delayed until after a recovery.
    let outcomes = deliveries.into_iter().map(|delivery| async move {
        let ack = delivery?.await?;
        run.acked(ack.partition, ack.offset);
        Ok::<Offset, Error>(ack.offset)
    });
    let outcomes = futures::future::join_all(outcomes).await;
    let mut errors: Vec<Error> = Vec::new();
    for (sent, outcome) in sent.iter_mut().zip(outcomes) {
        match outcome {
            Ok(offset) => sent.offset = Some(offset),
            Err(error) => errors.push(error),
        }
    }
    let is_certain = errors.iter().all(|error| !error.is_outcome_unknown());
    let stage = match (errors.len(), is_certain) {
        (0, _) => Stage::Ok,
        (failed, true) if failed == sent.len() => Stage::Fail,
        _ => Stage::Info,
    };
    let error = errors.first().map(ToString::to_string);
    run.book().end(open, stage, Action::Send(sent), error);
    run.operation_ended();
    stage == Stage::Ok
}

/// Creates a reader of all partitions that starts at `front`, as a new process of the history.
pub(super) async fn assign<R: Run>(
    run: &R,
    client: &Client,
    front: &BTreeMap<PartitionIndex, Offset>,
) -> Option<(Consumer, u64)> {
    let mut reader = client.reader().out_of_range(OutOfRange::Fail);
    for (partition, begin) in front {
        reader = reader.assign(run.topic(), partition.0, Start::Offset(*begin));
    }
    match reader.fetch_wait(FETCH_WAIT).build().await {
        Ok(reader) => {
            let process = run.book().new_process();
            let keys = front.keys().map(|partition| run.key(*partition));
            run.book().note(process, Action::Assign(keys.collect()));
            Some((reader, process))
        }
        Err(error) => {
            tracing::debug!(%error, "no reader");
            None
        }
    }
}

/// What comes within a moment.
pub(super) async fn poll<R: Run>(run: &R, reader: &mut Consumer) -> PollOutcome {
    let mut polled = PolledValues::new();
    let mut patience = FIRST;
    for _ in 0..POLL_MESSAGES_MAX {
        let error = match tokio::time::timeout(patience, reader.next()).await {
            Ok(Some(Ok(message))) => {
                if let Some(value) = run.value_of(&message) {
                    let key = run.key(message.partition);
                    polled.entry(key).or_default().push((message.offset, value));
                }
                patience = FURTHER;
                continue;
            }
            Ok(Some(Err(error))) => {
                // Nothing in a run removes records.
                if matches!(error.kind(), ErrorKind::OutOfRange | ErrorKind::Corrupt) {
                    run.book().trouble(format!("reader: {error}"));
                }
                Some(error)
            }
            Ok(None) | Err(_) => None,
        };
        return PollOutcome {
            polled,
            error,
            is_full: false,
        };
    }
    PollOutcome {
        polled,
        error: None,
        is_full: true,
    }
}

impl PollOutcome {
    /// How the poll ends in the history.
    pub(super) fn stage(&self) -> Stage {
        match self.error.is_some() && self.polled.is_empty() {
            true => Stage::Fail,
            false => Stage::Ok,
        }
    }
}
