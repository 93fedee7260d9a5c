//! Checks invariants on the nodes' internal state, which clients cannot observe.
//!
//! The oracle inspects every node between simulation steps, and again just before each fault, so it knows what
//! must survive a crash. It reads logs, votes, roles and replicated state from the nodes' memory, and records
//! each violation in the history.
//!
//! Invariant: if the oracle made too few observations, the verdict is unknown and not valid.

mod backoff;
mod durability;
mod leaders;
mod logs;
mod manifests;
mod quorums;
mod replacements;
mod states;
mod transactions;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_broker::Broker;
use floe_journal::LogKind;
use floe_model::{NodeId, Offset, RaftGroupId, ReplicaId};
use floe_raft::{Ballot, LogProgress, RaftGroup, RaftGroupLog, Role};

use crate::book::Book;
use crate::cluster::{Server, ZONES};
use crate::signals::Signals;
use crate::workload::TOPIC;

use backoff::Backoff;
use durability::Durability;
use leaders::Leaders;
use logs::Logs;
use manifests::Manifests;
pub use quorums::{partitions, required_progress};
use replacements::Replacements;
use states::States;
pub use transactions::{open_transaction, unfinished_transactions};
pub use zones::GroupKind;
use zones::Zones;

/// Replicated state is expensive to read, so it is compared only in every n-th check.
const STATES_PERIOD: u64 = 20;
/// Looks without which a run says nothing.
const LOOKS_MIN: u64 = 100;

/// What was seen so far.
#[derive(Default)]
pub struct Oracle {
    nodes: BTreeMap<u32, ObservedNode>,
    leaders: Leaders,
    logs: Logs,
    durability: Durability,
    states: States,
    backoff: Backoff,
    manifests: Manifests,
    replacements: Replacements,
    /// The spread of the Raft groups. It is observed only if zones have several nodes.
    pub zones: Zones,
    /// The Raft groups of the topic's partitions.
    partitions: BTreeMap<u32, RaftGroupId>,
    /// For each partition, the highest high watermark that any replica has had.
    watermarks: BTreeMap<RaftGroupId, Offset>,
    looks: u64,
    /// Whether a repair may have lost commands of tiered storage, so that replicas differ until their leaders replace the manifests.
    pub awaits_manifests: bool,
}

/// The last observation of a node. For a node that is down, it is the state just before it stopped.
#[derive(Default)]
struct ObservedNode {
    starts: u32,
    rots: u32,
    wipes: u32,
    /// Whether the node has not been observed since its last start.
    is_new: bool,
    is_up: bool,
    is_paused: bool,
    /// Whether the node is up, and neither paused nor stopping.
    accepts_requests: bool,
    replicas: BTreeMap<RaftGroupId, ObservedReplica>,
    /// The same of the life before.
    before: BTreeMap<RaftGroupId, ObservedReplica>,
}

/// One replica at one look.
#[derive(Clone)]
struct ObservedReplica {
    node: NodeId,
    replica_id: ReplicaId,
    log: RaftGroupLog,
    progress: LogProgress,
    ballot: Ballot,
    role: Role,
}

impl Oracle {
    /// Observes all nodes and checks them against each other and against earlier observations.
    pub fn look(&mut self, now: Duration, servers: &[Server], signals: &Signals, book: &Book) {
        self.looks += 1;
        for server in servers {
            self.see(server, book);
        }
        self.backoff.look(now, servers, book);
        self.leaders.compare(now, &self.nodes, book);
        self.logs.compare(&self.nodes, servers, book);
        if has_large_zones(servers) {
            self.zones.look(servers, book);
        }
        self.check_acknowledged(signals, book);
        for broker in servers.iter().filter_map(Server::broker) {
            transactions::check_stable_offsets(&broker, book);
        }
        if self.looks.is_multiple_of(STATES_PERIOD) {
            self.look_at_states(servers, signals, book);
            for violation in servers.iter().filter_map(Server::entry_in_deleted_file) {
                book.trouble(violation);
            }
        }
    }

    /// Compares the replicated state of all nodes.
    pub fn look_at_states(&mut self, servers: &[Server], signals: &Signals, book: &Book) {
        if self.awaits_manifests {
            return;
        }
        let ours = self.partitions.iter();
        let migrated: BTreeSet<RaftGroupId> = ours
            .filter(|(partition, _)| signals.has_migrated(**partition))
            .map(|(_, group)| *group)
            .chain(self.zones.moved.iter().copied())
            .collect();
        if let Some(bucket) = servers.first().and_then(Server::bucket) {
            let brokers: Vec<_> = servers.iter().filter_map(Server::broker).collect();
            self.manifests.check(&brokers, &mut bucket.contents(), book);
        }
        for broker in servers.iter().filter_map(Server::broker) {
            self.states.compare(&broker, book);
            self.replacements
                .compare(&broker.metadata_state(), servers, &migrated, book);
        }
    }

    /// When the latest new leader of any Raft group was first seen.
    pub fn last_election_at(&self) -> Duration {
        self.leaders.last_election_at()
    }

    /// The reason why the run is inconclusive, if the oracle made too few observations.
    pub fn doubt(&self) -> Option<String> {
        let compared = self.logs.compared();
        let lacks_states = self.nodes.len() > 1 && self.states.compared() == 0;
        (self.looks < LOOKS_MIN || compared == 0 || lacks_states).then(|| {
            format!(
                "the oracle looked {} times and compared {compared} logs and {} states",
                self.looks,
                self.states.compared()
            )
        })
    }

    /// Describes a difference between replicas, if any remains. Replicas on a corrupted disk are exempt.
    pub fn unsettled(&self, servers: &[Server]) -> Option<String> {
        let sound: Vec<&Server> = servers.iter().filter(|server| server.rots() == 0).collect();
        let brokers: Vec<Broker> = sound.iter().filter_map(|server| server.broker()).collect();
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
                let observed = self.nodes.get(&node).and_then(|seen| {
                    let observed = seen.replicas.get(&group)?;
                    (observed.replica_id == replica.replica_id).then_some(observed)
                });
                let Some(observed) = observed else {
                    return Some(format!("{group} is not open on {}", replica.node_id));
                };
                let progress = observed.progress;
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

    fn see(&mut self, server: &Server, book: &Book) {
        let observed = self.nodes.entry(server.node()).or_default();
        let starts = server.starts();
        let lost = (server.rots(), server.wipes());
        if observed.starts != starts || (observed.rots, observed.wipes) != lost {
            // The node may have acknowledged records between the last observation and its exit.
            for (group, replica) in &observed.replicas {
                note_committed(&mut self.watermarks, *group, replica);
            }
        }
        if observed.starts != starts {
            // If a run of the process had no open replicas, the observations from the run before still apply.
            let ended = std::mem::take(&mut observed.replicas);
            observed.before.extend(ended);
            (observed.starts, observed.is_new) = (starts, true);
        }
        if (observed.rots, observed.wipes) != lost {
            // The disk lost data, so the node's earlier durability no longer bind it.
            (observed.rots, observed.wipes) = lost;
            observed.before.clear();
            observed.replicas.clear();
        }
        let broker = server.broker();
        observed.is_up = broker.is_some();
        observed.is_paused = server.is_paused();
        observed.accepts_requests = server.works();
        let Some(broker) = broker else {
            for replica in observed.replicas.values_mut() {
                replica.progress = replica.log.progress();
            }
            return;
        };
        let replicas = broker.replicas();
        let is_open = |group: &RaftGroupId| replicas.iter().any(|raft| raft.id() == *group);
        for (group, replica) in observed
            .replicas
            .iter()
            .filter(|(group, _)| !is_open(group))
        {
            // A leader may also have acknowledged records just before its replica was closed.
            note_committed(&mut self.watermarks, *group, replica);
        }
        observed.replicas.retain(|group, _| is_open(group));
        for raft in &replicas {
            let seen = ObservedReplica::of(server, raft);
            let group = raft.id();
            if seen.progress.is_damaged && !server.was_damaged() && !server.was_restored() {
                let name = server.name();
                book.trouble(format!("{group} is damaged on {name}, whose disk is sound"));
            }
            if let Some(before) = observed.before.remove(&group) {
                self.durability.check_restart(group, &before, &seen, book);
            }
            if let Some(before) = observed.replicas.get(&group) {
                self.durability.check_life(group, before, &seen, book);
                // Healing would fetch a missing state from a peer, and so hide that it was never written.
                if seen.progress.start != before.progress.start
                    && !server.was_damaged()
                    && seen.lacks_start_state()
                {
                    book.trouble(format!(
                        "{group} on {} has no state for the start of its log",
                        server.name()
                    ));
                }
            }
            observed.replicas.insert(group, seen);
        }
        if self.partitions.is_empty() {
            let found = quorums::partitions(&broker.metadata_state(), TOPIC);
            self.partitions = found.into_iter().collect();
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
            let nodes = self.nodes.values();
            let here = nodes.filter_map(|observed| observed.replicas.get(group));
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

/// Whether zones have several nodes, so that most nodes do not vote in a given Raft group.
fn has_large_zones(servers: &[Server]) -> bool {
    servers.len() > ZONES.len()
}

/// Records the final high watermark of a replica that was closed or has crashed.
fn note_committed(
    watermarks: &mut BTreeMap<RaftGroupId, Offset>,
    group: RaftGroupId,
    gone: &ObservedReplica,
) {
    let committed = watermarks.entry(group).or_default();
    *committed = gone.log.progress().high_watermark.max(*committed);
}

impl ObservedReplica {
    fn lacks_start_state(&self) -> bool {
        self.log.kind() == LogKind::Data
            && self.progress.start.is_some()
            && self.log.state_at_log_start().is_none()
    }

    fn of(server: &Server, raft: &RaftGroup) -> Self {
        Self {
            node: server.node_id(),
            replica_id: raft.replica_id(),
            log: raft.log().clone(),
            progress: raft.log().progress(),
            ballot: raft.ballot(),
            role: raft.role(),
        }
    }
}
