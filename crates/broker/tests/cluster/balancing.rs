//! The controller spreads coordinators, waits for a lost rack, and relieves a hot node on request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_broker::NodeConfig;
use floe_broker::api::{Intent, TopicPlan};
use floe_model::{NodeId, RequestId};
use floe_rpc::{DrainRack, MoveOrder, MoveReason, NodeOrder, OrderMoves, Severity};

use crate::findings::{finding, found};
use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, key_of, read_all, topic_name,
};
use crate::nodes::{drained, order, placed, soon, state_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_gets_its_share_of_the_coordinators_but_no_partition() {
    let mut cluster = Cluster::start_with(3, soon).await;
    let broker = cluster.broker(1);
    create_topic(&broker, "orders", 4).await;
    let before = placed(&broker);

    let new = cluster.join_node().await;
    eventually("a quarter of the coordinators", async || {
        let state = broker.metadata_state();
        let sets: Vec<_> = state.hosted_by(new).collect();
        let led = sets
            .iter()
            .filter(|set| set.preferred_leader() == Some(new));
        sets.len() == 6 && led.count() == 2 && sets.iter().all(|set| set.moving.is_none())
    })
    .await;

    assert_eq!(placed(&broker), before);
    cluster.stop().await;
}

/// Nodes 3 and 5 form rack c.
fn in_three_racks(config: &mut NodeConfig) {
    soon(config);
    let rack = ["a", "b", "c", "a", "c"][config.node_id.0 as usize - 1];
    config.rack = Some(rack.to_owned());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_wait_for_a_lost_rack_until_it_is_given_up() {
    let mut cluster = Cluster::start_with(5, in_three_racks).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 4).await, 0);
    cluster.produce(key, &batch(&["kept"], None)).await;

    let lost = [NodeId(3), NodeId(5)];
    for node in lost {
        cluster.kill_node(node).await;
    }
    let overdue = 3 * broker.config().controller.gone_after;
    eventually("the replacement to be overdue", async || {
        let state = state_of(&broker, lost[1]).await.unwrap();
        u128::from(state.silent_ms) > overdue.as_millis()
    })
    .await;
    for nodes in placed(&broker) {
        assert!(nodes.iter().any(|node| lost.contains(node)), "{nodes:?}");
    }

    eventually("the refusal to drain a single node", async || {
        let Ok(plan) = order(&broker, lost[0], NodeOrder::Drain, false).await else {
            return false;
        };
        assert!(!plan.is_ordered);
        plan.stuck[0].why.as_str().contains("drain --rack")
    })
    .await;

    eventually("the drain of the rack", async || {
        let request = DrainRack {
            rack: "c".to_owned(),
            is_question: false,
            request_id: RequestId([0xdc; 16]),
        };
        let plan = broker.drain_rack(request).await;
        plan.is_ok_and(|plan| plan.is_ordered)
    })
    .await;
    for node in lost {
        drained(&broker, node).await;
    }
    assert_eq!(read_all(&cluster, key).await[0].1, "kept");
    cluster.stop().await;
}

fn balance_request(is_question: bool) -> OrderMoves {
    OrderMoves {
        what: MoveOrder::Balance { is_on: true },
        is_question,
        request_id: RequestId([0xba; 16]),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_busy_partitions_of_one_node_are_spread_over_all_nodes() {
    let cluster = Cluster::start_with(4, |config| {
        config.controller.leaders_return_after = Duration::from_millis(500);
    })
    .await;
    let broker = cluster.broker(1);

    // All counts are even. Node 1 leads the first four partitions, of which node 4 has no replica.
    let nodes_of = |index: u32| {
        [0, 1, 2]
            .map(|at| NodeId((index / 4 + at) % 4 + 1))
            .to_vec()
    };
    let plan = TopicPlan {
        name: topic_name("orders"),
        partitions: None,
        replication: None,
        nodes: Some((0..16).map(nodes_of).collect()),
        configs: BTreeMap::new(),
    };
    let intent = Intent::CarryOut { limit: PATIENCE };
    broker.make_topic(plan, intent).await.unwrap();

    let topic = broker.topic_named(&topic_name("orders")).unwrap();
    let busy = [0, 1, 2, 3].map(|index| key_of(&topic, index));
    let records = batch(&[&"x".repeat(400_000)], None);
    for key in busy {
        cluster.produce(key, &records).await;
    }

    eventually("a plan that copies a busy partition", async || {
        let plan = broker.order_moves(balance_request(true)).await;
        plan.is_ok_and(|plan| {
            plan.moves
                .iter()
                .any(|it| it.to[0] == NodeId(4) && !it.from.contains(&NodeId(4)))
        })
    })
    .await;
    broker.order_moves(balance_request(false)).await.unwrap();

    eventually("a leader on each node", async || {
        let mut leaders = BTreeSet::new();
        for key in busy {
            leaders.insert(cluster.leader(key).await.0);
        }
        leaders.len() == 4
    })
    .await;
    eventually("the end, with nothing left for a second run", async || {
        let plan = broker.order_moves(balance_request(true)).await;
        plan.is_ok_and(|plan| !plan.is_ordered && plan.moves_total == 0)
    })
    .await;

    let preferred: BTreeSet<NodeId> = placed(&broker)[..4].iter().map(|nodes| nodes[0]).collect();
    assert_eq!(preferred.len(), 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leads_all_traffic_is_reported_until_it_is_relieved() {
    let cluster = Cluster::start_with(3, |config| {
        config.controller.leaders_return_after = Duration::from_millis(500);
    })
    .await;
    let broker = cluster.broker(1);

    let plan = TopicPlan {
        name: topic_name("orders"),
        partitions: None,
        replication: None,
        nodes: Some(vec![[1, 2, 3].map(NodeId).to_vec(); 3]),
        configs: BTreeMap::new(),
    };
    let intent = Intent::CarryOut { limit: PATIENCE };
    broker.make_topic(plan, intent).await.unwrap();

    // Over the minute that the rates cover, this is half again as much as a hot node needs.
    let topic = broker.topic_named(&topic_name("orders")).unwrap();
    let records = batch(&[&"x".repeat(400_000)], None);
    for index in 0..30 {
        cluster.produce(key_of(&topic, index % 3), &records).await;
    }

    found(&broker, "hot_node", Severity::Warning, &["node 1 leads"]).await;
    assert_eq!(finding(&cluster.broker(2), "hot_node"), None);

    eventually("a plan that relieves node 1 for its traffic", async || {
        let Ok(plan) = broker.explain_balance().await else {
            return false;
        };
        let for_traffic = plan
            .moves
            .iter()
            .filter(|it| it.reason == MoveReason::Traffic);
        let hot = &plan.traffic[0];
        for_traffic.count() == 2 && hot.planned_bytes_per_s < hot.bytes_per_s / 2
    })
    .await;

    eventually("the balance to begin", async || {
        broker.order_moves(balance_request(false)).await.is_ok()
    })
    .await;
    eventually("the relief", async || {
        let mut leaders = BTreeSet::new();
        for index in 0..3 {
            leaders.insert(cluster.leader(key_of(&topic, index)).await.0);
        }
        leaders.len() == 3 && finding(&broker, "hot_node").is_none()
    })
    .await;
    cluster.stop().await;
}
