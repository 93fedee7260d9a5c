//! Keeps consumers that outlived a disaster recovery from committing positions in lost records.
//!
//! The recovery removes all group members, which fences most such commits. This file covers the two cases that the
//! fence cannot see: a consumer that is not a member, and a member of a group that the surviving disk never knew.

use floe_group::offsets::{CommittedOffset, OffsetsState, Refusal};
use floe_model::{GroupName, LeaderEpoch, MemberId, Offset, TopicIdPartition};
use floe_raft::survivor::TERMS_AHEAD;
use floe_rpc::CommitOffsets;

use crate::core::Core;
use crate::error::Error;

/// Moves a position back to the end of its leader epoch, if a recovery has truncated that epoch before the position.
/// That requires the commit to name the epoch, and this node to have a replica of the partition.
pub(crate) fn limit_to_log(
    core: &Core,
    group: &GroupName,
    key: &TopicIdPartition,
    committed: &mut CommittedOffset,
) {
    let end = committed
        .leader_epoch
        .and_then(|epoch| end_at_recovery(core, key, epoch));
    if let Some(end) = end.filter(|&end| end < committed.offset) {
        tracing::debug!(%group, offset = %committed.offset, %end, "reset a commit that refers to lost records");
        (committed.offset, committed.leader_epoch) = (end, None);
    }
}

/// The offset at which `epoch` ends, if the partition went through a recovery since.
fn end_at_recovery(core: &Core, key: &TopicIdPartition, epoch: LeaderEpoch) -> Option<Offset> {
    let partition = core.partitions.get(key)?;
    // Only a recovery advances the term this far. The lost replicas may have used a part of its jump.
    let recovered = u64::try_from(epoch.0).ok()? + TERMS_AHEAD / 2;
    let log = partition.log().progress();
    if log.last?.term.0 < recovered {
        return None;
    }
    // The coordinator can serve before the partition has its first leader, so its state may not be current yet.
    if log.applied.is_none_or(|applied| applied.term.0 < recovered) {
        return Some(partition.log().next_offset());
    }
    let state = partition.state().lock();
    let is_later =
        |(later, _): &&(LeaderEpoch, Offset)| u64::from(later.0.unsigned_abs()) >= recovered;
    let later = state.epochs.iter().find(is_later);
    let end = later.map_or(state.next_offset, |&(_, first)| first);
    Some(end.max(state.log_start_offset))
}

/// Refuses a native commit that shows the current owner's token but comes from outside the group. A group that was
/// lost completely issues its tokens from 1 again.
pub(crate) fn check_token_holder(
    stored: &OffsetsState,
    request: &CommitOffsets,
) -> Result<(), Error> {
    let Some(fence) = stored.fenced(&request.group) else {
        return Ok(());
    };
    let member_id = MemberId::new(request.member_id.as_str());
    if member_id.is_ok_and(|id| fence.members.contains_key(&id)) {
        return Ok(());
    }
    let mut shown = request.offsets.iter();
    match shown.find(|(one, token)| token.is_some() && fence.tokens.get(&one.key) == token.as_ref())
    {
        Some(&(ref one, given)) => Err(Error::from(Refusal::FencedToken {
            partition: one.key,
            given,
            owner: None,
        })),
        None => Ok(()),
    }
}
