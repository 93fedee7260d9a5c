//! A group member and a queue worker that keep running through the recovery, as the manual allows.
//!
//! Invariant: neither is ever restarted, and each receives every acknowledged record that is not reported as lost.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use floe_client::{Client, Error, Message};
use floe_env::Env;
use floe_model::Offset;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::report::is_lost;
use crate::book::now;
use crate::signals::Phase;
use crate::workload::{RETRY, SESSION, TOPIC, Workload, connect};

const GROUP: &str = "steady-group";
const QUEUE: &str = "steady-queue";
/// Faults must not use up the deliveries of a job, or leave it locked for long.
const QUEUE_SETTINGS: [(&str, &str); 5] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.delivery.count.limit", "1000"),
    ("share.record.lock.duration.ms", "1000"),
    ("share.heartbeat.interval.ms", "1000"),
    ("share.session.timeout.ms", "3000"),
];
const JOBS_IN_FLIGHT: usize = 64;
const COMMIT_INTERVAL: Duration = Duration::from_millis(300);
/// The time in which both must catch up after the producers have stopped.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(30);

/// The partitions and offsets that a consumer has received.
#[derive(Default)]
struct Received(RefCell<BTreeSet<(u32, Offset)>>);

impl Received {
    fn add(&self, message: &Message) {
        let place = (message.partition.0, message.offset);
        self.0.borrow_mut().insert(place);
    }
}

/// Runs until both have caught up at the end of the run.
pub(super) async fn run(workload: Workload, env: Env) {
    let client = connect(&workload.seeds, &env).await;
    let by_member = Received::default();
    let by_worker = Received::default();

    let member = Box::pin(consume(&client, &by_member));
    let worker = Box::pin(work(&client, &by_worker));
    tokio::join!(
        supervise(&workload, GROUP, member, &by_member),
        supervise(&workload, QUEUE, worker, &by_worker),
    );
}

async fn supervise(
    workload: &Workload,
    name: &str,
    consumer: impl Future<Output = Result<(), Error>>,
    received: &Received,
) {
    let failure = tokio::select! {
        biased;
        missing = first_missing(workload, received) => missing.map(|(partition, offset)| {
            format!("has not received {TOPIC}/{partition}@{offset}")
        }),
        outcome = consumer => Some(format!("has stopped: {outcome:?}")),
    };

    if let Some(failure) = failure {
        workload.book.trouble(format!("{name} {failure}"));
    }
}

/// Waits for the end of the run, and returns a record that does not arrive in time.
async fn first_missing(workload: &Workload, received: &Received) -> Option<(u32, Offset)> {
    let signals = &workload.signals;
    signals.until(Phase::Stop).await;
    let loss = signals.loss().await.unwrap_or_default();
    let mut missing = signals.all_acknowledged();
    missing.retain(|place| !is_lost(&loss, *place));

    let deadline = now() + CATCH_UP_LIMIT;
    while !missing.is_empty() && now() < deadline {
        tokio::time::sleep(RETRY).await;
        missing.retain(|place| !received.0.borrow().contains(place));
    }
    missing.pop_first()
}

async fn consume(client: &Client, received: &Received) -> Result<(), Error> {
    let builder = client.consumer(GROUP).topics([TOPIC]);
    let builder = builder.auto_commit(COMMIT_INTERVAL);
    let builder = builder.session_timeout(SESSION).rebalance_timeout(SESSION);
    let mut consumer = builder.build().await?;

    while let Some(next) = consumer.next().await {
        match next {
            Ok(message) => received.add(&message),
            Err(error) if error.is_retriable() => tracing::debug!(%error, "no record"),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn work(client: &Client, received: &Received) -> Result<(), Error> {
    let admin = client.admin();
    let mut creation = admin.alter_queue(QUEUE).create().topic(TOPIC);
    for (name, value) in QUEUE_SETTINGS {
        creation = creation.config(name, value);
    }
    creation.send().await?;

    let builder = client.queue(QUEUE).topics([TOPIC]);
    let mut jobs = builder.in_flight(JOBS_IN_FLIGHT).build().await?;
    let mut acknowledgements = FuturesUnordered::new();
    loop {
        let next = tokio::select! {
            biased;
            // A job whose acknowledgement fails is delivered again.
            Some(_) = acknowledgements.next() => continue,
            next = jobs.next() => next,
        };

        match next {
            Some(Ok(job)) => {
                received.add(job.message());
                acknowledgements.push(job.ack());
            }
            Some(Err(error)) if error.is_retriable() => tracing::debug!(%error, "no job"),
            Some(Err(error)) => return Err(error),
            None => return Ok(()),
        }
    }
}
