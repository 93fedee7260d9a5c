//! Follows the transactional topics with `read_committed` during the run, and reads them again from the start at its end.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_env::Env;
use floe_jepsen::{Action, PolledValues, Positions, Stage};
use floe_model::Offset;

use super::fetched::{Fetched, Isolation, fetch};
use super::replay::Replay;
use super::router::Router;
use super::session::look_up;
use super::{PLACES, PRODUCERS, Place, key_of};
use crate::signals::{Phase, Progress};
use crate::workload::{RETRY, Workload};

/// The size limits of fetches. The small ones make responses begin and end inside transactions.
const FETCH_BYTES: [i32; 4] = [1, 2 << 10, 16 << 10, 256 << 10];
const FINAL_READ_LIMIT: Duration = Duration::from_secs(60);

struct Reader<'a> {
    workload: &'a Workload,
    env: &'a Env,
    router: Router<'a>,
    replay: Replay,
}

/// Reads until the run stops, and then performs the final read.
pub async fn run(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let mut reader = Reader {
        workload,
        env,
        router: Router::new(env, workload),
        replay: Replay::default(),
    };
    reader.follow().await;
    workload.signals.until(Phase::Drain).await;
    let reading = async {
        while reader.read_everything().await.is_none() {
            tokio::time::sleep(RETRY).await;
        }
    };
    if tokio::time::timeout(FINAL_READ_LIMIT, reading)
        .await
        .is_err()
    {
        workload
            .book
            .trouble("the final read of the transactional topics did not complete");
    }
}

impl Reader<'_> {
    async fn follow(&mut self) {
        let signals = &self.workload.signals;
        let process = self.assign();
        let mut positions = PLACES.map(|place| (place, Offset::ZERO));
        // The first high watermark of each partition in the liveness phase, which the reader must reach.
        let mut goals: BTreeMap<Place, Offset> = BTreeMap::new();
        while !self.workload.is_over() {
            for (place, position) in &mut positions {
                let Some(fetched) = self.poll(process, *place, *position).await else {
                    continue;
                };
                *position = fetched.next_offset();
                if signals.phase() == Phase::Liveness
                    && fetched.stable >= *goals.entry(*place).or_insert(fetched.high)
                {
                    signals.made(Progress::StableOffset(place.0, place.1));
                }
            }
            tokio::time::sleep(self.env.rng.jitter(Duration::ZERO, RETRY * 2)).await;
        }
    }

    /// Begins a process of the history that reads all partitions from their start.
    fn assign(&self) -> u64 {
        let book = &self.workload.book;
        let process = book.new_process();
        book.note(process, Action::Assign(PLACES.map(key_of).into()));
        process
    }

    /// Fetches committed records, and records them with the last stable offset of the response.
    async fn poll(&mut self, process: u64, place: Place, from: Offset) -> Option<Fetched> {
        let book = &self.workload.book;
        let choice = usize::try_from(self.env.rng.below(FETCH_BYTES.len() as u64)).unwrap_or(0);
        let open = book.begin(process, Action::Poll(PolledValues::new()));
        let fetched = fetch(
            &mut self.router,
            place,
            from,
            Isolation::Committed,
            FETCH_BYTES[choice],
        )
        .await;
        let Some(fetched) = fetched else {
            book.end(open, Stage::Fail, Action::Poll(PolledValues::new()), None);
            return None;
        };
        let values = fetched.committed_values(book);
        let has_values = !values.is_empty();
        let polled = has_values.then(|| (key_of(place), values));
        book.end(
            open,
            Stage::Ok,
            Action::Poll(polled.into_iter().collect()),
            None,
        );
        if self.replay.note(place, &fetched) || has_values {
            book.note(
                process,
                Action::Stable([(key_of(place), fetched.stable)].into()),
            );
        }
        Some(fetched)
    }

    /// Reads all records and offsets. Returns `None` if a request fails or a transaction is open.
    async fn read_everything(&mut self) -> Option<()> {
        let book = &self.workload.book;
        let mut ends = Vec::new();
        for place in PLACES {
            let fetched = fetch(
                &mut self.router,
                place,
                Offset::ZERO,
                Isolation::Committed,
                1,
            )
            .await?;
            ends.push((fetched.stable == fetched.high).then_some((place, fetched.high))?);
        }
        let open = book.begin(book.new_process(), Action::Drain(Positions::new()));
        if self.read_to(&ends).await.is_none() {
            book.end(open, Stage::Fail, Action::Drain(Positions::new()), None);
            return None;
        }
        let drained = ends.iter().map(|&(place, end)| (key_of(place), end));
        book.end(open, Stage::Ok, Action::Drain(drained.collect()), None);
        for (_, group) in PRODUCERS {
            look_up(&mut self.router, group, true).await?;
        }
        for (place, end) in ends {
            let recovered_end = self.workload.signals.recovered_end(&key_of(place));
            self.replay
                .check(&mut self.router, place, recovered_end..end)
                .await?;
        }
        Some(())
    }

    async fn read_to(&mut self, ends: &[(Place, Offset)]) -> Option<()> {
        let process = self.assign();
        for &(place, end) in ends {
            let mut position = Offset::ZERO;
            while position < end {
                let next = self.poll(process, place, position).await?.next_offset();
                position = (next > position).then_some(next)?;
            }
        }
        Some(())
    }
}
