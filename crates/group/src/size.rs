//! Estimates the memory that consumer groups take on a node, so that a coordinator can keep them within a budget.
//!
//! An estimate covers all copies: in the coordinator, in the cluster metadata, in the offsets partition, and in the
//! snapshots of both. The fixed parts are mostly the first nodes of B-trees, which have room for eleven entries.

use floe_model::GroupName;
use floe_model::limits::STATE_COPIES;

use crate::offsets::CommittedOffset;
use crate::{MemberRequest, consumer, share};

/// A member's details are in the coordinator's memory in addition to the replicated state.
pub(crate) const MEMBER_COPIES: usize = STATE_COPIES + 1;
/// What a group takes in addition once it has members.
pub(crate) const OCCUPIED_BYTES: usize = 4 << 10;
/// The fixed parts of a group, a member and a committed offset.
const GROUP_BYTES: usize = 2 << 10;
const MEMBER_BYTES: usize = 512;
const OFFSET_BYTES: usize = 192;
/// The metadata string of an offset is counted in steps of this size, so that a consumer whose strings vary a little
/// does not grow the state. The first step is part of [`OFFSET_BYTES`].
const METADATA_STEP_BYTES: usize = 32;

/// The estimated memory of a group without members and offsets.
#[must_use]
pub fn of_group(name: &GroupName) -> usize {
    GROUP_BYTES + 2 * STATE_COPIES * name.as_str().len()
}

/// A member whose id and record have these lengths. The id is also part of the fence.
pub(crate) fn of_member(id_bytes: usize, record_bytes: usize) -> usize {
    MEMBER_BYTES + MEMBER_COPIES * (2 * id_bytes + record_bytes)
}

pub(crate) fn of_offset(committed: &CommittedOffset) -> usize {
    let steps = committed.metadata.len() / METADATA_STEP_BYTES;
    OFFSET_BYTES + STATE_COPIES * steps * METADATA_STEP_BYTES
}

/// The bytes of the lists in a request, which a group holds while the request waits for an earlier change.
#[must_use]
pub fn of_request(request: &MemberRequest) -> usize {
    match request {
        MemberRequest::Join(join) => {
            let protocols = join.protocols.iter();
            protocols
                .map(|one| one.name.len() + one.metadata.len())
                .sum()
        }
        MemberRequest::Sync(sync) => sync.assignments.iter().map(|(_, one)| one.len()).sum(),
        MemberRequest::ConsumerHeartbeat(consumer::Heartbeat { topics, .. })
        | MemberRequest::ShareHeartbeat(share::Heartbeat { topics, .. }) => {
            let topics = topics.iter().flatten();
            topics.map(|topic| topic.as_str().len()).sum()
        }
        _ => 0,
    }
}
