//! Exposes a node's internal state, so that tests and the simulator can verify that replicas agree.
//!
//! These methods only read from memory and never wait.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use floe_metadata::State;
use floe_model::{LogIndex, Offset, RaftGroupId, ReplicaId};
use floe_raft::{RaftGroup, RaftMetrics};
use floe_remote::Manifest;

use crate::broker::Broker;
use crate::partition::snapshot;

/// The state machine of one replica.
pub struct ReplicatedState {
    /// The group.
    pub group: RaftGroupId,
    /// The replica.
    pub replica_id: ReplicaId,
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The encoded contents of the replica's state machine. The bytes must be identical on all replicas that have
    /// applied the same log index.
    pub bytes: Vec<u8>,
}

impl Broker {
    /// All replicas that are open here.
    #[must_use]
    pub fn replicas(&self) -> Vec<RaftGroup> {
        self.core().raft.groups()
    }

    /// The counters of this process's Raft layer.
    #[must_use]
    pub fn raft_metrics(&self) -> RaftMetrics {
        self.core().raft.metrics()
    }

    /// The metadata as applied here.
    #[must_use]
    pub fn metadata_state(&self) -> Arc<State> {
        self.core().metadata.state()
    }

    /// What the node's partition replicas hold of producers and aborted transactions.
    #[must_use]
    pub fn partition_state_usage(&self) -> floe_rpc::PartitionStateUsage {
        self.core().state_budgets.usage()
    }

    /// How many topics, Raft groups and consumer groups this node has examined in reaction to metadata changes, and how
    /// many partitions for readiness probes and share fetches.
    #[must_use]
    pub fn examined(&self) -> usize {
        self.core().examined.load(Ordering::Relaxed)
    }

    /// The log start offset and the remote manifest of every replica that has one.
    #[must_use]
    pub fn remote_manifests(&self) -> Vec<(RaftGroupId, Offset, Arc<Manifest>)> {
        let partitions = self.core().partitions.all();
        let views = partitions
            .iter()
            .map(|partition| (partition.group(), partition.stable_view()));
        views
            .filter_map(|(group, view)| Some((group, view.log_start_offset, view.remote?)))
            .collect()
    }

    /// The state of every replica that has applied an entry, is undamaged, and is not installing a snapshot.
    #[must_use]
    pub fn replicated_states(&self) -> Vec<ReplicatedState> {
        let state_of = |raft: &RaftGroup, bytes: Vec<u8>| {
            let progress = raft.log().progress();
            // While a snapshot is being installed, the log already starts after the snapshot, but the state machine has
            // not been restored from the snapshot yet.
            let is_installing = progress.durable < progress.start;
            let is_whole = !progress.is_damaged && !is_installing;
            Some(ReplicatedState {
                group: raft.id(),
                replica_id: raft.replica_id(),
                applied: progress.applied.filter(|_| is_whole)?.index,
                bytes,
            })
        };
        let partitions = self.core().partitions.all();
        let partitions = partitions.iter().filter_map(|partition| {
            let first_offset = partition.log().first_entry_offset();
            let state = partition.state().lock();
            // A new replica lacks the aborted transactions before its entries, until it applies the deletion or the compaction
            // that has removed their records.
            if state.transactions.aborted.lacks_some_before(first_offset) {
                return None;
            }
            let bytes = snapshot::encode_replicated(&state);
            state_of(partition.raft(), bytes.into())
        });
        let offsets = self.features.transactions.coordinators.all();
        let offsets = offsets.iter().filter_map(|coordinator| {
            let bytes = coordinator.state.snapshot();
            state_of(&coordinator.replica.raft, bytes)
        });
        let metadata = self.core().raft.group(RaftGroupId::METADATA);
        let metadata = metadata
            .filter(|raft| {
                // Report the metadata state only if it is known to match the log's applied index. After a restart, the
                // published state (`MetadataView`) has no applied index until the node applies another entry.
                let applied = raft.log().progress().applied.map(|id| id.index);
                self.core().metadata.view().applied == applied
            })
            .and_then(|raft| state_of(&raft, self.core().metadata.state().snapshot()));
        partitions.chain(offsets).chain(metadata).collect()
    }
}
