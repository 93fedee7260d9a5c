//! `floe group describe`: shows a group's members, committed offsets and lag. `floe group list` takes its lags from here.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::slice;
use std::time::Duration;

use clap::Args;
use floe_admin::gaps::{Gaps, NO_RESPONSE, Subject};
use floe_admin::groups::{GroupDocument, oldest_unread};
use floe_admin::offsets::{available_offsets, complete_start_offsets};
use floe_client::{GroupDescription, GroupListing, NodeInfo, Start, TopicInfo};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use futures::StreamExt as _;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::gaps::{self, Report};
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

    let Measurement { document, report } = ask(&connection, &args.group).await?;
    let is_lag_known = report.gaps.is_empty();
    report.print(args.output.output, &document, |out| print(&document, out))?;

    if is_lag_known {
        return Ok(());
    }
    Err(
        CommandError::new(ExitStatus::Unavailable, "the lag is incomplete")
            .next(format!("find the cause:  floe doctor{}", connection.here())),
    )
}

/// Shows the group repeatedly. If the cluster becomes unavailable, prints the error and keeps trying.
async fn watch(connection: &Connection, args: &DescribeArgs) -> Result<(), CommandError> {
    let mut out = Stdout::stream();
    let mut ticks = tokio::time::interval(WATCH_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut lag_before, mut is_first) = (None, true);
    loop {
        ticks.tick().await;
        let Measurement { document, report } = match ask(connection, &args.group).await {
            Ok(answer) => answer,
            Err(error) if !is_first && error.status() == ExitStatus::Unavailable => {
                error.message().into_iter().for_each(say);
                continue;
            }
            Err(error) => return Err(error),
        };
        let gaps = report.into_gaps();
        match args.output.output {
            OutputForm::Json => out.json(&gaps.clone().mark(&document))?,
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
        gaps::warn(&gaps);
    }
}

/// A group and its lag. The report's own gaps are the partitions whose lag is unknown.
struct Measurement {
    document: GroupDocument,
    report: Report,
}

async fn ask(connection: &Connection, group: &str) -> Result<Measurement, CommandError> {
    let admin = connection.admin();
    let mut report = connection.report().await?;
    let group = match admin.describe_group(group).await {
        Ok(group) => group,
        Err(error) => {
            let error = connection.explain_group(&error, group).await;
            return Err(report.blame_outage(error));
        }
    };

    let asked = futures::try_join!(admin.topics(), admin.cluster());
    let (topics, mut cluster) = asked.map_err(|error| connection.explain(&error))?;
    let mut topics = consumed(&topics, slice::from_ref(&group));
    cluster.nodes.retain(|node| node.alive);
    let nodes = &cluster.nodes;

    let ends = Box::pin(available_offsets(&admin, nodes, &topics, Start::End)).await;
    Box::pin(complete_start_offsets(&admin, nodes, &mut topics)).await;

    let mut document = GroupDocument::new(&group, &topics, &ends);
    document.mark_offsets_beyond_end();
    let now_ms = real_env()?.clock.wall_ms();
    oldest_unread(&admin, nodes, &topics, &mut document, now_ms).await;

    report.gaps = document.gaps(&topics);
    Ok(Measurement { document, report })
}

/// The lag of a group in a list.
#[derive(Default)]
pub(super) struct TotalLag {
    pub(super) records: Option<i64>,
    pub(super) gaps: Gaps,
}

/// The total lag of each listed group, in the same order.
pub(super) async fn totals(
    connection: &Connection,
    nodes: &[NodeInfo],
    listed: &[GroupListing],
) -> Vec<TotalLag> {
    let mut found = known_totals(connection, nodes, listed).await;

    let total_of = |listing: &GroupListing| {
        let name = listing.group.to_string();
        found.remove(&name).unwrap_or_else(|| {
            let mut unknown = TotalLag::default();
            unknown.gaps.add(Subject::Group(name), NO_RESPONSE);
            unknown
        })
    };
    listed.iter().map(total_of).collect()
}

/// The totals of the groups that can be described in time, by name.
async fn known_totals(
    connection: &Connection,
    nodes: &[NodeInfo],
    listed: &[GroupListing],
) -> BTreeMap<String, TotalLag> {
    let admin = connection.admin().timeout(LIST_STEP_LIMIT);
    let requests = listed
        .iter()
        .map(|it| admin.describe_group(it.group.as_str()));
    let groups = successes(requests).await;
    if groups.is_empty() {
        return BTreeMap::new();
    }

    let Ok(topics) = admin.topics().await else {
        return BTreeMap::new();
    };
    let mut topics = consumed(&topics, &groups);
    let alive = Vec::from_iter(nodes.iter().filter(|node| node.alive).cloned());
    let ends = Box::pin(available_offsets(&admin, &alive, &topics, Start::End)).await;
    Box::pin(complete_start_offsets(&admin, &alive, &mut topics)).await;

    let mut totals = BTreeMap::new();
    for group in &groups {
        let topics = consumed(&topics, slice::from_ref(group));
        let mut document = GroupDocument::new(group, &topics, &ends);
        document.mark_offsets_beyond_end();

        let total = TotalLag {
            records: document.lag,
            gaps: document.gaps(&topics),
        };
        totals.insert(document.group, total);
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
