//! `floe bench`: measures either the journal alone, or a running cluster through the
//! client library.

mod client_cost;
mod clients;
mod consume;
mod failover;
mod get;
mod journal;
mod latency;
mod node_costs;
mod produce;
mod report;
mod shell;
mod tally;
mod topic;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use floe_model::units::{parse_bytes, parse_duration};
use floe_process::Signals;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use tokio_util::sync::CancellationToken;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;

/// Subcommands of `floe bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure the write-ahead journal on the local disk, without a cluster
    Journal(JournalArgs),
    /// Measure produce throughput
    Produce(ProduceArgs),
    /// Measure consume throughput
    Consume(ConsumeArgs),
    /// Measure produce latency at a fixed rate
    Latency(LatencyArgs),
    /// Measure the latency of reading the newest record of random keys
    Get(get::GetArgs),
    /// Measure how long partitions are unavailable after a command causes a failure
    Failover(FailoverArgs),
}

/// Arguments of `floe bench journal`.
#[derive(Args, Debug)]
pub(crate) struct JournalArgs {
    /// Number of Raft groups that append concurrently
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) groups: u32,
    /// How long to append
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) duration: Duration,
    /// Size of each batch
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) batch_size: u64,
    /// Maximum number of appends that wait for a sync at the same time [default: one per group]
    #[arg(long, value_name = "N")]
    pub(crate) in_flight: Option<u32>,
    /// Directory to write to [default: a temporary directory in the working directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Which topic a benchmark uses.
#[derive(Args, Clone, Debug)]
pub(crate) struct TopicArgs {
    /// Topic to use. It is created if it does not exist, except by `consume` [default: a temporary topic]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Number of partitions, if the topic is created
    #[arg(short = 'p', long, default_value_t = 1, value_name = "N")]
    pub(crate) partitions: u32,
    /// Replication factor, if the topic is created [default: 3, or the number of nodes if that is smaller]
    #[arg(
        short = 'r',
        long,
        visible_alias = "replication-factor",
        value_name = "N"
    )]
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
    /// Number of records to write, spread over all partitions
    #[arg(long, default_value_t = 100_000, value_name = "N")]
    pub(crate) records: u64,
    /// Write for this long, instead of a number of records
    #[arg(long, value_parser = parse_duration, value_name = "TIME", conflicts_with = "records")]
    pub(crate) duration: Option<Duration>,
    /// Size of each record value
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) record_size: u64,
    /// Number of concurrent producers. Each has its own connections, and uses at most one core
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) producers: u32,
    /// Number of consecutive records that a producer sends to one partition. A larger number fills the batches
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) sticky: u64,
    /// Maximum unacknowledged bytes per producer
    #[arg(long, default_value = "4 MiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) in_flight: u64,
    /// How long a batch waits for more records before it is sent
    #[arg(long, default_value = "5ms", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) linger: Duration,
    /// Maximum batch size
    #[arg(long, default_value = "64 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) batch_size: u64,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none", value_parser = crate::commands::produce::parse_compression,
        value_name = "CODEC")]
    pub(crate) compression: floe_client::Compression,
    /// Acknowledgement level
    #[arg(long, value_enum, default_value_t = crate::commands::produce::AcksChoice::Quorum,
        allow_negative_numbers = true)]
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
    /// Number of records to write to a temporary topic before the measurement
    #[arg(long, default_value_t = 100_000, value_name = "N")]
    pub(crate) records: u64,
    /// Size of each record value that is written before the measurement
    #[arg(long, default_value = "1 KiB", value_parser = parse_bytes, value_name = "SIZE")]
    pub(crate) record_size: u64,
    /// Number of concurrent consumers, which share the partitions
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) consumers: u32,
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
    /// Records per second, summed over all partitions
    #[arg(long, default_value_t = 1000, value_name = "N")]
    pub(crate) rate: u64,
    /// Number of concurrent producers, which share the rate
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) producers: u32,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) duration: Duration,
    /// Measure for as long as this shell command runs, such as 'floe node drain 4'
    #[arg(long, value_name = "CMD", conflicts_with = "duration")]
    pub(crate) exec: Option<String>,
    /// Size of each record value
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
    /// Shell command that causes the failure
    #[arg(long, value_name = "CMD")]
    pub(crate) exec: String,
    /// How long to produce before the command runs
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) before: Duration,
    /// How long to wait for all partitions to recover after the command
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "TIME")]
    pub(crate) after: Duration,
    /// Interval between the records of one partition [default: 100ms; longer above 100 partitions]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) interval: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Runs `floe bench`. The first signal stops the measurement and removes the temporary topic or directory. A
/// second signal exits without waiting for the cleanup.
pub(crate) async fn run(command: BenchCommand) -> Result<(), CommandError> {
    if floe_server::version::is_experiment() {
        say(
            "note: this is an experiment build, which is slower than a release; do not publish its figures",
        );
    }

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
            Err(interrupted().at("a temporary topic or directory named floe-bench-... may remain"))
        }
    }
}

async fn measure(command: BenchCommand, stop: &CancellationToken) -> Result<(), CommandError> {
    match command {
        BenchCommand::Journal(args) => journal::run(args, stop).await,
        BenchCommand::Produce(args) => produce::run(args, stop).await,
        BenchCommand::Consume(args) => consume::run(args, stop).await,
        BenchCommand::Latency(args) => latency::run(args, stop).await,
        BenchCommand::Get(args) => get::run(args, stop).await,
        BenchCommand::Failover(args) => failover::run(args, stop).await,
    }
}

async fn connect(args: &ConnectArgs, stop: &CancellationToken) -> Result<Connection, CommandError> {
    unless_stopped(stop, Connection::open(args)).await
}

async fn unless_stopped<T>(
    stop: &CancellationToken,
    work: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(interrupted()),
        outcome = work => outcome,
    }
}

fn interrupted() -> CommandError {
    CommandError::failed("the benchmark was interrupted before it had a result")
}
