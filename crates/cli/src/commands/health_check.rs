//! `floe health-check`: the health check of the container image.
//!
//! An image has one check for every command that it can run, so this one reads the container's command line. It runs
//! `floe node ready` for the node that this line starts, whatever its directory and ports are, or `floe apps ready`.
//!
//! Invariants:
//! - A container that runs no known node, such as a consumer, is healthy.
//! - The exit code is 0 or 1, because Docker defines no other.

use std::path::Path;

use clap::Parser as _;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_server::config::{keys, load};

use super::apps::{self, AppsCommand};
use super::operations::node;
use super::{Cli, Command};
use crate::arguments::without_repeated_name;

/// Runs `floe health-check`.
pub(crate) async fn run() -> Result<(), CommandError> {
    let Err(error) = check().await else {
        return Ok(());
    };

    if let Some(message) = error.message() {
        say(message);
    }
    Err(CommandError::silent(ExitStatus::Failed as i32))
}

async fn check() -> Result<(), CommandError> {
    let node_flag = match container_command()? {
        Some(Command::Serve(args)) => Some(format!(
            "--local={}",
            load(&args.settings)?.text(&keys::DATA_DIR)
        )),
        Some(Command::Dev(args)) => args.first_server().map(|addr| format!("--server={addr}")),
        Some(Command::Apps(AppsCommand::Serve(args))) => {
            return apps::check_ready(&args.settings).await;
        }
        _ => None,
    };

    let Some(node_flag) = node_flag else {
        say("this container runs no node that can be checked");
        return Ok(());
    };

    let ready = Cli::try_parse_from(["floe", "node", "ready", "--timeout=3s", &node_flag]);
    match ready
        .map_err(|error| CommandError::failed(error.to_string()))?
        .command
    {
        Some(Command::Node(command)) => Box::pin(node::run(command)).await,
        other => unreachable!("'floe node ready' was parsed as {other:?}"),
    }
}

fn container_command() -> Result<Option<Command>, CommandError> {
    let arguments = floe_env::process_arguments(1).map_err(|error| {
        CommandError::failed(format!("cannot read the container's command: {error}"))
    })?;

    // With `docker run --init`, the command follows the arguments of the init process.
    let own = arguments
        .into_iter()
        .skip_while(|word| !Path::new(word).ends_with("floe"));
    let parsed = Cli::try_parse_from(without_repeated_name(own));
    Ok(parsed.ok().and_then(|cli| cli.command))
}
