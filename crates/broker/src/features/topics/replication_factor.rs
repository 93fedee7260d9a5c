//! Changes the replication factor of a topic.

use floe_metadata::{Command, MetadataRefusal, State, apply, replication};
use floe_model::TopicIdPartition;
use floe_rpc::SetReplication;

use super::TopicCatalog;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

impl TopicCatalog {
    /// Sets the replication factor by starting a reassignment for each partition that needs one. Returns the number
    /// of those partitions.
    ///
    /// # Errors
    /// The topic does not exist, too few nodes are reachable, a node would exceed its limit of replicas, or
    /// `min.insync.replicas` would exceed a majority of the replicas.
    pub(crate) async fn set_replication(&self, request: SetReplication) -> Result<u32, Error> {
        let core = &self.core;
        let state = self.core.confirmed_metadata().await?;
        let topic = state.topic_named(&request.topic);
        let topic = topic.ok_or(Error::UnknownTopicOrPartition)?;
        let alive = state
            .nodes()
            .filter(|node| core.is_alive(node.registration.node_id));
        let max = alive.count() as u32;
        let given = request.replication;
        let refused = || Error::from(MetadataRefusal::InvalidReplication { given, max });
        let count = usize::try_from(given).map_err(|_| refused())?;
        let keeps_spread = core.config.keeps_rack_spread;
        let placed = replication::resized(&state, topic, count, keeps_spread, |node| {
            core.is_alive(node)
        });
        let placed = placed.filter(|_| count > 0).ok_or_else(refused)?;
        let (mut commands, mut next) = (Vec::new(), State::clone(&state));
        for (partition, nodes) in topic.partitions.iter().zip(placed) {
            let now = partition.replica_set.replicas.iter().map(|one| one.node_id);
            if now.eq(nodes.iter().copied()) {
                continue;
            }
            let command = Command::MoveReplicas {
                partition: TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition: partition.index,
                },
                nodes: Some(nodes),
            };
            // The controller reports a refusal by the state machine.
            drop(apply(&mut next, command.clone()));
            commands.push(command);
        }
        // All partitions are checked together, so that the limit does not stop the change halfway.
        core.controller.admission.check_replicas(&state, &next)?;
        for command in &commands {
            self.core.propose_once(command, METADATA_TIMEOUT).await?;
        }
        Ok(commands.len() as u32)
    }
}
