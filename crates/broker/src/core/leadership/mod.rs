//! The shared state of leader reports and leader transfer.

pub(super) mod full_disk;
pub(super) mod role_changes;

use std::collections::BTreeSet;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

use self::full_disk::FullDisk;
use self::role_changes::RoleChanges;

#[derive(Default)]
pub(crate) struct LeadershipState {
    /// The Raft groups that this node leads because an operator elected it.
    pub(crate) chosen_groups: Mutex<BTreeSet<RaftGroupId>>,
    pub(crate) role_changes: RoleChanges,
    pub(crate) full_disk: FullDisk,
}
