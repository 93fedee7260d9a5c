//! Gives the rows of partitions the offsets that their leaders report.
//!
//! The node that describes a topic knows only its own replicas, whose offsets may be outdated.

use std::collections::HashMap;
use std::time::Duration;

use floe_admin::gaps::Gaps;
use floe_admin::offsets::{available_offsets, key_of};
use floe_admin::topics::PartitionRow;
use floe_client::{NodeInfo, PartitionInfo, PartitionKey, Start, TopicInfo};

use crate::connect::connection::Connection;

/// The default timeout for one leader, which may be unreachable.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The offsets of the partitions whose leaders have answered.
pub(crate) struct LeaderOffsets {
    starts: HashMap<PartitionKey, i64>,
    ends: HashMap<PartitionKey, i64>,
}

impl LeaderOffsets {
    pub(crate) async fn ask(
        connection: &Connection,
        nodes: &[NodeInfo],
        topics: &[TopicInfo],
    ) -> Self {
        let admin = connection.admin_with_default_timeout(LEADER_TIMEOUT);
        let (starts, ends) = futures::join!(
            available_offsets(&admin, nodes, topics, Start::Start),
            available_offsets(&admin, nodes, topics, Start::End)
        );
        Self { starts, ends }
    }

    /// Updates the row of a partition. If its leader has not answered, the row stays as it is, and has a gap.
    pub(crate) fn complete(
        &self,
        row: &mut PartitionRow,
        topic: &TopicInfo,
        partition: &PartitionInfo,
    ) -> Gaps {
        let key = key_of(topic.topic_id, partition);
        let start = self.starts.get(&key).copied();
        let end = self.ends.get(&key).copied();
        row.log_start_offset = start.or(row.log_start_offset);
        row.high_watermark = end.or(row.high_watermark);

        let mut gaps = Gaps::default();
        if start.is_none() || end.is_none() {
            gaps.add_partition(topic, partition);
        }
        gaps
    }
}
