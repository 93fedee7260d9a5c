//! Finds the partitions that cannot have a leader until a node returns, so that a command can name them.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_client::{NodeId, NodeInfo, TopicInfo};
use floe_process::failure::CommandError;

use crate::connect::connection::Connection;

/// The timeout for the requests that only improve an error message.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);
/// How many partitions a message names.
const NAMED_MAX: usize = 5;

/// The partitions of `topic` that have neither a reachable leader nor enough reachable replicas to elect one.
pub(crate) fn offline_partitions(topic: &TopicInfo, nodes: &[NodeInfo]) -> BTreeSet<u32> {
    let is_alive = |id: NodeId| nodes.iter().any(|node| node.node == id && node.alive);
    let mut offline = BTreeSet::new();
    for info in &topic.partitions {
        let alive = info.replicas.iter().filter(|&&id| is_alive(id)).count();
        if !info.leader.is_some_and(is_alive) && alive * 2 <= info.replicas.len() {
            offline.insert(info.partition.0);
        }
    }
    offline
}

/// States that the named partitions are offline.
pub(crate) fn describe_offline(names: &[String]) -> String {
    let mut text = names[..names.len().min(NAMED_MAX)].join(", ");
    if names.len() > NAMED_MAX {
        text = format!("{text} and {} more", names.len() - NAMED_MAX);
    }
    format!("partitions without a leader: {text}")
}

/// Adds the offline partitions of `topic`, if there are any, to the error of a command that reads the topic.
pub(crate) async fn name_offline(
    connection: &Connection,
    topic: &str,
    shown: CommandError,
) -> CommandError {
    let admin = connection.client.admin().timeout(HINT_TIMEOUT);
    let Ok(info) = admin.describe_topic(topic).await else {
        return shown;
    };
    let Ok(cluster) = admin.cluster().await else {
        return shown;
    };
    let offline = offline_partitions(&info, &cluster.nodes);
    if offline.is_empty() {
        return shown;
    }
    let names: Vec<String> = offline.iter().map(|at| format!("{topic}-{at}")).collect();
    let mut next = format!("find the cause:  floe doctor{}", connection.here());
    if offline.len() < info.partitions.len() {
        next.push_str(",  or read only the other partitions:  --partition N,...");
    }
    shown.at(describe_offline(&names)).next(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_partitions_is_shortened() {
        let names: Vec<String> = (0..7).map(|at| format!("t-{at}")).collect();
        assert!(describe_offline(&names[..1]).ends_with(": t-0"));
        assert!(describe_offline(&names).ends_with("t-3, t-4 and 2 more"));
    }
}
