//! This node's view of the cluster: which nodes run, who leads, and the state of their disks.

mod addresses;
pub(crate) mod availability;
pub(crate) mod disks;
pub(crate) mod fitness;
mod full_disk;
mod leader_counts;
pub(crate) mod leaders;
mod liveness;
pub(crate) mod log_positions;
pub(crate) mod node_facts;
pub(super) mod peer_facts;
mod placement;
pub(super) mod reports;
mod role_changes;
pub(crate) mod suitability;

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

use self::availability::OlderReplicas;
use self::full_disk::FullDisk;
use self::role_changes::RoleChanges;
use super::PeerFacts;

#[derive(Default)]
pub(crate) struct ClusterState {
    pub(crate) peer_facts: PeerFacts,
    pub(crate) role_changes: RoleChanges,
    pub(crate) full_disk: FullDisk,
    older_replicas: Mutex<OlderReplicas>,
    /// Whether this node cannot use the bucket although another node can.
    pub(crate) lacks_bucket: AtomicBool,
}
