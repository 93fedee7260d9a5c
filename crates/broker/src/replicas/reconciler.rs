//! Follows the metadata: peers, and the replicas that this node should hold.
//!
//! A pass examines only the Raft groups that the metadata changed. It examines all of them at the start, after a
//! failure, and when a replica here ended. It opens what is placed here and deletes what has no place any
//! more. A damaged replica is closed and told to the controller; when
//! metadata names its successor, that one takes its place with an empty log and learns from its
//! peers.

mod deletion;
mod opening;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, LayoutChanges, LayoutCursor, State, Topic};
use floe_model::{NodeId, RaftGroupId, ReplicaId};
use floe_raft::{OpenRaftGroupError, PeerAddr};
use futures::stream::{self, StreamExt as _};

use self::opening::{Place, open, roll_of};
use crate::core::{Core, METADATA_TIMEOUT};
use crate::replicas::throttle;

pub(crate) use self::opening::reopen;

/// Groups opened or deleted at once: each waits for a journal write that they all share.
const CONCURRENT: usize = 128;
/// Between two attempts after something failed.
const RETRY: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut follower = Follower {
        core,
        opened: BTreeMap::new(),
        told: BTreeMap::new(),
    };
    let node = Arc::clone(&follower.core);
    let mut metadata = follower.core.metadata.clone();
    let mut cursor = LayoutCursor::default();
    loop {
        let state = follower.core.metadata.state();
        follow_peers(&follower.core);
        if !cursor.is_at(&state) {
            let changes = cursor.advance(&state);
            if !follower.follow_layout(&state, changes).await {
                cursor = LayoutCursor::default();
            }
        }
        let looked_at = state.layout_version();
        let is_done = cursor.is_at(&state);
        let changed = async {
            match is_done {
                true => drop(metadata.changed().await),
                // Something failed: changes of other kinds are no reason to try again at once.
                false => {
                    let other = metadata.wait_for(|view| view.state.layout_version() != looked_at);
                    // Running out is the ordinary case.
                    drop(tokio::time::timeout(RETRY, other).await);
                }
            }
        };
        tokio::select! {
            () = node.replicas.changed.notified() => cursor = LayoutCursor::default(),
            () = changed => {}
        }
    }
}

/// Bytes and milliseconds after which a partition segment is closed; `None` is the node's own.
type Roll = (Option<u64>, Option<i64>);

/// The other nodes where they registered or, if they moved since, where they say that they are or the
/// configuration has them.
fn peers_of(core: &Core, state: &State) -> BTreeMap<NodeId, PeerAddr> {
    let mut peers = core.seed_peers();
    let registrations = state.nodes().map(|node| &node.registration);
    for registration in registrations.filter(|one| one.node_id != core.config.node_id) {
        let addr = registration.peer_addr.clone();
        let configured = peers.remove(&registration.node_id).map(|peer| peer.addr);
        let told = core.lifecycle.relocations.of(registration);
        let peer = PeerAddr {
            other_addr: told
                .or(configured)
                .filter(|other| *other != addr)
                .map(|other| (other, registration.node_uuid)),
            addr,
            // Which disk a replica is on is checked with every Raft message. The link lets any disk of
            // the node in, or one that replaces another could never register.
            node_uuid: None,
        };
        peers.insert(registration.node_id, peer);
    }
    peers
}

struct Follower {
    core: Arc<Core>,
    opened: BTreeMap<RaftGroupId, ReplicaId>,
    /// The damaged replicas that the controller knows of from this process.
    told: BTreeMap<RaftGroupId, ReplicaId>,
}

fn follow_peers(core: &Core) {
    let state = core.metadata.state();
    if state.formation().is_some() {
        core.raft.set_peers(peers_of(core, &state));
        let ceiling = throttle::ceiling(&state, core.config.node_id);
        core.raft.set_copy_ceiling(ceiling);
    }
}

impl Follower {
    /// Opens and deletes; tells whether nothing is left to do.
    async fn follow_layout(&mut self, state: &Arc<State>, changes: LayoutChanges) -> bool {
        if state.formation().is_none() {
            return true;
        }
        let (topics, groups): (Vec<&Topic>, _) = match changes {
            LayoutChanges::Unknown => (state.topics().collect(), self.all_groups(state)),
            LayoutChanges::Only { topics, groups } => {
                let topics = topics.keys().filter_map(|id| state.topic(id));
                (topics.collect(), groups)
            }
        };
        self.core.count_examined(topics.len() + groups.len());
        self.follow_rolls(&topics);
        // Before a new replica of the same group is opened here.
        let all_left = self.delete_left(state, &groups).await;
        let wanted = self.wanted(state, &groups);
        let mut remaining = wanted.len();
        self.core.replicas.unopened.send_replace(Some(remaining));
        let core = &self.core;
        let mut openings = stream::iter(wanted)
            .map(|place| async move { (place, open(core, state, place).await) })
            .buffer_unordered(CONCURRENT);
        let mut damaged = Vec::new();
        while let Some((place, opened)) = openings.next().await {
            match opened {
                Ok(()) => {
                    self.opened.insert(place.group, place.replica);
                    self.told.remove(&place.group);
                    remaining -= 1;
                    core.replicas.unopened.send_replace(Some(remaining));
                    // Leaders on nodes that joined meanwhile wait to be known.
                    follow_peers(core);
                }
                Err(OpenRaftGroupError::ShuttingDown) => return false,
                Err(OpenRaftGroupError::Damaged { group, damage }) => {
                    let replica = place.replica;
                    tracing::error!(%group, %replica, %damage, "damaged: to be replaced from its peers");
                    damaged.push((group, replica));
                }
                Err(error) => tracing::error!(group = %place.group, %error, "replica not opened"),
            }
        }
        drop(openings);
        remaining -= self.tell_damaged(damaged).await;
        self.core.replicas.unopened.send_replace(Some(remaining));
        self.delete_dead(state, &groups).await && all_left && remaining == 0
    }

    /// Every Raft group that this node stores, should store or must delete.
    fn all_groups(&self, state: &State) -> BTreeSet<RaftGroupId> {
        let node_id = self.core.config.node_id;
        let hosted = state.hosted_by(node_id).map(|set| set.raft_group);
        let groups = hosted.chain(state.to_delete_on(node_id));
        groups.chain(self.core.journal.groups()).collect()
    }

    /// The replicas placed on this disk that are not open. Damaged ones that the controller knows
    /// of wait for their successors.
    fn wanted(&mut self, state: &State, groups: &BTreeSet<RaftGroupId>) -> Vec<Place> {
        let core = &self.core;
        let (node_id, disk) = (core.config.node_id, core.lifecycle.identity.node_uuid);
        for &group in groups {
            let log = core.journal.group(group);
            if log.is_none_or(|log| log.is_damaged().is_some()) {
                self.opened.remove(&group);
            }
        }
        let partitions = groups.iter().filter(|&&id| id != RaftGroupId::METADATA);
        let sets = partitions.filter_map(|&group| state.replica_set(group));
        let placed = sets.filter_map(|set| {
            let replica = set.kept_on(node_id)?;
            (replica.node_uuid == disk).then_some((set.raft_group, replica.replica_id))
        });
        let missing = placed.filter(|(group, replica)| {
            let known = [self.opened.get(group), self.told.get(group)];
            !known.contains(&Some(replica))
        });
        missing
            .map(|(group, replica)| {
                // A lost replica has no stored id, so prefer the id that this process reported as damaged.
                let told = self.told.get(&group).copied();
                let stored = || core.raft.stored_spec(group).map(|spec| spec.replica_id);
                Place {
                    group,
                    replica,
                    succeeds: told.or_else(stored).is_some_and(|former| former < replica),
                }
            })
            .collect()
    }

    /// Tells the controller of damaged replicas; answers of how many it knows then.
    async fn tell_damaged(&mut self, damaged: Vec<(RaftGroupId, ReplicaId)>) -> usize {
        if damaged.is_empty() {
            return 0;
        }
        let core = &self.core;
        let command = Command::ReportDamaged {
            node_id: core.config.node_id,
            node_uuid: core.lifecycle.identity.node_uuid,
            incarnation: core.lifecycle.identity.incarnation,
            replicas: damaged.clone(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => {
                let count = damaged.len();
                self.told.extend(damaged);
                count
            }
            // The node may not be registered yet.
            Err(error) => {
                tracing::info!(%error, "damage not reported yet");
                0
            }
        }
    }

    /// Tells the replicas here when the settings of their topic changed.
    fn follow_rolls(&self, topics: &[&Topic]) {
        for topic in topics {
            let roll = roll_of(topic);
            for partition in &topic.partitions {
                let group = partition.replica_set.raft_group;
                if let Some(here) = self.core.partitions.by_group(group) {
                    here.log().set_roll(roll.0, roll.1);
                }
            }
        }
    }
}
