//! `floe group describe`: shows a group's members, committed offsets and lag. `floe group list` takes its lags from here.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, IsTerminal as _};
use std::slice;
use std::time::Duration;

use clap::Args;
use floe_admin::groups::{GroupDocument, oldest_unread};
use floe_admin::offsets::complete_start_offsets;
use floe_client::{GroupDescription, GroupListing, NodeInfo, PartitionKey, Start, TopicInfo};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use futures::StreamExt as _;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::connect::offline::{describe_offline, offline_partitions};
use crate::ui::output::{Stdout, reader_gone};

/// Limits each step of finding the lags for a list, which is still useful without them.
const LIST_STEP_LIMIT: Duration = Duration::from_secs(2);
const REQUESTS_AT_ONCE: usize = 16;
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The ANSI sequence that moves the cursor to the top left and clears the screen.
const CLEAR: &[u8] = b"\x1b[H\x1b[J";

/// Arguments of `floe group describe`.
#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    /// Name of the consumer group
    group: String,
    /// Refresh every second and show the change in lag, until Ctrl-C
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe group describe`.
pub(super) async fn describe(args: DescribeArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    if args.watch {
        let mut signals = Signals::install()?;
        return tokio::select! {
            ended = watch(&connection, &args) => ended,
            () = signals.next() => Ok(()),
            gone = reader_gone() => Err(CommandError::unwritten(&gone)),
        };
    }
    let (document, incomplete) = ask(&connection, &args.group).await?;
    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Json => out.json(&document)?,
        OutputForm::Table => print(&document, &mut out)?,
    }
    out.flush()?;
    incomplete.map_or(Ok(()), Err)
}

/// Shows the group repeatedly. If the cluster becomes unavailable, prints the error and keeps trying.
async fn watch(connection: &Connection, args: &DescribeArgs) -> Result<(), CommandError> {
    let mut out = Stdout::stream();
    let mut ticks = tokio::time::interval(WATCH_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut lag_before, mut is_first) = (None, true);
    loop {
        ticks.tick().await;
        let (document, incomplete) = match ask(connection, &args.group).await {
            Ok(answer) => answer,
            Err(error) if !is_first && error.status() == ExitStatus::Unavailable => {
                error.message().into_iter().for_each(say);
                continue;
            }
            Err(error) => return Err(error),
        };
        match args.output.output {
            OutputForm::Json => out.json(&document)?,
            OutputForm::Table => {
                if io::stdout().is_terminal() {
                    out.bytes(CLEAR)?;
                } else if !is_first {
                    out.line("")?;
                }
                if let Some(change) = document
                    .lag
                    .zip(lag_before)
                    .map(|(now, before)| now - before)
                {
                    out.line(&format!(
                        "lag changed  by {change:+} since the last refresh"
                    ))?;
                }
                print(&document, &mut out)?;
            }
        }
        lag_before = document.lag.or(lag_before);
        is_first = false;
        out.flush()?;
        if let Some(message) = incomplete.and_then(|error| error.message()) {
            say(message);
        }
    }
}

/// Describes the group. If partitions are offline, also returns the error to report after the description.
async fn ask(
    connection: &Connection,
    group: &str,
) -> Result<(GroupDocument, Option<CommandError>), CommandError> {
    let admin = connection.admin();
    let group = match admin.describe_group(group).await {
        Ok(group) => group,
        Err(error) => return Err(connection.explain_group(&error, group).await),
    };
    let asked = futures::try_join!(admin.topics(), admin.cluster());
    let (topics, mut cluster) = asked.map_err(|error| connection.explain(&error))?;
    let mut topics = consumed(&topics, slice::from_ref(&group));
    cluster.nodes.retain(|node| node.alive);
    let ends = ends(connection, &topics, &cluster.nodes).await?;
    Box::pin(complete_start_offsets(&admin, &cluster.nodes, &mut topics)).await;
    let mut document = GroupDocument::new(&group, &topics, &ends);
    document.mark_offsets_beyond_end();
    let now_ms = real_env()?.clock.wall_ms();
    oldest_unread(&admin, &cluster.nodes, &topics, &mut document, now_ms).await;
    let rows = document.partitions.iter();
    let offline: Vec<String> = rows
        .filter(|row| row.end_offset.is_none())
        .map(|row| format!("{}-{}", row.topic, row.partition))
        .collect();
    let incomplete = (!offline.is_empty()).then(|| {
        CommandError::new(ExitStatus::Unavailable, "the lag is incomplete".to_owned())
            .at(describe_offline(&offline))
            .next(format!("find the cause:  floe doctor{}", connection.here()))
    });
    Ok((document, incomplete))
}

/// The total lag of each group for which it can be found in time.
pub(super) async fn totals(
    connection: &Connection,
    listed: &[GroupListing],
) -> HashMap<String, i64> {
    let admin = connection.admin().timeout(LIST_STEP_LIMIT);
    let groups = successes(
        listed
            .iter()
            .map(|it| admin.describe_group(it.group.as_str())),
    )
    .await;
    if groups.is_empty() {
        return HashMap::new();
    }

    let Ok((topics, mut cluster)) = futures::try_join!(admin.topics(), admin.cluster()) else {
        return HashMap::new();
    };
    let mut topics = consumed(&topics, &groups);
    cluster.nodes.retain(|node| node.alive);

    let found = successes(
        topics
            .chunks(1)
            .map(|topic| ends(connection, topic, &cluster.nodes)),
    )
    .await;
    let ends = HashMap::from_iter(found.into_iter().flatten());
    Box::pin(complete_start_offsets(&admin, &cluster.nodes, &mut topics)).await;

    let mut totals = HashMap::new();
    for group in &groups {
        let mut document =
            GroupDocument::new(group, &consumed(&topics, slice::from_ref(group)), &ends);
        document.mark_offsets_beyond_end();
        if let Some(lag) = document.lag
            && document
                .partitions
                .iter()
                .all(|row| row.end_offset.is_some())
        {
            totals.insert(document.group, lag);
        }
    }
    totals
}

/// The results of the requests that succeed within one limit for all of them.
async fn successes<T, E>(
    requests: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
) -> Vec<T> {
    let results = futures::stream::iter(requests).buffer_unordered(REQUESTS_AT_ONCE);
    let timely: Vec<_> = results
        .take_until(tokio::time::sleep(LIST_STEP_LIMIT))
        .collect()
        .await;
    timely.into_iter().flatten().collect()
}

/// The topics that one of the groups is assigned or has committed offsets for.
fn consumed(topics: &[TopicInfo], groups: &[GroupDescription]) -> Vec<TopicInfo> {
    let mut read = BTreeSet::new();
    for group in groups {
        let owned = group.members.iter().flat_map(|member| &member.partitions);
        let committed = group.offsets.iter().map(|stored| &stored.key);
        read.extend(owned.chain(committed).map(|key| key.topic_id));
    }

    topics
        .iter()
        .filter(|topic| read.contains(&topic.topic_id))
        .cloned()
        .collect()
}

/// The end offsets of the partitions of `topics`, except those that are offline.
async fn ends(
    connection: &Connection,
    topics: &[TopicInfo],
    nodes: &[NodeInfo],
) -> Result<HashMap<PartitionKey, i64>, CommandError> {
    let mut ends = HashMap::new();
    for topic in topics {
        let offline = offline_partitions(topic, nodes);
        let all = topic.partitions.iter().map(|info| info.partition.0);
        let online: Vec<u32> = all.filter(|at| !offline.contains(at)).collect();
        if online.is_empty() {
            continue;
        }
        let admin = connection.admin().select_partitions(&online);
        let found = admin.offsets(topic.name.as_str(), Start::End).await;
        let found = found.map_err(|error| connection.explain(&error))?;
        ends.extend(found.into_iter().filter_map(|(partition, end)| {
            let topic_id = topic.topic_id;
            let key = PartitionKey {
                topic_id,
                partition,
            };
            Some((key, end?.0))
        }));
    }
    Ok(ends)
}

fn print(document: &GroupDocument, out: &mut Stdout) -> Result<(), CommandError> {
    let shown = |figure: Option<i64>| figure.map_or_else(|| "-".to_owned(), |o| o.to_string());
    out.line(&format!("group        {}", document.group))?;
    out.line(&format!("state        {}", document.phase))?;
    out.line(&format!("generation   {}", document.generation))?;
    out.line(&format!("coordinator  node {}", document.coordinator))?;
    out.line(&format!("members      {}", document.members.len()))?;
    out.line(&format!("lag          {}", shown(document.lag)))?;
    out.line(&format!("time lag     {}", age(document.lag_ms)))?;
    if document.partitions.is_empty() {
        return Ok(());
    }
    out.line("")?;
    let rows = document.partitions.iter().map(|row| {
        vec![
            row.topic.clone(),
            row.partition.to_string(),
            shown(row.committed_offset),
            shown(row.end_offset),
            shown(row.lag),
            row.member_id.clone().unwrap_or_else(|| "-".to_owned()),
            age(row.lag_ms),
        ]
    });
    let header = [
        "TOPIC",
        "PARTITION",
        "COMMITTED",
        "END",
        "LAG",
        "MEMBER",
        "TIME LAG",
    ];
    out.table(&header, rows)?;
    for row in &document.partitions {
        let (topic, partition) = (&row.topic, row.partition);
        if let Some(offset) = row.deleted_before {
            out.line(&format!(
                "note: the records of {topic}-{partition} before offset {offset} were deleted, so its lag counts \
                 from there"
            ))?;
        }
        if let Some(offset) = row.held_back_at {
            out.line(&format!(
                "note: an open transaction holds back read_committed consumers of {topic}-{partition} at offset \
                 {offset}; show it:  floe transaction list"
            ))?;
        }
    }
    for row in document.partitions.iter().filter(|row| row.beyond_end) {
        let (topic, partition) = (&row.topic, row.partition);
        let group = quoted(&document.group);
        out.line(&format!(
            "warning: the committed offset of {topic}-{partition} is beyond the end of the log, so the group may \
             skip new records; reset it:  floe group reset {group} --topic {topic} --partition {partition} --to end"
        ))?;
    }
    Ok(())
}

/// Formats a group's time lag, which is the age of the oldest record that the group has not read.
fn age(lag_ms: Option<i64>) -> String {
    match lag_ms {
        None => "-".to_owned(),
        #[expect(clippy::cast_precision_loss, reason = "a time for people")]
        Some(lag_ms) => format!("{:.1} s", lag_ms as f64 / 1e3),
    }
}
