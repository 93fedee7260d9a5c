//! Checks invariants on the nodes' internal state, which clients cannot observe.
//!
//! The oracle inspects every node between simulation steps, and again just before each fault, so it knows what
//! must survive a crash. It reads logs, votes, roles and replicated state from the nodes' memory, and records
//! each violation in the history.
//!
//! Invariant: if the oracle made too few observations, the verdict is unknown and not valid.

mod leaders;
mod logs;
mod patience;
mod promises;
mod quorums;
mod states;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_broker::Broker;
use floe_model::{NodeId, Offset, RaftGroupId, ReplicaId};
use floe_raft::{Ballot, LogProgress, RaftGroup, RaftGroupLog, Role};

use crate::book::Book;
use crate::cluster::Seat;
use crate::signals::Signals;
use crate::workload::TOPIC;

use leaders::Leaders;
use logs::Logs;
use patience::Patience;
use promises::Promises;
pub use quorums::required_progress;
use states::States;
use succession::Succession;

/// Replicated state is expensive to read, so it is compared only in every n-th check.
const STATES_PERIOD: u64 = 20;
/// Looks without which a run says nothing.
const LOOKS_MIN: u64 = 100;

/// What was seen so far.
#[derive(Default)]
pub struct Oracle {
    nodes: BTreeMap<u32, NodeSight>,
    leaders: Leaders,
    logs: Logs,
    promises: Promises,
    states: States,
    patience: Patience,
    succession: Succession,
    /// The Raft groups of the topic's partitions.
    partitions: BTreeMap<u32, RaftGroupId>,
    /// For each partition, the highest high watermark that any replica has had.
    watermarks: BTreeMap<RaftGroupId, Offset>,
    looks: u64,
}

/// The last observation of a node. For a node that is down, it is the state just before it stopped.
#[derive(Default)]
struct NodeSight {
    starts: u32,
    rots: u32,
    wipes: u32,
    /// Whether the node has not been observed since its last start.
    is_new: bool,
    is_up: bool,
    is_paused: bool,
    replicas: BTreeMap<RaftGroupId, ReplicaSight>,
    /// The same of the life before.
    before: BTreeMap<RaftGroupId, ReplicaSight>,
}

/// One replica at one look.
#[derive(Clone)]
struct ReplicaSight {
    node: NodeId,
    replica_id: ReplicaId,
    log: RaftGroupLog,
    progress: LogProgress,
    ballot: Ballot,
    role: Role,
}

impl Oracle {
    /// Observes all nodes and checks them against each other and against earlier observations.
    pub fn look(&mut self, now: Duration, seats: &[Seat], signals: &Signals, book: &Book) {
        self.looks += 1;
        for seat in seats {
            self.see(seat, book);
        }
        self.patience.look(now, seats, book);
        self.leaders.compare(now, &self.nodes, book);
        self.logs.compare(&self.nodes, book);
        self.check_acknowledged(signals, book);
        if self.looks.is_multiple_of(STATES_PERIOD) {
            self.look_at_states(seats, signals, book);
        }
    }

    /// Compares the replicated state of all nodes.
    pub fn look_at_states(&mut self, seats: &[Seat], signals: &Signals, book: &Book) {
        let ours = self.partitions.iter();
        let migrated: BTreeSet<RaftGroupId> = ours
            .filter(|(partition, _)| signals.has_migrated(**partition))
            .map(|(_, group)| *group)
            .collect();
        for broker in seats.iter().filter_map(Seat::broker) {
            self.states.compare(&broker, book);
            self.succession
                .compare(&broker.metadata_state(), seats, &migrated, book);
        }
    }

    /// The reason why the run is inconclusive, if the oracle made too few observations.
    pub fn doubt(&self) -> Option<String> {
        let compared = self.logs.compared();
        (self.looks < LOOKS_MIN || compared == 0 || self.states.compared() == 0).then(|| {
            format!(
                "the oracle looked {} times and compared {compared} logs and {} states",
                self.looks,
                self.states.compared()
            )
        })
    }

    /// Describes a difference between replicas, if any remains. Replicas on a corrupted disk are exempt.
    pub fn unsettled(&self, seats: &[Seat]) -> Option<String> {
        let sound: Vec<&Seat> = seats.iter().filter(|seat| seat.rots() == 0).collect();
        let brokers: Vec<Broker> = sound.iter().filter_map(|seat| seat.broker()).collect();
        if brokers.len() < sound.len() {
            return Some("a node is down".to_owned());
        }
        let states = brokers.iter().map(Broker::metadata_state);
        let newest = states.max_by_key(|state| state.version())?;
        for set in newest.replica_sets() {
            let group = set.raft_group;
            if set.moving.is_some() {
                return Some(format!("the replicas of {group} are on the move"));
            }
            let mut ends = Vec::new();
            for replica in &set.replicas {
                let node = replica.node_id.0;
                if self.nodes.get(&node).is_some_and(|seen| seen.rots > 0) {
                    continue;
                }
                let sight = self.nodes.get(&node).and_then(|seen| {
                    let sight = seen.replicas.get(&group)?;
                    (sight.replica_id == replica.replica_id).then_some(sight)
                });
                let Some(sight) = sight else {
                    return Some(format!("{group} is not open on {}", replica.node_id));
                };
                let progress = sight.progress;
                if progress.is_damaged {
                    return Some(format!("{group} on {} is damaged", replica.node_id));
                }
                ends.push((progress.durable, progress.last));
            }
            if ends.iter().any(|end| *end != ends[0] || end.0 != end.1) {
                return Some(format!("the logs of {group} end at {ends:?}"));
            }
        }
        None
    }

    fn see(&mut self, seat: &Seat, book: &Book) {
        let sight = self.nodes.entry(seat.node()).or_default();
        let starts = seat.starts();
        let lost = (seat.rots(), seat.wipes());
        if sight.starts != starts || (sight.rots, sight.wipes) != lost {
            // The node may have acknowledged records between the last observation and its exit.
            for (group, replica) in &sight.replicas {
                note_committed(&mut self.watermarks, *group, replica);
            }
        }
        if sight.starts != starts {
            // If a run of the process had no open replicas, the observations from the run before still apply.
            let ended = std::mem::take(&mut sight.replicas);
            sight.before.extend(ended);
            (sight.starts, sight.is_new) = (starts, true);
        }
        if (sight.rots, sight.wipes) != lost {
            // The disk lost data, so the node's earlier promises no longer bind it.
            (sight.rots, sight.wipes) = lost;
            sight.before.clear();
            sight.replicas.clear();
        }
        let broker = seat.broker();
        sight.is_up = broker.is_some();
        sight.is_paused = seat.is_paused();
        let Some(broker) = broker else {
            for replica in sight.replicas.values_mut() {
                replica.progress = replica.log.progress();
            }
            return;
        };
        let replicas = broker.replicas();
        let is_open = |group: &RaftGroupId| replicas.iter().any(|raft| raft.id() == *group);
        for (group, replica) in sight.replicas.iter().filter(|(group, _)| !is_open(group)) {
            // A leader may also have acknowledged records just before its replica was closed.
            note_committed(&mut self.watermarks, *group, replica);
        }
        sight.replicas.retain(|group, _| is_open(group));
        for raft in &replicas {
            let seen = ReplicaSight::of(seat, raft);
            let group = raft.id();
            if seen.progress.is_damaged && sight.rots == 0 {
                let name = seat.name();
                book.trouble(format!("{group} is damaged on {name}, whose disk is sound"));
            }
            if let Some(before) = sight.before.remove(&group) {
                self.promises.check_restart(group, &before, &seen, book);
            }
            if let Some(before) = sight.replicas.get(&group) {
                self.promises.check_life(group, before, &seen, book);
            }
            sight.replicas.insert(group, seen);
        }
        if self.partitions.is_empty() {
            let status = broker.status();
            let ours = status
                .partitions
                .iter()
                .filter(|one| one.topic.as_str() == TOPIC);
            let found = ours.map(|one| (one.partition.0, one.raft_group));
            self.partitions = found.collect();
        }
    }

    /// Checks that every offset acknowledged to a client is committed on some replica.
    fn check_acknowledged(&mut self, signals: &Signals, book: &Book) {
        let mut furthest: BTreeMap<u32, Offset> = BTreeMap::new();
        for (partition, offset) in signals.take_placed() {
            let known = furthest.entry(partition).or_insert(offset);
            *known = offset.max(*known);
        }
        // Update every partition, so that its high watermark is known even if its leader crashes next.
        for (&partition, group) in &self.partitions {
            let offset = furthest.remove(&partition).unwrap_or(Offset(-1));
            let sights = self.nodes.values();
            let here = sights.filter_map(|sight| sight.replicas.get(group));
            let here = here.map(|replica| replica.progress.high_watermark).max();
            let committed = self.watermarks.entry(*group).or_default();
            *committed = here.unwrap_or_default().max(*committed);
            if offset >= *committed {
                book.trouble(format!(
                    "{group}: offset {offset} is acknowledged and only those below {committed} \
                     are committed anywhere"
                ));
            }
        }
    }
}

/// Records the final high watermark of a replica that was closed or has crashed.
fn note_committed(
    watermarks: &mut BTreeMap<RaftGroupId, Offset>,
    group: RaftGroupId,
    gone: &ReplicaSight,
) {
    let committed = watermarks.entry(group).or_default();
    *committed = gone.log.progress().high_watermark.max(*committed);
}

impl ReplicaSight {
    fn of(seat: &Seat, raft: &RaftGroup) -> Self {
        Self {
            node: seat.node_id(),
            replica_id: raft.replica_id(),
            log: raft.log().clone(),
            progress: raft.log().progress(),
            ballot: raft.ballot(),
            role: raft.role(),
        }
    }
}
