//! Moves of replicas between nodes, as administrative clients order and watch them. The leaders of
//! the partitions carry them out: see `membership`.

use std::time::Duration;

use floe_metadata::{Command, Partition, Refusal, Topic};
use floe_model::{NodeId, PartitionIndex, TopicIdPartition, TopicName};

use crate::Broker;
use crate::error::Error;
use crate::metadata::ProposalError;
use crate::topics::plan::{LIMIT_MAX, LIMIT_MIN};

/// A partition whose replicas are on the move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// Its topic.
    pub topic: TopicName,
    /// Its index.
    pub partition: PartitionIndex,
    /// The nodes that are to have a replica, preferred leader first, then those that it leaves.
    pub replicas: Vec<NodeId>,
    /// Those that had none before.
    pub adding: Vec<NodeId>,
    /// Those that it leaves.
    pub removing: Vec<NodeId>,
}

impl Broker {
    /// Moves the replicas of a partition to these nodes, preferred leader first, or back to where
    /// they were before the move under way. Returns when the move is decided; the partition goes on
    /// meanwhile. `false` when there was no move to cancel.
    ///
    /// # Errors
    /// There is no such partition, its replicas cannot go there, or the controller did not answer.
    pub async fn move_replicas(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
        nodes: Option<Vec<NodeId>>,
        limit: Duration,
    ) -> Result<bool, Error> {
        self.check_serving()?;
        let topic_id = self.current_topic(topic).await?;
        let partition = TopicIdPartition {
            topic_id,
            partition,
        };
        let command = Command::MoveReplicas { partition, nodes };
        let limit = limit.clamp(LIMIT_MIN, LIMIT_MAX);
        let proposed = self.propose_once(&command, limit);
        match proposed.await {
            Ok(_) => Ok(true),
            Err(ProposalError::Refused(Refusal::NotMoving { .. })) => Ok(false),
            Err(rejected) => Err(rejected.into()),
        }
    }

    /// The moves under way, with every change acknowledged before this call.
    ///
    /// # Errors
    /// The controller did not answer: a move that is not known here must not pass for finished.
    pub async fn moves(&self) -> Result<Vec<PartitionMove>, Error> {
        let state = self.confirmed_metadata().await?;
        let moves = state.topics_by_name().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(|partition| moving(topic, partition))
        });
        Ok(moves.collect())
    }
}

/// The move of a partition, if any. A cancelled move is reported as over, even before the leader has finished
/// undoing it.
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
