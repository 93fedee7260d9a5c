//! Handles requests to drain, remove or keep a node and to balance the cluster, and lists the state of all nodes.
//!
//! A request only records the desired state, and the controller loop performs the reassignments. The request is
//! first simulated on a copy of confirmed metadata, and is refused if some replica would have nowhere to go.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::plan::{self, Cause, Forecast, Move};
use floe_metadata::{Command, DesiredNodeState, MetadataRefusal, RaftGroupOwner, State, apply};
use floe_model::{Level, NodeId, RaftGroupId, RequestId};
use floe_rpc::{
    CopyOf, Excerpt, MoveOrder, MovePlan, NodeOrder, NodeState, OrderMoves, PlannedMove, StuckCopy,
};

use super::Operations;
use crate::config::listeners::ListenerId;
use crate::core::cluster::node_facts;
use crate::error::Error;
use crate::features::cluster::inventory;
use crate::metadata::METADATA_TIMEOUT;

/// The maximum number of planned reassignments in one response.
const MOVES_NAMED: usize = 10_000;
/// The maximum number of unmovable replicas in one response.
const STUCK_NAMED: usize = 100;

impl Operations {
    /// The state of every node, as `floe node list` shows it.
    ///
    /// # Errors
    /// The controller did not respond. Stale metadata could wrongly show a node as empty, so it is not used.
    pub(crate) async fn node_states(&self, listener: ListenerId) -> Result<Vec<NodeState>, Error> {
        let core = &self.core;
        let state = self.core.confirmed_metadata().await?;
        let now = core.env.clock.now();
        let state_of = |info: floe_rpc::NodeInfo| {
            let node = info.node;
            let own = (node == core.config.node_id).then(|| (node_facts::own(core), 0));
            let reported = own.or_else(|| {
                let heard = core.cluster.peer_facts.get(node)?;
                Some((heard.facts, heard.clock_offset_ms))
            });
            let facts = reported.as_ref().map(|(facts, _)| facts);
            let disk = facts.filter(|facts| facts.disk_size_bytes > 0);
            let silence = core.cluster.peer_facts.silence(node, now);
            NodeState {
                node,
                rack: info.rack,
                alive: info.alive,
                silent_ms: match info.alive {
                    true => 0,
                    false => u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
                },
                order: order_of(state.desired_state(node)),
                build: facts.map(|facts| facts.build.clone()),
                disk_size_bytes: disk.map(|facts| facts.disk_size_bytes),
                disk_free_bytes: disk.map(|facts| facts.disk_free_bytes),
                clock_offset_ms: reported.as_ref().map(|&(_, offset_ms)| offset_ms),
                leaders: info.leaders,
                copies: u32::try_from(state.hosted_by(node).count()).unwrap_or(u32::MAX),
                votes: state.votes_on_metadata(node),
            }
        };
        Ok(self
            .cluster
            .node_infos(listener, &state)
            .into_iter()
            .map(state_of)
            .collect())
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
                desired: desired_state_of(order),
            },
            MoveOrder::Balance { is_on } => Command::SetBalancing { is_on },
        };
        let mut wanted = State::clone(&state);
        apply(&mut wanted, command.clone())?;
        let wanted = Arc::new(wanted);
        let mut forecast = inventory::plan(&self.cluster, &wanted, plan::forecast).await?;
        // A controller that runs an older version of Floe does not balance replica and leader counts. The controller
        // executes the plan, so in that case omit the balancing moves from the returned plan.
        let controller = core
            .live_controller()
            .and_then(|it| core.raft.process_at(it));
        if controller.is_some_and(|process| process.levels.newest < Level::PASSWORD_CHANGES) {
            let moves = &mut forecast.moves;
            moves.retain(|one| !matches!(one.cause, Cause::Replicas | Cause::Leaders));
        }
        let mut plan = described(&wanted, request.what, forecast);
        if !request.is_question && plan.stuck.is_empty() {
            self.propose_order(request.request_id, &command).await?;
            plan.is_ordered = true;
        }
        Ok(plan)
    }

    async fn propose_order(&self, id: RequestId, command: &Command) -> Result<(), Error> {
        let proposed = self
            .core
            .controller
            .propose_request(id, command, METADATA_TIMEOUT);
        proposed.await?;
        Ok(())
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
        let instead = |why: &str| {
            let text = format!("node {node_id} {why}; use floe node remove {node_id}");
            Error::invalid_request(text)
        };
        if core.is_running(node_id) {
            return Err(instead("is running"));
        }
        if state.is_in_use(node_id) {
            return Err(instead("still has replicas or a metadata vote"));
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

fn desired_state_of(order: NodeOrder) -> DesiredNodeState {
    match order {
        NodeOrder::Stay => DesiredNodeState::Stay,
        NodeOrder::Drain => DesiredNodeState::Drain,
        NodeOrder::Remove => DesiredNodeState::Remove,
    }
}

fn order_of(desired: DesiredNodeState) -> NodeOrder {
    match desired {
        DesiredNodeState::Stay => NodeOrder::Stay,
        DesiredNodeState::Drain => NodeOrder::Drain,
        DesiredNodeState::Remove => NodeOrder::Remove,
    }
}

/// Converts the simulated reassignments in `forecast` to the plan that is returned to the client. The plan contains
/// only the reassignments that the client's request causes.
fn described(state: &State, what: MoveOrder, forecast: Forecast) -> MovePlan {
    let Forecast {
        mut moves,
        mut stuck,
    } = forecast;
    match what {
        MoveOrder::Node {
            order: NodeOrder::Stay,
            ..
        }
        | MoveOrder::Balance { is_on: false } => {
            moves.clear();
            stuck.clear();
        }
        MoveOrder::Node { node, .. } => {
            moves.retain(|one| one.from.contains(&node) && !one.to.contains(&node));
            stuck.retain(|one| one.node_id == node);
        }
        MoveOrder::Balance { is_on: true } => {
            moves.retain(|one| {
                matches!(
                    one.cause,
                    Cause::Racks
                        | Cause::Disks
                        | Cause::Replicas
                        | Cause::Leaders
                        | Cause::UnderWay
                )
            });
            stuck.clear();
        }
    }
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    MovePlan {
        is_ordered: false,
        moves_total: count(moves.len()),
        bytes: moves.iter().map(|one| one.bytes).sum(),
        bytes_of_busiest: bytes_of_busiest(&moves),
        stuck_total: count(stuck.len()),
        stuck: stuck
            .into_iter()
            .take(STUCK_NAMED)
            .filter_map(|one| {
                Some(StuckCopy {
                    copy: copy_of(state, one.raft_group)?,
                    node: one.node_id,
                    why: Excerpt::new(one.obstacle.to_string()),
                })
            })
            .collect(),
        moves: moves
            .into_iter()
            .take(MOVES_NAMED)
            .filter_map(|one| {
                Some(PlannedMove {
                    copy: copy_of(state, one.raft_group)?,
                    from: one.from,
                    to: one.to,
                    bytes: one.bytes,
                })
            })
            .collect(),
    }
}

/// The largest number of bytes that a single node sends and receives. The first replica of each partition is
/// assumed to be the sender.
fn bytes_of_busiest(moves: &[Move]) -> u64 {
    let mut by_node: BTreeMap<NodeId, u64> = BTreeMap::new();
    for one in moves {
        let added = one.to.iter().filter(|node| !one.from.contains(node));
        for &node in added.chain(one.from.first()) {
            *by_node.entry(node).or_default() += one.bytes;
        }
    }
    by_node.into_values().max().unwrap_or(0)
}

fn copy_of(state: &State, raft_group: RaftGroupId) -> Option<CopyOf> {
    match state.owner_of(raft_group)? {
        RaftGroupOwner::Metadata => None,
        RaftGroupOwner::Offsets(index) => Some(CopyOf::Coordinator(index)),
        RaftGroupOwner::Partition(id) => {
            let topic = state.topic(&id.topic_id)?;
            Some(CopyOf::Partition(topic.name.clone(), id.partition))
        }
    }
}
