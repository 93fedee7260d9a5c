//! After the faults: everything is healed, and must work again for all who use it.
//!
//! Invariant: whoever is not served again within a limit is a trouble of the history. That readers
//! and groups caught up is seen in it, so that a history without their part shows nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::chase::Front;
use super::{Book, Pulse};
use crate::Action;

/// For readers and groups to come to what was acknowledged: longer than sessions, rebalances and the
/// patience of connections together.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// What a history says of each reader and each group that caught up after the faults.
const CAUGHT_UP: &str = "caught-up";

/// What must be seen in a history whose topics have so many readers and groups.
#[must_use]
pub fn coverage_min(followers: usize) -> BTreeMap<String, u64> {
    [(CAUGHT_UP.to_owned(), followers as u64)].into()
}

/// Waits until every partition acknowledges something at `since` or later.
///
/// # Errors
/// A topic that does not within `limit`.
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

/// Notes that everything is healed. Every partition must acknowledge again within `limit`, and then
/// all who consume must come to what was acknowledged by then.
pub async fn come_back(book: &Book, pulses: &[&Pulse], limit: Duration) {
    book.note(book.new_process(), Action::Phase("heal".to_owned()));
    if let Err(topic) = all_acknowledge(pulses, book.elapsed(), limit).await {
        let limit_s = limit.as_secs();
        book.trouble(format!(
            "a partition of {topic} acknowledges nothing for {limit_s} s though all is healed"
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
                "{follower} of {topic} has not come in {limit_s} s to what was acknowledged, \
                 though all is healed"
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
