use std::collections::BTreeMap;

use floe_rpc::{NodeInfo, TopicInfo};

use super::*;

const ORDERS: TopicId = TopicId([1; 16]);
const ORDERS_AGAIN: TopicId = TopicId([2; 16]);

fn orders() -> TopicName {
    TopicName::new("orders").expect("a valid name")
}

fn answer(version: u64, topic_id: TopicId, leaders: &[(Option<u32>, i32)]) -> Topics {
    let partitions = (0..)
        .zip(leaders)
        .map(|(index, (leader, epoch))| PartitionInfo {
            partition: PartitionIndex(index),
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(*epoch),
            replicas: Vec::new(),
            alive_replicas: Vec::new(),
            log_start_offset: None,
            high_watermark: None,
        });
    let nodes = (1..4).map(|node| NodeInfo {
        node: NodeId(node),
        client_addr: format!("node-{node}:9192"),
        kafka_addr: None,
        http_addr: None,
        rack: None,
        alive: true,
        leaders: 0,
        replicas: 0,
    });
    Topics {
        metadata_version: version,
        nodes: nodes.collect(),
        topics: vec![TopicInfo {
            name: orders(),
            topic_id,
            metadata_version: version,
            configs: BTreeMap::new(),
            partitions: partitions.collect(),
        }],
    }
}

fn leader(layouts: &Layouts, topic_id: TopicId, partition: u32) -> Option<(u32, i32)> {
    let key = PartitionKey {
        topic_id,
        partition: PartitionIndex(partition),
    };
    layouts
        .leader(key)
        .map(|(node, epoch, _)| (node.0, epoch.0))
}

#[test]
fn only_a_newer_epoch_changes_a_leader() {
    let layouts = Layouts::default();
    layouts.merge(&answer(1, ORDERS, &[(Some(1), 5)]));
    // A response with a stale leader epoch, although its metadata version is newer.
    layouts.merge(&answer(9, ORDERS, &[(Some(2), 4)]));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((1, 5)));
    layouts.merge(&answer(9, ORDERS, &[(Some(2), 5)]));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((1, 5)));
    layouts.merge(&answer(2, ORDERS, &[(Some(3), 6)]));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((3, 6)));
    assert_eq!(layouts.leader_moves(), 1);
}

#[test]
fn an_unknown_leader_becomes_known_within_its_epoch() {
    let layouts = Layouts::default();
    layouts.merge(&answer(1, ORDERS, &[(None, 5)]));
    assert_eq!(leader(&layouts, ORDERS, 0), None);
    layouts.merge(&answer(1, ORDERS, &[(Some(2), 5)]));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((2, 5)));
}

#[test]
fn a_hint_counts_like_an_answer() {
    let layouts = Layouts::default();
    layouts.merge(&answer(1, ORDERS, &[(Some(1), 5)]));
    let hint = |topic_id, partition, node, epoch| {
        let key = PartitionKey {
            topic_id,
            partition: PartitionIndex(partition),
        };
        let hint = LeaderHint {
            node: NodeId(node),
            epoch: LeaderEpoch(epoch),
        };
        layouts.learn(key, &hint)
    };
    assert!(!hint(ORDERS, 0, 2, 5));
    assert!(!hint(ORDERS, 1, 2, 6));
    assert!(!hint(ORDERS_AGAIN, 0, 2, 6));
    assert!(hint(ORDERS, 0, 2, 6));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((2, 6)));
}

#[test]
fn partitions_never_become_fewer() {
    let layouts = Layouts::default();
    layouts.merge(&answer(2, ORDERS, &[(Some(1), 1), (Some(2), 1)]));
    layouts.merge(&answer(1, ORDERS, &[(Some(3), 2)]));
    let layout = layouts.topic(&orders()).expect("known");
    assert_eq!(layout.partition_count(), 2);
    assert_eq!(leader(&layouts, ORDERS, 1), Some((2, 1)));
}

#[test]
fn a_topic_made_again_replaces_the_former_unless_the_answer_is_behind() {
    let layouts = Layouts::default();
    layouts.merge(&answer(5, ORDERS_AGAIN, &[(Some(1), 1)]));
    layouts.merge(&answer(4, ORDERS, &[(Some(2), 9), (Some(2), 9)]));
    assert_eq!(leader(&layouts, ORDERS, 0), None);
    assert_eq!(leader(&layouts, ORDERS_AGAIN, 0), Some((1, 1)));
    let layouts = Layouts::default();
    layouts.merge(&answer(4, ORDERS, &[(Some(2), 9), (Some(2), 9)]));
    layouts.merge(&answer(5, ORDERS_AGAIN, &[(Some(1), 1)]));
    assert_eq!(
        layouts.topic(&orders()).expect("known").partition_count(),
        1
    );
    assert_eq!(leader(&layouts, ORDERS, 0), None);
    assert!(layouts.is_stale(&orders(), 4) && !layouts.is_stale(&orders(), 5));
}

#[test]
fn the_end_of_a_topic_forgets_nothing_of_its_successor() {
    let layouts = Layouts::default();
    layouts.merge(&answer(5, ORDERS_AGAIN, &[(Some(1), 1)]));
    layouts.forget_deleted(&orders(), ORDERS);
    layouts.forget(&orders(), 4);
    // Otherwise a stale response could restore the deleted topic, and a producer would write to it.
    layouts.merge(&answer(4, ORDERS, &[(Some(2), 9)]));
    assert_eq!(leader(&layouts, ORDERS_AGAIN, 0), Some((1, 1)));
    assert_eq!(leader(&layouts, ORDERS, 0), None);
    // The same holds if the new topic is known only from the response to its creation.
    let layouts = Layouts::default();
    layouts.merge(&answer(4, ORDERS, &[(Some(2), 9)]));
    layouts.merge_topic(&answer(7, ORDERS_AGAIN, &[(Some(1), 1)]).topics[0]);
    layouts.merge(&answer(5, ORDERS, &[(Some(2), 9)]));
    assert_eq!(leader(&layouts, ORDERS_AGAIN, 0), Some((1, 1)));
    layouts.forget_deleted(&orders(), ORDERS_AGAIN);
    assert!(layouts.topic(&orders()).is_none());
    layouts.merge(&answer(8, ORDERS, &[(Some(2), 9)]));
    layouts.forget(&orders(), 8);
    assert!(layouts.topic(&orders()).is_none());
}

#[test]
fn a_node_without_the_listener_of_the_client_is_not_contacted() {
    let layouts = Layouts::default();
    let mut partial = answer(1, ORDERS, &[(Some(2), 1)]);
    partial.nodes[1].client_addr.clear();
    layouts.merge(&partial);
    assert_eq!(layouts.addrs(), ["node-1:9192", "node-3:9192"]);
    assert_eq!(leader(&layouts, ORDERS, 0), None);
    let key = layouts.topic(&orders()).unwrap().keys().next().unwrap();
    let reason = layouts.missing_leader(key).to_string();
    assert!(reason.contains("node 2, does not have the listener"));
    layouts.merge(&answer(2, ORDERS, &[(Some(2), 1)]));
    assert!(!layouts.lacks_listener(NodeId(2)));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((2, 1)));
}

#[test]
fn a_topic_is_forgotten_once_a_newer_list_lacks_it() {
    let with_orders = |version| answer(version, ORDERS, &[(Some(1), 1)]);
    let without_orders = |version| Topics {
        topics: Vec::new(),
        ..with_orders(version)
    };
    let layouts = Layouts::default();
    layouts.merge(&with_orders(5));

    layouts.forget_unlisted(&without_orders(4));
    layouts.forget_unlisted(&with_orders(6));
    assert_eq!(leader(&layouts, ORDERS, 0), Some((1, 1)));

    layouts.forget_unlisted(&without_orders(7));
    let known = layouts.known.lock();
    assert!(known.topics.is_empty() && known.names.is_empty());
}
