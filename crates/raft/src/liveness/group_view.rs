//! The state that liveness monitoring keeps for each local Raft group.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::{Incarnation, LeaderEpoch, NodeId, NodeUuid, RaftGroupId, ReplicaId, Term};
use floe_rpc::LogEnd;

use super::longer_logs::LongerLogs;
use crate::Voter;

/// The Raft state of a group. The replica reports it whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftGroupFacts {
    /// This node's replica.
    pub(crate) replica_id: ReplicaId,
    /// The node that leads, as far as known.
    pub(crate) leader: Option<NodeId>,
    /// The newest term seen, as a leader epoch. It may belong to a candidate that was not elected.
    pub(crate) epoch: LeaderEpoch,
    /// The term before the group's first election.
    pub(crate) base_term: Term,
    /// This replica leads, fenced or not.
    pub(crate) leads: bool,
    /// Whether this replica may start an election: it is a voter and is neither damaged nor
    /// stopped.
    pub(crate) may_campaign: bool,
    /// The voters of each configuration. There are two configurations during joint consensus.
    pub(crate) configs: Vec<BTreeSet<ReplicaId>>,
    /// The node and disk of every member.
    pub(crate) members: Vec<Voter>,
}

impl RaftGroupFacts {
    /// The node and disk of a replica.
    pub(crate) fn location(&self, replica: ReplicaId) -> Option<(NodeId, NodeUuid)> {
        let member = self
            .members
            .iter()
            .find(|member| member.replica_id == replica)?;
        Some((member.node_id, member.node_uuid))
    }

    pub(crate) fn has_voter_on(&self, node: NodeId) -> bool {
        let mut voters = self.configs.iter().flatten();
        voters.any(|replica| {
            self.location(*replica)
                .is_some_and(|(location, _)| location == node)
        })
    }

    /// Whether the voters on the nodes for which `counts` returns `true` are a majority of every Raft configuration.
    pub(crate) fn is_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        !self.configs.is_empty()
            && self.configs.iter().all(|config| {
                let existing = config.iter().filter(|replica| !self.is_replaced(**replica));
                let nodes = existing.filter_map(|replica| self.location(*replica));
                let votes = nodes.filter(|(node, _)| counts(*node)).count();
                votes > config.len() / 2
            })
    }

    /// Whether a newer voter is on the same node as `replica`. A node has only one replica of a group, so the older one
    /// cannot vote, although it is still in the old configuration during joint consensus.
    fn is_replaced(&self, replica: ReplicaId) -> bool {
        let node_of = |replica| self.location(replica).map(|(node, _)| node);
        let mut voters = self.configs.iter().flatten();
        voters.any(|&other| other > replica && node_of(other) == node_of(replica))
    }

    /// Whether the group is new, that is, no election has been started yet.
    pub(crate) fn is_new(&self) -> bool {
        self.epoch == LeaderEpoch(0) || self.epoch.term() == self.base_term
    }

    /// All voters, in the order in which they start elections. In a new group the voters are sorted by replica id, so
    /// the preferred leader is first. After the first election they are sorted by a hash that differs between groups,
    /// so that a failed node's leaderships spread evenly over the remaining nodes.
    pub(crate) fn order(&self, group: RaftGroupId) -> Vec<Voter> {
        let is_voter =
            |member: &&Voter| self.configs.iter().any(|c| c.contains(&member.replica_id));
        let mut voters: Vec<Voter> = self.members.iter().filter(is_voter).copied().collect();
        if !self.is_new() {
            voters.sort_by_key(|voter| mixed(mixed(group.0) ^ voter.replica_id.0));
        }
        voters
    }
}

/// Hashes an id with `SplitMix64`. Ids and preferred leaders are both assigned round-robin, so the
/// raw ids would correlate with the nodes.
fn mixed(id: u64) -> u64 {
    let mixed = id.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The liveness state of one group.
#[derive(Debug)]
pub(crate) struct RaftGroupView {
    pub(crate) facts: RaftGroupFacts,
    /// When this node learned of the current leader. `leader_incarnation` identifies the process that was running on
    /// the leader's node at that time.
    pub(crate) since: Duration,
    pub(crate) leader_incarnation: Option<Incarnation>,
    /// When the group's leadership is next checked, if it is in the election queue.
    pub(crate) queued: Option<Duration>,
    /// Until when the group counts as recently written.
    pub(crate) busy_until: Duration,
    /// Until when a client counts as waiting for the group's leader.
    pub(crate) requested_until: Duration,
    /// Whether the queued check is late only because the leader may return, and nobody needs the group.
    pub(crate) awaits_leader: bool,
    /// Whether the queued check has already been postponed for another candidate.
    pub(crate) is_postponed: bool,
    /// How often the other voters have rejected an election by replying that the leader is alive, counted since the
    /// group entered the election queue.
    pub(crate) refusals: u32,
    /// Whether this replica skipped its last opportunity to start an election, so that a voter with a longer log could
    /// go first.
    pub(crate) has_yielded: bool,
    /// When the group's next heartbeat is due.
    pub(crate) heartbeat_at: Option<Duration>,
    /// This replica is the leader but must not serve. It lost contact with a majority, and no
    /// majority has confirmed its leadership since.
    pub(crate) fenced: bool,
    /// This replica is the leader, but its proposals make no progress because a data link or the
    /// journal hangs.
    pub(crate) stuck: bool,
    /// This replica considers itself the leader, but a voter has entries of a later epoch.
    pub(crate) superseded: bool,
    /// Whether the replica has not yet reported its Raft state (`facts`) since it was opened.
    pub(crate) fresh: bool,
    /// The end of the replica's log when the replica was opened. It is set only if the log existed before this process
    /// started.
    pub(crate) restarted_with: Option<LogEnd>,
    pub(crate) longer_logs: LongerLogs,
}
