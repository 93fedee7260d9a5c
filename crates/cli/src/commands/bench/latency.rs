//! `floe bench latency`: measures produce latency at a fixed rate.
//!
//! Latency is measured from the time a record was scheduled, not from the time it was sent. This avoids
//! coordinated omission: a stall counts for every record that it delays.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{Error, Producer, ProducerBuilder, Record};
use floe_env::Clock;
use floe_process::failure::CommandError;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use indicatif::ProgressBar;
use tokio_util::sync::CancellationToken;

use super::clients::Clients;
use super::produce::{Source, build_sources};
use super::report::Measurement;
use super::tally::Tally;
use super::topic::BenchTopic;
use super::{LatencyArgs, shell};
use crate::ui::progress;

/// How often records that are due are sent.
const TICK: Duration = Duration::from_millis(1);

/// Runs `floe bench latency`.
pub(super) async fn run(args: LatencyArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    if args.rate == 0 {
        return Err(CommandError::usage("--rate must be at least 1"));
    }

    let clients = Box::pin(Clients::connect(&args.connect, args.producers, stop)).await?;
    let connection = &clients.connection;
    let topic = BenchTopic::prepare(connection, &args.topic, &clients.env).await?;

    let measuring = Box::pin(async {
        let configure = |builder: ProducerBuilder| builder.linger(Duration::ZERO);
        let count = args.producers;
        let sources = build_sources(&clients, &topic, count, args.record_size, configure).await?;
        Measurement::of(&clients, send_paced(&clients, &sources, &topic, &args)).await
    });
    let measured = topic.during(connection, stop, measuring).await?;
    measured.finish(args.output.output, connection, "--producers")
}

async fn send_paced(
    clients: &Clients,
    sources: &[Source],
    topic: &BenchTopic,
    args: &LatencyArgs,
) -> Result<Tally, CommandError> {
    let env = &clients.env;
    let planned = (args.duration.as_secs_f64() * args.rate as f64) as u64;
    let planned = args.exec.is_none().then_some(planned);
    let bar = progress::bar("acknowledged", planned);

    let schedule = Schedule {
        began: env.clock.now(),
        rate: args.rate,
        records: planned.unwrap_or(u64::MAX),
        producers: sources.len() as u64,
        partitions: u64::from(topic.partitions),
    };
    let command_ended = CancellationToken::new();
    let sending = clients.run(sources.len(), |number, _| {
        let task = PacedTask {
            source: sources[number].clone(),
            schedule,
            next: number as u64,
            clock: env.clock.clone(),
            bar: bar.clone(),
        };
        task.send(command_ended.clone()).boxed()
    });

    let command = async {
        if let Some(command) = &args.exec {
            shell::run(command).await?;
            command_ended.cancel();
        }
        Ok(())
    };
    let outcome = futures::future::try_join(sending, command).await;

    bar.finish_and_clear();
    outcome.map(|(tallies, ())| Tally::total(tallies))
}

/// When each record is due. The producers take the records in turn, and so do the partitions.
#[derive(Clone, Copy)]
struct Schedule {
    began: Duration,
    rate: u64,
    records: u64,
    producers: u64,
    partitions: u64,
}

/// One producer that follows the schedule.
struct PacedTask {
    source: Source,
    schedule: Schedule,
    /// The number of its next record.
    next: u64,
    clock: Arc<dyn Clock>,
    bar: ProgressBar,
}

type InFlight = FuturesUnordered<BoxFuture<'static, Result<(u64, Duration), Error>>>;

impl PacedTask {
    /// Sends until the schedule ends or `end` is cancelled, and then waits for the acknowledgements.
    async fn send(mut self, end: CancellationToken) -> Tally {
        let mut in_flight = InFlight::new();
        let mut tally = Tally::new();
        let mut ticks = tokio::time::interval(TICK);
        let mut is_sending = true;

        while is_sending || !in_flight.is_empty() {
            tokio::select! {
                _ = ticks.tick(), if is_sending => {
                    self.send_due(&in_flight);
                    is_sending = self.next < self.schedule.records && !end.is_cancelled();
                }
                Some(done) = in_flight.next() => match done {
                    Ok((size_bytes, took)) => {
                        tally.add(size_bytes, took);
                        tally.show_progress(&self.bar);
                    }
                    Err(error) => tally.fail(error),
                },
            }
        }
        tally
    }

    fn send_due(&mut self, in_flight: &InFlight) {
        let schedule = self.schedule;
        let now = self.clock.now();

        while self.next < schedule.records {
            let offset = Duration::from_secs_f64(self.next as f64 / schedule.rate as f64);
            let due = schedule.began + offset;
            if due > now {
                return;
            }

            let partition = u32::try_from(self.next % schedule.partitions).unwrap_or(0);
            let record = Record::new(self.source.values.take()).partition(partition);
            let producer = self.source.producer.clone();
            in_flight.push(acknowledged(producer, record, due, &self.clock));
            self.next += schedule.producers;
        }
    }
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
