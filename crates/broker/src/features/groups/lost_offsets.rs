//! Stops consumers from committing offsets of records that a disaster recovery has lost.
//!
//! The recovery removes all group members, so the group's fence refuses most such commits. This file covers
//! the two cases that the fence misses: a consumer that is not a member, and a member of a group that is
//! missing from the surviving disk.

use floe_group::offsets::{CommittedOffset, OffsetsRefusal, OffsetsState};
use floe_model::{GroupName, LeaderEpoch, MemberId, Offset, TopicIdPartition};
use floe_raft::survivor::TERMS_AHEAD;
use floe_rpc::CommitOffsets;

use crate::core::Core;
use crate::error::Error;

/// Lowers an offset that a consumer commits to the end of the offset's leader epoch, if a disaster recovery (a restart
/// of the cluster from one surviving disk) lost the records after that end. The check is possible only if the commit
/// includes the leader epoch and this node has a replica of the partition.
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

/// The offset at which `epoch` ends, if the partition has been through a disaster recovery since that epoch.
fn end_at_recovery(core: &Core, key: &TopicIdPartition, epoch: LeaderEpoch) -> Option<Offset> {
    let partition = core.partitions.get(key)?;
    // A disaster recovery raises the Raft term by `TERMS_AHEAD`, far more than elections do, so a term that is this
    // much higher than `epoch` reveals a recovery. The threshold is half of `TERMS_AHEAD`, because `epoch` may come
    // from a lost replica that had reached a later term than the surviving replica.
    let recovered = u64::try_from(epoch.0).ok()? + TERMS_AHEAD / 2;
    let log = partition.log().progress();
    if log.last?.term.0 < recovered {
        return None;
    }
    // The group coordinator can serve before the partition has elected its first leader after the recovery. The
    // partition's list of leader epochs may then be outdated, so use the end of the log.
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

/// Refuses an offset commit over Floe's own protocol if the sender is not a member of the consumer group but presents
/// the fencing token of the partition's current owner. This can happen after a disaster recovery, because a group whose
/// state was lost issues tokens from 1 again.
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
        Some(&(ref one, given)) => Err(Error::from(OffsetsRefusal::FencedToken {
            partition: one.key,
            given,
            owner: None,
        })),
        None => Ok(()),
    }
}
