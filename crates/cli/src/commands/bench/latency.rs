//! `floe bench latency`: measures produce latency at a fixed rate.
//!
//! Latency is measured from the time a record was scheduled, not from the time it was sent. This avoids
//! coordinated omission: a stall counts for every record that it delays.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{Error, Producer, Record};
use floe_env::{Clock, Env};
use floe_process::failure::CommandError;
use floe_process::real_env;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;

use super::produce::as_usize;
use super::report::Measurement;
use super::tally::Tally;
use super::topic::{BenchTopic, Values};
use super::{LatencyArgs, connect, shell};
use crate::ui::progress;

/// How often records that are due are sent.
const TICK: Duration = Duration::from_millis(1);

/// Runs `floe bench latency`.
pub(super) async fn run(args: LatencyArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    if args.rate == 0 {
        return Err(CommandError::usage("--rate must be at least 1"));
    }
    let env = real_env()?;
    let connection = connect(&args.connect, stop).await?;
    let topic = BenchTopic::prepare(&connection, &args.topic, &env).await?;
    let measuring = async {
        let built = connection
            .client
            .producer(topic.name.as_str())
            .linger(Duration::ZERO)
            .build()
            .await;
        let producer = built.map_err(|error| connection.explain(&error))?;
        let sending = Box::pin(send_paced(&env, &producer, &topic, &args));
        Measurement::of(&env, &connection, sending).await
    };
    let measured = topic.during(&connection, stop, measuring).await?;
    measured.finish(args.output.output, &connection)
}

async fn send_paced(
    env: &Env,
    producer: &Producer,
    topic: &BenchTopic,
    args: &LatencyArgs,
) -> Result<Tally, CommandError> {
    let mut values = Values::new(&env.rng, as_usize(args.record_size));
    let due_at = |number: u64| Duration::from_secs_f64(number as f64 / args.rate as f64);
    let planned = (args.duration.as_secs_f64() * args.rate as f64) as u64;
    let planned = args.exec.is_none().then_some(planned);
    let bar = progress::bar("acknowledged", planned);
    let mut total = planned.unwrap_or(u64::MAX);
    let mut command = pin!(async {
        match &args.exec {
            Some(command) => shell::run(command).await,
            None => std::future::pending().await,
        }
    });
    let began = env.clock.now();
    let mut in_flight: FuturesUnordered<BoxFuture<'static, Result<(u64, Duration), Error>>> =
        FuturesUnordered::new();
    let mut tally = Tally::new();
    let mut sent = 0;
    let mut ticks = tokio::time::interval(TICK);
    while sent < total || !in_flight.is_empty() {
        tokio::select! {
            _ = ticks.tick(), if sent < total => {
                while sent < total && began + due_at(sent) <= env.clock.now() {
                    let partition = u32::try_from(sent % u64::from(topic.partitions)).unwrap_or(0);
                    let record = Record::new(values.take()).partition(partition);
                    let due = began + due_at(sent);
                    in_flight.push(acknowledged(producer.clone(), record, due, &env.clock));
                    sent += 1;
                }
            }
            ended = &mut command, if sent < total => {
                ended?;
                total = sent;
            }
            Some(done) = in_flight.next() => match done {
                Ok((size_bytes, took)) => {
                    tally.add(size_bytes, took);
                    bar.inc(1);
                }
                Err(error) => tally.fail(error),
            },
        }
    }
    bar.finish_and_clear();
    Ok(tally)
}

fn acknowledged(
    producer: Producer,
    record: Record,
    due: Duration,
    clock: &Arc<dyn Clock>,
) -> BoxFuture<'static, Result<(u64, Duration), Error>> {
    let clock = clock.clone();
    let size_bytes = record.value.as_ref().map_or(0, |value| value.len() as u64);
    Box::pin(async move {
        producer.send(record).await?;
        Ok((size_bytes, clock.now().saturating_sub(due)))
    })
}
