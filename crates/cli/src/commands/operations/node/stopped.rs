//! `floe node stopped`: waits until nodes no longer accept connections.
//!
//! The Helm chart runs it before an installation, so that new nodes do not join the remains of an uninstalled cluster.
//! It sends no request, so it needs no credentials, and works with nodes of every release.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use floe_env::Env;
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde_json::json;

use crate::arguments::OutputArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Nothing answers at the address of a deleted pod. This time allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `floe node stopped`.
#[derive(Args, Debug)]
pub(crate) struct StoppedArgs {
    /// IP address and port of each node
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<SocketAddr>,
    /// How long to wait for the nodes to stop
    #[arg(long, value_parser = parse_duration, default_value = "0s", value_name = "TIME")]
    wait: Duration,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe node stopped`.
pub(super) async fn run(args: StoppedArgs) -> Result<(), CommandError> {
    let env = floe_process::real_env()?;
    let deadline = env.clock.now().saturating_add(args.wait);

    let nodes = args
        .addresses
        .iter()
        .map(|address| wait_for(&env, address.to_string(), deadline));
    futures::future::try_join_all(nodes).await?;
    args.output.json_only(&json!({ "stopped": args.addresses }))
}

async fn wait_for(env: &Env, address: String, deadline: Duration) -> Result<(), CommandError> {
    while is_listening(env, &address).await {
        if env.clock.now() >= deadline {
            let what = format!("{address} still accepts connections");
            return Err(CommandError::new(ExitStatus::Unavailable, what)
                .next("stop that node; --wait sets how long to wait"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    say(format_args!("{address} accepts no connections"));
    Ok(())
}

async fn is_listening(env: &Env, address: &str) -> bool {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, env.net.connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}
