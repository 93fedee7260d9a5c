//! Runs the scrub and the healing of damaged files, and tells the storage which nodes hold the other replicas.
//! After a repair, it also aligns the states of the replicas.
//!
//! Healing needs neither a leader nor the controller. It must work before the metadata replica has opened, because the
//! damage may be in that replica.

mod alignment;
mod findings;
mod metrics;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_journal::{Peers, Replay};
use floe_metadata::{RaftGroupOwner, State};
use floe_model::{NodeId, RaftGroupId};
use floe_raft::{PeerAddr, StateMachine};
use futures::future::BoxFuture;

use crate::core::{Core, Feature};
use crate::features::tables::Tables;
use crate::features::tables::indexing::check_key_files;
use crate::metadata;
use crate::metadata::MetadataMachine;
use crate::offsets_partition::{OffsetsMachine, OffsetsPartitionState};
use crate::partition::{PartitionEvent, PartitionMachine, Schedule};
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// How long a node that knows of no other node waits for one to connect, before it concludes that it is alone.
const ALONE_AFTER: Duration = Duration::from_secs(3);
/// The interval between two attempts to read a metadata replica that is being healed.
const RETRY: Duration = Duration::from_millis(100);

/// Runs the journal's scrub and healer.
pub(crate) struct Healing {
    core: Arc<Core>,
    tables: Arc<Tables>,
    /// The partitions whose replicas may have to be aligned.
    alignments: Schedule,
}

impl Healing {
    pub(crate) fn new(core: &Arc<Core>, tables: &Arc<Tables>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            tables: Arc::clone(tables),
            alignments: Schedule::default(),
        })
    }
}

impl Feature for Healing {
    fn start(self: Arc<Self>) {
        self.core.spawn_until_stop(run(Arc::clone(&self)));
        self.core
            .spawn_until_stop(alignment::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        if matches!(
            event,
            PartitionEvent::Opened | PartitionEvent::LeadershipChanged
        ) {
            self.alignments.now(group);
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(&self.core, scrape.registry);
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        let unreadable = findings::check_unreadable(&self.core, state);
        found.add(Subject::Integrity, unreadable);
        found.add(Subject::Integrity, findings::check_deleted(&self.core));
        found.add(Subject::Integrity, findings::check_scrub(&self.core));
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(healing: Arc<Healing>) {
    let core = &healing.core;
    let peers = OtherReplicas {
        started_at: core.env.clock.now(),
        core,
    };
    let journal = &core.journal;
    let key_files = |group| check_key_files(&healing.tables, group);

    tokio::join!(
        journal.watch_files(),
        journal.heal(&peers),
        journal.scrub(core.config.scrub_period, &key_files)
    );
}

/// Waits until the metadata replica on this disk, if there is one, can be opened or is beyond healing.
pub(crate) async fn wait_for_metadata(core: &Core) {
    let Some(log) = core.journal.group(RaftGroupId::METADATA) else {
        return;
    };
    if log.can_open().await {
        return;
    }

    tracing::warn!(
        "the metadata replica is damaged; waiting for the other nodes to send the damaged part"
    );

    let mut peers = core.seed_peers();
    let inbound = core.raft.last_inbound_peer();
    while !log.can_open().await {
        // Without the metadata, the members that are not seeds are known only when they connect.
        if let Some(peer) = inbound.borrow().clone() {
            peers.entry(peer.node_id).or_insert(PeerAddr {
                addr: peer.peer_addr,
                other_addr: None,
                node_uuid: None,
            });
            core.raft.set_peers(peers.clone());
        }
        tokio::time::sleep(RETRY).await;
    }
}

struct OtherReplicas<'a> {
    core: &'a Core,
    started_at: Duration,
}

impl Peers for OtherReplicas<'_> {
    fn holders(&self, group: RaftGroupId) -> Option<Vec<NodeId>> {
        let core = self.core;
        if group == RaftGroupId::METADATA {
            // Every node has a replica of the metadata.
            let nodes: Vec<_> = core.raft.peer_addresses().into_keys().collect();
            let is_known =
                !nodes.is_empty() || core.env.clock.now() >= self.started_at + ALONE_AFTER;
            return is_known.then_some(nodes);
        }

        let state = core.metadata.state();
        let nodes = state
            .replica_set(group)?
            .kept()
            .map(|replica| replica.node_id);
        Some(nodes.filter(|node| *node != core.config.node_id).collect())
    }

    fn ask(
        &self,
        node: NodeId,
        group: RaftGroupId,
        request: Bytes,
    ) -> BoxFuture<'_, Option<Bytes>> {
        self.core.raft.read_stored(node, group, request)
    }

    fn replay(&self, group: RaftGroupId, state: Option<&Bytes>) -> Option<Box<dyn Replay>> {
        let watch = self.core.metadata.clone();
        let machine: Box<dyn StateMachine> = match watch.state().owner_of(group) {
            _ if group == RaftGroupId::METADATA => {
                // Nothing reads what this separate state machine publishes.
                let (publisher, _) = metadata::publisher();
                Box::new(MetadataMachine::new(publisher))
            }
            Some(RaftGroupOwner::Partition(_)) => {
                Box::new(PartitionMachine::new(group, Arc::default(), watch))
            }
            Some(RaftGroupOwner::Offsets(_)) => {
                Box::new(OffsetsMachine::new(OffsetsPartitionState::default(), watch))
            }
            Some(RaftGroupOwner::Metadata) | None => return None,
        };

        floe_raft::replay_on(machine, state)
    }

    fn purge(&self, group: RaftGroupId) -> BoxFuture<'_, ()> {
        self.core.raft.purge_now(group)
    }
}
