//! `floe doctor`: lists the cluster's problems by severity, each with advice.

mod advertised;
mod bundle;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use floe_admin::cluster::RollbackDocument;
use floe_admin::gaps::{Gaps, Subject};
use floe_admin::health::{ClientAdvice, Diagnosis};
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::typeable;
use floe_process::real_env;
use floe_process::stderr::say;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::{Connection, Unconnected};
use crate::ui::output::Stdout;

/// How long `floe doctor` tries to connect to a cluster before it asks the nodes why they serve no metadata.
const METADATA_PATIENCE: Duration = Duration::from_secs(1);

/// Explains why the other nodes refuse a command that runs with `--local`.
pub(super) const LOCAL_ADVICE: &str = "only its own node accepts --local; to check all nodes, omit it, and pass --user if the cluster is closed";

/// Arguments of `floe doctor`.
#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Report a live consumer as stuck if it has not committed past a record for this long
    #[arg(long, default_value = "1m", value_parser = parse_duration, value_name = "TIME")]
    stuck_after: Duration,
    /// Instead of the report, write a support bundle to this JSON file, or to stdout for -. It has the versions,
    /// settings, findings, metrics and recent log lines of all reachable nodes, and the layout of the topics, but no
    /// records or secrets. The exit code is 5 if something could not be collected
    #[arg(long, value_name = "FILE", conflicts_with = "stuck_after")]
    bundle: Option<PathBuf>,
}

/// The JSON document of `floe doctor`.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    diagnosis: Diagnosis,
    #[serde(flatten)]
    clients: ClientAdvice,
    rollback: Option<RollbackDocument>,
    #[serde(skip)]
    gaps: Gaps,
    #[serde(skip)]
    address_notes: Vec<String>,
}

impl Report {
    fn without_metadata(diagnosis: Diagnosis) -> Self {
        let mut gaps = Gaps::default();
        gaps.add(
            Subject::Controller,
            "no metadata is available, so only the given nodes were checked",
        );

        Self {
            diagnosis,
            clients: ClientAdvice::default(),
            rollback: None,
            gaps,
            address_notes: Vec::new(),
        }
    }
}

/// Runs `floe doctor`.
pub(crate) async fn run(args: DoctorArgs) -> Result<(), CommandError> {
    if let Some(path) = &args.bundle {
        return Box::pin(bundle::run(&args, path)).await;
    }

    let unconnected = Connection::prepare(&args.connect)?;
    let report = tokio::select! {
        report = Box::pin(diagnose(&args, unconnected.clone())) => report?,
        Some(diagnosis) = Box::pin(diagnose_without_metadata(unconnected)) => Report::without_metadata(diagnosis),
    };
    let Report {
        diagnosis,
        clients,
        rollback,
        gaps,
        address_notes,
    } = &report;

    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Json => out.json(&gaps.clone().mark(&report))?,
        OutputForm::Table => {
            for line in diagnosis.lines() {
                out.line(&typeable(&line))?;
            }
            for line in clients.lines() {
                out.line(&line)?;
            }
            if let Some(rollback) = rollback.as_ref().filter(|it| it.is_pending()) {
                out.line(&format!("note     {}", rollback.what))?;
            }
        }
    }
    out.flush()?;

    crate::ui::gaps::warn(gaps);
    address_notes.iter().for_each(say);
    if diagnosis.errors == 0
        && diagnosis.unknown.is_empty()
        && !clients.clients_unchecked.is_empty()
    {
        say("not all clients were examined, because a node is busy or runs an older build");
    }
    if args.connect.local.is_some() && !diagnosis.unknown.is_empty() {
        say(LOCAL_ADVICE);
    }
    // The cluster's problems have already been printed, so the returned error has no message and only sets the exit
    // code.
    match (diagnosis.errors, diagnosis.unknown.len()) {
        (0, 0) => Ok(()),
        (0, _) => Err(CommandError::silent(ExitStatus::Partial as i32)),
        _ => Err(CommandError::silent(ExitStatus::Failed as i32)),
    }
}

async fn diagnose(args: &DoctorArgs, unconnected: Unconnected) -> Result<Report, CommandError> {
    let connection = Connection::connect(&args.connect, unconnected, Duration::MAX).await?;
    let cluster = connection.admin().cluster().await;
    let cluster = cluster.map_err(|error| connection.explain(&error))?;
    let (admin, here) = (connection.admin(), connection.here());
    let mut diagnosis = Diagnosis::ask(&admin, &cluster.nodes, &here).await;
    // Orphans can be recognized only if all coordinators respond.
    if diagnosis.unknown.is_empty() && cluster.coordinators.iter().all(Option::is_some) {
        diagnosis.add_orphaned_transactions(&admin, &here).await;
    }
    Box::pin(diagnosis.add_duplicate_keys(&connection.client)).await;
    Box::pin(diagnosis.name_blocked_keys(&connection.client)).await;

    let mut clients = ClientAdvice::ask(&admin, &cluster.nodes, args.stuck_after).await;
    clients.add_topics_without_backup(&admin).await;
    clients.add_plain_listeners(&admin, &cluster.nodes).await;
    let rollback = RollbackDocument::ask(&admin).await;

    let mut gaps = Gaps::of_cluster(&cluster);
    gaps.add_unreachable_nodes(&cluster);
    gaps.add_unchecked_nodes(&diagnosis);
    gaps.add_coordinators(&cluster, &[]);

    let address_notes = advertised::notes(&cluster.nodes, &diagnosis, &real_env()?).await;
    Ok(Report {
        diagnosis,
        clients,
        rollback,
        gaps,
        address_notes,
    })
}

/// After a delay, diagnoses the nodes given on the command line. Returns a diagnosis only if it explains why they serve no
/// metadata.
async fn diagnose_without_metadata(unconnected: Unconnected) -> Option<Diagnosis> {
    tokio::time::sleep(METADATA_PATIENCE).await;
    let diagnosis = unconnected.diagnose_without_metadata().await?;
    if diagnosis.has(&["disk_hangs"]) {
        say("to check the rest of the cluster, pass the address of another node with --server");
    }
    Some(diagnosis)
}
