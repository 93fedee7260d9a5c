//! `floe bench get`: fills a topic that has a key index, and measures reads of random keys.
//!
//! Each reader sends its next request when the previous one has been answered.

use std::time::Duration;

use clap::Args;
use floe_client::{Client, Error, Record, Table};
use floe_env::Env;
use floe_model::units::{parse_bytes, parse_duration};
use floe_process::failure::CommandError;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::TopicArgs;
use super::clients::Clients;
use super::produce::as_usize;
use super::report::Measurement;
use super::tally::Tally;
use super::topic::{BenchTopic, Values};
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::ui::progress;

/// How long the index may take to catch up with the records that were written.
const INDEXING_TIMEOUT: Duration = Duration::from_secs(600);

/// Arguments of `floe bench get`.
#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    topic: TopicArgs,
    /// Number of distinct keys, of 16 bytes each
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of each record value
    #[arg(long, default_value = "150 B", value_parser = parse_bytes, value_name = "SIZE")]
    record_size: u64,
    /// Read the keys that an earlier run wrote to --topic, instead of enabling its key index and writing them
    #[arg(long, requires = "topic")]
    no_fill: bool,
    /// Number of concurrent readers
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    readers: u32,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    duration: Duration,
    /// Measure reads that do not confirm the leader with a majority
    #[arg(long)]
    committed: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The key with this number. Consecutive numbers give unrelated keys, as real identifiers do.
fn key_of(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Runs `floe bench get`.
pub(super) async fn run(args: GetArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    let clients = Box::pin(Clients::connect(&args.connect, args.readers, stop)).await?;
    let connection = &clients.connection;
    let topic = match args.no_fill {
        true => BenchTopic::to_read(connection, &args.topic, &clients.env).await?,
        false => BenchTopic::prepare(connection, &args.topic, &clients.env).await?,
    };

    let measuring = Box::pin(async {
        let prepared = Box::pin(prepare(connection, &topic.name, &args, &clients.env)).await;
        prepared.map_err(|error| connection.explain(&error))?;

        let opening = clients.try_run(clients.threads(), |_, client| {
            open(client, topic.name.clone(), args.committed).boxed()
        });
        let tables = opening.await?;
        Measurement::of(&clients, read_all(&clients, &tables, &args)).await
    });
    let measured = topic.during(connection, stop, measuring).await?;
    measured.finish(args.output.output, connection, "--readers")
}

/// Enables the key index and writes the keys, unless an earlier run has done so.
async fn prepare(
    connection: &Connection,
    topic: &str,
    args: &GetArgs,
    env: &Env,
) -> Result<(), Error> {
    if !args.no_fill {
        let request = connection.working_admin().alter_topic(topic);
        request.config("key.index.enable", "true").send().await?;
        let producer = connection.client.producer(topic).build().await?;
        let mut values = Values::new(&env.rng, as_usize(args.record_size));
        let bar = progress::bar("written", Some(args.keys));
        for number in 0..args.keys {
            // `flush` reports failed deliveries.
            drop(
                producer
                    .enqueue(Record::new(values.take()).key(key_of(number)))
                    .await?,
            );
            bar.inc(1);
        }
        producer.flush().await?;
        bar.finish_and_clear();
    }
    Ok(())
}

/// Returns the table once the indexes of all partitions have caught up.
async fn open(client: Client, topic: String, is_committed: bool) -> Result<Table, Error> {
    let table = client.table(topic).await?;
    // A key that does not exist is looked for in every partition.
    table.clone().timeout(INDEXING_TIMEOUT).get("").await?;
    Ok(if is_committed {
        table.committed()
    } else {
        table
    })
}

/// Runs all readers for the duration of the benchmark. `tables` has the table of each thread.
async fn read_all(
    clients: &Clients,
    tables: &[Table],
    args: &GetArgs,
) -> Result<Tally, CommandError> {
    let until = clients.env.clock.now() + args.duration;
    let reading = clients.run(args.readers as usize, |number, _| {
        let table = tables[number % tables.len()].clone();
        read(clients.env.clone(), table, args.keys, until).boxed()
    });

    let tallies: Result<Vec<Tally>, CommandError> = reading.await?.into_iter().collect();
    tallies.map(Tally::total)
}

async fn read(env: Env, table: Table, keys: u64, until: Duration) -> Result<Tally, CommandError> {
    let mut tally = Tally::new();
    while env.clock.now() < until {
        let (key, began) = (key_of(env.rng.below(keys)), env.clock.now());
        match table.get(&key).await {
            Ok(Some(message)) => {
                let size_bytes = message.value.map_or(0, |value| value.len() as u64);
                tally.add(size_bytes, env.clock.now().saturating_sub(began));
            }
            Ok(None) => {
                let failure =
                    CommandError::failed(format!("the topic has no value for key '{key}'"));
                return Err(
                    failure.at("with --no-fill, --keys must not exceed that of the earlier run")
                );
            }
            Err(error) => tally.fail(error),
        }
    }
    Ok(tally)
}
