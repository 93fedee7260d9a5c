//! `floe topic`: creates, lists, describes, alters, deletes and restores topics, and deletes their records.

mod alter;
mod defaults;
mod delete_records;
mod deletion;
mod offsets;
mod preview;
pub(super) mod protection;
mod restore;
mod restore_clients;
mod restore_history;
mod restore_losses;
mod row;
pub(super) mod settings;
pub(super) mod subjects;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use floe_admin::gaps::Gaps;
use floe_admin::queues::QueueImpact;
use floe_admin::topics::{TopicDocument, TopicRow};
use floe_client::{ErrorKind, TopicId, TopicInfo, TopicSizes};
use floe_model::ordering::OrderBy as _;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use self::row::ShownSettings;
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::gaps;
use crate::ui::output::Stdout;

pub(crate) use offsets::LeaderOffsets;
pub(crate) use row::{PARTITION_HEADER, partition_cells};

/// The timeout for fetching sizes and settings from one node. A command prints its result without them.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

/// Subcommands of `floe topic`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create a topic, and wait until all its partitions accept writes
    Create(CreateArgs),
    /// List topics with their sizes
    ///
    /// SIZE counts each partition once, and DISK counts all replicas. Deleted records count until their whole
    /// segment is removed. A question mark means that a node did not report a size.
    List(ListArgs),
    /// Show the partitions, leaders, offsets, sizes and effective settings of a topic
    ///
    /// Settings that have no effect in Floe are listed only if the topic sets them. The JSON output has all
    /// settings.
    Describe(DescribeArgs),
    /// Change the settings or the replication factor of a topic, or add partitions
    ///
    /// If the new settings delete records sooner, the command warns. Use --dry-run to check first.
    Alter(alter::AlterArgs),
    /// Delete a topic and its records
    ///
    /// The command first says whether backups can undo that, and warns if the topic's final backup fails.
    Delete(deletion::DeleteArgs),
    /// Bring a deleted topic back from the newest backup that has it
    ///
    /// The topic returns with its settings, the records in the bucket, and the positions of its groups and queues.
    /// The restore continues if this command is interrupted. It requires a superuser.
    Restore(restore::RestoreArgs),
    /// Delete the oldest records of a topic, up to an offset or a time
    ///
    /// The records become unreadable at once. If backups cover the topic, they are backed up first, and `floe topic restore
    /// --as` can copy them back. Their disk space is freed in whole segments. With a time, each partition keeps its first record at or after that time, and
    /// all later records.
    #[command(visible_alias = "trim")]
    DeleteRecords(delete_records::DeleteRecordsArgs),
    /// Show or change the cluster-wide defaults of topic settings
    ///
    /// A default applies to every topic without a value of its own, including existing topics. If a change makes topics
    /// delete records sooner, the command lists them and asks for confirmation. Protected topics keep their values instead.
    Defaults(defaults::DefaultsArgs),
    /// The same as floe produce
    #[command(hide = true)]
    Produce(Box<super::produce::ProduceArgs>),
    /// The same as floe consume
    #[command(hide = true)]
    Consume(Box<super::consume::ConsumeArgs>),
}

/// Arguments of `floe topic create`.
#[derive(Args, Debug)]
#[command(after_help = settings::help())]
pub(crate) struct CreateArgs {
    /// Name of the topic: letters, digits, '.', '_' and '-'
    topic: String,
    /// Number of partitions [default: 1]
    #[arg(short = 'p', long, value_name = "N")]
    partitions: Option<u32>,
    /// Replication factor [default: 3, or the number of nodes if that is smaller]
    #[arg(
        short = 'r',
        long,
        visible_alias = "replication-factor",
        value_name = "N"
    )]
    replication: Option<u32>,
    /// Set a topic setting by its Kafka name, such as retention.ms=7d or retention.bytes=10GiB; can be repeated
    #[arg(
        short = 'c',
        long = "set",
        visible_alias = "config",
        value_name = "KEY=VALUE"
    )]
    set: Vec<String>,
    /// Succeed if the topic already exists, with a warning if it differs
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe topic list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Order of the topics; by size, the largest comes first
    #[arg(long, value_enum, default_value_t = TopicOrder::Name, value_name = "ORDER")]
    sort: TopicOrder,
    /// List the deleted topics that floe topic restore can still bring back
    #[arg(long, conflicts_with = "sort")]
    deleted: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The orders of `floe topic list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TopicOrder {
    Name,
    Size,
}

/// Arguments of `floe topic describe`.
#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe topic`.
pub(crate) async fn run(command: TopicCommand) -> Result<(), CommandError> {
    match command {
        TopicCommand::Create(args) => create(args).await,
        TopicCommand::List(args) if args.deleted => deletion::list(&args).await,
        TopicCommand::List(args) => list(args).await,
        TopicCommand::Describe(args) => describe(args).await,
        TopicCommand::Alter(args) => Box::pin(alter::run(args)).await,
        TopicCommand::Defaults(args) => Box::pin(defaults::run(args)).await,
        TopicCommand::Delete(args) => Box::pin(deletion::run(args)).await,
        TopicCommand::Restore(args) => Box::pin(restore::run(args)).await,
        TopicCommand::DeleteRecords(args) => Box::pin(delete_records::run(args)).await,
        TopicCommand::Produce(args) => Box::pin(super::produce::run(*args)).await,
        TopicCommand::Consume(args) => Box::pin(super::consume::run(*args)).await,
    }
}

async fn create(args: CreateArgs) -> Result<(), CommandError> {
    topic_name(&args.topic, &args.connect.server)?;
    let pairs = settings::pairs(&args.set)?;
    let connection = Connection::open(&args.connect).await?;
    let mut request = connection
        .working_admin()
        .create_topic(args.topic.as_str())
        .partitions(args.partitions.unwrap_or(1));
    if let Some(replication) = args.replication {
        request = request.replication(replication);
    }
    if args.if_not_exists {
        request = request.if_not_exists();
    }
    for (key, value) in &pairs {
        request = request.config(key, value);
    }
    let made = request.send().await.map_err(|error| {
        let shown = connection
            .explain(&error)
            .unknown_if(error.is_outcome_unknown());
        match error.kind() {
            ErrorKind::AlreadyExists => {
                let here = connection.here();
                shown.next(format!(
                    "describe it:  floe topic describe {}{here}",
                    args.topic
                ))
            }
            ErrorKind::InvalidInput => shown.or_next("see the options:  floe topic create --help"),
            _ => shown,
        }
    })?;

    if args.if_not_exists {
        Box::pin(warn_of_differences(&connection, &args, &pairs, &made)).await;
    }
    Box::pin(warn_of_missing_subjects(&connection, &made)).await;

    let row = TopicRow::new(&made);
    say(format_args!(
        "topic '{}' has {} with {} each",
        row.name,
        counted(row.partitions, "partition"),
        counted(row.replication, "replica")
    ));
    args.output.json_only(&row)
}

/// Warns if `--if-not-exists` has found a topic that is not what the command line describes.
async fn warn_of_differences(
    connection: &Connection,
    args: &CreateArgs,
    pairs: &[(String, String)],
    topic: &TopicInfo,
) {
    let row = TopicRow::new(topic);
    let mut differences = Vec::new();
    for (name, wanted, found) in [
        ("partitions", args.partitions, row.partitions),
        ("replication", args.replication, row.replication),
    ] {
        if let Some(wanted) = wanted
            && wanted as usize != found
        {
            differences.push(format!("{name} {found} instead of {wanted}"));
        }
    }

    let admin = connection.client.admin().timeout(DETAILS_TIMEOUT);
    if !pairs.is_empty()
        && let Ok(Some(effective)) = admin.topic_settings(topic).await
    {
        for (key, wanted) in pairs {
            if let Some(found) = effective.iter().find(|it| it.name == *key)
                && !settings::canonical(key, wanted).is_ok_and(|it| it == found.value)
            {
                differences.push(format!("{key}={} instead of {wanted}", found.value));
            }
        }
    }

    if !differences.is_empty() {
        say(format_args!(
            "warning: topic '{}' exists with {}; to change it, use floe topic alter or floe apply",
            args.topic,
            differences.join(", ")
        ));
    }
}

pub(super) fn counted(count: usize, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {what}{plural}")
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let report = connection.report().await?;
    let topics = connection.admin().topics().await;
    let topics = topics.map_err(|error| connection.explain(&error))?;
    let sizes = sizes(&connection, None).await;
    let rows = topics.iter();
    let mut rows: Vec<_> = rows
        .map(|info| TopicRow::new(info).with_sizes(info, &sizes))
        .collect();
    if args.sort == TopicOrder::Size {
        rows.order_by_key(|row| Reverse(row.size_bytes));
    }
    connection.note_hidden_topics(args.output.output).await;
    if rows.is_empty() && !connection.is_restricted().await {
        say(format_args!(
            "no topics yet; create one:  floe topic create NAME{}",
            connection.here()
        ));
    }

    let by_name = BTreeMap::from_iter(topics.iter().map(|info| (info.name.as_str(), info)));
    let gaps_of = |row: &TopicRow| {
        let mut gaps = Gaps::default();
        gaps.add_missing_sizes(by_name[row.name.as_str()], &sizes);
        gaps
    };
    report.print_rows(args.output.output, &rows, gaps_of, |out| {
        out.table(&row::TOPIC_HEADER, rows.iter().map(row::topic_cells))
    })
}

async fn describe(args: DescribeArgs) -> Result<(), CommandError> {
    topic_name(&args.topic, &args.connect.server)?;
    let connection = Connection::open(&args.connect).await?;
    let info = match connection.admin().describe_topic(args.topic.as_str()).await {
        Ok(info) => info,
        Err(error) => return Err(connection.explain_topic(&error, &args.topic).await),
    };
    show(
        &connection,
        &info,
        ShownSettings::Effective,
        None,
        args.output.output,
    )
    .await
}

async fn show(
    connection: &Connection,
    info: &TopicInfo,
    shown: ShownSettings<'_>,
    impact: Option<&QueueImpact>,
    form: OutputForm,
) -> Result<(), CommandError> {
    let admin = connection.client.admin().timeout(DETAILS_TIMEOUT);
    // This also prints the result of a change, which must not look as if it had failed.
    let cluster = Box::pin(admin.cluster()).await.ok();
    let nodes = cluster.as_ref().map_or(&[][..], |it| &it.nodes);
    let (offsets, sizes, effective) = futures::join!(
        Box::pin(LeaderOffsets::ask(connection, nodes, slice::from_ref(info))),
        sizes(connection, Some(info.topic_id)),
        Box::pin(admin.topic_settings(info)),
    );
    match &effective {
        Ok(Some(_)) => {}
        Ok(None) => {
            say("the settings are not shown, because they require the DescribeConfigs permission")
        }
        Err(error) => say(format_args!("the default settings are not shown: {error}")),
    }

    let mut gaps = cluster.as_ref().map(Gaps::of_cluster).unwrap_or_default();
    gaps.add_missing_sizes(info, &sizes);

    let mut document = TopicDocument::new(info);
    for (row, partition) in document.partitions.iter_mut().zip(&info.partitions) {
        gaps.add_all(&offsets.complete(row, info, partition));
    }
    let effective = effective.ok().flatten();
    let document = document
        .with_sizes(info, &sizes)
        .with_settings(effective.as_deref());

    let mut out = Stdout::new();
    match (form, impact) {
        (OutputForm::Json, Some(impact)) => {
            out.json(&impact.beside_partial(&document, gaps.clone()))?;
        }
        (OutputForm::Json, None) => out.json(&gaps.clone().mark(&document))?,
        (OutputForm::Table, _) => row::print(&document, shown, &mut out)?,
    }
    out.flush()?;

    gaps::warn(&gaps);
    Ok(())
}

/// The sizes of one topic or of all topics. They are unknown if the nodes do not report them in time.
async fn sizes(connection: &Connection, topic: Option<TopicId>) -> TopicSizes {
    let admin = connection.client.admin().timeout(DETAILS_TIMEOUT);
    Box::pin(admin.topic_sizes(topic)).await.unwrap_or_default()
}

async fn warn_of_missing_subjects(connection: &Connection, info: &TopicInfo) {
    let admin = connection.client.admin().timeout(DETAILS_TIMEOUT);
    for warning in subjects::warnings(&admin, info.name.as_str(), &info.configs, &[]).await {
        say(format_args!("warning: {warning}"));
    }
}
