//! Leaves a partition in joint consensus under a leader that serves, as a membership change does that times out.
//!
//! A reassignment among three nodes does not stay in that state for long enough to commit several entries.
//!
//! Invariant: the change is undone unless the broker has taken the partition over, so it never removes a voter.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use floe_broker::Broker;
use floe_env::Rng;
use floe_model::{RaftGroupId, ReplicaId};
use floe_raft::RaftGroup;

use super::{RETRY, TOPIC};
use crate::oracle::partitions;
use crate::plan::pick;
use crate::signals::Signals;

/// How long the partition stays in joint consensus.
const JOINT_TIME: Duration = Duration::from_secs(2);

/// Abandons changes of the partitions that this node leads, while the migration fault is active.
pub(super) async fn abandon_changes(broker: &Broker, signals: &Signals, rng: &Rng) -> Infallible {
    loop {
        tokio::time::sleep(RETRY).await;
        if signals.is_migration()
            && rng.chance(0.5)
            && let Some(raft) = choose_partition(broker, rng)
        {
            abandon_change(broker, &raft, signals).await;
        }
    }
}

/// A partition with three assigned voters that this node leads.
fn choose_partition(broker: &Broker, rng: &Rng) -> Option<RaftGroup> {
    let all = partitions(&broker.metadata_state(), TOPIC);
    let mut suitable = broker.replicas();
    suitable.retain(|raft| {
        let voters = voter_ids(raft);
        all.iter().any(|(_, group)| *group == raft.id())
            && raft.role().serving_epoch().is_some()
            && !raft.is_joint()
            && voters.len() == 3
            && is_assigned(broker, raft.id(), &voters)
    });

    let suitable: Vec<_> = suitable.iter().collect();
    (!suitable.is_empty()).then(|| pick(rng, &suitable).clone())
}

/// Begins to remove both followers, and abandons that change after its first step.
async fn abandon_change(broker: &Broker, raft: &RaftGroup, signals: &Signals) {
    let group = raft.id();
    let epoch = raft.role().epoch;
    let voters = voter_ids(raft);

    // Openraft removes a single follower in one step, without joint consensus.
    let leader = BTreeSet::from([raft.replica_id()]);

    // The future would take the second step when it is polled next.
    let mut change = raft.change_membership(epoch, leader);
    let is_joint = poll_fn(|context| match raft.is_joint() {
        true => Poll::Ready(true),
        false => change.as_mut().poll(context).map(|_| false),
    });
    let is_joint = is_joint.await;
    drop(change);

    signals.count_effect("abandoned-changes", is_joint.into());
    tokio::time::sleep(JOINT_TIME).await;

    // The broker itself ends joint consensus after a reassignment or an election.
    while raft.is_joint() && raft.role().epoch == epoch && is_assigned(broker, group, &voters) {
        let undone = raft.change_membership(epoch, voters.clone()).await;
        tracing::debug!(%group, ?undone, "an abandoned change was undone");
        tokio::time::sleep(RETRY).await;
    }
}

fn voter_ids(raft: &RaftGroup) -> BTreeSet<ReplicaId> {
    raft.voters().iter().map(|voter| voter.replica_id).collect()
}

/// Whether the metadata assigns exactly `voters` to the group, and has no reassignment for it.
fn is_assigned(broker: &Broker, group: RaftGroupId, voters: &BTreeSet<ReplicaId>) -> bool {
    let state = broker.metadata_state();
    state.replica_set(group).is_some_and(|set| {
        let assigned: BTreeSet<_> = set.replicas.iter().map(|it| it.replica_id).collect();
        set.moving.is_none() && assigned == *voters
    })
}
