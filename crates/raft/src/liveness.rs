//! Decides whether the leader of each Raft group is alive, without per-group timers.
//!
//! Nodes exchange periodic liveness messages (*beats*), in which each node lists (*claims*) the Raft groups that it
//! leads. A group counts as leaderless if the leader's node is suspected of having failed, has restarted, or does not
//! claim the group. This module holds only the logic; it uses no clock, tasks or network.
//!
//! Invariants:
//! - Only groups whose leadership is in doubt are queued for checking. All groups of a node are
//!   scanned only after an event that affects all of them.
//! - Nothing here affects safety, which rests on Raft's terms, logs and majorities alone.

mod claims;
mod detector;
mod fencing;
mod group_view;
mod groups;
mod hanging_disk;
mod invariants;
mod log_checks;
mod longer_logs;
mod own_writes;
mod peers;
mod priority;
mod queue;
mod slow_disks;
mod start_checks;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_env::Rng;
use floe_model::{Incarnation, NodeId, RaftGroupId};

pub(crate) use claims::PeerKnowledge;
use claims::{OwnClaims, PeerClaims};
use detector::Detector;
pub use detector::NodeHealth;
pub(crate) use group_view::RaftGroupFacts;
use group_view::RaftGroupView;
use own_writes::OwnWrites;
use priority::ElectionQueue;
pub(crate) use priority::{ActionBatch, Priority, RunningActions};
pub use slow_disks::SlowDisks;
use start_checks::StartChecks;

use crate::RaftConfig;

/// How long a candidate waits for each higher-ranked candidate before it starts an election. That is enough for a whole
/// election, so candidates do not split the vote.
const STAGGER: Duration = Duration::from_secs(1);
/// The delay between the elections of successive candidates in a newly created Raft group. It is longer than `STAGGER`
/// because the preferred leader may still be opening its replica.
const FOUNDING_STAGGER: Duration = Duration::from_secs(3);
const _: () = assert!(STAGGER.as_millis() < FOUNDING_STAGGER.as_millis());
/// Before an election, a candidate asks the voters whether the leader has failed. If they reply that the leader is
/// alive, the candidate asks again after this delay, which doubles with each attempt. It is a fraction of the beat
/// interval, because the voters may be about to notice the failure.
const ASK_AGAIN: Duration = Duration::from_millis(30);
/// Random jitter for the first election attempt, so that a failed node's groups do not all elect at
/// once.
const SPREAD: Duration = Duration::from_millis(20);
/// How long a partition that nobody needs waits for a leader whose process may still run. Electing thousands of them
/// would take longer than most pauses do.
const ABSENT_LEADER_AWAITED_FOR: Duration = Duration::from_secs(5);

/// The node's view of its peers and groups.
pub(crate) struct Liveness {
    me: NodeId,
    incarnation: Incarnation,
    config: RaftConfig,
    rng: Rng,
    detector: Detector,
    peer_claims: BTreeMap<NodeId, PeerClaims>,
    own: OwnClaims,
    groups: BTreeMap<RaftGroupId, RaftGroupView>,
    by_leader: BTreeMap<NodeId, BTreeSet<RaftGroupId>>,
    queue: ElectionQueue,
    heartbeats: BTreeSet<(Duration, RaftGroupId)>,
    /// When the last of the heartbeats for restarted peers is due.
    last_paced_heartbeat: Duration,
    /// Pairs of a peer and a Raft group that the peer still claims to lead, although this node knows a later leader
    /// epoch.
    former_leaders: BTreeSet<(NodeId, RaftGroupId)>,
    /// After this node restarts, each peer must check that the local logs have lost no acknowledged data. This map
    /// holds, for each peer, the Raft groups that the peer has not checked yet.
    unchecked: BTreeMap<NodeId, BTreeSet<RaftGroupId>>,
    start_checks: StartChecks,
    /// Every node that has been a peer since this process started.
    met: BTreeSet<NodeId>,
    /// The nodes from which this process accepted metadata entries before they were known as peers.
    metadata_accepted_from: BTreeSet<NodeId>,
    /// Whether this node's journal has stopped completing writes.
    is_disk_hanging: bool,
    /// The peers whose disks have stalled recently, and when each was last seen to stall.
    stalled_at: BTreeMap<NodeId, Duration>,
    /// The peers that are running, although this node cannot reach them.
    cut_off_peers: BTreeSet<NodeId>,
    slow_disks: SlowDisks,
    own_writes: OwnWrites,
}

/// What the node must do after an event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects {
    /// Health of a peer changed.
    pub(crate) health: bool,
    /// The Raft groups whose leader on this node has just been fenced (stopped serving) or unfenced.
    pub(crate) fences: Vec<RaftGroupId>,
}

/// How much a leader's commits depend on one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumRole {
    /// The replica does not vote.
    Learner,
    /// The replica votes, but a majority is reachable without it.
    Voter,
    /// Nothing is committed without the replica.
    Essential,
}

/// An action that the election task must perform now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DueAction {
    /// Ask the voters whether the group is leaderless, and start an election if a majority agrees.
    Campaign(RaftGroupId),
    /// Send one heartbeat to the group's followers.
    Heartbeat(RaftGroupId),
    /// Ask a majority whether this node is still the leader. If it is, the fenced leader may serve requests again.
    Confirm(RaftGroupId),
    /// Inform a former leader, which still claims to lead the Raft group, that it has been replaced.
    Notify(RaftGroupId, NodeId),
}

impl Liveness {
    pub(crate) fn new(config: &RaftConfig, incarnation: Incarnation, rng: Rng) -> Self {
        Self {
            me: config.node_id,
            incarnation,
            config: config.clone(),
            rng,
            detector: Detector::new(config),
            peer_claims: BTreeMap::new(),
            own: OwnClaims::default(),
            groups: BTreeMap::new(),
            by_leader: BTreeMap::new(),
            queue: ElectionQueue::default(),
            heartbeats: BTreeSet::new(),
            last_paced_heartbeat: Duration::ZERO,
            former_leaders: BTreeSet::new(),
            unchecked: BTreeMap::new(),
            start_checks: StartChecks::new(config.checks_start),
            met: BTreeSet::new(),
            metadata_accepted_from: BTreeSet::new(),
            is_disk_hanging: false,
            stalled_at: BTreeMap::new(),
            cut_off_peers: BTreeSet::new(),
            slow_disks: SlowDisks::default(),
            own_writes: OwnWrites::default(),
        }
    }
}

/// Moves the next heartbeat of `group` to the time `to`, or cancels it.
fn schedule_heartbeat(
    heartbeats: &mut BTreeSet<(Duration, RaftGroupId)>,
    group: RaftGroupId,
    view: &mut RaftGroupView,
    to: Option<Duration>,
) {
    if let Some(at) = std::mem::replace(&mut view.heartbeat_at, to) {
        heartbeats.remove(&(at, group));
    }
    if let Some(at) = to {
        heartbeats.insert((at, group));
    }
}

#[cfg(test)]
mod tests;
