//! Nodes that leave: drained under load, called back, dead, removed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use floe_broker::api::{Error, Intent, TopicPlan};
use floe_broker::{Broker, NodeConfig, NodeFailure};
use floe_model::{NodeId, RequestId};
use floe_rpc::{MoveOrder, MovePlan, NodeOrder, NodeState, OrderMoves};
use futures::FutureExt as _;

use crate::harness::{Cluster, PATIENCE, create_topic, eventually, key_of, topic_name};
use crate::moves::Writer;

/// The controller acts on silent nodes after seconds.
pub(crate) fn soon(config: &mut NodeConfig) {
    config.controller.succeeded_after = Duration::from_secs(1);
    config.controller.gone_after = Duration::from_secs(2);
}

pub(crate) async fn order(
    broker: &Broker,
    node: NodeId,
    order: NodeOrder,
    is_question: bool,
) -> Result<MovePlan, Error> {
    static REQUESTS: AtomicU8 = AtomicU8::new(0);
    let request = OrderMoves {
        what: MoveOrder::Node { node, order },
        is_question,
        request_id: RequestId([REQUESTS.fetch_add(1, Ordering::Relaxed); 16]),
    };
    broker.order_moves(request).await
}

/// Gives an order once the cluster can take it: a new one needs a moment to reach its level.
pub(crate) async fn ordered(broker: &Broker, node: NodeId, wanted: NodeOrder) {
    eventually("the order to be taken", async || {
        let plan = order(broker, node, wanted, false).await;
        plan.is_ok_and(|plan| plan.is_ordered)
    })
    .await;
}

pub(crate) async fn state_of(broker: &Broker, node: NodeId) -> Option<NodeState> {
    let asked = async {
        loop {
            match broker.node_states().await {
                Ok(nodes) => return nodes.into_iter().find(|one| one.node == node),
                // There may be no controller for a moment.
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::time::timeout(PATIENCE, asked).await.unwrap()
}

pub(crate) async fn drained(broker: &Broker, node: NodeId) {
    eventually("nothing to be left on the node", async || {
        let state = state_of(broker, node).await.unwrap();
        (state.copies, state.leaders, state.votes) == (0, 0, false)
    })
    .await;
}

/// Where the copies of each partition are.
pub(crate) fn placed(broker: &Broker) -> Vec<Vec<NodeId>> {
    let topic = broker.topic_named(&topic_name("orders"));
    let partitions = topic.unwrap().partitions.into_iter();
    partitions.map(|partition| partition.replicas).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_drained_while_records_are_written_and_may_come_back() {
    let cluster = Cluster::start_with(4, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    for _ in 0..50 {
        writer.write(&cluster).await;
    }
    let (leader, _) = cluster.leader(key_of(&topic, 0)).await;
    let work = async {
        ordered(&cluster.broker(1), leader, NodeOrder::Drain).await;
        drained(&cluster.broker(1), leader).await;
    };
    writer.write_while(&cluster, work.boxed_local()).await;
    assert!(
        placed(&cluster.broker(1))
            .iter()
            .all(|nodes| !nodes.contains(&leader) && nodes.len() == 3)
    );
    let new = create_topic(&cluster.broker(1), "new", 8).await;
    let mut copies = new
        .partitions
        .iter()
        .flat_map(|partition| &partition.replicas);
    assert!(copies.all(|&node| node != leader), "it gets no new copies");
    let left = order(&cluster.broker(1), leader, NodeOrder::Drain, true)
        .await
        .unwrap();
    assert_eq!((left.moves_total, left.stuck_total), (0, 0));
    ordered(&cluster.broker(1), leader, NodeOrder::Stay).await;
    assert_eq!(
        state_of(&cluster.broker(1), leader).await.unwrap().order,
        NodeOrder::Stay
    );
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_end_is_refused_before_the_first_move() {
    let cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    eventually("the refusal", async || {
        let Ok(plan) = order(&cluster.broker(1), NodeId(3), NodeOrder::Drain, false).await else {
            return false;
        };
        assert!(!plan.is_ordered);
        let why = plan.stuck[0].why.as_str();
        assert_eq!(why, "3 replicas need 3 nodes, but only 2 would remain");
        true
    })
    .await;
    assert_eq!(
        state_of(&cluster.broker(1), NodeId(3)).await.unwrap().order,
        NodeOrder::Stay
    );
    cluster.stop().await;
}

/// Whether a copy had left before it was called back is a matter of milliseconds; that it returns to its
/// place is tested where the order is applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_that_is_cancelled_at_once_leaves_three_replicas_and_every_record() {
    let cluster = Cluster::start_with(4, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    writer.write(&cluster).await;
    let leaves = placed(&cluster.broker(1))[0][1];
    let broker = cluster.broker(leaves.0);
    ordered(&broker, leaves, NodeOrder::Drain).await;
    eventually("a move to begin", async || {
        let began = |nodes: &Vec<NodeId>| !nodes.contains(&leaves);
        placed(&broker).iter().any(began)
    })
    .await;
    ordered(&broker, leaves, NodeOrder::Stay).await;
    eventually("the end of all moves", async || {
        let moves = broker.moves().await;
        moves.is_ok_and(|moves| moves.is_empty())
    })
    .await;
    assert!(placed(&broker).iter().all(|nodes| nodes.len() == 3));
    let state = state_of(&broker, leaves).await.unwrap();
    assert_eq!(state.order, NodeOrder::Stay);
    writer.write(&cluster).await;
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_voter_does_not_wait_for_the_probation_of_a_new_node() {
    let never = |config: &mut NodeConfig| config.controller.succeeded_after = 100 * PATIENCE;
    let mut cluster = Cluster::start_with(3, never).await;
    cluster.join_node().await;
    cluster.ready().await;
    ordered(&cluster.broker(1), NodeId(3), NodeOrder::Drain).await;
    drained(&cluster.broker(1), NodeId(3)).await;
    cluster.stop().await;
}

/// Nodes 1 and 2 are in one rack, the others in another.
fn in_two_racks(config: &mut NodeConfig) {
    config.rack = Some(format!("rack-{}", (config.node_id.0 - 1) / 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_spread_over_racks_once_on_request() {
    let cluster = Cluster::start_with(4, in_two_racks).await;
    let broker = cluster.broker(1);
    let plan = TopicPlan {
        name: topic_name("orders"),
        partitions: None,
        replication: None,
        nodes: Some(vec![vec![NodeId(1), NodeId(2)]]),
        configs: BTreeMap::new(),
    };
    let limit = PATIENCE;
    let made = broker.make_topic(plan, Intent::CarryOut { limit }).await;
    made.unwrap();
    ordered(&broker, NodeId(1), NodeOrder::Stay).await;
    assert_eq!(placed(&broker), [[NodeId(1), NodeId(2)]]);
    let request = |is_question| OrderMoves {
        what: MoveOrder::Balance { is_on: true },
        is_question,
        request_id: RequestId([0xba; 16]),
    };
    // Nothing is planned for nodes that have not said how they are.
    eventually("a plan", async || {
        let plan = broker.order_moves(request(true)).await;
        plan.is_ok_and(|plan| plan.moves_total == 1)
    })
    .await;
    let plan = broker.order_moves(request(false)).await.unwrap();
    assert_eq!((plan.is_ordered, plan.moves_total), (true, 1));
    eventually(
        "one copy in each rack and the end of the order",
        async || {
            let nodes = placed(&broker).remove(0);
            let in_first = nodes.iter().filter(|node| node.0 <= 2).count();
            let is_over = !broker.metadata_state().operations().is_balancing;
            (nodes.len(), in_first, is_over) == (2, 1, true)
        },
    )
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_of_a_failed_node_are_rebuilt_on_other_nodes() {
    let mut cluster = Cluster::start_with(4, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    writer.write(&cluster).await;
    let dead = placed(&cluster.broker(1))[0][0];
    ordered(&cluster.broker(1), dead, NodeOrder::Stay).await;
    cluster.kill_node(dead).await;
    eventually("three copies elsewhere", async || {
        // If node 1 has failed, the next one may not know the topic yet.
        let Some(topic) = cluster.brokers()[0].topic_named(&topic_name("orders")) else {
            return false;
        };
        topic.partitions.iter().all(|partition| {
            !partition.replicas.contains(&dead) && partition.alive_replicas.len() == 3
        })
    })
    .await;
    writer.write(&cluster).await;
    drained(&cluster.brokers()[0], dead).await;

    // Only coordinators return to the node by themselves.
    cluster.start_node(dead).await;
    cluster.ready().await;
    eventually("coordinators on the returned node", async || {
        state_of(&cluster.broker(1), dead).await.unwrap().copies > 0
    })
    .await;
    assert!(!placed(&cluster.broker(1)).concat().contains(&dead));
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_ends_and_its_disk_may_not_return() {
    let mut cluster = Cluster::start_with(4, soon).await;
    create_topic(&cluster.broker(1), "orders", 4).await;
    let removed = NodeId(4);
    ordered(&cluster.broker(1), removed, NodeOrder::Remove).await;
    eventually("the node to be forgotten", async || {
        state_of(&cluster.broker(1), removed).await.is_none()
    })
    .await;
    for _ in ["the process that ran", "another one on its disk"] {
        let failure = cluster.failed(removed.0).await;
        assert!(
            matches!(failure, NodeFailure::Removed { node_id, .. } if node_id == removed),
            "{failure}"
        );
        cluster.kill_node(removed).await;
        cluster.start_node(removed).await;
    }
    cluster.kill_node(removed).await;
    cluster.wipe(removed);
    cluster.start_node(removed).await;
    cluster.ready().await;
    assert_eq!(
        state_of(&cluster.broker(1), removed).await.unwrap().order,
        NodeOrder::Stay
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_nodes_end_without_waiting_for_the_periodic_check() {
    let never = |config: &mut NodeConfig| config.controller.succeeded_after = 100 * PATIENCE;
    let mut cluster = Cluster::start_with(3, never).await;
    let joined = [cluster.join_node().await, cluster.join_node().await];
    cluster.ready().await;
    create_topic(&cluster.broker(1), "orders", 5).await;
    for removed in joined {
        // The slow disk keeps the node from applying its own removal in time.
        cluster.slow_disk(removed, Duration::from_millis(50));
        ordered(&cluster.broker(1), removed, NodeOrder::Remove).await;
        let failed = tokio::time::timeout(PATIENCE, cluster.failed(removed.0)).await;
        let is_removed = matches!(failed, Ok(NodeFailure::Removed { .. }));
        assert!(is_removed, "{failed:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_removal_continues_across_controller_failures() {
    let mut cluster = Cluster::start_with(5, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 8).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    let removed = NodeId(5);
    ordered(&cluster.broker(1), removed, NodeOrder::Remove).await;
    for _ in 0..3 {
        let controller = cluster.broker(1).controller();
        if let Some(controller) = controller.filter(|&node| node != removed) {
            cluster.kill_node(controller).await;
            writer.write(&cluster).await;
            cluster.start_node(controller).await;
        }
        writer.write(&cluster).await;
    }
    eventually("the node to be forgotten", async || {
        state_of(&cluster.broker(1), removed).await.is_none()
    })
    .await;
    cluster.kill_node(removed).await;
    writer.write(&cluster).await;
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_cut_off_when_it_was_removed_ends_when_it_is_back() {
    let cluster = Cluster::start_with(4, soon).await;
    create_topic(&cluster.broker(1), "orders", 4).await;
    let removed = NodeId(4);
    ordered(&cluster.broker(1), removed, NodeOrder::Stay).await;
    cluster.cut_off(removed);
    ordered(&cluster.broker(1), removed, NodeOrder::Remove).await;
    eventually("the node to be forgotten", async || {
        state_of(&cluster.broker(1), removed).await.is_none()
    })
    .await;
    cluster.heal();
    let failed = tokio::time::timeout(PATIENCE, cluster.failed(removed.0)).await;
    let failure = failed.expect("it goes on");
    assert!(matches!(failure, NodeFailure::Removed { .. }), "{failure}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_removed_and_so_is_one_that_kafkas_tools_unregister() {
    let mut cluster = Cluster::start_with(5, soon).await;
    create_topic(&cluster.broker(1), "orders", 4).await;
    let refused = cluster
        .broker(1)
        .unregister_node(NodeId(5))
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("floe node remove 5"),
        "{refused}"
    );
    ordered(&cluster.broker(1), NodeId(5), NodeOrder::Stay).await;
    for dead in [NodeId(5), NodeId(4)] {
        cluster.kill_node(dead).await;
        match dead {
            NodeId(4) => ordered(&cluster.broker(1), dead, NodeOrder::Remove).await,
            _ => {
                eventually("the node to have nothing left", async || {
                    cluster.broker(1).unregister_node(dead).await.is_ok()
                })
                .await;
            }
        }
        eventually("the node to be forgotten", async || {
            state_of(&cluster.broker(1), dead).await.is_none()
        })
        .await;
    }
    cluster.stop().await;
}
