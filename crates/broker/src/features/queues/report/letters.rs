//! Warns before retention deletes dead letters that have not been redriven.
//!
//! The leader of a dead-letter partition judges it, and asks the coordinator of `QUEUE.redrive` for the position.
//!
//! Invariant: a partition causes no request until its oldest record is about to expire.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::offsets_partition_of;
use floe_model::{GroupName, Level, Offset, RaftGroupId, TopicName};
use floe_rpc::{ClusterReply, ClusterRequest, PartitionKey};

use super::NAMED_MAX;
use super::backlog::INTERVAL_MAX;
use crate::core::Core;
use crate::features::queues::Queues;
use crate::features::retention::forecast::is_expiring_by_object;
use crate::partition::Partition;
use crate::report::message::Message;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Surveys the dead-letter topics periodically. Runs until the future is dropped.
pub(crate) async fn run(queues: Arc<Queues>) {
    let core = &queues.core;
    let interval = core.config.retention_check.min(INTERVAL_MAX);
    loop {
        tokio::time::sleep(interval).await;
        if core.metadata.state().level() < Level::DEAD_LETTER_WARNINGS {
            continue;
        }

        let mut expiring = BTreeSet::new();
        for (queue, partition) in dead_letter_partitions(core) {
            tokio::task::consume_budget().await;
            if expiring.len() < NAMED_MAX && Box::pin(is_at_risk(core, &queue, &partition)).await {
                expiring.insert((queue, partition.topic.clone()));
            }
        }

        *queues.counters.expiring_letters.lock() = expiring;
    }
}

/// The dead-letter partitions that this node leads, once for each of their queues.
fn dead_letter_partitions(core: &Core) -> Vec<(GroupName, Arc<Partition>)> {
    let state = core.metadata.state();
    let mut partitions = Vec::new();

    for queue in state
        .shares()
        .names()
        .filter(|name| state.is_share_group(name))
    {
        let name = state.shares().settings(queue).dead_letter_topic.as_ref();
        let Some(topic) = name.and_then(|name| state.topic_named(name)) else {
            continue;
        };

        for assigned in &topic.partitions {
            let group = assigned.replica_set.raft_group;
            if let Some(partition) = core.partitions.by_group(group)
                && partition.serving_epoch().is_ok()
            {
                partitions.push((queue.clone(), partition));
            }
        }
    }
    partitions
}

/// Whether retention will soon delete the first dead letter that the queue has not redriven.
async fn is_at_risk(core: &Core, queue: &GroupName, partition: &Partition) -> bool {
    if !is_expiring_by_object(core, partition, partition.log_start_offset()).await {
        return false;
    }

    // Other findings report a coordinator that does not answer.
    let Some(position) = redrive_position(core, queue, partition.key).await else {
        return false;
    };
    is_expiring_by_object(core, partition, position).await
}

async fn redrive_position(core: &Core, queue: &GroupName, key: PartitionKey) -> Option<Offset> {
    let name = [queue.as_str(), GroupName::REDRIVE_SUFFIX].concat();
    let group = GroupName::new(name).ok()?;
    let coordinator = RaftGroupId::offsets(offsets_partition_of(&group));
    let (node, _) = core.leader_of(&core.metadata.state(), coordinator)?;

    let request = ClusterRequest::RedrivePosition { group, key };
    let reply = core.raft.cluster_call(node, request, ANSWER_TIMEOUT).await;
    let Ok(ClusterReply::RedrivePosition(position)) = reply else {
        return None;
    };
    Some(position)
}

pub(super) fn messages(queues: &Queues) -> Vec<Message> {
    let describe = |(queue, topic): &(GroupName, TopicName)| {
        let what = format!(
            "retention will soon delete dead letters in the topic '{topic}' that the queue '{queue}' has not redriven"
        );
        Message::new(what, "redrive them, or extend the topic's retention")
    };

    let expiring = queues.counters.expiring_letters.lock();
    expiring.iter().map(describe).collect()
}
