//! Test clusters that execute plans command by command, as the groups' leaders would.
#![allow(clippy::unwrap_used)]

mod balancing;
mod clusters;
mod constraints;
mod large;
mod pacing;
mod racks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{
    ClusterId, Incarnation, LeaderEpoch, Level, LogIndex, NodeId, NodeUuid, RaftGroupId, TopicId,
    TopicName,
};

use super::{
    Cause, Facts, Forecast, Move, NodeCondition, Obstacle, Sizes, forecast, has_cause, next,
};
use crate::placement::scatter;
use crate::{
    Command, DesiredNodeState, MembershipReport, NewTopic, NodeRegistration, Outcome, ReplicaSet,
    State, apply,
};

const GIB: u64 = 1 << 30;
const MINUTE: Duration = Duration::from_secs(60);
/// A bound that detects endless planning. Every terminating plan needs fewer rounds.
const ROUNDS_MAX: usize = 2000;

const HEALTHY: NodeCondition = NodeCondition {
    is_reachable: true,
    unreachable_for: Duration::ZERO,
    running_for: MINUTE,
    since_outage: None,
    disk_size_bytes: 1024 * GIB,
    disk_free_bytes: 1024 * GIB,
};

/// A cluster with disks of 1 TiB.
#[derive(Debug)]
struct World {
    state: State,
    facts: Facts,
    sizes: Sizes,
}

impl World {
    /// Nodes 1, 2 and so on, in these racks.
    fn new(racks: &[Option<u8>]) -> Self {
        Self::at_level(racks, Level::NEWEST)
    }

    /// Nine nodes, of which every third is in the same rack.
    fn in_three_racks() -> Self {
        Self::new(&[1, 2, 3, 1, 2, 3, 1, 2, 3].map(Some))
    }

    fn at_level(racks: &[Option<u8>], level: Level) -> Self {
        let seeds = (1..).zip(racks).map(|(id, &rack)| registration(id, rack));
        let seeds: Vec<_> = seeds.collect();
        let mut world = Self {
            state: State::new(),
            facts: Facts {
                nodes: seeds.iter().map(|seed| (seed.node_id, HEALTHY)).collect(),
                gone_after: 30 * MINUTE,
                succeeded_after: MINUTE,
                keeps_rack_spread: true,
                traffic: BTreeMap::new(),
            },
            sizes: Sizes::new(),
        };
        world.does(Command::Form {
            cluster_id: ClusterId([9; 16]),
            name: "floe".to_owned(),
            seeds,
            at_ms: 1,
        });
        world.does(Command::RaiseLevel { level, at_ms: 1 });
        world
    }

    /// Adds a node that has just started.
    fn join(&mut self, rack: Option<u8>) -> NodeId {
        let node = registration(self.facts.nodes.len() as u32 + 1, rack);
        let node_id = node.node_id;
        self.does(Command::RegisterNode { node, at_ms: 5 });

        self.facts.nodes.insert(node_id, HEALTHY);
        self.condition(node_id).running_for = Duration::ZERO;
        node_id
    }

    fn apply(&mut self, command: Command) -> Outcome {
        apply(&mut self.state, command)
    }

    fn does(&mut self, command: Command) {
        self.apply(command).unwrap();
    }

    /// Adds a topic with one partition of `bytes` bytes on each list of nodes.
    fn add_topic(&mut self, tag: u32, partitions: &[&[u32]], bytes: u64) {
        let first = self.state.next_raft_group.0;
        self.does(Command::CreateTopicAt {
            topic: NewTopic {
                topic_id: TopicId(u128::from(tag).to_be_bytes()),
                name: TopicName::new(format!("topic-{tag}")).unwrap(),
                partitions: partitions.len() as u32,
                replication: None,
                configs: BTreeMap::new(),
                at_ms: 2,
                if_not_exists: false,
            },
            nodes: partitions.iter().map(|nodes| ids(nodes)).collect(),
        });
        for raft_group in (first..self.state.next_raft_group.0).map(RaftGroupId) {
            for node in self.nodes_of(raft_group) {
                self.store(raft_group, node, bytes);
            }
        }
    }

    fn groups(&self) -> Vec<RaftGroupId> {
        self.state
            .replica_sets()
            .map(|set| set.raft_group)
            .collect()
    }

    fn partitions(&self) -> Vec<RaftGroupId> {
        self.groups().into_iter().filter(is_partition).collect()
    }

    fn set(&self, raft_group: RaftGroupId) -> &ReplicaSet {
        self.state.replica_set(raft_group).unwrap()
    }

    fn nodes_of(&self, raft_group: RaftGroupId) -> Vec<NodeId> {
        let replicas = self.set(raft_group).replicas.iter();
        replicas.map(|one| one.node_id).collect()
    }

    /// The nodes of the first topic's partition.
    fn placed(&self, partition: u64) -> Vec<NodeId> {
        self.nodes_of(RaftGroupId(RaftGroupId::PARTITIONS_FIRST.0 + partition))
    }

    fn store(&mut self, raft_group: RaftGroupId, node: NodeId, bytes: u64) {
        self.sizes
            .entry(raft_group)
            .or_default()
            .insert(node, bytes);
        self.condition(node).disk_free_bytes -= bytes;
    }

    fn condition(&mut self, node: NodeId) -> &mut NodeCondition {
        self.facts.nodes.get_mut(&node).unwrap()
    }

    fn silence(&mut self, node: u32, unreachable_for: Duration) {
        let condition = self.condition(NodeId(node));
        (condition.is_reachable, condition.unreachable_for) = (false, unreachable_for);
    }

    fn revive(&mut self, node: u32) {
        let condition = self.condition(NodeId(node));
        condition.is_reachable = true;
        condition.unreachable_for = Duration::ZERO;
    }

    fn set_desired(&mut self, node: u32, desired: DesiredNodeState) {
        let node_id = NodeId(node);
        self.does(Command::SetDesiredState { node_id, desired });
    }

    fn next(&self) -> Vec<Move> {
        next(&self.state, &self.facts, &self.sizes).into_moves()
    }

    fn forecast(&self) -> Forecast {
        forecast(&self.state, &self.facts, &self.sizes)
    }

    fn begin(&mut self, moves: &[Move]) {
        for Move {
            raft_group,
            from,
            to,
            ..
        } in moves.iter().cloned()
        {
            self.does(Command::MoveGroup {
                raft_group,
                from,
                to,
            });
        }
    }

    /// Completes the reassignments that no unreachable node blocks, as the groups' leaders would.
    fn end_moves(&mut self) {
        for raft_group in self.groups() {
            let set = self.set(raft_group).clone();
            let Some(moving) = &set.moving else { continue };
            let added = set
                .replicas
                .iter()
                .filter(|one| !moving.from.contains(&one.node_id));
            let added: Vec<NodeId> = added.map(|one| one.node_id).collect();
            if added
                .iter()
                .any(|node| !self.facts.nodes[node].is_reachable)
            {
                continue;
            }
            self.does(Command::ReportMoved {
                raft_group,
                number: moving.number,
                membership: MembershipReport {
                    epoch: LeaderEpoch(1),
                    log_index: LogIndex(moving.number),
                    voters: set.replicas.iter().map(|one| one.replica_id).collect(),
                    learners: Vec::new(),
                },
            });
            let present = self
                .sizes
                .get(&raft_group)
                .into_iter()
                .flat_map(BTreeMap::values);
            let bytes = present.copied().max().unwrap_or(0);
            for node in added {
                self.store(raft_group, node, bytes);
            }
            for replica in &moving.leaving {
                let deleted = self
                    .sizes
                    .get_mut(&raft_group)
                    .and_then(|of| of.remove(&replica.node_id));
                self.condition(replica.node_id).disk_free_bytes += deleted.unwrap_or(0);
            }
        }
    }

    /// Executes plans until none is left, and returns the number of moves.
    fn run(&mut self) -> usize {
        let mut moved = 0;
        for _ in 0..ROUNDS_MAX {
            let moves = self.next();
            let is_over = moves.is_empty();
            self.begin(&moves);
            self.end_moves();
            if is_over && self.next().is_empty() {
                return moved;
            }
            moved += moves.len();
        }
        panic!("still moving after {ROUNDS_MAX} rounds");
    }

    /// Runs `floe cluster balance`, checks that it moves exactly what it has announced, and returns those moves.
    fn balance(&mut self) -> Vec<Move> {
        self.does(Command::SetBalancing { is_on: true });
        let announced = self.forecast().moves;

        let mut left = &announced[..];
        loop {
            let moves = self.next();
            if moves.is_empty() {
                break;
            }
            left = left
                .strip_prefix(&moves[..])
                .expect("the moves were announced");
            self.begin(&moves);
            self.end_moves();
        }
        assert!(left.is_empty(), "{} moves were never made", left.len());

        self.does(Command::SetBalancing { is_on: false });
        announced
    }

    /// The traffic of the busiest preferred leader, as a percentage of the mean.
    fn hottest_percent(&self) -> u64 {
        let mut led = BTreeMap::<NodeId, u64>::new();
        for (&group, bytes_per_s) in &self.facts.traffic {
            *led.entry(self.nodes_of(group)[0]).or_default() += bytes_per_s;
        }

        let total: u64 = led.values().sum();
        led.into_values().max().unwrap() * 100 * self.facts.nodes.len() as u64 / total
    }

    /// The groups that would have no majority without one of the racks.
    fn unspread(&self) -> Vec<RaftGroupId> {
        let rack = |node: NodeId| &self.state.node(node).unwrap().registration.rack;

        let mut groups = self.groups();
        groups.retain(|&group| {
            let racks: Vec<_> = self.nodes_of(group).into_iter().map(rack).collect();
            racks.iter().any(|lost| {
                let in_rack = racks.iter().filter(|&other| other == lost).count();
                2 * in_rack >= racks.len()
            })
        });
        groups
    }

    /// Groups that have a replica on the node.
    fn on(&self, node: NodeId) -> Vec<RaftGroupId> {
        self.state
            .hosted_by(node)
            .map(|set| set.raft_group)
            .collect()
    }

    fn racks_of(&self, raft_group: RaftGroupId) -> usize {
        let nodes = self.nodes_of(raft_group).into_iter();
        let racks = nodes.map(|node| self.state.node(node).unwrap().registration.rack.clone());
        racks.collect::<BTreeSet<_>>().len()
    }
}

fn registration(id: u32, rack: Option<u8>) -> NodeRegistration {
    NodeRegistration {
        node_id: NodeId(id),
        node_uuid: NodeUuid([id as u8; 16]),
        incarnation: Incarnation(1),
        client_addr: String::new(),
        peer_addr: String::new(),
        kafka_addr: None,
        http_addr: None,
        rack: rack.map(|rack| format!("rack-{rack}")),
    }
}

fn is_partition(group: &RaftGroupId) -> bool {
    *group >= RaftGroupId::PARTITIONS_FIRST
}

fn ids(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}
