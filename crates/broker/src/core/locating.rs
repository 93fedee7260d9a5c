//! Finds the local replica or the leader that a request is meant for.

use std::sync::Arc;

use floe_metadata::{ClientListener, State, Topic};
use floe_model::{LeaderEpoch, NodeAddress, NodeId, RaftGroupId};
use floe_rpc::{LeaderHint, PartitionKey};

use super::Core;
use crate::config::listeners::ListenerId;
use crate::error::{Error, RetryCause, not_leader};
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Partition;

/// Where a partition is, according to this node's own metadata.
pub(crate) enum Location {
    /// This node has a replica, which may or may not be the leader.
    Here(Arc<Partition>),
    /// The partition exists, but this node has no open replica of it.
    Elsewhere(Error),
    /// The partition is missing from this node's metadata, which may be stale.
    Unknown,
}

impl Core {
    /// Declares that a client has named this topic, so that its leaderless partitions are elected before others.
    pub(crate) fn request_leaders_of(&self, topic: &Topic) {
        let partitions = topic.partitions.iter();
        let groups: Vec<_> = partitions.map(|one| one.replica_set.raft_group).collect();
        self.raft.request_leaders(&groups);
    }

    /// Finds a partition for a client. If it has no leader, it is elected before others.
    pub(crate) fn locate(&self, key: PartitionKey) -> Location {
        if let Some(partition) = self.partitions.get(&key) {
            if partition.role().serving_epoch().is_none() {
                self.raft.request_leaders(&[partition.group()]);
            }
            return Location::Here(partition);
        }

        match self.metadata.state().partition(&key) {
            Some(partition) => {
                self.raft
                    .request_leaders(&[partition.replica_set.raft_group]);

                let leader = partition.replica_set.leader;
                let hint = leader.filter(|leader| leader.node_id != self.config.node_id);
                let epoch = hint.map_or(LeaderEpoch(0), |hint| hint.epoch);
                Location::Elsewhere(not_leader(hint.map(|hint| hint.node_id), epoch))
            }
            None => Location::Unknown,
        }
    }

    /// Finds the local replica of a partition. If the partition is missing from the local metadata, this method
    /// confirms with the controller that the metadata is current before it reports the partition as unknown.
    pub(crate) async fn resolve(&self, key: PartitionKey) -> Result<Arc<Partition>, Error> {
        match self.locate(key) {
            Location::Here(partition) => return Ok(partition),
            Location::Elsewhere(failure) => return Err(failure),
            Location::Unknown => {}
        }
        if self.confirmer.confirm(METADATA_TIMEOUT / 4).await.is_err() {
            return Err(Error::Retry(RetryCause::MetadataUnconfirmed));
        }
        match self.locate(key) {
            Location::Here(partition) => Ok(partition),
            Location::Elsewhere(failure) => Err(failure),
            Location::Unknown => Err(Error::UnknownTopicOrPartition),
        }
    }

    /// Returns the local replica of a partition and its leader epoch, if this node leads the partition and is ready to
    /// serve.
    pub(crate) async fn leader_replica(
        &self,
        key: PartitionKey,
    ) -> Result<(Arc<Partition>, LeaderEpoch), Error> {
        let partition = self.resolve(key).await?;
        let epoch = partition.serving_epoch()?;
        Ok((partition, epoch))
    }

    /// Like `leader_replica`, but also confirms the leadership with a majority of the replicas. If the client
    /// sent a leader epoch in `current`, it must match the leader's.
    pub(crate) async fn confirmed_leader_replica(
        &self,
        key: PartitionKey,
        current: Option<LeaderEpoch>,
    ) -> Result<(Arc<Partition>, LeaderEpoch), Error> {
        let (partition, epoch) = self.leader_replica(key).await?;
        match current {
            Some(current) if current < epoch => return Err(Error::FencedEpoch),
            Some(current) if current > epoch => return Err(Error::UnknownEpoch),
            Some(_) | None => {}
        }
        // The attempt after the election may have failed.
        partition.propose_due_gap(epoch);
        if !partition.is_confirmed_leader(epoch).await {
            return Err(Error::Retry(RetryCause::LeadershipUnconfirmed));
        }
        Ok((partition, epoch))
    }

    /// The node to which requests for a Raft group are sent, and its epoch. The group may be unavailable.
    pub(crate) fn leader_of(
        &self,
        state: &State,
        group: RaftGroupId,
    ) -> Option<(NodeId, floe_model::LeaderEpoch)> {
        let (leader, epoch) = self.newest_leader(state.replica_set(group)?);
        leader.map(|leader| (leader, epoch))
    }

    /// The node that leads an offsets partition, with the address at which it serves Floe's own protocol.
    pub(crate) fn offsets_leader(
        &self,
        listener: ListenerId,
        index: u32,
    ) -> Result<NodeAddress, Error> {
        let state = self.metadata.state();
        let raft_group = RaftGroupId::offsets(index);
        let (node, epoch) = self
            .leader_of(&state, raft_group)
            .ok_or(Error::NotCoordinator(None))?;
        let hint = LeaderHint { node, epoch };
        let unregistered = Error::NotCoordinator(Some(hint));
        let kind = ClientListener::Native;
        let address = self.advertised(&state, node, listener, kind);
        Ok(NodeAddress {
            node,
            client_addr: address.ok_or(unregistered)?.to_owned(),
        })
    }
}
