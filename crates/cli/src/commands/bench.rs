//! `floe bench`: measures the journal alone, or a running cluster through the client.

mod consume;
mod failover;
mod journal;
mod latency;
mod produce;
mod report;
mod shell;
mod tally;
mod topic;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use tokio_util::sync::CancellationToken;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::process::Signals;
use crate::server::config::value::{parse_bytes, parse_duration};
use crate::ui::failure::CommandError;

/// Subcommands of `floe bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// The journal of one node alone, without a cluster
    Journal(JournalArgs),
    /// Throughput of producing
    Produce(ProduceArgs),
    /// Throughput of reading what is there
    Consume(ConsumeArgs),
    /// Time to the acknowledgement at a fixed rate
    Latency(LatencyArgs),
    /// Time without service while a command breaks something
    Failover(FailoverArgs),
}

/// Arguments of `floe bench journal`.
#[derive(Args, Debug)]
pub(crate) struct JournalArgs {
    /// Raft groups that append side by side
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) groups: u32,
    /// How long to append
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) duration: Duration,
    /// Bytes of each batch
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) batch_size: u64,
    /// Appends that wait for their sync at a time [default: one for each group]
    #[arg(long, value_name = "N")]
    pub(crate) in_flight: Option<u32>,
    /// Where to write [default: a new directory below the working directory, removed afterwards]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Which topic a benchmark uses.
#[derive(Args, Clone, Debug)]
pub(crate) struct TopicArgs {
    /// The topic; made when missing, but for `consume` [default: one of its own, deleted afterwards]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Partitions of the topic when it is made
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) partitions: u32,
    /// Copies of each partition when it is made [default: 3, or the number of nodes]
    #[arg(long, value_name = "N")]
    pub(crate) replication: Option<u32>,
    /// Do not delete the topic afterwards
    #[arg(long)]
    pub(crate) keep: bool,
}

/// Arguments of `floe bench produce`.
#[derive(Args, Debug)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// Records to write, spread over all partitions
    #[arg(long, default_value_t = 100_000, value_name = "N")]
    pub(crate) records: u64,
    /// Bytes of each value
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) record_size: u64,
    /// Producers side by side
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) producers: u32,
    /// Bytes of one producer that may wait for their acknowledgement
    #[arg(long, default_value = "4 MiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) in_flight: u64,
    /// How long a batch waits for company
    #[arg(long, default_value = "5ms", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) linger: Duration,
    /// Largest batch
    #[arg(long, default_value = "64 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) batch_size: u64,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none", value_parser = crate::commands::produce::parse_compression,
        value_name = "CODEC")]
    pub(crate) compression: floe_client::Compression,
    /// When a record counts as written
    #[arg(long, value_enum, default_value_t = crate::commands::produce::AcksChoice::Quorum)]
    pub(crate) acks: crate::commands::produce::AcksChoice,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Arguments of `floe bench consume`.
#[derive(Args, Debug)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// Records to write first, not measured, when the topic is a new one
    #[arg(long, default_value_t = 100_000, value_name = "N")]
    pub(crate) records: u64,
    /// Bytes of each value written first
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) record_size: u64,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Arguments of `floe bench latency`.
#[derive(Args, Debug)]
pub(crate) struct LatencyArgs {
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// Records per second, over all partitions
    #[arg(long, default_value_t = 1000, value_name = "N")]
    pub(crate) rate: u64,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) duration: Duration,
    /// Measure for as long as this shell command runs, such as 'floe node drain 4'
    #[arg(long, value_name = "CMD", conflicts_with = "duration")]
    pub(crate) exec: Option<String>,
    /// Bytes of each value
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) record_size: u64,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Arguments of `floe bench failover`.
#[derive(Args, Debug)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// What breaks something, as a shell command
    #[arg(long, value_name = "CMD")]
    pub(crate) exec: String,
    /// Steady producing before the command
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) before: Duration,
    /// Longest wait for all partitions after the command
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) after: Duration,
    /// Time between two records of one partition [default: 100ms, longer above 100 partitions]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) interval: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Runs `floe bench`. The first signal ends the measurement, and what was made for it is removed; a
/// second one does not wait for that.
pub(crate) async fn run(command: BenchCommand) -> Result<(), CommandError> {
    let mut signals = Signals::install()?;
    let stop = CancellationToken::new();
    let bench = measure(command, &stop);
    tokio::pin!(bench);
    tokio::select! {
        outcome = &mut bench => return outcome,
        () = signals.next() => stop.cancel(),
    }
    tokio::select! {
        outcome = &mut bench => outcome,
        () = signals.next() => {
            Err(interrupted().at("its topic or directory may be left: floe-bench-..."))
        }
    }
}

async fn measure(command: BenchCommand, stop: &CancellationToken) -> Result<(), CommandError> {
    match command {
        BenchCommand::Journal(args) => journal::run(args, stop).await,
        BenchCommand::Produce(args) => produce::run(args, stop).await,
        BenchCommand::Consume(args) => consume::run(args, stop).await,
        BenchCommand::Latency(args) => latency::run(args, stop).await,
        BenchCommand::Failover(args) => failover::run(args, stop).await,
    }
}

async fn connect(args: &ConnectArgs, stop: &CancellationToken) -> Result<Connection, CommandError> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(interrupted()),
        opened = Connection::open(args) => opened,
    }
}

fn interrupted() -> CommandError {
    CommandError::failed("interrupted: there is no result")
}
