//! The shared state of this node's start and of its membership in the cluster.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use floe_env::Env;
use floe_metadata::NodeRegistration;
use floe_model::NodeId;
use floe_rpc::{FoundingRecord, PeerIdentity};
use parking_lot::Mutex;

use crate::config::NodeConfig;
use crate::features::lifecycle::objections::Objections;
use crate::features::lifecycle::restore::state::RestoreState;
use crate::features::replicas::relocations::Relocations;

pub(crate) struct LifecycleState {
    /// The identity of this process at its start. The cluster id may be assigned later.
    pub(crate) identity: PeerIdentity,
    pub(crate) registration: NodeRegistration,
    /// The configured seed nodes with their peer addresses, by ascending id. If no seeds are configured, the list
    /// contains only this node.
    pub(crate) seeds: Vec<(NodeId, String)>,
    /// The members of an existing cluster that this node found, or was contacted by, before it joined, with their
    /// addresses. Configured seed nodes are not included.
    pub(crate) discovered_members: Mutex<BTreeMap<NodeId, String>>,
    /// The record of the cluster's formation, which this node returns to peers that probe it.
    pub(crate) founding: Mutex<Option<FoundingRecord>>,
    /// Held while this node decides whether to create or join a cluster.
    pub(crate) formation_turn: tokio::sync::Mutex<()>,
    /// Held while the list of peers is computed and applied, so that an older list never replaces a newer one.
    pub(crate) peers_turn: Mutex<()>,
    pub(crate) restore: RestoreState,
    pub(crate) objections: Objections,
    pub(crate) relocations: Relocations,
    /// How long it took to open the node's storage at startup.
    pub(crate) recovered_in: Duration,
    /// When this process started, by the monotonic clock.
    pub(crate) started_at: Duration,
    /// When this process formed the cluster, if it did.
    pub(crate) founded_at: OnceLock<Duration>,
}

impl LifecycleState {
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
            founding: Mutex::default(),
            formation_turn: tokio::sync::Mutex::default(),
            peers_turn: Mutex::default(),
            restore: RestoreState::default(),
            objections: Objections::default(),
            relocations: Relocations::default(),
            recovered_in,
            started_at: env.clock.now(),
            founded_at: OnceLock::new(),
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
