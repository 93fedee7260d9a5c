//! Looks up log ends and offsets by timestamp, and verifies the results against the records at those offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, Error, Message, Offset, OutOfRange, PartitionIndex, Start};
use floe_env::{Env, Rng};
use floe_jepsen::{Action, Key, Stage, Watermarks};

use super::{RETRY, Workload};
use crate::cluster::wall_now_ms;
use crate::signals::Phase;

/// How far back times are looked up.
const SPAN_MS: u64 = 30_000;
/// Waits this long for a message.
const PATIENCE: Duration = Duration::from_millis(500);
/// Longest time between two questions.
const REST: Duration = Duration::from_secs(2);

/// Asks until the run is over.
pub async fn look_up(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let Some(client) = workload.connect(env).await else {
        return;
    };
    while !workload.is_over() {
        if env.rng.chance(0.5) {
            ask_for_ends(workload, &client).await;
        } else {
            ask_for_times(workload, &client, &env.rng).await;
        }
        tokio::time::sleep(env.rng.jitter(RETRY, REST)).await;
    }
}

async fn ask_for_ends(workload: &Workload, client: &Client) {
    let book = &workload.book;
    let open = book.begin(book.new_process(), Action::Watermarks(BTreeMap::new()));
    match ends(workload, client).await {
        Ok(ends) => book.end(open, Stage::Ok, Action::Watermarks(ends), None),
        Err(error) => {
            let nothing = Action::Watermarks(BTreeMap::new());
            book.end(open, Stage::Fail, nothing, Some(error.to_string()));
        }
    }
}

async fn ends(workload: &Workload, client: &Client) -> Result<BTreeMap<Key, Watermarks>, Error> {
    let topic = &workload.topic;
    let starts = client.admin().offsets(topic.name, Start::Start).await?;
    let ends = client.admin().last_stable_offsets(topic.name).await?;
    let both = starts.into_iter().filter_map(|(partition, start)| {
        let watermarks = Watermarks {
            start: start?,
            stable: None,
            high: (*ends.get(&partition)?)?,
            epoch: None,
        };
        Some((topic.key(partition.0), watermarks))
    });
    Ok(both.collect())
}

async fn ask_for_times(workload: &Workload, client: &Client, rng: &Rng) {
    let (book, topic) = (&workload.book, &workload.topic);
    let at_ms = wall_now_ms() - i64::try_from(rng.below(SPAN_MS)).unwrap_or(0);
    let open = book.begin(book.new_process(), Action::Times(BTreeMap::new()));
    let admin = client.admin();
    match admin.offsets(topic.name, Start::Timestamp(at_ms)).await {
        Ok(found) => {
            let answers = found
                .iter()
                .map(|(partition, offset)| (topic.key(partition.0), vec![(at_ms, *offset)]));
            book.end(open, Stage::Ok, Action::Times(answers.collect()), None);
            for (partition, offset) in found {
                if let Some(offset) = offset {
                    check_place(workload, client, partition, offset, at_ms).await;
                }
            }
        }
        Err(error) => {
            let nothing = Action::Times(BTreeMap::new());
            book.end(open, Stage::Fail, nothing, Some(error.to_string()));
        }
    }
}

/// Checks that the record at `offset` is the first one with a timestamp of at least `at_ms`.
async fn check_place(
    workload: &Workload,
    client: &Client,
    partition: PartitionIndex,
    offset: Offset,
    at_ms: i64,
) {
    let from = Offset((offset.0 - 1).max(0));
    let reader = client
        .reader()
        .assign(workload.topic.name, partition.0, Start::Offset(from))
        .out_of_range(OutOfRange::Fail)
        // Fetch as little as possible, which is one batch.
        .prefetch_bytes(1);
    let Ok(mut reader) = reader.fetch_wait(RETRY).build().await else {
        return;
    };
    for _ in from.0..=offset.0 {
        let Ok(Some(Ok(message))) = tokio::time::timeout(PATIENCE, reader.next()).await else {
            return;
        };
        let Message {
            offset: here,
            timestamp_ms,
            ..
        } = message;
        if (here >= offset) != (timestamp_ms >= at_ms) {
            workload.book.trouble(format!(
                "{offset} was found for time {at_ms} in partition {partition}, and the record at \
                 {here} is of {timestamp_ms}"
            ));
        }
        // The offset before it may be in a gap, and later records may have any timestamp.
        if here >= offset {
            return;
        }
    }
}
