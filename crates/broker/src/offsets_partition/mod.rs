//! Coordinators of consumer groups: one per offsets partition with a replica here.
//!
//! The leader of an offsets partition coordinates the groups that hash to it. What was committed
//! is replicated state; membership is soft state of one task per partition, the [`coordinator`],
//! which lives as long as the leadership. Others talk to it through a bounded mailbox.

mod machine;

use std::sync::Arc;

use floe_group::offsets::OffsetsState;
use floe_raft::RaftGroup;
use parking_lot::Mutex;

pub(crate) use machine::OffsetsMachine;

use crate::core::Core;
use crate::groups::coordinator;

/// Starts the coordinator of a replica. It runs until the node stops or the replica is replaced.
pub(crate) fn start(
    core: &Arc<Core>,
    index: u32,
    raft: RaftGroup,
    state: Arc<Mutex<OffsetsState>>,
) {
    let (replica, asks) = core.coordinators.insert(index, raft, state);
    let replaced = replica.replaced.clone();
    let coordinating = coordinator::run(Arc::clone(core), replica, asks);
    core.spawn_until_stop(async move {
        let _replaced = replaced.run_until_cancelled(coordinating).await;
    });
}
