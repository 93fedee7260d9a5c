//! Looks up the offsets of all partitions that can answer, for reports.
//!
//! Invariant: the partitions of each leader are asked separately, and so are those without one. An unavailable leader
//! therefore hides no other leader's partitions, and costs one timeout however many topics it leads.

use std::collections::{BTreeMap, HashMap};

use floe_client::{
    Admin, ErrorKind, NodeId, NodeInfo, PartitionInfo, PartitionKey, Start, TopicInfo,
};
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};

use crate::topics::live_leader;

/// How many topics one leader is asked for at the same time.
const TOPICS_AT_ONCE: usize = 16;

/// Some partitions of one topic.
struct Selection<'a> {
    topic: &'a TopicInfo,
    partitions: Vec<u32>,
}

/// Whether a partition has neither a reachable leader, nor enough reachable replicas to elect one.
#[must_use]
pub fn is_offline(info: &PartitionInfo, nodes: &[NodeInfo]) -> bool {
    let is_alive = |id: NodeId| nodes.iter().any(|node| node.node == id && node.alive);
    let alive = info.replicas.iter().filter(|&&id| is_alive(id)).count();

    !info.leader.is_some_and(is_alive) && alive * 2 <= info.replicas.len()
}

/// Returns the offset `at` of each partition in `topics` whose leader answers within the timeout of `admin`. It waits for
/// an election, but not for a partition that is offline.
pub async fn available_offsets(
    admin: &Admin,
    nodes: &[NodeInfo],
    topics: &[TopicInfo],
    at: Start,
) -> HashMap<PartitionKey, i64> {
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<Selection<'_>>> = BTreeMap::new();
    for topic in topics {
        let mut of_topic: BTreeMap<Option<NodeId>, Vec<u32>> = BTreeMap::new();
        for info in topic.partitions.iter().filter(|it| !is_offline(it, nodes)) {
            let partitions = of_topic.entry(live_leader(info)).or_default();
            partitions.push(info.partition.0);
        }

        for (leader, partitions) in of_topic {
            let selections = by_leader.entry(leader).or_default();
            selections.push(Selection { topic, partitions });
        }
    }

    let mut lookups = Vec::new();
    for selections in by_leader.into_values() {
        lookups.push(ask_until_timeout(admin, selections, at));
    }
    join_all(lookups).await.into_iter().flatten().collect()
}

async fn ask_until_timeout(
    admin: &Admin,
    selections: Vec<Selection<'_>>,
    at: Start,
) -> Vec<(PartitionKey, i64)> {
    let mut requests = Vec::new();
    for Selection { topic, partitions } in selections {
        let request = async move {
            let admin = admin.clone().select_partitions(&partitions);
            let offsets = admin.offsets(topic.name.as_str(), at).boxed().await;
            (topic.topic_id, offsets)
        };
        requests.push(request);
    }

    let mut found = Vec::new();
    let mut responses = futures::stream::iter(requests).buffer_unordered(TOPICS_AT_ONCE);
    while let Some((topic_id, response)) = responses.next().await {
        let offsets = match response {
            Ok(offsets) => offsets,
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut) => {
                break;
            }
            Err(_) => continue,
        };

        for (partition, offset) in offsets {
            let key = PartitionKey {
                topic_id,
                partition,
            };
            found.extend(offset.map(|offset| (key, offset.0)));
        }
    }
    found
}
