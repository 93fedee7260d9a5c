//! Readers that are manually assigned all partitions and read from the start of the run.

use std::collections::BTreeMap;

use floe_client::{Client, Consumer, Offset, PartitionIndex};
use floe_env::Rng;

use super::Follower;
use super::run::{PollOutcome, RETRY, Run, assign, poll};
use crate::{Action, PolledValues};

/// A reader starts over only while the topic has grown by fewer records than this; otherwise it would never catch up.
const STARTS_OVER_BELOW: i64 = 100_000;

/// Reads as `follower` until the run is over.
pub async fn read<R: Run>(run: &R, client: &Client, follower: Follower, rng: &Rng) {
    let begin = run.begin();
    let mut front = begin.clone();
    while !run.is_over() {
        let grown = front.iter().map(|(partition, next)| {
            let begin = begin.get(partition);
            next.0 - begin.map_or(0, |begin| begin.0)
        });
        let starts_over = grown.sum::<i64>() < STARTS_OVER_BELOW;
        if starts_over {
            front.clone_from(&begin);
        }
        match assign(run, client, &front).await {
            Some((reader, process)) => {
                let mut life = Life {
                    run,
                    follower,
                    process,
                    front: &mut front,
                };
                life.read(reader, starts_over, rng).await;
            }
            None => tokio::time::sleep(RETRY).await,
        }
    }
}

/// One reader instance, from its creation until it is dropped.
struct Life<'a, R> {
    run: &'a R,
    follower: Follower,
    process: u64,
    /// Where it reads on.
    front: &'a mut BTreeMap<PartitionIndex, Offset>,
}

impl<R: Run> Life<'_, R> {
    /// Reads until an error occurs. If `ends` is set, it also stops after some time at the end of the logs.
    async fn read(&mut self, mut reader: Consumer, ends: bool, rng: &Rng) {
        let run = self.run;
        let mut polls = run.polls(rng);
        while !run.is_over() && (polls > 0 || !ends) {
            let reading = read_on(run, self.process, &mut reader).await;
            self.advance(&reading.polled);
            run.operation_ended();
            if reading.error.is_some() {
                tokio::time::sleep(RETRY).await;
                return;
            }
            if !reading.is_full {
                polls = polls.saturating_sub(1);
                run.pause(rng).await;
            }
        }
    }

    fn advance(&mut self, polled: &PolledValues) {
        for (partition, front) in self.front.iter_mut() {
            let values = polled.get(&self.run.key(*partition));
            if let Some((last, _)) = values.and_then(|values| values.last()) {
                *front = *last + 1;
                self.run.reached(self.follower, *partition, *front);
            }
        }
    }
}

/// One poll of a reader, written down.
pub(super) async fn read_on<R: Run>(run: &R, process: u64, reader: &mut Consumer) -> PollOutcome {
    let open = run.book().begin(process, Action::Poll(PolledValues::new()));
    let reading = poll(run, reader).await;
    let error = reading.error.as_ref().map(ToString::to_string);
    let polled = Action::Poll(reading.polled.clone());
    run.book().end(open, reading.stage(), polled, error);
    reading
}
