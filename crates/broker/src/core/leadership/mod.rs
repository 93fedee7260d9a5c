//! The state that this node's tasks share for reporting leader changes to the controller and for transferring
//! leadership.

use std::collections::BTreeSet;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

use super::cluster::full_disk::FullDisk;
use super::cluster::role_changes::RoleChanges;

#[derive(Default)]
pub(crate) struct LeadershipState {
    /// The Raft groups that this node leads because an operator explicitly chose this node as their leader.
    pub(crate) chosen_groups: Mutex<BTreeSet<RaftGroupId>>,
    pub(crate) role_changes: RoleChanges,
    pub(crate) full_disk: FullDisk,
}
