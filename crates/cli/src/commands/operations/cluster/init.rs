//! `floe cluster init`: creates a cluster whose nodes have `cluster.bootstrap = "manual"`.

use std::time::Duration;

use clap::Args;
use floe_client::{AccessFault, Error, InitOutcome};
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::connect::errors::not_connected;
use crate::ui::output::Stdout;

/// The interval between attempts.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `floe cluster init`.
#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Succeed if a node already belongs to a cluster
    #[arg(long)]
    if_not_exists: bool,
    /// How long to keep trying while a node is not running yet
    #[arg(long, value_parser = parse_duration, default_value = "0s", value_name = "TIME")]
    wait: Duration,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct InitDocument {
    created: bool,
    /// `None` if the cluster already existed.
    cluster_id: Option<String>,
}

fn print(output: OutputArgs, cluster_id: Option<String>) -> Result<(), CommandError> {
    let mut out = Stdout::new();
    if output.output == OutputForm::Json {
        let created = cluster_id.is_some();
        out.json(&InitDocument {
            created,
            cluster_id,
        })?;
    }
    out.flush()
}

/// Runs `floe cluster init`.
pub(super) async fn init(args: InitArgs) -> Result<(), CommandError> {
    let connection = Connection::lazy(&args.connect, Connection::prepare(&args.connect)?)?;
    let clock = floe_process::real_env()?.clock;
    let deadline = clock.now().saturating_add(args.wait);
    let mut reported = String::new();
    loop {
        let (what, failure) = match ask(&connection).await {
            Ok(InitOutcome::Created { cluster_id }) => {
                say(format_args!("created the cluster {cluster_id}"));
                return print(args.output, Some(cluster_id.to_string()));
            }
            Ok(InitOutcome::Exists { member }) => {
                let what =
                    format!("node {member} already belongs to a cluster, so nothing was created");
                if !args.if_not_exists {
                    return Err(CommandError::failed(what)
                        .at("empty nodes join that cluster by themselves")
                        .next(connection.see_status()));
                }
                say(what);
                return print(args.output, None);
            }
            Ok(InitOutcome::SeedUnavailable { seed, address, why }) => {
                let what = format!("seed node {seed} at {address} does not respond: {why}");
                let failure = CommandError::new(ExitStatus::Unavailable, what.clone())
                    .at("nothing was created, because that node may belong to an existing cluster")
                    .next("start every node in cluster.seeds, and run this command again; --wait waits for them");
                (what, failure)
            }
            Ok(other) => return Err(CommandError::failed(format!("unexpected reply: {other:?}"))),
            Err(error) if error.is_retriable() => (error.to_string(), explain(&error, &connection)),
            Err(error) => return Err(explain(&error, &connection)),
        };
        if clock.now() >= deadline {
            return Err(failure);
        }
        if what != reported {
            say(format_args!("waiting: {what}"));
            reported = what;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the listed nodes in turn, until one answers.
async fn ask(connection: &Connection) -> Result<InitOutcome, Error> {
    let (admin, mut rest) = (connection.working_admin(), connection.server.as_str());
    while let Some((addr, others)) = rest.split_once(',') {
        match admin.init_cluster(addr.trim()).await {
            Err(error) if error.is_retriable() => rest = others,
            outcome => return outcome,
        }
    }
    admin.init_cluster(rest.trim()).await
}

fn explain(error: &Error, connection: &Connection) -> CommandError {
    let shown = not_connected(error, &connection.server);
    let closed = "on a node with access.closed:  floe cluster init --local DIR,  or pass a seed's certificate:  --ca FILE --cert FILE";
    match error.access() {
        Some(AccessFault::Denied) => shown.next(closed),
        None if error.is_retriable() => shown.next(format!(
            "check that the node is running, and run this command again; {closed}"
        )),
        _ => shown,
    }
}
