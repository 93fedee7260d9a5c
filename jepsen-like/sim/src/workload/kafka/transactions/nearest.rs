//! Follows the transactional topics with `read_committed` from the replica in a random rack (KIP-392).
//!
//! Its polls enter the history, so the checkers hold followers to the same rules as leaders: no lost, reordered,
//! aborted or unstable records. This module checks one more invariant itself:
//! - A replica that does not reach a high watermark which a leader has reported stops serving within [`STALE_MAX`].

use std::cell::Cell;
use std::time::Duration;

use floe_env::Env;
use floe_jepsen::{Action, PolledValues, Stage};
use floe_model::Offset;
use futures::future::join_all;

use super::fetched::{Fetched, Isolation, fetch};
use super::router::Router;
use super::{PLACES, Place, key_of};
use crate::cluster::rack_of;
use crate::signals::Phase;
use crate::workload::kafka::tally::Tally;
use crate::workload::{RETRY, Workload};

/// A follower needs at most two rounds of its catch-up limit and of delayed lease renewals to notice that it lags.
const STALE_MAX: Duration = Duration::from_secs(12);
/// The interval at which the leader is asked for its high watermark.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);
/// The probability that the reader moves to another rack after a poll, unless a follower serves it.
const MOVE_CHANCE: f64 = 0.1;
const FETCH_BYTES: i32 = 16 << 10;

/// Reads until the run stops.
pub async fn run(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let read = |place| async move {
        let reported = Cell::new(Offset::ZERO);
        tokio::join!(
            watch_leader(workload, env, place, &reported),
            follow(workload, env, place, &reported),
        );
    };
    join_all(PLACES.map(read)).await;
}

/// Keeps `reported` at the highest high watermark that a leader has reported.
async fn watch_leader(workload: &Workload, env: &Env, place: Place, reported: &Cell<Offset>) {
    let mut router = Router::new(env, workload);
    while !workload.is_over() {
        let fetched = fetch(&mut router, place, reported.get(), Isolation::Committed, 1).await;
        if let Some(fetched) = fetched {
            reported.set(reported.get().max(fetched.high));
        }
        tokio::time::sleep(LEADER_INTERVAL).await;
    }
}

async fn follow(workload: &Workload, env: &Env, place: Place, reported: &Cell<Offset>) {
    let book = &workload.book;
    let process = book.new_process();
    book.note(process, Action::Assign([key_of(place)].into()));
    let mut router = Router::new(env, workload);
    let mut tally = Tally::new("follower-fetch");
    let mut position = Offset::ZERO;
    // The high watermark that the follower has not reached, and when it first responded without it.
    let mut behind: Option<(Offset, Duration)> = None;
    while !workload.is_over() {
        if router.rack.is_empty() || (!router.is_redirected && env.rng.chance(MOVE_CHANCE)) {
            let node = u32::try_from(env.rng.below(workload.nodes.into())).unwrap_or(0) + 1;
            router = Router::new(env, workload);
            router.rack = rack_of(node);
        }
        let fetched = poll(&mut router, process, place, position).await;
        position = fetched.as_ref().map_or(position, Fetched::next_offset);
        // Unlike the clock of `env`, this time does not leap.
        let now = crate::book::now();
        match fetched.filter(|_| router.is_redirected) {
            None => behind = None,
            Some(fetched) => {
                tally.count();
                behind = behind.filter(|(goal, _)| fetched.high < *goal);
                behind = behind.or((fetched.high < reported.get()).then(|| (reported.get(), now)));
            }
        }
        if let Some((goal, since)) = behind.take_if(|(_, since)| now > *since + STALE_MAX) {
            let (key, seconds) = (key_of(place), (now - since).as_secs());
            book.trouble(format!(
                "a follower has served {key} for {seconds} s without reaching the high watermark {goal}"
            ));
        }
        tokio::time::sleep(env.rng.jitter(RETRY, RETRY * 3)).await;
    }
    tally.tell(book);
}

/// Fetches committed records, and records them with the last stable offset of the response.
async fn poll(
    router: &mut Router<'_>,
    process: u64,
    place: Place,
    from: Offset,
) -> Option<Fetched> {
    let book = router.book;
    let open = book.begin(process, Action::Poll(PolledValues::new()));
    let Some(fetched) = fetch(router, place, from, Isolation::Committed, FETCH_BYTES).await else {
        book.end(open, Stage::Fail, Action::Poll(PolledValues::new()), None);
        return None;
    };
    let values = fetched.committed_values(book);
    let has_values = !values.is_empty();
    let polled = has_values.then(|| (key_of(place), values));
    let polled = Action::Poll(polled.into_iter().collect());
    book.end(open, Stage::Ok, polled, None);
    if has_values {
        let stable = [(key_of(place), fetched.stable)];
        book.note(process, Action::Stable(stable.into()));
    }
    Some(fetched)
}
