//! The identity of this process, the time of its start, and its seeds.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_env::Env;
use floe_metadata::NodeRegistration;
use floe_model::NodeId;
use floe_model::ordering::CollectMap as _;
use floe_raft::PeerAddr;
use floe_rpc::PeerIdentity;
use parking_lot::Mutex;

use super::Core;
use crate::config::NodeConfig;

/// How long a node counts as stopping after it has asked for its turn. A stop hook repeats its request sooner.
const STOP_REQUEST_LASTS: Duration = Duration::from_secs(15);

pub(crate) struct Process {
    /// The identity of this process at its start. The cluster id may be assigned later.
    pub(crate) identity: PeerIdentity,
    pub(crate) registration: NodeRegistration,
    /// The configured seed nodes with their peer addresses, by ascending id. If no seeds are configured, the list
    /// contains only this node.
    pub(crate) seeds: Vec<(NodeId, String)>,
    /// The members of an existing cluster that this node found, or was contacted by, before it joined, with their
    /// addresses. Configured seed nodes are not included.
    pub(crate) discovered_members: Mutex<BTreeMap<NodeId, String>>,
    /// How long it took to open the node's storage at startup.
    pub(crate) recovered_in: Duration,
    /// When this process started, by the monotonic clock.
    pub(crate) started_at: Duration,
    /// When a stop hook last asked for this node's turn.
    stop_requested_at: Mutex<Option<Duration>>,
}

impl Process {
    pub(super) fn new(
        config: &NodeConfig,
        env: &Env,
        identity: PeerIdentity,
        registration: NodeRegistration,
        recovered_in: Duration,
    ) -> Self {
        Self {
            seeds: seeds(config, &registration),
            identity,
            registration,
            discovered_members: Mutex::default(),
            recovered_in,
            started_at: env.clock.now(),
            stop_requested_at: Mutex::default(),
        }
    }
}

fn seeds(config: &NodeConfig, registration: &NodeRegistration) -> Vec<(NodeId, String)> {
    if config.seeds.is_empty() {
        return vec![(config.node_id, registration.peer_addr.clone())];
    }
    let mut seeds: Vec<_> = config
        .seeds
        .iter()
        .map(|seed| (seed.node_id, seed.peer_addr.clone()))
        .collect();
    seeds.sort();
    seeds
}

impl Core {
    pub(crate) fn note_stop_request(&self) {
        *self.process.stop_requested_at.lock() = Some(self.env.clock.now());
    }

    /// Whether this node is shutting down, or waits for its turn to do so.
    pub(crate) fn is_about_to_stop(&self) -> bool {
        let requested_at = *self.process.stop_requested_at.lock();
        self.draining.is_cancelled()
            || requested_at.is_some_and(|at| self.env.clock.now() < at + STOP_REQUEST_LASTS)
    }

    pub(crate) fn other_seeds(&self) -> Vec<NodeId> {
        let discovered = self.process.discovered_members.lock();
        let seeds = self.process.seeds.iter().map(|(node_id, _)| node_id);
        let ids = seeds.chain(discovered.keys()).copied();
        ids.filter(|&node_id| node_id != self.config.node_id)
            .collect()
    }

    pub(crate) fn is_lowest_seed(&self) -> bool {
        self.process
            .seeds
            .first()
            .is_some_and(|(node_id, _)| *node_id == self.config.node_id)
    }

    /// The addresses of the other seed nodes from the configuration. They are used until the metadata lists this node's
    /// peers.
    pub(crate) fn seed_peers(&self) -> BTreeMap<NodeId, PeerAddr> {
        let discovered = self.process.discovered_members.lock().clone();
        let others = self
            .process
            .seeds
            .iter()
            .cloned()
            .chain(discovered)
            .filter(|(node_id, _)| *node_id != self.config.node_id);
        let peer = |(node_id, addr): (NodeId, String)| {
            let peer = PeerAddr {
                addr,
                other_addr: None,
                // Accept the peer whatever the UUID of its data directory is, as `peers_of` in `replicas/reconciler.rs`
                // does.
                node_uuid: None,
            };
            (node_id, peer)
        };
        others.map(peer).collect_map()
    }

    /// The identity of this process, including the cluster id if one has been assigned since the start.
    pub(crate) fn identity_now(&self) -> PeerIdentity {
        let cluster_id = self.journal.identity().cluster_id;
        PeerIdentity {
            cluster_id,
            ..self.process.identity.clone()
        }
    }
}
