//! Checks that the cluster serves all clients again after the faults are healed.
//!
//! Invariants:
//! - A partition, reader or group that misses its time limit is recorded as a violation.
//! - Each reader and group that catches up is recorded too, so a history without them is inconclusive.

use std::collections::BTreeMap;
use std::time::Duration;

use super::chase::Front;
use super::{Book, Pulse};
use crate::Action;

/// The time limit for readers and groups to catch up. It exceeds the session, rebalance and connection timeouts
/// together.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// The event that is recorded for each reader and group that caught up after the faults.
const CAUGHT_UP: &str = "caught-up";

/// The events that a history with this many readers and groups must contain.
#[must_use]
pub fn coverage_min(followers: usize) -> BTreeMap<String, u64> {
    [(CAUGHT_UP.to_owned(), followers as u64)].into()
}

/// Waits until every partition has acknowledged a record at or after `since`.
///
/// # Errors
/// Returns a topic that misses `limit`.
pub async fn all_acknowledge<'a>(
    pulses: &[&'a Pulse],
    since: Duration,
    limit: Duration,
) -> Result<(), &'a str> {
    let is_silent = |pulse: &Pulse| !pulse.all_acked_since(since);
    until(|| !pulses.iter().any(|pulse| is_silent(pulse)), limit).await;
    let silent = pulses.iter().find(|pulse| is_silent(pulse));
    silent.map_or(Ok(()), |pulse| Err(pulse.topic()))
}

/// Records that all faults are healed. Every partition must acknowledge again within `limit`, and all consumers
/// must then catch up with the records acknowledged so far.
pub async fn come_back(book: &Book, pulses: &[&Pulse], limit: Duration) {
    book.note(book.new_process(), Action::Phase("heal".to_owned()));
    if let Err(topic) = all_acknowledge(pulses, book.elapsed(), limit).await {
        let limit_s = limit.as_secs();
        book.trouble(format!(
            "a partition of {topic} acknowledged no write within {limit_s} s after the faults ended"
        ));
    }
    let fronts: Vec<(&Pulse, Front)> = pulses.iter().map(|pulse| (*pulse, pulse.front())).collect();
    for pulse in pulses {
        pulse.doing("waiting for readers and groups to catch up");
    }
    let is_reached = |(pulse, front): &(&Pulse, Front)| pulse.behind(front).is_empty();
    until(|| fronts.iter().all(is_reached), CATCH_UP_LIMIT).await;
    let mut count = 0;
    for (pulse, front) in &fronts {
        let behind = pulse.behind(front);
        count += pulse.followers().saturating_sub(behind.len()) as u64;
        for follower in behind {
            let (topic, limit_s) = (pulse.topic(), CATCH_UP_LIMIT.as_secs());
            book.trouble(format!(
                "{follower} of {topic} did not catch up with the acknowledged records within \
                 {limit_s} s after the faults ended"
            ));
        }
    }
    let what = CAUGHT_UP.to_owned();
    book.note(book.new_process(), Action::Seen { what, count });
}

/// Waits until it `is_so`, or for `limit`.
async fn until(is_so: impl Fn() -> bool, limit: Duration) {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    drop(tokio::time::timeout(limit, waiting).await);
}

#[cfg(test)]
mod tests;
