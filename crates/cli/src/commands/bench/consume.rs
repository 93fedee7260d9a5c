//! `floe bench consume`: reads a topic from its start to its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_admin::offsets::LogPosition;
use floe_client::{Client, Error, Offset, PartitionIndex, Start};
use floe_env::Clock;
use floe_process::failure::CommandError;
use futures::FutureExt as _;
use indicatif::ProgressBar;
use tokio_util::sync::CancellationToken;

use super::ConsumeArgs;
use super::clients::Clients;
use super::produce::{Amount, Load, build_sources, fill};
use super::report::{Measurement, all_done};
use super::tally::Tally;
use super::topic::BenchTopic;
use crate::commands::group::find_offsets;
use crate::connect::connection::Connection;
use crate::ui::progress;

/// Runs `floe bench consume`.
pub(super) async fn run(args: ConsumeArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    let clients = Box::pin(Clients::connect(&args.connect, args.consumers, stop)).await?;
    let connection = &clients.connection;
    let topic = BenchTopic::to_read(connection, &args.topic, &clients.env).await?;

    let measuring = Box::pin(measure(&clients, &topic, &args));
    let measured = topic.during(connection, stop, measuring).await?;
    measured.finish(
        args.output.output,
        connection,
        "--consumers and the number of partitions",
    )
}

async fn measure(
    clients: &Clients,
    topic: &BenchTopic,
    args: &ConsumeArgs,
) -> Result<Measurement, CommandError> {
    let connection = &clients.connection;
    if topic.is_own {
        let count = args.consumers;
        let sources = build_sources(clients, topic, count, args.record_size, |it| it).await?;
        let load = Load {
            amount: Amount::Records(args.records),
            sticky: 1,
        };
        let written = fill(clients, &sources, topic, load, "writing").await?;
        all_done(&written, connection)?;
    }

    let backlog = Backlog::find(connection, &topic.name).await;
    let backlog = backlog.map_err(|error| connection.explain(&error))?;
    let consumers = backlog.ends.len().min(args.consumers as usize);

    let reading = async {
        let bar = progress::bar("read", Some(backlog.records));
        let tasks = clients.try_run(consumers, |number, client| {
            let own = backlog.ends.iter().skip(number).step_by(consumers);
            let task = ConsumerTask {
                client,
                topic: topic.name.clone(),
                ends: own.map(|(&index, &end)| (index, end)).collect(),
                clock: clients.env.clock.clone(),
                bar: bar.clone(),
            };
            task.read().boxed()
        });
        let tallies = tasks.await;

        bar.finish_and_clear();
        tallies.map(Tally::total)
    };
    Measurement::of(clients, reading).await
}

/// The records of a topic at the start of the measurement.
struct Backlog {
    /// The end offsets of the partitions that are not empty.
    ends: BTreeMap<PartitionIndex, Offset>,
    records: u64,
}

impl Backlog {
    async fn find(connection: &Connection, topic: &str) -> Result<Self, Error> {
        let starts = find_offsets(connection, topic, LogPosition::Start).await?;
        let mut ends = find_offsets(connection, topic, LogPosition::End).await?;

        let length = |index: &PartitionIndex, end: Offset| {
            let start = starts.get(index).copied().unwrap_or(Offset::ZERO);
            u64::try_from(end - start).unwrap_or(0)
        };
        ends.retain(|index, end| length(index, *end) > 0);
        let records = ends.iter().map(|(index, &end)| length(index, end)).sum();

        Ok(Self { ends, records })
    }
}

/// One consumer at full speed.
struct ConsumerTask {
    client: Client,
    topic: String,
    /// The end offsets of its unfinished partitions.
    ends: BTreeMap<PartitionIndex, Offset>,
    clock: Arc<dyn Clock>,
    bar: ProgressBar,
}

impl ConsumerTask {
    /// Reads its partitions to their ends. A record's latency is the time that the consumer waited for it.
    async fn read(mut self) -> Result<Tally, Error> {
        let mut builder = self.client.reader();
        for index in self.ends.keys() {
            builder = builder.assign(self.topic.as_str(), index.0, Start::Start);
        }
        let mut reader = builder.build().await?;

        let mut tally = Tally::new();
        let mut asked = self.clock.now();
        while !self.ends.is_empty() {
            // Prefetched records arrive without a yield, but the consumer's fetcher needs this thread too.
            tokio::task::coop::consume_budget().await;
            let Some(message) = reader.next().await else {
                break;
            };
            let message = message?;

            let now = self.clock.now();
            let size_bytes = message.value.as_ref().map_or(0, |value| value.len() as u64);
            tally.add(size_bytes, now.saturating_sub(asked));
            tally.show_progress(&self.bar);
            asked = now;

            let end = self.ends.get(&message.partition);
            if end.is_some_and(|end| message.offset + 1 >= *end) {
                self.ends.remove(&message.partition);
            }
        }
        Ok(tally)
    }
}
