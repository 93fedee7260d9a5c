//! The planner's model of the nodes and Raft groups, including running and newly planned
//! reassignments.
//!
//! Nodes, racks and groups are identified by their indexes in the model, so that planning needs no look-ups. A group
//! can be assigned many times while a plan is made, and then moves only once, to its last assignment.
//!
//! Invariants:
//! - A node's totals include every planned reassignment.
//! - Planned bytes count against the target disk at once, whereas the space that a move frees is not available to the
//!   same plan. The moves of a plan are therefore safe in any order.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_model::{Level, NodeId, RaftGroupId};

use super::{Cause, Facts, Move, Sizes};
use crate::placement::scatter;
use crate::{DesiredNodeState, Replica, ReplicaSet, State};

/// Disk usage is measured in millionths of the disk's size.
const WHOLE: u64 = 1_000_000;
/// Replicas are moved off a disk that is fuller than this, and no move may fill a disk beyond it. The rest of the disk
/// takes the writes that arrive while the replicas move.
pub(super) const NEARLY_FULL: u64 = WHOLE / 100 * 90;
/// A reassignment that is not mandatory, such as one for balancing, may fill the destination disk up to this usage. It
/// lies below [`NEARLY_FULL`], so that a little growth does not force the replica to move again.
pub(super) const OPTIONAL_MOVE_MAX: u64 = WHOLE / 100 * 80;
/// Below this disk usage, space is not scarce, so balancing gives replica counts priority over disk usage.
pub(super) const HALF_FULL: u64 = WHOLE / 2;
/// If the disk that a replica is moving to gets fuller than this, the replica is sent to another node instead. It lies
/// above [`NEARLY_FULL`], so that a little growth does not discard what has been copied.
pub(super) const FULL: u64 = WHOLE / 100 * 95;

/// The replication factor of an offsets partition, once the cluster has enough nodes. It is the lowest that tolerates a
/// failure.
pub(super) const COORDINATOR_REPLICAS: usize = 3;

/// A position in [`ClusterView::nodes`].
pub(super) type NodeIndex = usize;

/// `bytes` in millionths of the disk's size, or 0 if the size is unknown.
pub(super) fn parts(bytes: u64, size_bytes: u64) -> u64 {
    let parts = u128::from(bytes) * u128::from(WHOLE) / u128::from(size_bytes.max(1));
    match size_bytes {
        0 => 0,
        _ => u64::try_from(parts).unwrap_or(u64::MAX),
    }
}

/// The nodes of the assigned replicas that are not voters yet, or are damaged.
pub(super) fn incomplete_replicas(state: &State, set: &ReplicaSet) -> Vec<NodeId> {
    let votes = |replica: &Replica| match &set.membership {
        Some(reported) => reported.voters.contains(&replica.replica_id),
        None => set.founding.contains(replica),
    };

    set.replicas
        .iter()
        .filter(|replica| !votes(replica) || state.is_damaged(replica.replica_id))
        .map(|replica| replica.node_id)
        .collect()
}

/// What a Raft group stores. The two kinds are counted separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// An offsets partition, whose leader coordinates consumer groups.
    Coordinator,
    /// A partition of a topic.
    Partition,
}

/// A node.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    /// A position in [`ClusterView::racks`].
    pub(super) rack: usize,
    /// Whether the node keeps its replicas, that is, it is not draining.
    pub(super) stays: bool,
    /// Whether the operator has accepted that the node's replicas leave its rack.
    pub(super) is_given_up: bool,
    pub(super) is_reachable: bool,
    /// Whether the node has been unreachable for [`Facts::succeeded_after`].
    pub(super) is_lost: bool,
    /// Whether the node has been unreachable for [`Facts::gone_after`].
    pub(super) is_gone: bool,
    /// For each [`Kind`], whether the node has returned from an outage within the timeout for such replicas.
    pub(super) has_just_returned: [bool; 2],
    /// Whether optional moves may add load to the node. A node in a crash loop gets none without a request.
    pub(super) is_settled: bool,
    pub(super) size_bytes: u64,
    used_bytes: u64,
    /// Bytes that reassignments will still copy to this node.
    incoming_bytes: u64,
    /// About to be deleted.
    outgoing_bytes: u64,
    /// The assigned replicas of each [`Kind`].
    replicas: [u64; 2],
    /// The preferred leaderships of each [`Kind`].
    leaders: [u64; 2],
    /// The traffic of the partitions whose preferred leader this node is.
    pub(super) led_bytes_per_s: u64,
}

impl Node {
    /// The node without its rack and its replicas.
    pub(super) fn new(state: &State, facts: &Facts, id: NodeId) -> Self {
        let condition = facts.nodes.get(&id).copied().unwrap_or_default();
        let is_away = !condition.is_reachable;
        let desired = state.desired_state(id);
        let is_given_up = match desired {
            DesiredNodeState::Stay | DesiredNodeState::Drain => false,
            DesiredNodeState::RemoveLostRack => true,
            // Earlier levels cannot record whether the request or the outage came first.
            DesiredNodeState::Remove => is_away && state.level() < Level::LARGE_CLUSTERS,
        };

        Self {
            id,
            rack: 0,
            stays: desired == DesiredNodeState::Stay,
            is_given_up,
            is_reachable: condition.is_reachable,
            is_lost: is_away && condition.unreachable_for >= facts.succeeded_after,
            is_gone: is_away && condition.unreachable_for >= facts.gone_after,
            has_just_returned: [facts.succeeded_after, facts.gone_after]
                .map(|timeout| condition.since_outage.is_some_and(|time| time < timeout)),
            is_settled: state.operations().is_balancing
                || condition.running_for >= facts.succeeded_after,
            size_bytes: condition.disk_size_bytes,
            used_bytes: condition
                .disk_size_bytes
                .saturating_sub(condition.disk_free_bytes),
            incoming_bytes: 0,
            outgoing_bytes: 0,
            replicas: [0; 2],
            leaders: [0; 2],
            led_bytes_per_s: 0,
        }
    }

    /// Whether the node can receive replicas and leaderships.
    pub(super) fn takes_load(&self) -> bool {
        self.stays && self.is_reachable
    }

    pub(super) fn replicas(&self, kind: Kind) -> u64 {
        self.replicas[kind as usize]
    }

    pub(super) fn leaders(&self, kind: Kind) -> u64 {
        self.leaders[kind as usize]
    }

    /// How full the disk is now.
    pub(super) fn filled(&self) -> u64 {
        parts(self.used_bytes, self.size_bytes)
    }

    /// The disk usage after all running and planned reassignments have completed.
    pub(super) fn will_be_filled(&self) -> u64 {
        self.filled_after(0, 0)
    }

    /// The same after a further change.
    pub(super) fn filled_after(&self, added_bytes: u64, removed_bytes: u64) -> u64 {
        let stored_bytes = self.used_bytes + self.incoming_bytes + added_bytes;
        let left_bytes = stored_bytes.saturating_sub(self.outgoing_bytes + removed_bytes);
        parts(left_bytes, self.size_bytes)
    }

    /// Whether the disk usage stays within `limit` after adding `bytes`. Space that pending deletions will free is not
    /// counted as available.
    pub(super) fn has_space(&self, bytes: u64, limit: u64) -> bool {
        let used = self.used_bytes + self.incoming_bytes + bytes;
        parts(used, self.size_bytes) <= limit
    }
}

/// A rack. The nodes without one count as one rack.
#[derive(Debug, Default)]
pub(super) struct Rack {
    pub(super) name: Option<String>,
    /// The number of its nodes that are not draining, whether or not they are reachable.
    pub(super) staying: usize,
    /// Its nodes that can receive replicas.
    pub(super) takers: Vec<NodeIndex>,
}

/// A Raft group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) raft_group: RaftGroupId,
    pub(super) kind: Kind,
    /// The assigned nodes, with the preferred leader first.
    pub(super) nodes: Vec<NodeIndex>,
    /// The assigned nodes whose replica is not a voter yet, or is damaged.
    pub(super) incomplete: Vec<NodeIndex>,
    pub(super) under_way: Option<UnderWay>,
    pub(super) planned: Option<Planned>,
    /// The size of a complete replica.
    pub(super) bytes: u64,
    pub(super) bytes_per_s: u64,
    /// The replicas that exist on a disk.
    stored: Vec<StoredReplica>,
    /// The last reported leader.
    pub(super) leader: Option<NodeId>,
}

#[derive(Debug)]
struct StoredReplica {
    node: NodeIndex,
    bytes: u64,
}

/// A move that had begun before the plan was made.
#[derive(Debug)]
pub(super) struct UnderWay {
    /// The nodes before.
    pub(super) from: Vec<NodeIndex>,
    pub(super) leaving: Vec<NodeIndex>,
}

/// A move of the present plan.
#[derive(Debug)]
pub(super) struct Planned {
    /// The nodes that the metadata assigns.
    pub(super) from: Vec<NodeIndex>,
    /// The most urgent of its reasons.
    pub(super) cause: Cause,
}

impl Group {
    /// Whether a reassignment is running or planned.
    pub(super) fn is_reassigned(&self) -> bool {
        self.under_way.is_some() || self.planned.is_some()
    }

    /// The nodes before the running and the planned reassignment.
    pub(super) fn origin(&self) -> &[NodeIndex] {
        match (&self.under_way, &self.planned) {
            (Some(under_way), _) => &under_way.from,
            (None, Some(planned)) => &planned.from,
            (None, None) => &self.nodes,
        }
    }

    /// The nodes to which those reassignments add a replica.
    pub(super) fn added(&self) -> Vec<NodeIndex> {
        without(&self.nodes, self.origin())
    }

    /// The assigned nodes, and those that a running reassignment is leaving.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeIndex> {
        let leaving = self.under_way.iter().flat_map(|moving| &moving.leaving);
        self.nodes.iter().chain(leaving).copied()
    }

    /// A number that breaks ties between nodes differently for each group, so that replica sets vary.
    pub(super) fn tie_breaker(&self, node: NodeIndex) -> u64 {
        scatter(self.raft_group.0, node as u64)
    }

    /// The number of bytes that `node` must still receive to have a complete replica.
    fn lacking(&self, node: NodeIndex) -> u64 {
        let stored = self.stored.iter().find(|stored| stored.node == node);
        self.bytes - stored.map_or(0, |stored| stored.bytes)
    }
}

/// The elements of `nodes` that are not in `excluded`.
pub(super) fn without(nodes: &[NodeIndex], excluded: &[NodeIndex]) -> Vec<NodeIndex> {
    let nodes = nodes.iter().copied();
    nodes.filter(|node| !excluded.contains(node)).collect()
}

/// The cluster as the planner sees it.
#[derive(Default)]
pub(super) struct ClusterView {
    /// In order of their ids.
    pub(super) nodes: Vec<Node>,
    pub(super) racks: Vec<Rack>,
    /// The offsets partitions, and then the partitions of one topic after the other.
    pub(super) groups: Vec<Group>,
    /// The number of offsets partitions.
    coordinators: usize,
    /// The groups of each topic.
    topics: Vec<Range<usize>>,
    pub(super) level: Level,
    pub(super) is_balancing: bool,
    pub(super) keeps_rack_spread: bool,
    /// The traffic that each node would lead if it were even. It is set when balancing begins.
    pub(super) mean_bytes_per_s: u64,
    /// The groups that the present plan moves, in the order in which it first assigned them.
    pub(super) planned: Vec<usize>,
    /// Grows with every assignment.
    pub(super) changes: u64,
}

impl ClusterView {
    pub(super) fn of(state: &State, facts: &Facts, sizes: &Sizes) -> Self {
        let mut view = Self::of_coordinators(state, facts, sizes);

        for topic in state.topics() {
            let first = view.groups.len();
            for partition in &topic.partitions {
                view.add_group(state, facts, sizes, &partition.replica_set, Kind::Partition);
            }
            view.topics.push(first..view.groups.len());
        }
        view
    }

    /// The cluster without its topics.
    pub(super) fn of_coordinators(state: &State, facts: &Facts, sizes: &Sizes) -> Self {
        let mut view = Self {
            level: state.level(),
            is_balancing: state.operations().is_balancing,
            keeps_rack_spread: facts.keeps_rack_spread,
            ..Self::default()
        };

        for record in state.nodes() {
            let node = Node::new(state, facts, record.registration.node_id);
            view.add_node(node, record.registration.rack.clone());
        }

        for partition in state.offsets_partitions() {
            let set = &partition.replica_set;
            view.add_group(state, facts, sizes, set, Kind::Coordinator);
        }
        view.coordinators = view.groups.len();
        view
    }

    fn add_node(&mut self, mut node: Node, rack_name: Option<String>) {
        let known = self.racks.iter().position(|rack| rack.name == rack_name);
        node.rack = known.unwrap_or(self.racks.len());
        if known.is_none() {
            self.racks.push(Rack {
                name: rack_name,
                ..Rack::default()
            });
        }

        let rack = &mut self.racks[node.rack];
        rack.staying += usize::from(node.stays);
        if node.takes_load() {
            rack.takers.push(self.nodes.len());
        }
        self.nodes.push(node);
    }

    fn add_group(
        &mut self,
        state: &State,
        facts: &Facts,
        sizes: &Sizes,
        set: &ReplicaSet,
        kind: Kind,
    ) {
        let under_way = set.moving.as_ref().map(|moving| UnderWay {
            from: self.indexes_of(moving.from.iter().copied()),
            leaving: self.indexes_of(moving.leaving.iter().map(|replica| replica.node_id)),
        });

        let mut stored = Vec::new();
        let reported = sizes.get(&set.raft_group).into_iter();
        for (&id, &bytes) in reported.flat_map(BTreeMap::iter) {
            stored.extend(self.index_of(id).map(|node| StoredReplica { node, bytes }));
        }

        let group = Group {
            raft_group: set.raft_group,
            kind,
            nodes: self.indexes_of(set.replicas.iter().map(|replica| replica.node_id)),
            incomplete: self.indexes_of(incomplete_replicas(state, set)),
            under_way,
            planned: None,
            bytes: stored.iter().map(|stored| stored.bytes).max().unwrap_or(0),
            bytes_per_s: facts.traffic.get(&set.raft_group).copied().unwrap_or(0),
            stored,
            leader: set.leader.map(|leader| leader.node_id),
        };
        count(&mut self.nodes, &group, add);
        self.groups.push(group);
    }

    fn index_of(&self, id: NodeId) -> Option<NodeIndex> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    fn indexes_of(&self, ids: impl IntoIterator<Item = NodeId>) -> Vec<NodeIndex> {
        ids.into_iter().filter_map(|id| self.index_of(id)).collect()
    }

    pub(super) fn ids_of(&self, nodes: &[NodeIndex]) -> Vec<NodeId> {
        nodes.iter().map(|&node| self.nodes[node].id).collect()
    }

    pub(super) fn groups_of(&self, kind: Kind) -> Range<usize> {
        match kind {
            Kind::Coordinator => 0..self.coordinators,
            Kind::Partition => self.coordinators..self.groups.len(),
        }
    }

    /// The groups of each topic. The offsets partitions count as one topic.
    pub(super) fn topics_of(&self, kind: Kind) -> Vec<Range<usize>> {
        match kind {
            Kind::Coordinator => vec![self.groups_of(kind)],
            Kind::Partition => self.topics.clone(),
        }
    }

    pub(super) fn has_planned(&self) -> bool {
        !self.planned.is_empty()
    }

    /// The reassignments that were already in progress when the planner built this model of the cluster.
    pub(super) fn under_way(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for group in &self.groups {
            if let Some(under_way) = &group.under_way
                && !(group.added().is_empty() && under_way.leaving.is_empty())
            {
                moves.push(self.describe(group, &under_way.from, &group.nodes, Cause::UnderWay));
            }
        }
        moves
    }

    pub(super) fn describe(
        &self,
        group: &Group,
        from: &[NodeIndex],
        to: &[NodeIndex],
        cause: Cause,
    ) -> Move {
        let added = without(to, from).into_iter();
        Move {
            raft_group: group.raft_group,
            from: self.ids_of(from),
            to: self.ids_of(to),
            bytes: added.map(|node| group.lacking(node)).sum(),
            cause,
        }
    }

    /// Whether a reassignment is in progress that has not lost any of its nodes.
    pub(super) fn is_moving(&self) -> bool {
        self.groups.iter().any(|group| {
            group.under_way.is_some() && !group.nodes.iter().any(|&node| self.nodes[node].is_lost)
        })
    }

    /// Whether the group's replica on `node` is a reachable, undamaged voter.
    pub(super) fn is_up(&self, group: &Group, node: NodeIndex) -> bool {
        self.nodes[node].is_reachable && !group.incomplete.contains(&node)
    }

    /// Whether an optional move may change the group.
    pub(super) fn is_movable(&self, group: &Group) -> bool {
        // Without a request, offsets partitions that cannot tolerate a failure do not come to depend on further nodes.
        let is_wanted = self.is_balancing || group.nodes.len() >= COORDINATOR_REPLICAS;
        let planned = group.planned.as_ref();

        is_wanted
            && group.under_way.is_none()
            && group.incomplete.is_empty()
            && planned.is_none_or(|planned| planned.cause.is_optional())
            && group
                .nodes
                .iter()
                .all(|&node| self.nodes[node].takes_load())
    }

    /// The unreachable nodes whose replicas must catch up before the group's reassignment can end.
    pub(super) fn awaited(&self, group: &Group) -> Vec<NodeIndex> {
        let nodes = group.nodes.iter().copied();
        nodes
            .filter(|node| group.incomplete.contains(node) && !self.nodes[*node].is_reachable)
            .collect()
    }

    /// How many of `nodes` are in `rack`.
    pub(super) fn in_rack(&self, nodes: &[NodeIndex], rack: usize) -> usize {
        let nodes = nodes.iter();
        nodes.filter(|&&node| self.nodes[node].rack == rack).count()
    }

    /// Whether the replica on `source` can move to `rack` without worsening the group's spread over the racks.
    pub(super) fn keeps_spread(&self, group: &Group, source: NodeIndex, rack: usize) -> bool {
        let own = self.nodes[source].rack;
        rack == own || self.in_rack(&group.nodes, rack) < self.in_rack(&group.nodes, own)
    }

    /// The nodes that could take over the replica on `source` without worsening the spread. Callers exclude whole racks
    /// with `is_wanted_rack`, so that a balanced cluster does not cost a visit of every node for each replica.
    pub(super) fn substitutes(
        &self,
        group: &Group,
        source: NodeIndex,
        is_wanted_rack: impl Fn(usize) -> bool,
    ) -> Vec<NodeIndex> {
        let mut substitutes = Vec::new();
        for (index, rack) in self.racks.iter().enumerate() {
            if is_wanted_rack(index) && self.keeps_spread(group, source, index) {
                substitutes.extend_from_slice(&rack.takers);
            }
        }

        substitutes.retain(|node| !group.nodes.contains(node));
        substitutes
    }

    /// Plans to assign the group at `index` to the nodes `to`.
    pub(super) fn assign(&mut self, index: usize, to: Vec<NodeIndex>, cause: Cause) {
        let group = &mut self.groups[index];
        count(&mut self.nodes, group, subtract);

        if let Some(under_way) = &mut group.under_way {
            under_way.leaving.extend(&group.nodes);
            under_way.leaving.retain(|node| !to.contains(node));
        }

        let from = std::mem::replace(&mut group.nodes, to);
        if let Some(planned) = &mut group.planned {
            planned.cause = planned.cause.min(cause);
        } else {
            group.planned = Some(Planned { from, cause });
            self.planned.push(index);
        }

        count(&mut self.nodes, group, add);
        self.changes += 1;
    }

    /// Plans to move the replica on `source` to `target`, which takes its position in the list.
    pub(super) fn replace(
        &mut self,
        index: usize,
        source: NodeIndex,
        target: NodeIndex,
        cause: Cause,
    ) {
        let successor = |&node: &NodeIndex| if node == source { target } else { node };
        let to = self.groups[index].nodes.iter().map(successor).collect();
        self.assign(index, to, cause);
    }

    /// Plans to make one of the group's nodes its preferred leader.
    pub(super) fn prefer(&mut self, index: usize, leader: NodeIndex, cause: Cause) {
        let mut to = self.groups[index].nodes.clone();
        if let Some(position) = to.iter().position(|&node| node == leader) {
            to.swap(0, position);
            self.assign(index, to, cause);
        }
    }

    /// Simulates the completion of all reassignments, except those that move a replica to an unreachable node.
    pub(super) fn settle(&mut self) {
        self.planned.clear();

        for group in self.groups.iter_mut().filter(|group| group.is_reassigned()) {
            count(&mut self.nodes, group, subtract);
            let added = group.added();
            if added.iter().all(|&node| self.nodes[node].is_reachable) {
                complete(&mut self.nodes, group, &added);
            }
            group.planned = None;
            count(&mut self.nodes, group, add);
        }
    }
}

/// Copies the group's data to the nodes in `added`, and deletes it from the nodes that are no longer assigned.
fn complete(nodes: &mut [Node], group: &mut Group, added: &[NodeIndex]) {
    for stored in std::mem::take(&mut group.stored) {
        if group.nodes.contains(&stored.node) && !added.contains(&stored.node) {
            group.stored.push(stored);
        } else {
            subtract(&mut nodes[stored.node].used_bytes, stored.bytes);
        }
    }

    let bytes = group.bytes;
    for &node in added {
        nodes[node].used_bytes += bytes;
        group.stored.push(StoredReplica { node, bytes });
    }

    let kept = without(&group.nodes, added);
    group.incomplete.retain(|node| kept.contains(node));
    group.under_way = None;
}

/// Calls `step` with each total of a node that the group contributes to, and with the contribution.
fn count(nodes: &mut [Node], group: &Group, step: fn(&mut u64, u64)) {
    let kind = group.kind as usize;
    if let Some(&leader) = group.nodes.first() {
        step(&mut nodes[leader].leaders[kind], 1);
        step(&mut nodes[leader].led_bytes_per_s, group.bytes_per_s);
    }

    for &node in &group.nodes {
        step(&mut nodes[node].replicas[kind], 1);
        if !group.origin().contains(&node) {
            step(&mut nodes[node].incoming_bytes, group.lacking(node));
        }
    }

    for stored in &group.stored {
        if !group.nodes.contains(&stored.node) {
            step(&mut nodes[stored.node].outgoing_bytes, stored.bytes);
        }
    }
}

fn add(total: &mut u64, amount: u64) {
    *total = total.saturating_add(amount);
}

fn subtract(total: &mut u64, amount: u64) {
    *total = total.saturating_sub(amount);
}
