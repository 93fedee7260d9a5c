//! `floe cluster elect`: preferred leader election, or a leader transfer to a given node.

use std::time::Duration;

use clap::Args;
use floe_admin::gaps::{Gaps, NO_LEADER, Subject};
use floe_admin::topics::PartitionRow;
use floe_client::{ElectLeaders, NodeId, NodeOrder, PartitionIndex, StoreHealth};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;

use super::partition_rows;
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::gaps;

/// The timeout for asking whether the target node will keep its leaderships.
const TARGET_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `floe cluster elect`.
#[derive(Args, Debug)]
pub(crate) struct ElectArgs {
    /// Transfer only the partitions of this topic
    #[arg(long)]
    topic: Option<String>,
    /// Transfer only this partition of the topic
    #[arg(long, value_name = "N", requires = "topic")]
    partition: Option<u32>,
    /// Node that becomes the leader [default: the preferred replica of each partition]
    #[arg(long, value_name = "NODE")]
    to: Option<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe cluster elect`.
pub(super) async fn elect(args: ElectArgs) -> Result<(), CommandError> {
    let server = &args.connect.server;
    let topic = args.topic.as_deref().map(|name| topic_name(name, server));
    let topic = topic.transpose()?;
    let connection = Connection::open(&args.connect).await?;
    check_targets(&connection, &args).await?;
    let request = ElectLeaders {
        topic,
        partition: args.partition.map(PartitionIndex),
        to: args.to.map(NodeId),
    };
    let moved = match connection.working_admin().elect_leaders(request).await {
        Ok(moved) => moved,
        Err(error) => {
            let shown = match &args.topic {
                Some(topic) => connection.explain_existing_topic(&error, topic).await,
                None => connection.explain(&error),
            };
            return Err(shown.unknown_if(error.is_outcome_unknown()));
        }
    };
    let rows = match connection.admin().topics().await {
        Ok(topics) => partition_rows(&topics),
        Err(error) if moved == 0 => return Err(connection.explain(&error)),
        Err(_) => Vec::new(),
    };
    if let Some(what) = out_of_sync(&rows, &args) {
        if moved == 0 && args.to.is_some() {
            let next = format!(
                "see which:  floe cluster partitions --unhealthy{}",
                connection.here()
            );
            return Err(CommandError::new(ExitStatus::Unavailable, what).next(next));
        }
        say(what);
    }
    if moved == 0
        && let Some(stuck) = without_leader(&rows, &args)
    {
        return Err(stuck.next(connection.see_status()));
    }
    say(format_args!("leader transfers started: {moved}"));
    if let Some(to) = args.to.filter(|_| moved > 0) {
        say(Box::pin(ask_outlook(&connection, NodeId(to))).await);
    }

    let mut gaps = Gaps::default();
    for row in rows
        .iter()
        .filter(|row| args.selects(row) && row.leader.is_none())
    {
        let subject = Subject::Partition {
            topic: row.topic.clone(),
            partition: row.partition,
        };
        gaps.add(subject, NO_LEADER);
    }
    gaps::warn(&gaps);
    args.output
        .json_only(&gaps.mark(serde_json::json!({ "moved": moved })))
}

/// Asks for the state of the target node, and describes whether it will keep the leaderships.
async fn ask_outlook(connection: &Connection, to: NodeId) -> String {
    let admin = connection.admin().timeout(TARGET_TIMEOUT);
    let (states, stats) = futures::join!(admin.node_states(), admin.node_stats(to));
    let mut states = states.iter().flatten();
    let is_drained = states.any(|one| one.node == to && one.order != NodeOrder::Stay);
    let is_full = stats.is_ok_and(|stats| stats.store == StoreHealth::Full);
    outlook(to, is_drained, is_full)
}

/// Describes whether a node will keep its leaderships. Nodes do not report that their disk was full recently.
fn outlook(node: NodeId, is_drained: bool, is_full: bool) -> String {
    let why = match (is_drained, is_full) {
        (true, _) => "because it is being drained",
        (false, true) => "while its disk is full, and for five minutes afterwards",
        (false, false) => {
            "only if it is drained, if it cannot use the bucket, or if its disk has a problem or was full in the last five minutes"
        }
    };
    format!("node {node} transfers the leaderships away again {why}")
}

/// Returns an error if any selected partition has no leader. Without this error, a run that transferred no leadership
/// would look like a success.
fn without_leader(rows: &[PartitionRow], args: &ElectArgs) -> Option<CommandError> {
    let chosen = rows.iter().filter(|row| args.selects(row));
    let stuck = chosen.filter(|row| row.leader.is_none()).count();
    let what = format!("no leader was transferred; partitions without a leader: {stuck}");
    (stuck > 0).then(|| CommandError::new(ExitStatus::Unavailable, what))
}

/// Refuses an unusable target node or an unknown partition. Without this check, the command would transfer no
/// leadership and give no reason.
async fn check_targets(connection: &Connection, args: &ElectArgs) -> Result<(), CommandError> {
    if let Some(to) = args.to {
        let cluster = connection.admin().cluster().await;
        let cluster = cluster.map_err(|error| connection.explain(&error))?;
        let failed = match cluster.nodes.iter().find(|node| node.node.0 == to) {
            Some(node) if node.alive => None,
            Some(_) => Some((ExitStatus::Unavailable, format!("node {to} is unreachable"))),
            None => {
                let what = format!("no node {to} in cluster '{}'", cluster.name);
                Some((ExitStatus::NotFound, what))
            }
        };
        if let Some((status, what)) = failed {
            let here = connection.here();
            return Err(CommandError::new(status, what)
                .next(format!("list the nodes:  floe cluster nodes{here}")));
        }
    }
    match &args.topic {
        Some(topic) => check_topic(connection, args, topic).await,
        None => Ok(()),
    }
}

async fn check_topic(
    connection: &Connection,
    args: &ElectArgs,
    topic: &str,
) -> Result<(), CommandError> {
    let mut info = match connection.admin().describe_topic(topic).await {
        Ok(info) => info,
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    };
    let see_them = format!(
        "see the partitions:  floe topic describe {topic}{}",
        connection.here()
    );
    let count = info.partitions.len();
    let chosen = |index: PartitionIndex| args.partition.is_none_or(|chosen| chosen == index.0);
    info.partitions.retain(|one| chosen(one.partition));
    if info.partitions.is_empty() {
        let what = format!("topic '{topic}' has partitions 0 to {}", count - 1);
        return Err(CommandError::new(ExitStatus::NotFound, what).next(see_them));
    }
    if let Some(to) = args.to
        && !info
            .partitions
            .iter()
            .any(|one| one.replicas.contains(&NodeId(to)))
    {
        let what = match args.partition {
            Some(partition) => {
                format!("node {to} has no replica of partition {partition} of topic '{topic}'")
            }
            None => format!("node {to} has no replica of topic '{topic}'"),
        };
        return Err(CommandError::failed(what).next(see_them));
    }
    Ok(())
}

/// If a leader transfer was blocked because the target replica is out of sync, returns a message that says so.
fn out_of_sync(rows: &[PartitionRow], args: &ElectArgs) -> Option<String> {
    let is_blocked = |row: &&PartitionRow| {
        let target = args.to.or(row.replicas.first().copied());
        target
            .is_some_and(|node| row.replicas.contains(&node) && !row.alive_replicas.contains(&node))
    };
    let count = rows
        .iter()
        .filter(|row| args.selects(row))
        .filter(is_blocked)
        .count();
    let replica = match args.to {
        Some(node) => format!("the replica on node {node}"),
        None => "the preferred replica".to_owned(),
    };
    let partitions = if count == 1 {
        "partition"
    } else {
        "partitions"
    };
    (count > 0).then(|| {
        format!("cannot transfer the leadership of {count} {partitions}: {replica} is not in sync")
    })
}

impl ElectArgs {
    fn selects(&self, row: &PartitionRow) -> bool {
        let topic = self.topic.as_ref().is_none_or(|topic| *topic == row.topic);
        topic && self.partition.is_none_or(|index| index == row.partition)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::isolated;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ElectArgs,
    }

    #[test]
    fn an_election_among_partitions_without_leaders_is_no_success() {
        let row = |topic: &str, partition, leader| PartitionRow {
            topic: topic.to_owned(),
            partition,
            leader,
            leader_epoch: 1,
            replicas: vec![1, 2, 3],
            alive_replicas: vec![3],
            log_start_offset: None,
            high_watermark: None,
            size_bytes: None,
        };
        let rows = [row("t", 0, None), row("t", 1, Some(3)), row("u", 0, None)];
        let said = |line: &[&str]| {
            let line = isolated::parse::<Line>([&["elect"], line].concat());
            let error = without_leader(&rows, &line.args)?;
            Some((error.status(), error.message().unwrap()))
        };
        let (status, text) = said(&[]).unwrap();
        assert_eq!(status, ExitStatus::Unavailable);
        assert!(text.contains("without a leader: 2"), "{text}");
        assert!(said(&["--topic", "t"]).unwrap().1.ends_with("leader: 1"));
        assert!(said(&["--topic", "t", "--partition", "1"]).is_none());
        let lagging = |to| {
            out_of_sync(
                &rows[1..2],
                &isolated::parse::<Line>(["elect", "--to", to]).args,
            )
        };
        assert!(
            lagging("2")
                .unwrap()
                .ends_with("1 partition: the replica on node 2 is not in sync")
        );
        assert_eq!((lagging("3"), lagging("4")), (None, None));
    }

    #[test]
    fn the_outlook_says_why_the_target_gives_up_its_leaderships() {
        let text = |is_drained, is_full| outlook(NodeId(3), is_drained, is_full);
        assert!(text(true, false).ends_with("because it is being drained"));
        assert!(text(false, true).contains("while its disk is full"));
        assert!(text(false, false).contains("only if"));
    }
}
