//! Describes the cluster and this node to clients, and determines the current leader and replicas of a Raft group.

use floe_journal::StoreStatus;
use floe_metadata::{ClientListener, LeaderReport, Replica, ReplicaSet, State};
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_raft::{Member, RaftGroup, Role, RoleState};
use floe_rpc::{ClusterInfo, MetadataGroup, NodeInfo, NodeStats, StoreHealth};
use futures::{StreamExt as _, stream};

use crate::broker::Broker;
use crate::core::Core;
use crate::error::Error;
use crate::features::cluster::availability::is_voter;
use crate::features::replicas::reconfiguration::is_caught_up;
use crate::report::process_usage::{cpu_us, rss_bytes};

/// How many leadership transfers run concurrently.
const TRANSFERS: usize = 64;
/// Replaces `TRANSFERS` on a slow disk, where a transfer is known to have succeeded only after the successor's next beat.
const TRANSFERS_SLOW_DISK: usize = 192;

impl Broker {
    /// The cluster as this node sees it.
    ///
    /// # Errors
    /// The node belongs to no cluster yet, or is stopping.
    pub async fn describe_cluster(&self) -> Result<ClusterInfo, Error> {
        self.check_serving_metadata()?;
        let state = self.core.metadata.state();
        let formation = state.formation().ok_or(Error::NotController(None))?;
        Ok(ClusterInfo {
            cluster_id: formation.cluster_id,
            name: formation.name.clone(),
            controller: self.core.running_controller(),
            answered_by: self.core.config.node_id,
            nodes: self.node_infos(&state),
            metadata_version: state.version(),
            coordinators: (0..OFFSETS_PARTITIONS)
                .map(|index| state.replica_set(RaftGroupId::offsets(index)))
                .map(|set| self.core.availability(&state, set?).leader)
                .collect(),
        })
    }

    /// Asks the controller for the state of the metadata quorum.
    ///
    /// # Errors
    /// The leader is unknown or did not respond.
    pub async fn metadata_group(&self) -> Result<MetadataGroup, Error> {
        self.check_serving()?;
        self.core.controller.describe().await
    }

    /// Counters of this node, for benchmarks and status.
    ///
    /// # Errors
    /// This call does not fail at present.
    pub async fn node_stats(&self) -> Result<NodeStats, Error> {
        let core = &self.core;
        let journal = core.journal.metrics();
        let replicas = core.partitions.all().len();
        let vfs = &*core.env.vfs;
        Ok(NodeStats {
            node: core.config.node_id,
            cpu_us: cpu_us(vfs).unwrap_or(0),
            rss_bytes: rss_bytes(vfs).unwrap_or(0),
            journal_syncs: journal.syncs,
            bytes_written: journal.journal_bytes_written + journal.segment_bytes_written,
            leaders: u32::try_from(core.led_partitions()).unwrap_or(u32::MAX),
            replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
            store: core.store_health(),
        })
    }

    pub(crate) fn node_infos(&self, state: &State) -> Vec<NodeInfo> {
        let leaders = self.core.leader_counts(state);
        let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let info = |node: &floe_metadata::NodeRecord| {
            let registration = &node.registration;
            let node_id = registration.node_id;
            let advertised = |kind| {
                let address = self.core.advertised(state, node_id, self.listener, kind);
                address.map(str::to_owned)
            };
            NodeInfo {
                node: node_id,
                client_addr: advertised(ClientListener::Native).unwrap_or_default(),
                kafka_addr: advertised(ClientListener::Kafka),
                http_addr: advertised(ClientListener::Http),
                rack: registration.rack.clone(),
                alive: self.core.is_running(node_id),
                leaders: count(leaders.get(&node_id).copied().unwrap_or(0)),
                replicas: count(state.load_of(node_id).replicas),
            }
        };
        state.nodes().map(info).collect()
    }
}

impl Core {
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        node == self.config.node_id || !self.raft.suspects(node)
    }

    /// Whether one write to the journal has been pending for so long that this node has stopped leading its Raft
    /// groups.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        self.journal.writing_for() >= self.config.raft.disk_hangs_after
    }

    pub(crate) fn store_health(&self) -> StoreHealth {
        health_of(&self.journal.status().borrow())
    }

    /// How many partitions this node serves as their leader.
    pub(crate) fn led_partitions(&self) -> usize {
        let partitions = self.partitions.all().into_iter();
        let led = partitions.filter(|one| one.role().serving_epoch().is_some());
        led.count()
    }

    /// Whether a replica is in sync: a healthy voter that does not lag behind `leader`.
    pub(crate) fn is_in_sync(
        &self,
        set: &ReplicaSet,
        replica: &Replica,
        leader: Option<NodeId>,
    ) -> bool {
        self.is_healthy_voter(set, replica) && !self.is_out_of_sync(set, replica.node_id, leader)
    }

    /// The replicas on which a Raft group currently depends. The group is under-replicated if one of these replicas is
    /// out of sync.
    ///
    /// As in Kafka, a reassignment alone never makes a group under-replicated: a new replica is included only once it
    /// is in sync, and an old replica is included until it has left the group.
    pub(crate) fn current_replicas<'a>(
        &'a self,
        set: &'a ReplicaSet,
        leader: Option<NodeId>,
    ) -> impl Iterator<Item = &'a Replica> {
        set.kept().filter(move |replica| {
            let node = replica.node_id;
            match &set.moving {
                None => true,
                Some(moving) if moving.from.contains(&node) => {
                    set.replica_on(node).is_some()
                        || is_voter(set, replica)
                        || self.metadata.state().is_damaged(replica.replica_id)
                }
                Some(_) => self.is_in_sync(set, replica, leader),
            }
        })
    }

    /// The leader of a Raft group according to the local replica, the metadata or the nodes' claims, whichever has the
    /// newest information. The returned node may have failed since it was elected.
    pub(crate) fn newest_leader(&self, set: &ReplicaSet) -> (Option<NodeId>, LeaderEpoch) {
        let (leader, epoch) = self.recorded_leader(set);
        match self.claimant(set.raft_group) {
            Some((claimant, claimed)) if claimed >= epoch => (Some(claimant), claimed),
            Some(_) | None => (leader, epoch),
        }
    }

    /// Like [`Self::newest_leader`], without the claims.
    pub(crate) fn recorded_leader(&self, set: &ReplicaSet) -> (Option<NodeId>, LeaderEpoch) {
        let role = self.raft.group(set.raft_group).map(|group| group.role());
        let role = role.map(|role| unless_cut_off(self.config.node_id, role));
        let may_lead = |node| node != self.config.node_id && self.is_running(node);
        newest(role.as_ref(), set.leader, may_lead)
    }

    /// The leader of the metadata group, if this node receives its heartbeats.
    pub(crate) fn live_controller(&self) -> Option<NodeId> {
        let controller = self.running_controller();
        controller.filter(|&controller| self.is_alive(controller))
    }

    /// The leader of the metadata group, if it is running. This node may be unable to reach it.
    pub(crate) fn running_controller(&self) -> Option<NodeId> {
        let role = self.controller.group()?.role();
        let role = unless_cut_off(self.config.node_id, role);
        // On a slow disk, the local replica records a new controller long after the election.
        let claim = self.claimant(RaftGroupId::METADATA);
        let successor = claim.filter(|&(_, epoch)| epoch > role.epoch);
        let leader = successor.map(|(node, _)| node).or(role.leader);
        leader.filter(|&leader| self.is_running(leader))
    }

    /// Whether the replica on `node` lags too much to become the leader. A leadership transfer to such a replica would
    /// block writes until the transfer timed out, and would then leave the Raft group without a leader.
    ///
    /// The periodic report of lagging replicas can be a second old, so the replica's current progress is checked too.
    fn is_far_behind(&self, raft: &RaftGroup, node: NodeId) -> bool {
        let lagging = self.health.report_of(self.config.node_id).lagging;
        let end = raft.log().last_log_id().unwrap_or_default().index;
        let is_behind =
            |member: &Member| member.replica.node_id == node && !is_caught_up(member, end);
        lagging.contains(&(raft.id(), node)) && raft.members().iter().any(is_behind)
    }

    /// Transfers the leadership of Raft groups to reachable nodes, and returns how many transfers succeeded.
    pub(crate) async fn transfer_leaders(&self, moves: Vec<(RaftGroupId, NodeId)>) -> u32 {
        let me = self.config.node_id;
        // A slow disk is better only than a full one.
        let may_lead =
            |node| self.is_alive(node) && (!self.has_slow_disk(node) || self.has_full_disk(me));
        let moves = moves.into_iter().filter(|(_, node)| may_lead(*node));
        let concurrent = match self.has_slow_disk(me) {
            true => TRANSFERS_SLOW_DISK,
            false => TRANSFERS,
        };
        let transfers = stream::iter(moves).map(|(group, node)| async move {
            let Some(raft) = self.raft.group(group) else {
                return 0;
            };
            if self.is_far_behind(&raft, node) {
                tracing::debug!(%group, %node, "not transferring leadership to a lagging replica");
                return 0;
            }
            self.leadership.chosen_groups.lock().remove(&group);
            match raft.transfer_to(node).await {
                Ok(()) => 1,
                Err(error) => {
                    tracing::debug!(%group, %node, %error, "leadership transfer failed");
                    0
                }
            }
        });
        transfers
            .buffer_unordered(concurrent)
            .fold(0, async |moved, one: u32| moved + one)
            .await
    }
}

/// Converts the storage status to a health value. A full journal (write-ahead log) counts as healthy, because the
/// journal frees space by itself without any action by an operator.
fn health_of(status: &StoreStatus) -> StoreHealth {
    match status {
        StoreStatus::Healthy | StoreStatus::Full { disk: false, .. } => StoreHealth::Healthy,
        StoreStatus::Full { disk: true, .. } => StoreHealth::Full,
        StoreStatus::Poisoned { .. } => StoreHealth::Failed,
    }
}

/// Returns `role` with the leader cleared if `role` names this node as the leader although this node no longer leads.
/// This is needed because a replica that has lost its majority or has stopped still names itself as the leader.
fn unless_cut_off(me: NodeId, role: Role) -> Role {
    let leads = matches!(role.state, RoleState::Leader { .. });
    let leader = role.leader.filter(|&leader| leads || leader != me);
    Role { leader, ..role }
}

/// Returns the leader and epoch known to the local replica (`role`) or those stored in the metadata (`reported`),
/// whichever are newer.
///
/// A replica that lost an election knows the new epoch but not who won. In that case the leader that the metadata
/// stores for the same epoch is used, if `may_lead` returns true for that node.
fn newest(
    role: Option<&Role>,
    reported: Option<LeaderReport>,
    may_lead: impl Fn(NodeId) -> bool,
) -> (Option<NodeId>, LeaderEpoch) {
    let Some(role) = role else {
        let epoch = reported.map_or(LeaderEpoch(0), |reported| reported.epoch);
        return (reported.map(|reported| reported.node_id), epoch);
    };
    let is_newer = |reported: &LeaderReport| {
        role.epoch < reported.epoch
            || (role.epoch == reported.epoch && role.leader.is_none() && may_lead(reported.node_id))
    };
    reported
        .filter(is_newer)
        .map_or((role.leader, role.epoch), |reported| {
            (Some(reported.node_id), reported.epoch)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_journal_is_full_has_a_healthy_store() {
        let full = |disk, journal| health_of(&StoreStatus::Full { disk, journal });
        assert_eq!(full(false, true), StoreHealth::Healthy);
        assert_eq!(full(true, true), StoreHealth::Full);
        assert_eq!(full(true, false), StoreHealth::Full);
    }

    #[test]
    fn a_leader_without_its_majority_leads_no_more() {
        let me = NodeId(1);
        let named = |leader, state| {
            let (leader, epoch) = (Some(NodeId(leader)), LeaderEpoch(3));
            let role = Role {
                leader,
                epoch,
                state,
            };
            unless_cut_off(me, role).leader
        };
        assert_eq!(named(1, RoleState::Leader { ready: false }), Some(me));
        assert_eq!(named(1, RoleState::Fenced), None);
        assert_eq!(named(1, RoleState::Stopped), None);
        assert_eq!(named(2, RoleState::Follower), Some(NodeId(2)));
    }

    #[test]
    fn a_replica_that_stood_in_vain_names_the_reported_leader_of_its_epoch() {
        let role = |leader: Option<u32>, epoch| Role {
            leader: leader.map(NodeId),
            epoch: LeaderEpoch(epoch),
            state: RoleState::Follower,
        };
        let reported = |epoch| {
            let (node_id, epoch) = (NodeId(2), LeaderEpoch(epoch));
            Some(LeaderReport { node_id, epoch })
        };
        let newest = |role: Role, reported, alive: bool| newest(Some(&role), reported, |_| alive);
        let of_epoch = |leader: Option<u32>, epoch| (leader.map(NodeId), LeaderEpoch(epoch));
        assert_eq!(
            newest(role(None, 3), reported(3), true),
            of_epoch(Some(2), 3)
        );
        assert_eq!(newest(role(None, 3), reported(3), false), of_epoch(None, 3));
        assert_eq!(newest(role(None, 4), reported(3), true), of_epoch(None, 4));
        assert_eq!(
            newest(role(Some(1), 3), reported(4), false),
            of_epoch(Some(2), 4)
        );
        assert_eq!(
            newest(role(Some(1), 4), reported(3), true),
            of_epoch(Some(1), 4)
        );
    }
}
