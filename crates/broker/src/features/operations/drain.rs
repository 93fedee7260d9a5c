//! Handles requests to drain, remove or keep a node and to balance the cluster, and lists the state of all nodes.
//!
//! A request only records the desired state, and the controller loop performs the reassignments. The request is
//! first simulated on a copy of confirmed metadata, and is refused if some replica would have nowhere to go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::plan::{self, Cause, Facts, Forecast, Move, Sizes, StuckReplica};
use floe_metadata::{Command, DesiredNodeState, MetadataRefusal, State, apply};
use floe_model::{Level, NodeId, RaftGroupId, RequestId};
use floe_rpc::{
    DrainRack, Excerpt, MoveOrder, MovePlan, NodeInfo, NodeOrder, NodeState, OrderMoves,
    PlannedMove, StuckCopy,
};

use super::Operations;
use crate::config::listeners::ListenerId;
use crate::core::cluster::node_facts;
use crate::error::Error;
use crate::features::cluster::inventory;
use crate::metadata::METADATA_TIMEOUT;
use crate::report::wording::partition_of;

/// The maximum number of planned reassignments in one response.
pub(super) const MOVES_NAMED: usize = 10_000;
/// The maximum number of unmovable replicas in one response.
const STUCK_NAMED: usize = 100;

/// The reassignments that a request would cause.
pub(super) struct Preview {
    pub(super) forecast: Forecast,
    /// The bytes per second of the busy partitions, if the plan has considered them.
    pub(super) traffic: BTreeMap<RaftGroupId, u64>,
}

impl Preview {
    fn of(state: &State, facts: &Facts, sizes: &Sizes) -> Self {
        Self {
            forecast: plan::forecast(state, facts, sizes),
            traffic: facts.traffic.clone(),
        }
    }
}

impl Operations {
    /// The state of every node, as `floe node list` shows it.
    ///
    /// # Errors
    /// The controller did not respond. Stale metadata could wrongly show a node as empty, so it is not used.
    pub(crate) async fn node_states(&self, listener: ListenerId) -> Result<Vec<NodeState>, Error> {
        let state = self.core.confirmed_metadata().await?;
        self.node_states_in(state, listener).await
    }

    /// The same without a controller, for reports only.
    ///
    /// # Errors
    /// The node belongs to no cluster yet, or is stopping.
    pub(crate) async fn last_known_nodes(
        &self,
        listener: ListenerId,
    ) -> Result<Vec<NodeState>, Error> {
        self.core.check_serving_metadata()?;
        self.node_states_in(self.core.metadata.state(), listener)
            .await
    }

    async fn node_states_in(
        &self,
        state: Arc<State>,
        listener: ListenerId,
    ) -> Result<Vec<NodeState>, Error> {
        let scanned = Arc::clone(&state);
        let kept = self.core.scan(move |_| kept_replicas(&scanned)).await?;
        let now = self.core.env.clock.now();

        let nodes = self.cluster.node_infos(listener, &state).into_iter();
        Ok(nodes
            .map(|info| self.node_state(&state, info, &kept, now))
            .collect())
    }

    /// Combines what the metadata records about a node with what the node last reported.
    fn node_state(
        &self,
        state: &State,
        info: NodeInfo,
        kept: &BTreeMap<NodeId, u32>,
        now: Duration,
    ) -> NodeState {
        let core = &self.core;
        let node = info.node;

        let mut facts = None;
        let mut clock_offset_ms = None;
        if node == core.config.node_id {
            facts = Some(node_facts::own(core));
            clock_offset_ms = Some(0);
        } else if let Some(report) = core.cluster.peer_facts.get(node) {
            facts = Some(report.facts);
            clock_offset_ms = Some(report.clock_offset_ms);
        }
        let disk = facts.as_ref().filter(|facts| facts.disk_size_bytes > 0);

        let silence = core.cluster.peer_facts.silence(node, now);
        let silent_ms = if info.alive {
            0
        } else {
            u64::try_from(silence.as_millis()).unwrap_or(u64::MAX)
        };

        NodeState {
            node,
            rack: info.rack,
            alive: info.alive,
            silent_ms,
            order: order_of(state.desired_state(node)),
            build: facts.as_ref().map(|facts| facts.build.clone()),
            disk_size_bytes: disk.map(|facts| facts.disk_size_bytes),
            disk_free_bytes: disk.map(|facts| facts.disk_free_bytes),
            clock_offset_ms,
            leaders: info.leaders,
            copies: kept.get(&node).copied().unwrap_or(0),
            votes: state.votes_on_metadata(node),
        }
    }

    /// Starts a node drain, a node removal or a cluster rebalance, and returns the planned reassignments. The operation
    /// is started only if every affected replica can be moved. A dry run of an operation that is already in progress
    /// returns the remaining reassignments.
    ///
    /// # Errors
    /// The node does not exist, or the controller did not respond.
    pub(crate) async fn order_moves(&self, request: OrderMoves) -> Result<MovePlan, Error> {
        let core = &self.core;
        let state = self.core.confirmed_metadata().await?;
        let command = match request.what {
            MoveOrder::Node { node, order } => Command::SetDesiredState {
                node_id: node,
                desired: self.desired_state_for(&state, node, order, request.is_question),
            },
            MoveOrder::Balance { is_on } => Command::SetBalancing { is_on },
        };

        let mut desired = State::clone(&state);
        apply(&mut desired, command.clone())?;
        let desired = Arc::new(desired);
        let preview = self.preview(&desired, request.what).await?;

        let mut plan = describe_forecast(&desired, preview.forecast);
        if !request.is_question && plan.stuck.is_empty() {
            core.controller
                .propose_request(request.request_id, &command, METADATA_TIMEOUT)
                .await?;
            plan.is_ordered = true;
        } else if matches!(request.what, MoveOrder::Balance { is_on: true }) {
            // Below this level, a client that changes to an older node would take its answer for the end.
            plan.is_ordered =
                state.operations().is_balancing && state.level() >= Level::LARGE_CLUSTERS;
        }
        Ok(plan)
    }

    /// Predicts the reassignments that `request` causes. `desired` is the metadata with the request applied.
    pub(super) async fn preview(
        &self,
        desired: &Arc<State>,
        request: MoveOrder,
    ) -> Result<Preview, Error> {
        let core = &self.core;
        let inventory = inventory::recent(&self.cluster, desired).await;
        let mut preview = inventory::plan(core, desired, inventory, Preview::of).await?;

        // A controller that runs an older version of Floe does not balance replica and leader counts. The controller
        // executes the plan, so in that case omit the balancing moves from the returned plan.
        let controller = core
            .live_controller()
            .and_then(|node| core.raft.process_at(node));
        if controller.is_some_and(|process| process.levels.newest < Level::PASSWORD_CHANGES) {
            let moves = &mut preview.forecast.moves;
            moves.retain(|planned| !matches!(planned.cause, Cause::Replicas | Cause::Leaders));
        }

        retain_caused_by(request, &mut preview.forecast);
        Ok(preview)
    }

    /// Drains all nodes of a rack, and returns the planned reassignments. The drains are checked together, because
    /// replicas wait for their rack as long as one of its nodes stays.
    ///
    /// # Errors
    /// The rack does not exist, or the controller did not respond. Repeating the request starts the missing drains.
    pub(crate) async fn drain_rack(&self, request: DrainRack) -> Result<MovePlan, Error> {
        let core = &self.core;
        let state = core.confirmed_metadata().await?;
        let nodes = nodes_in_rack(&state, Some(request.rack.as_str()));
        if nodes.is_empty() {
            return Err(Error::invalid_request("the cluster has no such rack"));
        }

        let mut staying = nodes.clone();
        staying.retain(|&node| state.desired_state(node) == DesiredNodeState::Stay);
        let drain = |node_id: NodeId| Command::SetDesiredState {
            node_id,
            desired: DesiredNodeState::Drain,
        };

        let mut desired = State::clone(&state);
        for &node in &staying {
            apply(&mut desired, drain(node))?;
        }
        let desired = Arc::new(desired);
        let inventory = inventory::recent(&self.cluster, &desired).await;
        let mut forecast = inventory::plan(core, &desired, inventory, plan::forecast).await?;
        retain_leaving(&nodes, &mut forecast);

        let mut plan = describe_forecast(&desired, forecast);
        if !request.is_question && plan.stuck.is_empty() {
            for node in staying {
                // An id takes effect only once, so each node needs its own.
                let id = u128::from_be_bytes(request.request_id.0) ^ u128::from(node.0);
                core.controller
                    .propose_request(RequestId(id.to_be_bytes()), &drain(node), METADATA_TIMEOUT)
                    .await?;
            }
            plan.is_ordered = true;
        }
        Ok(plan)
    }

    /// The state that a request gives to `node`. A removal that is requested during an outage of the node's whole rack
    /// does not wait for that rack, whereas one that the outage interrupts does.
    fn desired_state_for(
        &self,
        state: &State,
        node: NodeId,
        order: NodeOrder,
        is_question: bool,
    ) -> DesiredNodeState {
        let present = state.desired_state(node);
        let gives_up_rack =
            state.level() >= Level::LARGE_CLUSTERS && self.is_rack_lost(state, node);

        match order {
            NodeOrder::Stay => DesiredNodeState::Stay,
            NodeOrder::Drain => DesiredNodeState::Drain,
            // A client that follows a removal must learn why it waits.
            NodeOrder::Remove if is_question && present.is_removal() => present,
            NodeOrder::Remove if gives_up_rack => DesiredNodeState::RemoveLostRack,
            NodeOrder::Remove => DesiredNodeState::Remove,
        }
    }

    /// Whether neither `node` nor any other node of its rack is running.
    fn is_rack_lost(&self, state: &State, node: NodeId) -> bool {
        let Some(record) = state.node(node) else {
            return false;
        };

        let nodes = nodes_in_rack(state, record.registration.rack.as_deref());
        !nodes.into_iter().any(|other| self.core.is_running(other))
    }

    /// Removes an unreachable node that hosts no replicas and is not a voter in the metadata quorum (Kafka's
    /// `UnregisterBroker`).
    ///
    /// # Errors
    /// The node is unknown, is running, or still has replicas or a vote, or the controller did not respond.
    pub(crate) async fn unregister_node(&self, node_id: NodeId) -> Result<(), Error> {
        let core = &self.core;
        let state = self.core.confirmed_metadata().await?;
        let node = state.node(node_id);
        let node = node.ok_or(MetadataRefusal::UnknownNode { node_id })?;

        let refusal = |why: &str| {
            let text = format!("node {node_id} {why}; use floe node remove {node_id}");
            Error::invalid_request(text)
        };
        if core.is_running(node_id) {
            return Err(refusal("is running"));
        }
        if state.is_in_use(node_id) {
            return Err(refusal("still has replicas or a metadata vote"));
        }

        let command = Command::RemoveNode {
            node_id,
            node_uuid: node.registration.node_uuid,
            at_ms: core.env.clock.wall_ms(),
        };
        core.controller.propose(&command, METADATA_TIMEOUT).await?;
        Ok(())
    }
}

fn nodes_in_rack(state: &State, rack: Option<&str>) -> Vec<NodeId> {
    state
        .nodes()
        .filter(|node| node.registration.rack.as_deref() == rack)
        .map(|node| node.registration.node_id)
        .collect()
}

/// How many replicas each node must keep, including those that are leaving it.
fn kept_replicas(state: &State) -> BTreeMap<NodeId, u32> {
    let mut kept = BTreeMap::<NodeId, u32>::new();
    for replica in state.replica_sets().flat_map(|set| set.kept()) {
        *kept.entry(replica.node_id).or_default() += 1;
    }
    kept
}

fn order_of(desired: DesiredNodeState) -> NodeOrder {
    match desired {
        DesiredNodeState::Stay => NodeOrder::Stay,
        DesiredNodeState::Drain => NodeOrder::Drain,
        DesiredNodeState::Remove | DesiredNodeState::RemoveLostRack => NodeOrder::Remove,
    }
}

/// Removes from `forecast` the reassignments and unmovable replicas that are unrelated to the client's request.
fn retain_caused_by(request: MoveOrder, forecast: &mut Forecast) {
    let Forecast { moves, stuck } = forecast;

    match request {
        MoveOrder::Node {
            order: NodeOrder::Stay,
            ..
        }
        | MoveOrder::Balance { is_on: false } => {
            moves.clear();
            stuck.clear();
        }
        MoveOrder::Node { node, .. } => retain_leaving(&[node], forecast),
        MoveOrder::Balance { is_on: true } => {
            moves.retain(|planned| planned.cause.is_optional() || planned.cause == Cause::UnderWay);
            stuck.clear();
        }
    }
}

/// Keeps only the replicas that leave `nodes`, or cannot.
fn retain_leaving(nodes: &[NodeId], forecast: &mut Forecast) {
    let Forecast { moves, stuck } = forecast;

    moves.retain(|planned| {
        let is_left = |node: &NodeId| planned.from.contains(node) && !planned.to.contains(node);
        nodes.iter().any(is_left)
    });
    stuck.retain(|replica| nodes.contains(&replica.node_id));
}

/// Converts a forecast to the plan that is returned to the client. The totals include what the lists have no room for.
fn describe_forecast(state: &State, forecast: Forecast) -> MovePlan {
    let Forecast { moves, stuck } = forecast;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);

    MovePlan {
        is_ordered: false,
        moves_total: count(moves.len()),
        bytes: moves.iter().map(|planned| planned.bytes).sum(),
        bytes_of_busiest: bytes_of_busiest(&moves),
        stuck_total: count(stuck.len()),
        stuck: stuck
            .iter()
            .take(STUCK_NAMED)
            .filter_map(|replica| describe_stuck(state, replica))
            .collect(),
        moves: moves
            .into_iter()
            .take(MOVES_NAMED)
            .filter_map(|planned| describe_move(state, planned))
            .collect(),
    }
}

fn describe_stuck(state: &State, replica: &StuckReplica) -> Option<StuckCopy> {
    Some(StuckCopy {
        copy: partition_of(state, replica.raft_group)?,
        node: replica.node_id,
        why: Excerpt::new(replica.obstacle.to_string()),
    })
}

pub(super) fn describe_move(state: &State, planned: Move) -> Option<PlannedMove> {
    Some(PlannedMove {
        copy: partition_of(state, planned.raft_group)?,
        from: planned.from,
        to: planned.to,
        bytes: planned.bytes,
    })
}

/// The largest number of bytes that a single node sends and receives. The first replica of each partition is
/// assumed to be the sender.
pub(super) fn bytes_of_busiest(moves: &[Move]) -> u64 {
    let mut by_node: BTreeMap<NodeId, u64> = BTreeMap::new();
    for planned in moves {
        let sender = planned.from.first();
        let receivers = planned
            .to
            .iter()
            .filter(|node| !planned.from.contains(node));
        for &node in receivers.chain(sender) {
            *by_node.entry(node).or_default() += planned.bytes;
        }
    }

    by_node.into_values().max().unwrap_or(0)
}
