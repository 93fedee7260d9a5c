//! Starts, cancels and lists partition reassignments. The partition leaders execute them; see
//! `replicas/reconfiguration.rs`.

use std::time::Duration;

use floe_metadata::{Command, MetadataRefusal, Partition, Topic};
use floe_model::{NodeId, PartitionIndex, TopicIdPartition, TopicName};

use super::Operations;
use crate::error::Error;
use crate::features::topics::plan::{LIMIT_MAX, LIMIT_MIN};
use crate::metadata::ProposalError;

/// A reassignment that is in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// Its topic.
    pub topic: TopicName,
    /// Its index.
    pub partition: PartitionIndex,
    /// The target replicas, preferred leader first, followed by the replicas that are being removed.
    pub replicas: Vec<NodeId>,
    /// The nodes that are receiving a new replica.
    pub adding: Vec<NodeId>,
    /// The nodes whose replica is being removed.
    pub removing: Vec<NodeId>,
}

impl Operations {
    /// Reassigns a partition to `nodes`, preferred leader first, or cancels its reassignment if `nodes` is `None`.
    /// Returns once the metadata has recorded the target; the partition stays available while its replicas move.
    /// The result is `false` if there was no reassignment to cancel.
    ///
    /// # Errors
    /// The partition does not exist, the target is invalid, or the controller did not respond.
    pub(crate) async fn move_replicas(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
        nodes: Option<Vec<NodeId>>,
        limit: Duration,
    ) -> Result<bool, Error> {
        self.core.check_serving_metadata()?;
        let topic_id = self.core.current_topic(topic).await?;
        let partition = TopicIdPartition {
            topic_id,
            partition,
        };
        let command = Command::MoveReplicas { partition, nodes };
        let limit = limit.clamp(LIMIT_MIN, LIMIT_MAX);
        let proposed = self.core.propose_once(&command, limit);
        match proposed.await {
            Ok(_) => Ok(true),
            Err(ProposalError::Refused(MetadataRefusal::NotMoving { .. })) => Ok(false),
            Err(rejected) => Err(rejected.into()),
        }
    }

    /// The reassignments in progress, according to metadata that the controller has confirmed.
    ///
    /// # Errors
    /// The controller did not respond. Stale metadata could make a reassignment appear finished, so it is not used.
    pub(crate) async fn moves(&self) -> Result<Vec<PartitionMove>, Error> {
        let state = self.core.confirmed_metadata().await?;
        let moves = state.topics_by_name().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(|partition| moving(topic, partition))
        });
        Ok(moves.collect())
    }
}

/// The reassignment of a partition that is in progress, if any. A canceled reassignment is reported as finished at
/// once, even before the partition's leader has reverted the replica changes.
fn moving(topic: &Topic, partition: &Partition) -> Option<PartitionMove> {
    let set = &partition.replica_set;
    let leaving = &set.moving.as_ref()?.leaving;
    let wanted = set.replicas.iter().map(|one| one.node_id);
    let adding: Vec<NodeId> = wanted.filter(|&node| set.is_adding(node)).collect();
    let removing: Vec<NodeId> = leaving.iter().map(|one| one.node_id).collect();
    let is_moving = !adding.is_empty() || !removing.is_empty();
    is_moving.then(|| PartitionMove {
        topic: topic.name.clone(),
        partition: partition.index,
        replicas: set.kept().map(|one| one.node_id).collect(),
        adding,
        removing,
    })
}
