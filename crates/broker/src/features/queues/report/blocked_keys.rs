//! Warns when the blocked records of an ordered queue approach their limit, at which its other keys stop too.
//!
//! Invariants:
//! - The finding begins at half of either limit: that of the partition, and that of the node's memory.
//! - It names a record, and never contains its key.

use std::cmp::Reverse;
use std::sync::Arc;

use floe_model::ordering::OrderBy as _;
use floe_model::{BlockingRecord, TopicPartition};
use floe_queue::Delivery;
use floe_rpc::FindingReport;

use super::NAMED_MAX;
use crate::features::queues::Queues;
use crate::features::queues::leader::{LeaderState, SharePartitionSummary};
use crate::report::message::Message;

/// A share partition with many blocked records.
struct Crowded {
    leader: Arc<LeaderState>,
    summary: SharePartitionSummary,
}

pub(super) fn findings(queues: &Queues) -> Vec<FindingReport> {
    let used_bytes = queues.core.state_budgets.share_bytes();
    let count_min = queues.blocked_max(2 * used_bytes).div_ceil(2);

    let mut crowded = Vec::new();
    for leader in queues.leader_states() {
        for summary in leader.share_partitions() {
            if summary.counts.blocked >= count_min && leader.is_current() {
                let leader = Arc::clone(&leader);
                crowded.push(Crowded { leader, summary });
            }
        }
    }

    crowded.order_by_key(|it| Reverse(it.summary.counts.blocked));
    crowded
        .iter()
        .take(NAMED_MAX)
        .filter_map(|it| finding(queues, it, queues.blocked_max(used_bytes)))
        .collect()
}

fn finding(queues: &Queues, crowded: &Crowded, blocked_max: u64) -> Option<FindingReport> {
    let Crowded { leader, summary } = crowded;
    let longest = leader.query(summary.id, Delivery::longest_key)?;
    let topic = &leader.partition.topic;
    let partition = leader.partition.key.partition;

    let effect = if summary.counts.blocked >= blocked_max {
        "receives no new records"
    } else {
        "will soon receive no new records"
    };
    let what = format!(
        "the ordered queue '{}' {effect} of {topic}-{partition}, because {} wait for earlier ones, {} of them for the key at offset {}",
        summary.group, summary.counts.blocked, longest.successors, longest.first_offset
    );

    let record = BlockingRecord {
        partition: TopicPartition {
            topic: topic.clone(),
            partition,
        },
        offset: longest.first_offset,
    };
    let advice = "let the consumers finish or reject the jobs of that key; to see the first one";
    let message = Message::new(what, advice).command(record.command());
    Some(message.warning("queue_key_blocked", Some(queues.core.config.node_id)))
}
