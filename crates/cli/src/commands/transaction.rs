//! `floe transaction`: lists, describes and aborts transactions.

mod coverage;
mod orphans;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use floe_admin::transactions::{TransactionPartition, TransactionRow, TransactionRows};
use floe_client::{
    Level, TopicInfo, TransactionInfo, TransactionList, TransactionPhase, UpgradeCluster,
};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;

use self::orphans::abort_orphaned;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::ui::gaps::Report;
use crate::ui::output::Stdout;

/// The timeout of the request for the feature level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(2);

const PARTITION_HEADER: [&str; 4] = ["TOPIC", "PARTITION", "FIRST-OFFSET", "HELD-BACK"];

/// Subcommands of `floe transaction`.
#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// List unfinished transactions, oldest first
    List(ListArgs),
    /// Show the state and the partitions of a transactional id
    Describe(DescribeArgs),
    /// Abort an open transaction
    ///
    /// This has the same effect as the transaction's timeout. A transaction whose commit is already
    /// decided cannot be aborted.
    Abort(AbortArgs),
}

/// Arguments of `floe transaction list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Also list the transactional ids that have no unfinished transaction
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe transaction describe`.
#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    /// The transactional id
    id: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe transaction abort`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("which").required(true).args(["id", "orphaned"]))]
pub(crate) struct AbortArgs {
    /// The transactional id
    id: Option<String>,
    /// Abort all transactions that their coordinator has lost in a disaster recovery
    #[arg(long)]
    orphaned: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Runs `floe transaction`.
pub(crate) async fn run(command: TransactionCommand) -> Result<(), CommandError> {
    match command {
        TransactionCommand::List(args) => {
            let connection = Connection::open(&args.connect).await?;
            checking_level(&connection, Box::pin(list(&connection, &args))).await
        }
        TransactionCommand::Describe(args) => {
            let connection = Connection::open(&args.connect).await?;
            checking_level(&connection, Box::pin(describe(&connection, &args))).await
        }
        TransactionCommand::Abort(args) => {
            let connection = Connection::open(&args.connect).await?;
            let connection = connection.needing(NeededAcls::to_abort(args.id.as_deref()));
            let action = match &args.id {
                Some(id) => format!("abort the transaction of '{id}'"),
                None => "abort the orphaned transactions".to_owned(),
            };
            connection.confirm(args.confirm, &action).await?;

            let form = args.output.output;
            match args.id {
                Some(id) => {
                    checking_level(&connection, Box::pin(abort(&connection, &id, form))).await
                }
                None => {
                    checking_level(&connection, Box::pin(abort_orphaned(&connection, form))).await
                }
            }
        }
    }
}

/// Runs a command. If it fails in a cluster whose feature level is too low, reports the level as the cause.
async fn checking_level(
    connection: &Connection,
    command: impl Future<Output = Result<(), CommandError>>,
) -> Result<(), CommandError> {
    let level = match command.await {
        Err(error) if !matches!(error.status(), ExitStatus::Ok | ExitStatus::NotFound) => {
            low_level(connection).await.ok_or(error)?
        }
        outcome => return outcome,
    };

    Err(CommandError::failed(level_message(level)).next(upgrade_advice(connection)))
}

/// The cluster's feature level, if the user may read it and it is too low for transactions.
async fn low_level(connection: &Connection) -> Option<Level> {
    let question = UpgradeCluster {
        without: Vec::new(),
        is_question: true,
    };
    let admin = connection.admin().timeout(LEVEL_TIMEOUT);
    let level = Box::pin(admin.upgrade_cluster(question)).await.ok()?.level;
    (level < Level::TRANSACTIONS).then_some(level)
}

fn level_message(level: Level) -> String {
    format!(
        "transactions require feature level {}, and the cluster has level {}",
        Level::TRANSACTIONS.0,
        level.0
    )
}

fn upgrade_advice(connection: &Connection) -> String {
    format!(
        "upgrade all nodes, then raise the feature level:  floe cluster upgrade{}",
        connection.here()
    )
}

async fn list(connection: &Connection, args: &ListArgs) -> Result<(), CommandError> {
    let mut report = connection.report().await?;
    let (list, topics) = list_with_topics(connection, args.all).await?;
    let builder = TransactionRows::new(&topics, &list.open, &list.silent_nodes);
    let rows = builder.of_list(&list);
    report.gaps = builder.gaps_of_list(&list);
    print_rows(connection, report, args.output.output, &rows).await?;

    if rows.is_empty() {
        connection
            .note_hidden(args.output.output, "transactional ids")
            .await;
    }
    if rows.is_empty()
        && let Some(level) = low_level(connection).await
    {
        say(format_args!(
            "{}; {}",
            level_message(level),
            upgrade_advice(connection)
        ));
    }
    if !list.orphaned.is_empty() {
        say(format_args!(
            "an orphaned transaction never ends by itself; to abort it:  floe transaction abort --orphaned{}",
            connection.here()
        ));
    }

    check_complete(connection, &list, ExitStatus::Partial)?;
    if rows.iter().any(|row| !row.gaps.is_empty()) {
        let what = "it is unknown how much some transactions hold back, because partitions are unavailable";
        return Err(CommandError::new(ExitStatus::Partial, what).next(connection.see_status()));
    }
    Ok(())
}

async fn describe(connection: &Connection, args: &DescribeArgs) -> Result<(), CommandError> {
    let mut report = connection.report().await?;
    let transaction = find(connection, &args.id).await;
    let transaction = transaction.map_err(|error| report.blame_outage(error))?;
    let (list, topics) = list_with_topics(connection, false).await?;
    let row = TransactionRows::new(&topics, &list.open, &list.silent_nodes).of(&transaction);
    report.gaps = row.gaps.clone();

    let form = args.output.output;
    report.print(form, &row, |out| {
        let has_offsets = if row.has_offsets { "yes" } else { "no" };
        out.fields(vec![
            ("transactional id", or_dash(row.transactional_id.as_ref())),
            ("state", row.state.to_owned()),
            ("producer id", row.producer_id.to_string()),
            ("producer epoch", or_dash(row.producer_epoch)),
            ("coordinator", or_dash(row.coordinator)),
            ("timeout", seconds(row.timeout_ms.map(u64::from))),
            ("open for", seconds(row.open_for_ms)),
            ("group offsets", has_offsets.to_owned()),
        ])?;
        if row.partitions.is_empty() {
            return Ok(());
        }

        out.line("")?;
        out.table(
            &PARTITION_HEADER,
            row.partitions.iter().map(partition_cells),
        )
    })?;
    note_missing_topics(
        connection,
        form,
        std::slice::from_ref(&row),
        &row.partitions,
    )
    .await;
    Ok(())
}

async fn abort(connection: &Connection, id: &str, form: OutputForm) -> Result<(), CommandError> {
    let aborted = connection.working_admin().abort_transaction(id).await;
    let was_open = aborted.map_err(|error| {
        let is_unknown = error.is_outcome_unknown();
        connection.explain(&error).unknown_if(is_unknown)
    })?;
    if was_open {
        say(format_args!("the transaction of '{id}' was aborted"));
    } else if find(connection, id).await?.phase == TransactionPhase::PrepareCommit {
        let what = format!("the transaction of '{id}' is already committed, and cannot be aborted");
        let error = CommandError::failed(what).at("its markers are still being written");
        return Err(error.next(connection.see_status()));
    } else {
        say(format_args!("'{id}' has no open transaction"));
    }
    let mut out = Stdout::new();
    if form == OutputForm::Json {
        out.json(&serde_json::json!({ "transactional_id": id, "aborted": was_open }))?;
    }
    out.flush()
}

async fn find(connection: &Connection, id: &str) -> Result<TransactionInfo, CommandError> {
    let found = connection.admin().describe_transaction(id).await;
    let found = found.map_err(|error| connection.explain(&error))?;
    found.ok_or_else(|| {
        let what = format!("no such transactional id: '{id}'");
        let next = format!(
            "list the ids:  floe transaction list --all{}",
            connection.here()
        );
        CommandError::new(ExitStatus::NotFound, what).next(next)
    })
}

async fn list_with_topics(
    connection: &Connection,
    includes_idle: bool,
) -> Result<(TransactionList, Vec<TopicInfo>), CommandError> {
    let admin = connection.admin();
    let asked = futures::try_join!(admin.transactions(includes_idle), admin.topics());
    asked.map_err(|error| connection.explain(&error))
}

fn check_complete(
    connection: &Connection,
    list: &TransactionList,
    status: ExitStatus,
) -> Result<(), CommandError> {
    if list.is_complete {
        return Ok(());
    }
    let what = "the list of transactions is incomplete, because a coordinator is unavailable";
    Err(CommandError::new(status, what).next(connection.see_status()))
}

async fn print_rows(
    connection: &Connection,
    report: Report,
    form: OutputForm,
    rows: &[TransactionRow],
) -> Result<(), CommandError> {
    let header = [
        "ID",
        "STATE",
        "PRODUCER",
        "OPEN-FOR",
        "PARTITIONS",
        "HELD-BACK",
    ];

    // An orphaned transaction has no id that could be described, so its partitions are listed here.
    let mut orphaned = Vec::new();
    let mut lines = Vec::new();
    for row in rows.iter().filter(|row| row.transactional_id.is_none()) {
        for one in &row.partitions {
            lines.push([vec![row.producer_id.to_string()], partition_cells(one)].concat());
            orphaned.push(one.clone());
        }
    }

    let print_tables = |out: &mut Stdout| {
        out.table(&header, rows.iter().map(transaction_cells))?;
        if lines.is_empty() {
            return Ok(());
        }

        out.line("")?;
        out.table(&[&["PRODUCER"][..], &PARTITION_HEADER].concat(), lines)
    };
    report.print_rows(form, rows, |row| row.gaps.clone(), print_tables)?;

    note_missing_topics(connection, form, rows, &orphaned).await;
    Ok(())
}

fn transaction_cells(row: &TransactionRow) -> Vec<String> {
    let held_back = if row.gaps.is_empty() {
        or_dash(row.held_back)
    } else {
        "?".to_owned()
    };

    vec![
        or_dash(row.transactional_id.as_ref()),
        row.state.to_owned(),
        row.producer_id.to_string(),
        seconds(row.open_for_ms),
        row.partitions.len().to_string(),
        held_back,
    ]
}

fn partition_cells(one: &TransactionPartition) -> Vec<String> {
    vec![
        or_dash(one.topic.as_ref()),
        one.partition.to_string(),
        or_dash(one.first_offset),
        or_dash(one.held_back),
    ]
}

/// Explains why the tables may omit partitions of `rows`, or the topic of a partition in `shown`.
async fn note_missing_topics(
    connection: &Connection,
    form: OutputForm,
    rows: &[TransactionRow],
    shown: &[TransactionPartition],
) {
    if form == OutputForm::Table && shown.iter().any(|one| one.topic.is_none()) {
        if connection.is_restricted().await {
            say("a topic is shown as '-' if it was deleted, or if you may not describe it");
        } else {
            say("a topic is shown as '-' if it was deleted");
        }
    }
    if rows.iter().any(|row| row.open_for_ms.is_some()) {
        connection.note_hidden_topics(form).await;
    }
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn seconds(time_ms: Option<u64>) -> String {
    or_dash(time_ms.map(|ms| format!("{}.{}s", ms / 1000, ms % 1000 / 100)))
}
