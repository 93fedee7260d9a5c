//! Opens the replicas that the metadata assigns to this node, and deletes those that it no longer assigns.
//!
//! A pass normally examines only the Raft groups whose metadata changed. It examines all groups at startup, after
//! an error, and when a local replica has stopped. A damaged replica is closed and reported to the controller. Once
//! the metadata names a successor, that replica starts with an empty log and catches up from the leader.

mod deletion;
mod opening;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, LayoutChanges, LayoutCursor, State, Topic};
use floe_model::{NodeId, RaftGroupId, ReplicaId};
use floe_raft::{OpenRaftGroupError, PeerAddr};
use futures::stream::{self, StreamExt as _};

pub(crate) use self::opening::reopen;
use self::opening::{AssignedReplica, open};
use self::order::OpeningOrder;
use super::Replicas;
use crate::core::Slices;
use crate::features::replicas::throttle;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::{PartitionEvent, PartitionListener};

/// How many replicas are opened or deleted concurrently. Concurrent operations share writes to the journal.
const CONCURRENT: usize = 128;
/// How many replicas are opened before other tasks and the network get their turn. They take a few milliseconds.
const OPENED_PER_TURN: usize = 8;
/// The interval between attempts after an error.
const RETRY: Duration = Duration::from_secs(1);

/// Runs a pass whenever the metadata or a local replica changes, until the future is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    let core = &replicas.core;
    let mut reconciler = Reconciler {
        replicas: Arc::clone(&replicas),
        opened: BTreeMap::new(),
        reported_damaged: BTreeMap::new(),
        outdated_below: None,
    };
    let mut metadata = core.metadata.clone();
    let mut cursor = LayoutCursor::default();
    let mut has_seen_registration = false;
    core.raft
        .set_catching_up(!core.journal.starts().is_first_start());

    loop {
        let state = core.metadata.state();
        follow_peers(&replicas);
        if !cursor.is_at(&state) {
            // A pass yields before it has counted the missing replicas. The count for older metadata must not make a
            // starting node appear ready meanwhile.
            if !has_seen_registration {
                replicas
                    .unopened
                    .send_modify(|count| *count = count.filter(|&count| count > 0));
            }

            let _turn = replicas.pass_turn.lock().await;
            let changes = cursor.advance(&state);
            if !reconciler.follow_layout(&state, changes).await {
                // A new cursor makes the next pass examine every group.
                cursor = LayoutCursor::default();
            }
        }
        let examined_version = state.layout_version();
        let is_done = cursor.is_at(&state);

        // Metadata with the registration of this start has every group that is older.
        let registered = state
            .node(core.config.node_id)
            .map(|node| node.registration.incarnation);
        has_seen_registration = registered == Some(core.process.identity.incarnation);
        if is_done && has_seen_registration {
            core.raft.set_catching_up(false);
        }

        let changed = async {
            if is_done {
                metadata.changed().await;
            } else {
                // Some replicas could not be opened or deleted. Retry after a delay, or as soon as the assignment of
                // replicas changes.
                let new_layout =
                    metadata.wait_for(|view| view.state.layout_version() != examined_version);
                drop(tokio::time::timeout(RETRY, new_layout).await);
            }
        };
        tokio::select! {
            () = replicas.changed.notified() => cursor = LayoutCursor::default(),
            () = core.journal.wait_for_stranded_log() => cursor = LayoutCursor::default(),
            () = changed => {}
        }
    }
}

/// The addresses of the other nodes. Each node has the address registered in the metadata. A node also has an
/// alternative address if it has announced a new one, or if the configuration lists a different one. Seeds and
/// connected members that the metadata does not know are included.
fn peer_addresses(replicas: &Replicas, state: &State) -> BTreeMap<NodeId, PeerAddr> {
    let core = &replicas.core;
    let mut peers = core.seed_peers();

    for node in state.nodes() {
        let registration = &node.registration;
        if registration.node_id == core.config.node_id {
            continue;
        }

        let addr = registration.peer_addr.clone();
        let configured = peers.remove(&registration.node_id).map(|peer| peer.addr);
        let announced = replicas.relocations.of(registration);
        let alternative = announced.or(configured).filter(|other| *other != addr);

        let peer = PeerAddr {
            other_addr: alternative.map(|other| (other, registration.node_uuid)),
            addr,
            // Accept connections from this peer whatever the UUID of its disk is, because a node with a replacement
            // disk could otherwise never register. The disk UUID is still checked for each Raft message.
            node_uuid: None,
        };
        peers.insert(registration.node_id, peer);
    }

    // A restored disk does not know the members that joined after its snapshot, and only they may know that it is outdated.
    for inbound in core.raft.inbound_peers() {
        let is_member = inbound.cluster_id.is_some() && !state.is_retired(&inbound.node_uuid);
        if is_member && !inbound.peer_addr.is_empty() {
            peers.entry(inbound.node_id).or_insert(PeerAddr {
                addr: inbound.peer_addr,
                other_addr: None,
                node_uuid: None,
            });
        }
    }

    peers
}

struct Reconciler {
    replicas: Arc<Replicas>,
    opened: BTreeMap<RaftGroupId, ReplicaId>,
    /// The damaged replicas that this process has reported to the controller.
    reported_damaged: BTreeMap<RaftGroupId, ReplicaId>,
    /// Changes when the disk turns out to be restored, which closes all replicas.
    outdated_below: Option<ReplicaId>,
}

/// Connects to the nodes that the metadata lists, and to the members that are connected to this node.
pub(crate) fn follow_peers(replicas: &Replicas) {
    let core = &replicas.core;
    let _turn = replicas.peers_turn.lock();

    let state = core.metadata.state();
    if state.formation().is_some() {
        core.raft.set_peers(peer_addresses(replicas, &state));
        let ceiling = throttle::ceiling(&state, core.config.node_id);
        core.raft.set_recovery_limit(ceiling);
    }
}

impl Reconciler {
    /// Opens and deletes replicas as the metadata requires. Returns whether everything succeeded.
    async fn follow_layout(&mut self, state: &Arc<State>, changes: LayoutChanges) -> bool {
        // A node on a retired disk is about to exit. Its logs may hold the only copy of what a recovery has given up.
        let disk = &self.replicas.core.process.identity.node_uuid;
        if state.formation().is_none() || state.is_retired(disk) {
            return true;
        }

        let topics: Vec<&Topic> = match &changes {
            LayoutChanges::Unknown => state.topics().collect(),
            LayoutChanges::Only { topics, .. } => {
                topics.keys().filter_map(|id| state.topic(id)).collect()
            }
        };
        let mut groups = match changes {
            LayoutChanges::Unknown => self.all_groups(state),
            LayoutChanges::Only { groups, .. } => groups,
        };
        self.replicas
            .core
            .count_examined(topics.len() + groups.len());
        groups.retain(|group| !self.replicas.withheld.lock().contains(group));

        self.apply_topic_settings(&topics).await;

        // Delete removed replicas first, because a new replica of the same group may be opened below.
        let are_removed_deleted = self.delete_left(state, &groups).await;

        self.suspend_recovering(state, &groups).await;

        let missing = self.missing_replicas(state, &groups).await;
        let Some(unopened) = self.open_all(state, missing).await else {
            return false;
        };

        let are_topics_deleted = self.delete_dead(state, &groups).await;
        are_topics_deleted && are_removed_deleted && unopened == 0
    }

    /// Closes the replicas of the groups that are being recovered, and then releases their logs to the recovery.
    async fn suspend_recovering(&mut self, state: &State, groups: &BTreeSet<RaftGroupId>) {
        let core = &self.replicas.core;
        let is_recovering = |group: &RaftGroupId| {
            let set = state.replica_set(*group);
            state.recovery(*group).is_some()
                && set.is_some_and(|set| set.kept_on(core.config.node_id).is_some())
        };

        let recovering: Vec<_> = groups.iter().copied().filter(is_recovering).collect();
        for &group in &recovering {
            core.close_partition(group);
            core.raft.close_group(group).await;
            self.opened.remove(&group);
        }

        self.replicas.suspended.send_if_modified(|suspended| {
            suspended.retain(is_recovering);
            suspended.extend(&recovering);
            !recovering.is_empty()
        });
    }

    /// Opens replicas concurrently, and reports the damaged ones. Returns how many need another attempt, or `None` if
    /// the node is shutting down.
    async fn open_all(&mut self, state: &Arc<State>, mut missing: OpeningOrder) -> Option<usize> {
        // The repeated attempts for a replica that awaits healing must not make the node's readiness flap.
        let mut retried = self.replicas.awaiting_healing.lock().clone();
        retried.retain(|&group| missing.contains(group));
        let mut remaining = missing.len() - retried.len();
        self.replicas.unopened.send_replace(Some(remaining));

        let replicas = &self.replicas;
        let in_order =
            std::iter::from_fn(|| missing.pop(replicas.core.raft.take_requested_replicas()));
        let mut openings = stream::iter(in_order)
            .map(|assigned| async move { (assigned, open(replicas, state, assigned).await) })
            .buffer_unordered(CONCURRENT);

        let mut damaged = Vec::new();
        let mut awaiting_healing = BTreeSet::new();
        let mut is_stopping = false;
        while let Some((assigned, opened)) = openings.next().await {
            // From here on, a retried replica counts like any other.
            remaining += usize::from(retried.contains(&assigned.group));

            match opened {
                Ok(()) => {
                    self.opened.insert(assigned.group, assigned.replica);
                    self.reported_damaged.remove(&assigned.group);
                    remaining -= 1;
                    self.replicas.unopened.send_replace(Some(remaining));

                    // Update the list of peers now. Opening many replicas takes a while, and nodes that have joined in
                    // the meantime need to connect.
                    follow_peers(&self.replicas);

                    if remaining > 0 && remaining.is_multiple_of(OPENED_PER_TURN) {
                        tokio::task::yield_now().await;
                    }
                }
                // The other openings must finish, because one may be about to stop an outdated replica.
                Err(OpenRaftGroupError::ShuttingDown) => is_stopping = true,
                Err(OpenRaftGroupError::Damaged { group, damage }) => {
                    let replica = assigned.replica;
                    tracing::error!(%group, %replica, %damage, "the replica is damaged and will be rebuilt from the other replicas");
                    damaged.push((group, replica));
                }
                Err(error @ OpenRaftGroupError::Healing { .. }) => {
                    tracing::debug!(%error);
                    awaiting_healing.insert(assigned.group);
                    self.replicas.awaiting_healing.lock().insert(assigned.group);
                    remaining -= 1;
                }
                Err(error) if is_deleted(&error) => {
                    tracing::debug!(group = %assigned.group, "the replica is already deleted");
                }
                Err(error) => {
                    tracing::error!(group = %assigned.group, %error, "could not open the replica")
                }
            }
        }

        drop(openings);
        if is_stopping {
            return None;
        }

        remaining -= self.report_damaged(damaged).await;
        self.replicas.unopened.send_replace(Some(remaining));

        let unfinished = remaining + awaiting_healing.len();
        *self.replicas.awaiting_healing.lock() = awaiting_healing;
        Some(unfinished)
    }

    /// Every Raft group that this node stores, should store or must delete.
    fn all_groups(&self, state: &State) -> BTreeSet<RaftGroupId> {
        let node_id = self.replicas.core.config.node_id;
        let hosted = state.hosted_by(node_id).map(|set| set.raft_group);
        let groups = hosted.chain(state.to_delete_on(node_id));
        groups.chain(self.replicas.core.journal.groups()).collect()
    }

    /// Removes from `opened` the replicas that a restore, damage or a deletion has closed.
    fn forget_closed(&mut self, groups: &BTreeSet<RaftGroupId>, outdated_below: Option<ReplicaId>) {
        if self.outdated_below != outdated_below {
            self.outdated_below = outdated_below;
            self.opened.clear();
            self.reported_damaged.clear();
        }

        for &group in groups {
            let log = self.replicas.core.journal.group(group);
            if log.is_none_or(|log| log.is_damaged().is_some()) {
                self.opened.remove(&group);
            }
        }
    }

    /// The replicas that are assigned to this node's disk but not open yet. A damaged replica that was already reported
    /// to the controller is omitted until the controller has assigned a new replica to replace it.
    async fn missing_replicas(
        &mut self,
        state: &State,
        groups: &BTreeSet<RaftGroupId>,
    ) -> OpeningOrder {
        let starts = self.replicas.core.journal.starts();
        self.forget_closed(groups, starts.outdated_below());

        let node_id = self.replicas.core.config.node_id;
        let disk = self.replicas.core.process.identity.node_uuid;
        let mut missing = OpeningOrder::default();
        let mut slices = Slices::default();
        for &group in groups {
            slices.visit(1).await;
            if group == RaftGroupId::METADATA || state.recovery(group).is_some() {
                continue;
            }

            let Some(assigned) = state
                .replica_set(group)
                .and_then(|set| set.kept_on(node_id))
            else {
                continue;
            };

            let replica = assigned.replica_id;
            let may_run = assigned.node_uuid == disk && !starts.is_outdated(replica);
            let is_open = self.opened.get(&group) == Some(&replica);
            let is_damaged = self.reported_damaged.get(&group) == Some(&replica);
            if !may_run || is_open || is_damaged {
                continue;
            }

            let previous = self.previous_replica(group);
            let unopened = AssignedReplica {
                group,
                replica,
                succeeds: previous.is_some_and(|previous| previous < replica),
            };
            let log = self.replicas.core.journal.group(group);
            missing.insert(unopened, log.map(|log| log.last_appended_at_ms()));
        }
        missing
    }

    /// The id of the last replica of `group` on this node.
    fn previous_replica(&self, group: RaftGroupId) -> Option<ReplicaId> {
        // A replica whose data is lost has no id stored on disk.
        if let Some(&damaged) = self.reported_damaged.get(&group) {
            return Some(damaged);
        }

        let stored = self.replicas.core.raft.stored_spec(group)?;
        Some(stored.replica_id)
    }

    /// Reports damaged replicas to the controller, and returns how many were reported successfully.
    async fn report_damaged(&mut self, damaged: Vec<(RaftGroupId, ReplicaId)>) -> usize {
        if damaged.is_empty() {
            return 0;
        }

        let core = &self.replicas.core;
        let command = Command::ReportDamaged {
            node_id: core.config.node_id,
            node_uuid: core.process.identity.node_uuid,
            incarnation: core.process.identity.incarnation,
            replicas: damaged.clone(),
        };

        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => {
                let count = damaged.len();
                self.reported_damaged.extend(damaged);
                count
            }
            // The node may not be registered yet.
            Err(error) => {
                tracing::info!(%error, "could not report damaged replicas; retrying");
                0
            }
        }
    }

    /// Applies the segment and compaction settings of these topics to their local replicas.
    async fn apply_topic_settings(&self, topics: &[&Topic]) {
        let core = &self.replicas.core;
        let mut slices = Slices::default();
        for topic in topics {
            slices.visit(topic.partitions.len()).await;

            let segment_bytes = topic.config.segment_bytes();
            let segment_ms = topic.config.segment_ms();

            for partition in &topic.partitions {
                let group = partition.replica_set.raft_group;
                if let Some(local) = core.partitions.by_group(group) {
                    local.log().set_roll(segment_bytes, segment_ms);
                    core.hooks.publish(group, PartitionEvent::TopicChanged);
                }
            }
        }
    }
}

/// Whether `error` means that the replica has already been deleted from this node's storage. A restarted node gets this
/// error while it replays older metadata that still assigns the replica to the node.
fn is_deleted(error: &OpenRaftGroupError) -> bool {
    matches!(
        error,
        OpenRaftGroupError::Store {
            source: floe_journal::StoreError::Deleted(_),
            ..
        }
    )
}
