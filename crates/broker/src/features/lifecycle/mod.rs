//! This node's membership in the cluster: forming or joining one, rebuilding after a restore, and removal.

pub(crate) mod bootstrap;
pub(crate) mod cluster_check;
mod findings;
mod foreign_callers;
pub(crate) mod formation;
pub(crate) mod joining_peers;
mod objections;
mod other_cluster;
mod removal;
mod replacement;
pub(crate) mod restore;
pub(crate) mod seeds;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::State;
use floe_model::NodeId;
use floe_rpc::FoundingRecord;
use parking_lot::Mutex;

use self::foreign_callers::ForeignCallers;
use self::objections::Objections;
use self::restore::state::RestoreState;
use self::seeds::MissingSeed;
use crate::core::{Core, Feature};
use crate::features::replicas::Replicas;
use crate::report::findings::{Findings, Subject};

/// Joins the cluster, and then starts the tasks that need its metadata.
pub(crate) struct Lifecycle {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    /// The record of the cluster's formation, which this node returns to peers that probe it.
    founding: Mutex<Option<FoundingRecord>>,
    /// Held while this node decides whether to create or join a cluster.
    formation_turn: tokio::sync::Mutex<()>,
    restore: RestoreState,
    objections: Objections,
    foreign_callers: Mutex<ForeignCallers>,
    /// The seed nodes that did not answer this node's last probe.
    missing_seeds: Mutex<BTreeMap<NodeId, MissingSeed>>,
    /// While this disk may not replace the node's old one: how many Raft groups have no majority without that.
    groups_needing_old_disk: Mutex<Option<u64>>,
}

impl Lifecycle {
    pub(crate) fn new(core: &Arc<Core>, replicas: &Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            replicas: Arc::clone(replicas),
            founding: Mutex::default(),
            formation_turn: tokio::sync::Mutex::default(),
            restore: RestoreState::default(),
            objections: Objections::default(),
            foreign_callers: Mutex::default(),
            missing_seeds: Mutex::default(),
            groups_needing_old_disk: Mutex::default(),
        })
    }
}

impl Feature for Lifecycle {
    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::Joining, findings::check(self));
        found.add(Subject::Joining, other_cluster::findings(&self.core, state));
        found.add(Subject::Joining, foreign_callers::findings(self));
        found.add(Subject::Restore, restore::findings::check(self, state));
        found.add(Subject::Other, findings::removed_seeds(&self.core, state));
    }
}
