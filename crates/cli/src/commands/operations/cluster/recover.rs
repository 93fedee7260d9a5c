//! `floe cluster recover`: continues the partitions and coordinators that have lost their majority.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use floe_admin::cluster::{RecoveryDocument, RecoveryRow};
use floe_client::{ClusterInfo, NodeId, RecoverCluster};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use tokio::time::Instant;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::gaps::Report;

const HEADER: [&str; 6] = [
    "PARTITION",
    "FROM",
    "NODE",
    "CONFIRMED",
    "END",
    "LAST WRITE",
];
/// The cluster forgets a finished recovery, and the command that began it may have failed before its report.
const EARLIER_LOSSES: &str = "for the losses of an earlier recovery, search the nodes' logs for 'continuing without the lost replicas'";
/// The interval between two questions whether the recovery has ended.
const POLL: Duration = Duration::from_millis(500);
/// How long the command waits without `--timeout`. The recovery continues afterwards.
const WAIT: Duration = Duration::from_secs(10 * 60);

/// How long a recovered group may be blocked. That is normal for a moment, while its first voter opens its replica.
const BLOCKED_LIMIT: Duration = Duration::from_secs(30);

/// Arguments of `floe cluster recover`.
#[derive(Args, Debug)]
pub(crate) struct RecoverArgs {
    /// Give up the disk of this unreachable node, which must be off and stay off; can be repeated
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<u32>,
    /// Confirm that data that existed only on the lost disks is lost
    #[arg(long)]
    accept_loss: bool,
    /// Do not use the cluster's backups, because its bucket is lost too
    #[arg(long)]
    without_bucket: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl RecoverArgs {
    fn request(&self) -> RecoverCluster {
        let mut request = RecoverCluster::default();
        request.accepts_loss = self.accept_loss;
        request.lost_nodes = self.lost.iter().copied().map(NodeId).collect();
        request.without_bucket = self.without_bucket;
        request
    }

    /// This command, without `--accept-loss`.
    fn command(&self, connection: &Connection) -> String {
        let mut command = "floe cluster recover".to_owned();
        if !self.lost.is_empty() {
            command += &format!(" --lost {}", listed(&self.lost));
        }
        if self.without_bucket {
            command += " --without-bucket";
        }
        command + &connection.here()
    }
}

/// Runs `floe cluster recover`.
pub(super) async fn recover(args: RecoverArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let cluster = connection.cluster().await?;
    let plan = connection
        .working_admin()
        .recover_cluster(&args.request())
        .await;
    let plan = plan.map_err(|error| {
        let is_unknown = args.accept_loss && error.is_outcome_unknown();
        connection.explain(&error).unknown_if(is_unknown)
    })?;

    let document = RecoveryDocument::from(plan);
    print(&cluster, &document, args.output.output)?;
    if document.total == 0 && document.lost_nodes.is_empty() {
        say("no partition or coordinator needs a recovery now");
        say(EARLIER_LOSSES);
        return Ok(());
    }
    explain_losses(&document, args.accept_loss);
    say(EARLIER_LOSSES);

    let command = args.command(&connection);
    let has_decisions = document.total > document.blocked + document.running;
    if !args.accept_loss && (has_decisions || !document.lost_nodes.is_empty()) {
        return Err(CommandError::usage("nothing was changed yet")
            .at("continue only if the lost disks will never be used again")
            .next(format!("to accept the loss:  {command} --accept-loss")));
    }

    if args.accept_loss && document.total > document.blocked {
        await_recovery(&connection, &args, document.blocked).await?;
        advise_clients(&document);
    }
    if document.blocked > 0 {
        return Err(blocked(
            &document,
            &command,
            args.accept_loss && has_decisions,
        ));
    }
    Ok(())
}

fn print(
    cluster: &ClusterInfo,
    document: &RecoveryDocument,
    form: OutputForm,
) -> Result<(), CommandError> {
    let mut report = Report::new(cluster);
    report.gaps.add_unreachable_nodes(cluster);

    report.print(form, document, |out| {
        if document.groups.is_empty() {
            return Ok(());
        }
        out.table(&HEADER, document.groups.iter().map(cells))
    })
}

fn cells(row: &RecoveryRow) -> Vec<String> {
    fn shown(value: Option<impl ToString>) -> String {
        value.map_or_else(|| "-".to_owned(), |value| value.to_string())
    }

    let name = match &row.topic {
        Some(topic) => format!("{topic}/{}", shown(row.partition)),
        None => format!("group coordinator {}", shown(row.coordinator)),
    };
    let blockers = [&row.unreachable_nodes[..], &row.unusable_nodes[..]].concat();
    let node = row
        .node
        .map_or_else(|| listed(&blockers), |node| node.to_string());
    let written_at = row.last_write_at_ms;
    let written_at = written_at.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());

    vec![
        name,
        row.from.to_owned(),
        node,
        shown(row.confirmed_end),
        shown(row.end),
        shown(written_at),
    ]
}

fn explain_losses(document: &RecoveryDocument, is_accepted: bool) {
    let unlisted = document.total.saturating_sub(document.groups.len() as u64);
    if unlisted > 0 {
        say(format_args!("{unlisted} more are not listed"));
    }
    if !document.lost_nodes.is_empty() {
        let verb = if is_accepted { "are" } else { "would be" };
        let nodes = listed(&document.lost_nodes);
        say(format_args!(
            "nodes whose old disks {verb} given up for good: {nodes}"
        ));
    }
    if document.running > 0 {
        say(format_args!(
            "already being recovered: {}",
            document.running
        ));
    }

    if document.groups.iter().any(|row| row.end.is_some()) {
        say(
            "records below CONFIRMED are safe, those up to END are kept but may differ from acknowledged ones, \
             and any later ones are lost",
        );
    }
    if document.groups.iter().any(|row| row.from == "empty") {
        say("nothing has survived of those marked as empty");
    }
    if document.groups.iter().any(is_recovered_coordinator) {
        say("a coordinator loses the offset commits and transactions after its last write");
    }
}

fn is_recovered_coordinator(row: &RecoveryRow) -> bool {
    row.coordinator.is_some() && row.node.is_some()
}

/// Waits until every group can continue, apart from the `blocked` ones that the first plan has left out.
async fn await_recovery(
    connection: &Connection,
    args: &RecoverArgs,
    blocked: u64,
) -> Result<(), CommandError> {
    let deadline = Instant::now() + args.connect.timeout.unwrap_or(WAIT);
    let mut question = RecoverCluster::default();
    question.without_bucket = args.without_bucket;
    let mut ended_at = None;

    loop {
        let plan = connection.working_admin().recover_cluster(&question).await;
        let plan = plan.map_err(|error| connection.explain(&error).unknown_if(true))?;

        // A first voter or its backup may have been lost meanwhile.
        let undecided = plan.groups_total - plan.blocked_total - plan.running_total;
        if undecided > 0 {
            let what =
                format!("partitions and coordinators that need another recovery: {undecided}");
            let next = format!("see what they would keep:  {}", args.command(connection));
            return Err(CommandError::new(ExitStatus::Partial, what).next(next));
        }

        let running = plan.running_total;
        let stalled = plan.blocked_total.saturating_sub(blocked);
        if running == 0 && stalled == 0 {
            return Ok(());
        }

        let now = Instant::now();
        let has_stalled = running == 0 && now >= *ended_at.get_or_insert(now) + BLOCKED_LIMIT;
        if now >= deadline || has_stalled {
            let what = match running {
                0 => format!("partitions and coordinators that have become blocked: {stalled}"),
                _ => format!("the recovery continues; still running: {running}"),
            };
            let next = format!("see what remains:  {}", args.command(connection));
            return Err(CommandError::new(ExitStatus::Partial, what).next(next));
        }
        tokio::time::sleep(POLL).await;
    }
}

fn advise_clients(document: &RecoveryDocument) {
    let recovered = document.total - document.blocked;
    say(format_args!(
        "recovered partitions and coordinators: {recovered}; their other replicas are being copied again"
    ));
    say("restart the transactional producers that have failed; other clients can keep running");
    say("run floe doctor, and abort any orphaned transactions");
}

fn blocked(document: &RecoveryDocument, command: &str, has_recovered: bool) -> CommandError {
    let nodes_in = |of: fn(&RecoveryRow) -> &[u32]| {
        let nodes: BTreeSet<u32> = document.groups.iter().flat_map(of).copied().collect();
        listed(&Vec::from_iter(nodes))
    };
    let unreachable = nodes_in(|row| &row.unreachable_nodes);
    let unusable = nodes_in(|row| &row.unusable_nodes);

    let status = if has_recovered {
        ExitStatus::Partial
    } else {
        ExitStatus::Failed
    };
    let what = format!(
        "partitions and coordinators that cannot be recovered yet: {}",
        document.blocked
    );
    let error = CommandError::new(status, what);

    if !unreachable.is_empty() {
        return error
            .at(format!(
                "start the unreachable nodes, which may have the best replicas: {unreachable}"
            ))
            .next(format!(
                "if they are off and their disks are lost:  {command} --lost {unreachable}"
            ));
    }
    error
        .at(format!(
            "nodes with replicas that are damaged, outdated or not open yet: {unusable}"
        ))
        .next("see what they need:  floe doctor")
}

fn listed(nodes: &[u32]) -> String {
    let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
    nodes.join(",")
}
