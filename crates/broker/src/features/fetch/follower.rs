//! The follower's part of fetching from followers (KIP-392): it serves committed records while it holds a read lease.
//!
//! Invariants:
//! - A follower reads up to its own high watermark or last stable offset, exactly as a leader does.
//! - A follower serves no record that its cleaner has yet to examine. The leader may already be counting down the
//!   retention of a tombstone for that record, so a consumer that continues on the leader could miss the deletion.
//! - Whatever a follower cannot serve fails with `NotLeader`, which makes the consumer return to the leader. It never
//!   reports an offset as out of range, because the consumer would reset its position.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, Offset};
use floe_raft::RoleState;

use super::leases::LEASE_TIMEOUT;
use super::read_pass::{Target, failed};
use super::session::Place;
use super::{FetchPart, Fetching, PartitionRead};
use crate::core::Core;
use crate::core::locating::Location;
use crate::error::{Error, not_leader};
use crate::partition::Partition;

/// The time that the leaders get to learn that this node is stopping.
const STOP_NOTICE: Duration = Duration::from_millis(250);

/// The leader and its epoch, if this replica is a follower that knows its leader.
pub(super) fn leader_of(partition: &Partition) -> Option<(NodeId, LeaderEpoch)> {
    let role = partition.role();
    let leader = role.leader.filter(|_| role.state == RoleState::Follower)?;
    Some((leader, role.epoch))
}

/// Records that the followers among `targets` have a reader for up to `wait`. If one of them has only now requested its
/// lease, waits for the leader's response.
pub(super) async fn acquire_leases(
    fetching: &Fetching,
    targets: &BTreeMap<Place, Target>,
    wait: Duration,
) {
    let leases = &fetching.read_leases;
    let fetch_end = fetching.core.env.clock.now() + wait;
    let mut requested = Vec::new();
    for partition in targets.values().flat_map(|target| &target.partition) {
        if let Some((_, epoch)) = leader_of(partition)
            && leases.held.lock().want(partition.group(), epoch, fetch_end)
        {
            requested.push(partition.group());
        }
    }
    if requested.is_empty() {
        return;
    }
    let mut changed = leases.changed.subscribe();
    leases.wanted.notify_one();
    let is_answered = || {
        let held = leases.held.lock();
        !requested.iter().any(|&group| held.is_requested(group))
    };
    let answered = async { while !is_answered() && changed.changed().await.is_ok() {} };
    // After a timeout the follower has no lease, so the fetch sends the consumer to the leader.
    let _answered = Box::pin(tokio::time::timeout(LEASE_TIMEOUT, answered)).await;
}

/// If this replica is a follower with a valid lease, returns the leader's epoch and last known high watermark.
pub(super) fn lease(fetching: &Fetching, partition: &Partition) -> Option<(LeaderEpoch, Offset)> {
    let core = &fetching.core;
    let (_, epoch) = leader_of(partition)?;
    let held = fetching.read_leases.held.lock();
    let leader_end = held.leader_end(partition.group(), epoch, core.env.clock.now())?;
    // A stopping node ends its long polls, and these responses are its last chance to send consumers to the leader.
    (!core.draining.is_cancelled()).then_some((epoch, leader_end))
}

/// Sends the consumer to the leader if `offset` is covered by a compaction that this follower has not finished.
pub(super) fn check_compacted(partition: &Partition, offset: Offset) -> Result<(), Error> {
    let before = partition.compaction_marks().before;
    if offset >= before || partition.log().compaction_status().clean_before >= before {
        return Ok(());
    }
    let role = partition.role();
    Err(not_leader(role.other_leader(), role.epoch))
}

/// Converts a follower's failure to serve a fetch into the error that sends the consumer to the leader.
pub(super) fn refer_to_leader(
    fetching: &Fetching,
    partition: &Partition,
    failure: &Error,
) -> Error {
    if matches!(failure, Error::StorageFailed) {
        fetching.read_leases.held.lock().suspend(partition.group());
        partition.announce();
    }
    referral(partition)
}

/// The error that sends a consumer from this follower to the leader.
pub(super) fn referral(partition: &Partition) -> Error {
    let role = partition.role();
    not_leader(role.other_leader(), role.epoch)
}

/// Responds for a node that no longer serves. A partition that another node leads names that leader instead of `failure`.
pub(super) fn refuse(fetching: &Fetching, part: &FetchPart, failure: &Error) -> PartitionRead {
    let referral = match fetching.core.locate(part.key) {
        Location::Here(partition) => {
            let role = partition.role();
            Some(not_leader(role.other_leader(), role.epoch))
        }
        Location::Elsewhere(error) => Some(error),
        Location::Unknown => None,
    };
    let referral = referral.filter(|error| error.leader().is_some());
    failed(part, referral.unwrap_or_else(|| failure.clone()))
}

/// Delays a stopping node's referrals, because the leader would otherwise redirect the consumers straight back. Some
/// clients do not leave a preferred replica that they cannot reach.
pub(super) async fn delay_if_stopping(core: &Core) {
    if core.draining.is_cancelled() {
        tokio::time::sleep(STOP_NOTICE).await;
    }
}
