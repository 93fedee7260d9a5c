//! Asks partition leaders for the log offsets that a topic's description lacks, or that may be outdated in it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use floe_client::{
    Admin, NodeId, NodeInfo, Offset, PartitionInfo, PartitionKey, TopicId, TopicInfo, TopicName,
};

/// Selects the partitions whose `offset` must be requested from the leader, and groups them by the leader's address.
///
/// A node describes a topic with the offsets of its own replicas. An offset is therefore missing if that node has no
/// replica, and it may be far too low if a replica on a running node is out of sync. The other offsets are used as
/// they are, because a leader confirms its leadership with a majority before it answers.
fn doubtful<'a>(
    alive: &'a [NodeInfo],
    topics: &[TopicInfo],
    offset: fn(&PartitionInfo) -> Option<Offset>,
) -> BTreeMap<&'a str, Vec<PartitionKey>> {
    let addrs: HashMap<NodeId, &str> = alive
        .iter()
        .map(|node| (node.node, node.client_addr.as_str()))
        .collect();
    let mut by_leader: BTreeMap<&str, Vec<PartitionKey>> = BTreeMap::new();
    for topic in topics {
        for info in &topic.partitions {
            let lags =
                |node: &NodeId| addrs.contains_key(node) && !info.alive_replicas.contains(node);
            if (offset(info).is_none() || info.replicas.iter().any(lags))
                && let Some(&addr) = info.leader.and_then(|leader| addrs.get(&leader))
            {
                let key = key_of(topic.topic_id, info);
                by_leader.entry(addr).or_default().push(key);
            }
        }
    }
    by_leader
}

/// The key of the partition `info` of a topic.
pub fn key_of(topic_id: TopicId, info: &PartitionInfo) -> PartitionKey {
    PartitionKey {
        topic_id,
        partition: info.partition,
    }
}

/// Returns the end offset of each partition for which it is known.
pub async fn ask_ends(
    admin: &Admin,
    alive: &[NodeInfo],
    topics: &[TopicInfo],
) -> HashMap<PartitionKey, i64> {
    let mut ends = HashMap::new();
    for topic in topics {
        for info in &topic.partitions {
            if let Some(end) = info.high_watermark {
                ends.insert(key_of(topic.topic_id, info), end.0);
            }
        }
    }
    let unknown = doubtful(alive, topics, |info| info.high_watermark);
    let asked = unknown.iter().map(|(addr, keys)| async move {
        let told = admin.ends_led_by(addr, keys).await;
        told.unwrap_or_default()
    });
    for told in futures::future::join_all(asked).await {
        ends.extend(told.into_iter().map(|(key, end)| (key, end.0)));
    }
    ends
}

/// Completes the log start offsets in `topics` with those that the leaders on the `alive` nodes report. Without them,
/// deleted records would count as stored and as lag. An offset stays as it is if its leader does not respond.
pub async fn complete_start_offsets(admin: &Admin, alive: &[NodeInfo], topics: &mut [TopicInfo]) {
    let unknown = doubtful(alive, topics, |info| info.log_start_offset);
    let asked = unknown.iter().map(|(addr, keys)| async move {
        let told = admin.starts_led_by(addr, keys).await;
        told.unwrap_or_default()
    });
    let answers = futures::future::join_all(asked).await;
    let starts: HashMap<PartitionKey, Offset> = answers.into_iter().flatten().collect();
    for topic in topics {
        let topic_id = topic.topic_id;
        for info in &mut topic.partitions {
            if let Some(&start) = starts.get(&key_of(topic_id, info)) {
                info.log_start_offset = Some(start);
            }
        }
    }
}

/// Does the work of [`complete_start_offsets`] and [`ask_ends`] for a whole cluster. It takes the offsets from the leaders'
/// descriptions of the topics, because a lookup would cost a round of Raft messages for each partition at every poll.
pub async fn poll_offsets(
    admin: &Admin,
    alive: &[NodeInfo],
    topics: &mut [TopicInfo],
) -> HashMap<PartitionKey, i64> {
    let mut requests = Vec::new();
    for (addr, keys) in doubtful(alive, topics, |info| info.high_watermark) {
        requests.push(describe_at(admin, addr, names_of(topics, &keys), keys));
    }
    let answers = futures::future::join_all(requests).await;
    let described: HashMap<PartitionKey, PartitionInfo> = answers.into_iter().flatten().collect();

    let mut ends = HashMap::new();
    for topic in topics {
        for info in &mut topic.partitions {
            let key = key_of(topic.topic_id, info);
            let mut end = info.high_watermark;
            if let Some(theirs) = described.get(&key)
                && theirs.leader == info.leader
            {
                info.log_start_offset = theirs.log_start_offset.or(info.log_start_offset);
                end = end.max(theirs.high_watermark);
            }
            ends.extend(end.map(|end| (key, end.0)));
        }
    }
    ends
}

fn names_of(topics: &[TopicInfo], keys: &[PartitionKey]) -> Vec<TopicName> {
    let ids: BTreeSet<TopicId> = keys.iter().map(|key| key.topic_id).collect();
    let named = topics.iter().filter(|topic| ids.contains(&topic.topic_id));
    named.map(|topic| topic.name.clone()).collect()
}

/// The partitions `keys` of the topics `names`, as the node at `addr` describes them if it responds.
async fn describe_at(
    admin: &Admin,
    addr: &str,
    names: Vec<TopicName>,
    keys: Vec<PartitionKey>,
) -> HashMap<PartitionKey, PartitionInfo> {
    let topics = admin.describe_topics_at(addr, &names).await;
    let wanted = BTreeSet::from_iter(keys);

    let mut described = HashMap::new();
    for topic in topics.unwrap_or_default() {
        for info in topic.partitions {
            let key = key_of(topic.topic_id, &info);
            if wanted.contains(&key) {
                described.insert(key, info);
            }
        }
    }
    described
}
