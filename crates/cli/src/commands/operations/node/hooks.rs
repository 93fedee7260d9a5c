//! `floe node prestop` and `floe node ready`: the stop hook and the health check of a container.
//!
//! The container image has no shell and no HTTP client, so these commands take the place of `/stopz` and `/readyz`.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use floe_client::{AccessFault, Admin, Error, ErrorKind, NodeId, StopVerdict};
use floe_env::{Env, Net as _, ResolvingNet};
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde_json::json;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::connect::errors::not_connected;

/// The interval between two requests for the turn to stop.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How glibc, musl and macOS describe `EAI_NONAME`. The standard library does not expose the code.
const UNKNOWN_NAME_TEXTS: [&str; 3] = [
    "Name or service not known",
    "Name does not resolve",
    "nodename nor servname provided",
];

/// Arguments of `floe node prestop`.
#[derive(Args, Debug)]
pub(crate) struct PrestopArgs {
    /// How long to wait for the turn to stop
    #[arg(long, value_parser = parse_duration, default_value = "5m", value_name = "TIME")]
    wait: Duration,
    /// Stop waiting once this DNS name does not exist, because the whole cluster is being removed
    #[arg(
        long,
        env = "FLOE_PRESTOP_WHILE_RESOLVES",
        hide_env_values = true,
        value_name = "NAME"
    )]
    while_resolves: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe node ready`.
#[derive(Args, Debug)]
pub(crate) struct ReadyArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe node prestop`.
pub(super) async fn prestop(args: PrestopArgs) -> Result<(), CommandError> {
    let connection = connect_to_one(&args.connect)?;
    let env = floe_process::real_env()?;
    let turn = wait_for_turn(&env, &connection, args.wait);

    match args.while_resolves.filter(|name| !name.is_empty()) {
        None => turn.await?,
        Some(name) => tokio::select! {
            outcome = turn => outcome?,
            () = wait_until_unknown(&env, &name) => {
                say(format_args!("the node may stop now, because {name} does not exist"));
            }
        },
    }
    args.output.json_only(&json!({ "may_stop": true }))
}

/// Waits until DNS denies that `name` exists. A DNS server that fails or does not respond denies nothing.
async fn wait_until_unknown(env: &Env, name: &str) {
    let address = format!("{name}:0");
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;

        // A resolver that has found the name before would keep returning that result.
        let resolver = ResolvingNet::system(Arc::clone(&env.net));
        if let Err(error) = resolver.resolve(&address).await {
            let cause = error.to_string();
            if UNKNOWN_NAME_TEXTS.iter().any(|text| cause.contains(text)) {
                return;
            }
        }
    }
}

async fn wait_for_turn(
    env: &Env,
    connection: &Connection,
    wait: Duration,
) -> Result<(), CommandError> {
    let admin = connection.admin();
    let clock = &env.clock;
    let deadline = clock.now().saturating_add(wait);

    let mut reported = String::new();
    loop {
        let obstacle = match take_turn(&admin, &connection.server).await {
            Ok(verdict) if verdict.is_yes() => {
                say("the node may stop now");
                return Ok(());
            }
            Ok(verdict) => obstacles(&verdict),
            Err(error) if is_temporary(&error) => error.to_string(),
            Err(error) => {
                let shown = not_connected(&error, &connection.server);
                return Err(match NeededAcls::to_stop().advice(&error) {
                    Some(advice) => shown.next(advice),
                    None => shown,
                });
            }
        };
        if clock.now() >= deadline {
            let what = format!("the node may not stop yet: {obstacle}");
            return Err(CommandError::new(ExitStatus::Unavailable, what)
                .at("stopping it now can make partitions unavailable; --wait sets how long to wait")
                .next(connection.see_status()));
        }
        if obstacle != reported {
            say(format_args!("waiting: {obstacle}"));
            reported = obstacle;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs `floe node ready`.
pub(super) async fn ready(args: ReadyArgs) -> Result<(), CommandError> {
    let mut connection = connect_to_one(&args.connect)?;
    let mut reasons = connection.admin().readiness(&connection.server).await;

    // A node that starts accepts connections just before it replaces the `local.key` of its previous run.
    let fault = reasons.as_ref().err().and_then(Error::access);
    if args.connect.local.is_some() && fault == Some(AccessFault::LoginFailed) {
        tokio::time::sleep(POLL_INTERVAL).await;
        connection = connect_to_one(&args.connect)?;
        reasons = connection.admin().readiness(&connection.server).await;
    }

    let reasons = reasons.map_err(|error| not_connected(&error, &connection.server))?;
    if reasons.is_empty() {
        say("the node is ready");
        return args.output.json_only(&json!({ "ready": true }));
    }
    let what = format!("the node is not ready: {}", reasons.join("; "));
    Err(CommandError::new(ExitStatus::Unavailable, what).next(connection.see_status()))
}

/// Does not request the cluster's metadata, which a node refuses while its disk hangs or its cluster has not formed.
fn connect_to_one(args: &ConnectArgs) -> Result<Connection, CommandError> {
    let unconnected = Connection::prepare(args)?;
    if unconnected.server.contains(',') {
        let what = format!(
            "this command asks one node, but '{}' is a list",
            unconnected.server
        );
        return Err(
            CommandError::usage(what).next("select the node:  --local DIR  or  --server HOST:PORT")
        );
    }
    Connection::lazy(args, unconnected)
}

/// Claims the turn only when it is available, because every claim is written to the audit log.
async fn take_turn(admin: &Admin, addr: &str) -> Result<StopVerdict, Error> {
    let verdict = admin.may_stop(addr).await?;
    match verdict.is_yes() {
        true => admin.take_stop_turn(addr).await,
        false => Ok(verdict),
    }
}

/// Whether the node still runs and may answer later, for example after the election of a controller.
fn is_temporary(error: &Error) -> bool {
    error.is_retriable() && (error.code().is_some() || error.kind() == ErrorKind::TimedOut)
}

/// Describes why a verdict is negative.
fn obstacles(verdict: &StopVerdict) -> String {
    let turn = verdict.turn_of.iter();
    let mut parts: Vec<String> = turn
        .map(|node| format!("it is the turn of node {node}"))
        .collect();
    let behind = |node: &NodeId| format!("node {node} is unreachable or lagging");
    parts.extend(verdict.behind.iter().map(behind));
    if verdict.without_leader > 0 {
        parts.push(format!(
            "partitions without a leader: {}",
            verdict.without_leader
        ));
    }
    let unasked = |node: &NodeId| format!("node {node} did not report its lag");
    parts.extend(verdict.unasked.iter().map(unasked));
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_negative_verdict_is_named() {
        let verdict = StopVerdict {
            turn_of: Some(NodeId(1)),
            behind: vec![NodeId(2)],
            without_leader: 7,
            unasked: vec![NodeId(3)],
        };
        assert_eq!(
            obstacles(&verdict),
            "it is the turn of node 1; node 2 is unreachable or lagging; \
             partitions without a leader: 7; node 3 did not report its lag"
        );
    }
}
