//! Describes the cluster and this node to clients.

use std::collections::BTreeMap;

use floe_metadata::{ClientListener, State};
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{ClusterInfo, MetadataGroup, NodeInfo, NodeStats};

use super::Cluster;
use crate::config::listeners::ListenerId;
use crate::error::Error;

impl Cluster {
    /// The cluster as this node sees it.
    ///
    /// # Errors
    /// The node belongs to no cluster yet, or is stopping.
    pub(crate) async fn describe_cluster(
        &self,
        listener: ListenerId,
    ) -> Result<ClusterInfo, Error> {
        self.core.check_serving_metadata()?;
        let state = self.core.metadata.state();
        let formation = state.formation().ok_or(Error::NotController(None))?;
        Ok(ClusterInfo {
            cluster_id: formation.cluster_id,
            name: formation.name.clone(),
            controller: self.core.working_controller(),
            answered_by: self.core.config.node_id,
            nodes: self.node_infos(listener, &state),
            metadata_version: state.version(),
            coordinators: (0..OFFSETS_PARTITIONS)
                .map(|index| state.replica_set(RaftGroupId::offsets(index)))
                .map(|set| self.core.availability(&state, set?).leader)
                .collect(),
        })
    }

    /// Asks the controller for the state of the metadata quorum.
    ///
    /// # Errors
    /// The leader is unknown or did not respond.
    pub(crate) async fn metadata_group(&self) -> Result<MetadataGroup, Error> {
        self.core.check_serving()?;
        self.core.controller.describe().await
    }

    /// Counters of this node, for benchmarks and status.
    ///
    /// # Errors
    /// This call does not fail at present.
    pub(crate) async fn node_stats(&self) -> Result<NodeStats, Error> {
        let core = &self.core;
        let mut leaders: u32 = 0;
        let counting = core.partitions.for_each(|partition| {
            leaders += u32::from(partition.role().serving_epoch().is_some());
        });
        counting.await;

        let journal = core.journal.metrics();
        let replicas = core.partitions.count();
        let usage = core.env.spawn.process_usage().unwrap_or_default();
        Ok(NodeStats {
            node: core.config.node_id,
            cpu_us: u64::try_from(usage.cpu_time.as_micros()).unwrap_or(u64::MAX),
            rss_bytes: usage.resident_bytes,
            journal_syncs: journal.syncs,
            bytes_written: journal.journal_bytes_written + journal.segment_bytes_written,
            leaders,
            replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
            store: core.store_health(),
        })
    }

    pub(crate) fn node_infos(&self, listener: ListenerId, state: &State) -> Vec<NodeInfo> {
        self.node_infos_with(listener, state, &self.core.leader_counts(state))
    }

    /// Describes the nodes, given the number of partitions that each one leads.
    pub(crate) fn node_infos_with(
        &self,
        listener: ListenerId,
        state: &State,
        leaders: &BTreeMap<NodeId, u64>,
    ) -> Vec<NodeInfo> {
        let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let info = |node: &floe_metadata::NodeRecord| {
            let registration = &node.registration;
            let node_id = registration.node_id;
            let advertised = |kind| {
                let address = self.core.advertised(state, node_id, listener, kind);
                address.map(str::to_owned)
            };
            NodeInfo {
                node: node_id,
                client_addr: advertised(ClientListener::Native).unwrap_or_default(),
                kafka_addr: advertised(ClientListener::Kafka),
                http_addr: advertised(ClientListener::Http),
                rack: registration.rack.clone(),
                alive: self.core.is_running(node_id),
                leaders: count(leaders.get(&node_id).copied().unwrap_or(0)),
                replicas: count(state.load_of(node_id).replicas),
            }
        };
        state.nodes().map(info).collect()
    }
}
