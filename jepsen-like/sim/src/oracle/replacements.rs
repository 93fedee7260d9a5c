//! Checks that a replica is replaced only after its disk was wiped or corrupted, or after a reassignment. A
//! healthy disk loses nothing, so any other replacement indicates a bug.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::{ReplicaSet, State};
use floe_model::{NodeId, RaftGroupId, ReplicaId};

use crate::book::Book;
use crate::cluster::Server;

/// The replica assignment in the newest metadata seen so far.
#[derive(Default)]
pub struct Replacements {
    version: u64,
    replicas: BTreeMap<(RaftGroupId, NodeId), ReplicaId>,
}

impl Replacements {
    pub(super) fn compare(
        &mut self,
        state: &State,
        servers: &[Server],
        migrated: &BTreeSet<RaftGroupId>,
        book: &Book,
    ) {
        if state.version() <= self.version {
            return;
        }
        self.version = state.version();
        let staying = |set: &&ReplicaSet| !migrated.contains(&set.raft_group);
        for set in state.replica_sets().filter(staying) {
            for replica in &set.replicas {
                let place = (set.raft_group, replica.node_id);
                let former = self.replicas.insert(place, replica.replica_id);
                let Some(former) = former.filter(|former| *former != replica.replica_id) else {
                    continue;
                };
                let server = servers
                    .iter()
                    .find(|server| server.node_id() == replica.node_id);
                if server.is_some_and(Server::is_flawless) {
                    book.trouble(format!(
                        "{}: replica {former} on {} was succeeded by {} though its disk is sound",
                        set.raft_group, replica.node_id, replica.replica_id
                    ));
                }
            }
        }
    }
}
