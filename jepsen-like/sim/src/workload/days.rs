//! Clients that stay alive while days pass between their bursts of work.
//!
//! The pauses are long enough for sessions, producers, tombstones, segments, offsets and transactional ids to expire.
//! Every request must then succeed promptly, or fail as it does on Kafka.
//!
//! Invariant: each expiry is checked, so a run in which nothing expires fails.

mod native;

use std::time::Duration;

use floe_client::{Client, Offset, PartitionIndex, Record, Start};
use floe_env::Env;

use self::native::NativeClients;
use super::transactions::IdleClients;
use super::{Workload, connect};
use crate::cluster::calendar::{self, HOUR};

/// The topic to which all clients write.
pub const TOPIC: &str = "days";
/// A compacted topic.
const TABLE: &str = "days-table";
/// A group without members, whose offsets the transactions commit.
pub const OFFSETS_GROUP: &str = "days-offsets";
/// How long records, committed offsets and transactional ids are kept.
pub const KEPT: Duration = HOUR.saturating_mul(40);
/// How long producers and tombstones are kept.
pub const DAY: Duration = HOUR.saturating_mul(24);
/// The shortest pauses, in hours: below [`DAY`], between that and [`KEPT`], and beyond both.
const PAUSES: [u32; 3] = [1, 30, 50];
/// The time after a leap in which the nodes check what has expired. A log's clock loses every hour without a check.
const CHECKS: Duration = Duration::from_millis(1_200);
/// The time in which restarted nodes serve again.
const RECOVERY: Duration = Duration::from_secs(8);
/// The time limit of a few requests. It is below the time for which a leader delays an unknown producer.
const PROMPTLY: Duration = Duration::from_millis(2_500);

/// The result of a step. The error describes the violation.
pub type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Alternates bursts and pauses, and calls `has_paused` at the end of each pause.
pub async fn run(workload: &Workload, env: &Env, has_paused: impl Fn()) -> Checked {
    let client = connect(&workload.seeds, env).await;
    create_topics(&client).await?;
    let hourly = client.producer(TOPIC).build().await?;
    let mut native = Box::pin(NativeClients::start(&client)).await?;
    let mut kafka = IdleClients::start(workload, env).await?;
    let mut pauses = PAUSES;
    pauses.rotate_left(usize::try_from(env.rng.below(3))?);
    Box::pin(kafka.burst(Duration::ZERO)).await?;
    let mut written = Box::pin(native.burst(Duration::ZERO)).await?;
    for least in pauses {
        let hours = least + u32::try_from(env.rng.below(4))?;
        for _ in 0..hours {
            tokio::time::sleep(CHECKS).await;
            calendar::leap(HOUR);
            hourly.send(Record::new("hour")).await?;
        }
        has_paused();
        tokio::time::sleep(RECOVERY).await;
        let burst = Box::pin(async {
            check_expiry(&client, HOUR * hours, written).await?;
            kafka.burst(HOUR * hours).await?;
            native.burst(HOUR * hours).await
        });
        written = burst
            .await
            .map_err(|why| format!("after {hours} idle hours: {why}"))?;
        workload.signals.count_effect("idle-hours", hours.into());
    }
    for topic in [TOPIC, TABLE] {
        client.admin().delete_topic(topic).await?;
    }
    Ok(())
}

async fn create_topics(client: &Client) -> Checked {
    for (topic, policy) in [(TOPIC, "delete"), (TABLE, "compact")] {
        let request = client.admin().create_topic(topic).partitions(1);
        request
            .config("cleanup.policy", policy)
            .config("key.index.enable", (topic == TABLE).to_string())
            .config("retention.ms", KEPT.as_millis().to_string())
            // Under the default ratio, a tombstone's day would not begin until enough other records had followed it.
            .config("min.cleanable.dirty.ratio", "0")
            .config("segment.ms", HOUR.as_millis().to_string())
            .send()
            .await?;
    }
    Ok(())
}

/// Checks the records and offsets of the last burst, which ended at the offset `written`.
async fn check_expiry(client: &Client, idle: Duration, written: Offset) -> Checked {
    let starts = client.admin().offsets(TOPIC, Start::Start).await?;
    let start = starts.get(&PartitionIndex(0)).copied().flatten();
    expect(
        "the segment has expired",
        &(start > Some(written)),
        &(idle > KEPT),
    )?;
    let offsets = client.admin().group_offsets(OFFSETS_GROUP).await?;
    expect(
        "the offsets have expired",
        &offsets.is_empty(),
        &(idle > KEPT),
    )
}

/// Fails unless `found` equals `expected`.
pub fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: &T, expected: &T) -> Checked {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what}: {found:?} instead of {expected:?}").into()),
    }
}

/// Fails unless `step` succeeds within [`PROMPTLY`].
pub async fn promptly<T>(what: &str, step: impl Future<Output = Checked<T>>) -> Checked<T> {
    let outcome = tokio::time::timeout(PROMPTLY, Box::pin(step)).await;
    let outcome = outcome.map_err(|_| format!("{what} took more than {PROMPTLY:?}"))?;
    Ok(outcome.map_err(|why| format!("{what} failed: {why}"))?)
}
