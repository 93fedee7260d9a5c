//! The `floe` command. It is the only binary, and the only crate that prints results.
//!
//! Invariants:
//! - Stdout carries only data. With `-o json` that is one document, or one per line for `produce`,
//!   `consume`, `get`, `watch` and `queue dead`. All messages go to stderr.
//! - Every failure becomes a [`CommandError`], which determines the exit code.
//! - If stdout is closed, a command that only prints exits successfully. Any other command continues.

mod arguments;
mod commands;
mod connect;
mod file_owner;
mod help;
mod reference;
mod schemas;
mod ui;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::serve;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

use crate::arguments::OutputForm;
use crate::commands::operations::{cluster, doctor, log, node};
use crate::commands::security::{access, acl, cert, quota, user};
use crate::commands::{
    Cli, Command, bench, chaos, completions, config, consume, demo, dev, group, latest, produce,
    topic, transaction, version,
};

/// With the system allocator, fragmentation would keep the memory of deleted Raft groups resident (ADR 20).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the command that the process's arguments name.
pub fn main() -> ExitCode {
    let words = arguments::without_repeated_name(std::env::args_os());
    let tree = help::command_tree();
    let words = arguments::leading::moved_behind_command(&words, &tree);
    let matches = tree.get_matches_from(words);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    let exit_code = match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(text) = error.message() {
                say(text);
            }
            error.exit_code()
        }
    };

    floe_process::stderr::flush();
    exit_code
}

fn run(cli: Cli) -> Result<(), CommandError> {
    let _signal_runtime = floe_process::exit_on_signals_if_first()?;
    floe_process::check_platform_variable()?;

    if cli.version {
        return version::print(OutputForm::Table);
    }
    let Some(command) = cli.command else {
        return commands::print_help();
    };

    match command {
        Command::Completions(args) => completions::run(&args, commands::tree()),
        Command::Cert(command) => cert::run(&command),
        Command::Config(command) => config::run(command),
        Command::Profile(command) => commands::profile::run(command),
        Command::Reference(command) => reference::run(&command, help::command_tree()),
        Command::SchemaParser => floe_server::schemas::parser::serve(),
        Command::Version(args) => version::print(args.output.output),
        Command::Serve(args) => {
            let settings = floe_server::config::load(&args.settings)?;
            let threads = serve::worker_threads(&settings);
            block_on(Some(threads), serve::run(args, settings).boxed_local())
        }
        Command::Dev(args) => block_on(args.threads(), dev::run(args).boxed_local()),
        other => block_on(None, run_async(other).boxed_local()),
    }
}

/// Runs a command on a new runtime, which has Tokio's default number of workers unless `threads` is given.
///
/// The future's type is erased. Otherwise all commands are compiled again for each place where Tokio can poll it.
fn block_on(
    threads: Option<usize>,
    command: LocalBoxFuture<'_, Result<(), CommandError>>,
) -> Result<(), CommandError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(threads) = threads {
        builder.worker_threads(threads);
    }
    let runtime = builder.enable_all().build().map_err(|error| {
        CommandError::failed(format!("cannot start the async runtime: {error}"))
    })?;

    let outcome = runtime.block_on(command);

    // Do not wait for a blocking read of stdin, which would keep the process alive.
    runtime.shutdown_background();
    outcome
}

async fn run_async(command: Command) -> Result<(), CommandError> {
    match command {
        Command::Demo(args) => demo::run(args).await,
        Command::Topic(command) => topic::run(command).await,
        Command::Produce(args) => produce::run(args).await,
        Command::Consume(args) => consume::run(args).await,
        Command::Get(args) => latest::get(args).await,
        Command::Watch(args) => latest::watch(args).await,
        Command::Query(args) => Box::pin(commands::query::run(args)).await,
        Command::Lake(command) => Box::pin(commands::lake::run(command)).await,
        Command::Group(command) => group::run(command).await,
        Command::Queue(command) => commands::queue::run(command).await,
        Command::Schema(command) => Box::pin(commands::schema::run(command)).await,
        Command::Apply(args) => Box::pin(commands::apply::run(args)).await,
        Command::Export(args) => Box::pin(commands::apply::export::run(args)).await,
        Command::Apps(command) => Box::pin(commands::apps::run(command)).await,
        Command::Transaction(command) => transaction::run(command).await,
        Command::Cluster(command) => cluster::run(command).await,
        Command::Doctor(args) => doctor::run(args).await,
        Command::HealthCheck => commands::health_check::run().await,
        Command::Node(command) => node::run(command).await,
        Command::User(command) => user::run(command).await,
        Command::Acl(command) => acl::run(command).await,
        Command::Access(command) => access::run(command).await,
        Command::Quota(command) => quota::run(command).await,
        Command::Bench(command) => bench::run(command).await,
        Command::Chaos(args) => chaos::run(args).await,
        Command::Log(command) => log::run(command).await,
        Command::Mirror(command) => Box::pin(commands::operations::mirror::run(command)).await,
        Command::Remote(command) => commands::operations::remote::run(command).await,
        Command::Restore(args) => commands::operations::restore::run(args).await,
        Command::Cert(_)
        | Command::Completions(_)
        | Command::Config(_)
        | Command::Dev(_)
        | Command::Profile(_)
        | Command::Reference(_)
        | Command::SchemaParser
        | Command::Serve(_)
        | Command::Version(_) => {
            unreachable!("handled by `run`")
        }
    }
}
