//! Fetches committed offsets from the group coordinators for a snapshot, and indexes the partitions' leaders
//! and end offsets.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use floe_admin::gaps::Gaps;
use floe_admin::offsets::key_of;
use floe_client::{
    Admin, ClusterInfo, Error, ErrorKind, GroupListing, GroupPositions, NodeId, NodeInfo,
    PartitionKey, PositionsRequest, TopicId, TopicInfo,
};

/// The committed offsets of the groups whose coordinators answered.
pub(super) struct Positions {
    pub(super) told: Vec<GroupPositions>,
    /// Groups whose coordinators run an older build that cannot report offsets.
    pub(super) listed: Vec<GroupListing>,
    /// The coordinators that did not answer, with the reason.
    pub(super) unreachable: BTreeMap<Option<NodeId>, &'static str>,
}

impl Positions {
    pub(super) fn gaps(&self, cluster: &ClusterInfo) -> Gaps {
        let silent_nodes = Vec::from_iter(self.unreachable.keys().flatten().copied());

        let mut gaps = Gaps::default();
        gaps.add_coordinators(cluster, &silent_nodes);
        gaps
    }

    pub(super) fn missing(&self) -> Option<String> {
        let (node, why) = self.unreachable.iter().next()?;
        Some(match node {
            Some(node) => format!("node {node}, which coordinates some of them, {why}"),
            None => "some of them currently have no coordinator".to_owned(),
        })
    }
}

pub(super) async fn ask_positions(
    admin: &Admin,
    cluster: &ClusterInfo,
    alive: &[NodeInfo],
) -> Positions {
    let coordinators: BTreeSet<_> = cluster.coordinators.iter().copied().collect();
    let asked = coordinators.into_iter().map(|coordinator| async move {
        let node = alive.iter().find(|node| Some(node.node) == coordinator);
        let answer = match node {
            Some(node) => Some(all_positions(admin, &node.client_addr).await),
            None => None,
        };
        (coordinator, answer)
    });
    let mut positions = Positions {
        told: Vec::new(),
        listed: Vec::new(),
        unreachable: BTreeMap::new(),
    };
    let mut has_older = false;
    for (coordinator, answer) in futures::future::join_all(asked).await {
        match answer {
            Some(Ok(told)) => positions.told.extend(told),
            Some(Err(error)) if error.kind() == ErrorKind::Incompatible => {
                has_older = true;
                let why = "runs an older build that cannot report offsets";
                positions.unreachable.insert(coordinator, why);
            }
            Some(Err(_)) | None => {
                positions.unreachable.insert(coordinator, "is unreachable");
            }
        }
    }
    if has_older && let Ok(list) = admin.groups().await {
        positions.listed = list.groups;
    }
    positions
}

async fn all_positions(admin: &Admin, addr: &str) -> Result<Vec<GroupPositions>, Error> {
    let mut groups: Vec<GroupPositions> = Vec::new();
    loop {
        let request = PositionsRequest {
            groups: None,
            after: groups.last().map(|last| last.group.clone()),
        };
        let page = admin.group_positions(addr, request).await?;
        let is_over = !page.has_more || page.groups.is_empty();
        groups.extend(page.groups);
        if is_over {
            return Ok(groups);
        }
    }
}

/// The address of each partition's leader, if the leader is reachable.
pub(super) fn leaders<'a>(
    alive: &'a [NodeInfo],
    topics: &[TopicInfo],
) -> HashMap<PartitionKey, &'a str> {
    let addrs: HashMap<_, _> = alive
        .iter()
        .map(|node| (node.node, node.client_addr.as_str()))
        .collect();
    let partitions = topics.iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        topic.partitions.iter().map(move |info| (topic_id, info))
    });
    let led = partitions
        .filter_map(|(topic_id, info)| Some((key_of(topic_id, info), *addrs.get(&info.leader?)?)));
    led.collect()
}

/// The sum of each topic's end offsets. A topic is omitted if any of its end offsets is unknown.
pub(super) fn sums(
    topics: &[TopicInfo],
    ends: &HashMap<PartitionKey, i64>,
) -> HashMap<TopicId, i64> {
    let sum = |topic: &TopicInfo| {
        let partitions = topic.partitions.iter();
        let ends = partitions.map(|info| ends.get(&key_of(topic.topic_id, info)));
        let sum = ends.sum::<Option<i64>>()?;
        Some((topic.topic_id, sum))
    };
    topics.iter().filter_map(sum).collect()
}
