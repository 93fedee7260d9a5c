//! `floe bench produce`: measures the maximum produce throughput.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{Ack, Error, Producer, ProducerBuilder, Record};
use floe_env::Clock;
use floe_process::failure::CommandError;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use indicatif::ProgressBar;
use tokio_util::sync::CancellationToken;

use super::ProduceArgs;
use super::clients::Clients;
use super::report::Measurement;
use super::tally::Tally;
use super::topic::{BenchTopic, Values};
use crate::ui::progress;

/// Runs `floe bench produce`.
pub(super) async fn run(args: ProduceArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    let clients = Box::pin(Clients::connect(&args.connect, args.producers, stop)).await?;
    let connection = &clients.connection;
    let topic = BenchTopic::prepare(connection, &args.topic, &clients.env).await?;

    let measuring = Box::pin(measure(&clients, &topic, &args));
    let measured = topic.during(connection, stop, measuring).await?;
    measured.finish(args.output.output, connection, "--producers")
}

async fn measure(
    clients: &Clients,
    topic: &BenchTopic,
    args: &ProduceArgs,
) -> Result<Measurement, CommandError> {
    let configure = |builder: ProducerBuilder| {
        builder
            .acks(args.acks.into())
            .compression(args.compression)
            .linger(args.linger)
            .batch_bytes(as_usize(args.batch_size))
            .buffer_bytes(as_usize(args.in_flight))
    };
    let count = args.producers.max(1);
    let sources = build_sources(clients, topic, count, args.record_size, configure).await?;

    let load = Load {
        amount: args
            .duration
            .map_or(Amount::Records(args.records), Amount::Time),
        sticky: args.sticky,
    };
    let writing = fill(clients, &sources, topic, load, "acknowledged");
    Measurement::of(clients, writing).await
}

/// A size that fits memory.
pub(super) fn as_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// A producer and its values. Threads that shared their values would contend for the reference count.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) producer: Producer,
    pub(super) values: Values,
}

/// Builds each source on the thread that will use it. This takes a while, so it must precede the measurement.
pub(super) async fn build_sources(
    clients: &Clients,
    topic: &BenchTopic,
    count: u32,
    record_bytes: u64,
    configure: impl Fn(ProducerBuilder) -> ProducerBuilder,
) -> Result<Vec<Source>, CommandError> {
    let building = clients.try_run(count as usize, |_, client| {
        let builder = configure(client.producer(topic.name.as_str()));
        let rng = clients.env.rng.fork();
        Box::pin(async move {
            let producer = builder.build().await?;
            let values = Values::new(&rng, as_usize(record_bytes));
            Ok(Source { producer, values })
        })
    });
    building.await
}

/// What all producers send together.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) amount: Amount,
    /// The number of consecutive records of a producer that go to one partition.
    pub(super) sticky: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Amount {
    Records(u64),
    Time(Duration),
}

/// Sends the load, distributed evenly over the producers and the partitions. `label` names the progress bar.
pub(super) async fn fill(
    clients: &Clients,
    sources: &[Source],
    topic: &BenchTopic,
    load: Load,
    label: &str,
) -> Result<Tally, CommandError> {
    let env = &clients.env;
    let (total, until) = match load.amount {
        Amount::Records(records) => (Some(records), Duration::MAX),
        Amount::Time(time) => (None, env.clock.now().saturating_add(time)),
    };
    let bar = progress::bar(label, total);

    let records = total.unwrap_or(u64::MAX);
    let shares = sources.len() as u64;
    let sending = clients.run(sources.len(), |number, _| {
        let place = number as u64;
        let task = ProducerTask {
            source: sources[number].clone(),
            clock: env.clock.clone(),
            bar: bar.clone(),
            partitions: u64::from(topic.partitions),
            first_partition: place,
            sticky: load.sticky,
        };
        let count = records / shares + u64::from(place < records % shares);
        task.send(count, until).boxed()
    });
    let tallies = sending.await;

    bar.finish_and_clear();
    tallies.map(Tally::total)
}

/// One producer at full speed.
struct ProducerTask {
    source: Source,
    clock: Arc<dyn Clock>,
    bar: ProgressBar,
    partitions: u64,
    first_partition: u64,
    sticky: u64,
}

type InFlight = FuturesUnordered<BoxFuture<'static, (u64, Duration, Result<Ack, Error>)>>;

impl ProducerTask {
    /// Sends `count` records, but none after the time `until`.
    async fn send(mut self, count: u64, until: Duration) -> Tally {
        let mut tally = Tally::new();
        let mut in_flight = InFlight::new();
        for number in 0..count {
            // Enqueuing yields only when the buffer is full, but the producer's sender needs this thread earlier.
            tokio::task::coop::consume_budget().await;
            let began = self.clock.now();
            if began >= until {
                break;
            }

            let value = self.source.values.take();
            let size_bytes = value.len() as u64;
            let partition = (self.first_partition + number / self.sticky) % self.partitions;
            let record = Record::new(value).partition(u32::try_from(partition).unwrap_or(0));
            match self.accept(record, &mut in_flight, &mut tally).await {
                Ok(delivery) => {
                    let clock = self.clock.clone();
                    in_flight.push(Box::pin(async move {
                        let outcome = delivery.await;
                        (size_bytes, clock.now().saturating_sub(began), outcome)
                    }));
                }
                Err(error) => tally.fail(error),
            }
            while let Some(Some(done)) = in_flight.next().now_or_never() {
                self.settle(done, &mut tally);
            }
        }
        while let Some(done) = in_flight.next().await {
            self.settle(done, &mut tally);
        }
        tally
    }

    /// Enqueues a record, and keeps counting acknowledgements while the producer's buffer is full.
    async fn accept(
        &self,
        record: Record,
        in_flight: &mut InFlight,
        tally: &mut Tally,
    ) -> Result<floe_client::Delivery, Error> {
        let accepting = self.source.producer.enqueue(record);
        tokio::pin!(accepting);
        loop {
            tokio::select! {
                biased;
                delivery = &mut accepting => return delivery,
                Some(done) = in_flight.next() => self.settle(done, tally),
            }
        }
    }

    fn settle(&self, done: (u64, Duration, Result<Ack, Error>), tally: &mut Tally) {
        let (size_bytes, took, outcome) = done;
        match outcome {
            Ok(_) => {
                tally.add(size_bytes, took);
                tally.show_progress(&self.bar);
            }
            Err(error) => {
                tracing::debug!(%error, "a record failed");
                tally.fail(error);
            }
        }
    }
}
