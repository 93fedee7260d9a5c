//! Topics on whole nodes.

use std::collections::BTreeMap;

use floe_broker::Broker;
use floe_broker::api::Intent;
use floe_model::{ErrorCode, NodeId, Offset, PartitionIndex, RequestId};
use floe_rpc::{
    AlterTopic, CreateTopic, ElectLeaders, Failure, FailureDetail, OffsetAt, TopicsRequest, Trim,
};
use floe_rpc::{ListOffsets, ListOffsetsPart};

use crate::harness::{
    Cluster, PATIENCE, batch, code, create_topic, eventually, fetch, key_of, produce, topic_name,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_heard_nothing_lately_deletes_the_topic_that_has_the_name_now() {
    let cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    // The controller would hear of everything from itself.
    let controller = cluster.broker(1).controller().unwrap();
    let deaf = NodeId(controller.0 % 3 + 1);
    cluster.deafen(deaf);
    let (at_controller, at_deaf) = (cluster.broker(controller.0), cluster.broker(deaf.0));
    at_controller
        .delete_topic(topic_name("orders"))
        .await
        .unwrap();
    // The topic needs no leader here, but a short timeout could cancel the request before it is proposed.
    let exists = async || at_controller.topic_named(&topic_name("orders")).is_some();
    tokio::select! {
        _ = create_topic(&at_controller, "orders", 1) => {}
        () = eventually("the topic that was made anew", exists) => {}
    }
    let now = at_controller.topic_named(&topic_name("orders")).unwrap();
    if let Ok(deleted) = at_deaf.delete_topic(topic_name("orders")).await {
        assert_eq!(deleted, now.topic_id, "of the two lives of the name");
    }
    cluster.heal();
    eventually("the deletion", || async {
        match at_deaf.delete_topic(topic_name("orders")).await {
            Ok(deleted) => assert_eq!(deleted, now.topic_id, "of the two lives of the name"),
            Err(failure) => return failure.code() == ErrorCode::UnknownTopicOrPartition,
        }
        true
    })
    .await;
    eventually("a free name", || async {
        at_controller.topic_named(&topic_name("orders")).is_none()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_at_a_deletion_that_arrives_late_spares_a_topic_made_anew() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    create_topic(&broker, "orders", 1).await;
    let client = cluster.connect(NodeId(1)).await;
    let found = client.call(PATIENCE, |api, context| async move {
        api.current_topic(context, topic_name("orders")).await
    });
    let topic_id = found.await.unwrap().unwrap();
    let attempt = || {
        client.call(PATIENCE, move |api, context| async move {
            api.delete_topic(context, topic_id).await
        })
    };
    assert_eq!(attempt().await.unwrap(), Ok(topic_name("orders")));
    let anew = create_topic(&broker, "orders", 1).await;
    let late = attempt().await.unwrap().unwrap_err();
    assert_eq!(late.code, ErrorCode::UnknownTopicOrPartition);
    let now = broker.topic_named(&topic_name("orders")).unwrap();
    assert_eq!(now.topic_id, anew.topic_id);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_made_once_and_only_as_it_can_be() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    assert!(
        topic
            .partitions
            .iter()
            .all(|one| one.replicas.len() == 3 && one.leader.is_some())
    );
    let again = CreateTopic {
        name: topic_name("orders"),
        partitions: 3,
        replication: None,
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 10_000,
        topic_id: None,
    };
    assert_eq!(
        code(cluster.broker(2).create_topic(again.clone()).await),
        ErrorCode::TopicExists
    );
    let same = CreateTopic {
        if_not_exists: true,
        ..again.clone()
    };
    assert_eq!(
        cluster.broker(2).create_topic(same).await.unwrap().topic_id,
        topic.topic_id
    );
    let too_many = CreateTopic {
        name: topic_name("big"),
        replication: Some(4),
        ..again.clone()
    };
    let failure = broker.create_topic(too_many).await.unwrap_err();
    assert_eq!(failure.code(), ErrorCode::InvalidReplication);
    let facts = FailureDetail::Replication { given: 4, max: 3 };
    assert_eq!(Failure::from(failure).detail.as_deref(), Some(&facts));
    let odd = BTreeMap::from([("retention.ms".to_owned(), "soon".to_owned())]);
    let odd = CreateTopic {
        name: topic_name("odd"),
        configs: odd,
        ..again
    };
    let failure = broker.create_topic(odd).await.unwrap_err();
    assert_eq!(failure.code(), ErrorCode::InvalidConfig);
    assert!(failure.to_string().contains("'retention.ms'"), "{failure}");
    assert!(failure.to_string().contains("'soon'"), "{failure}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_altered_deleted_and_made_again() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    let configs = BTreeMap::from([("max.message.bytes".to_owned(), Some("2000".to_owned()))]);
    let more = AlterTopic {
        name: topic_name("orders"),
        configs,
        partitions: Some(5),
        request_id: RequestId([1; 16]),
    };
    let altered = cluster.broker(3).alter_topic(more).await.unwrap();
    assert_eq!(altered.partitions.len(), 5);
    let key = key_of(&altered, 4);
    cluster.produce(key, &batch(&["x"], None)).await;
    let (_, leader) = cluster.leader(key).await;
    let large = batch(&["y".repeat(3000).as_str()], None);
    assert_eq!(
        code(produce(&leader, key, large).await),
        ErrorCode::BatchTooLarge
    );

    assert_eq!(
        cluster
            .broker(2)
            .delete_topic(topic_name("orders"))
            .await
            .unwrap(),
        topic.topic_id
    );
    for broker in cluster.brokers() {
        // One that has not heard of it yet may take a record that it cannot commit any more.
        eventually("forgotten", || async {
            broker.status().partitions.is_empty()
        })
        .await;
        let gone = produce(&broker, key, batch(&["x"], None));
        assert_eq!(code(gone.await), ErrorCode::UnknownTopicOrPartition);
        let listed = broker.topics(TopicsRequest::default()).await.unwrap();
        assert!(listed.topics.is_empty());
    }
    let anew = create_topic(&broker, "orders", 1).await;
    assert_ne!(anew.topic_id, topic.topic_id);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_move_where_they_are_told() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    for broker in cluster.brokers() {
        // A node looks up the topic of an election in its own metadata, which may lag.
        let knows_topic = async || broker.topic_named(&topic.name).is_some();
        eventually("the topic on every node", knows_topic).await;
    }
    let all_to = |to| ElectLeaders {
        topic: Some(topic_name("orders")),
        partition: None,
        to,
    };
    // A follower that is slow to take over lets a move fail; the answer counts those that did not.
    for partition in 0..3 {
        let key = key_of(&topic, partition);
        eventually("node 2 leads", || async {
            let to_second = all_to(Some(NodeId(2)));
            cluster.broker(2).elect_leaders(to_second).await.unwrap();
            cluster.leader(key).await.0 == NodeId(2)
        })
        .await;
    }
    for one in &topic.partitions {
        let key = key_of(&topic, one.partition.0);
        let preferred = one.replicas[0];
        eventually("the preferred one leads", || async {
            cluster.broker(3).elect_leaders(all_to(None)).await.unwrap();
            cluster.leader(key).await.0 == preferred
        })
        .await;
    }
    let one = ElectLeaders {
        topic: Some(topic_name("orders")),
        partition: Some(PartitionIndex(0)),
        to: Some(NodeId(9)),
    };
    assert_eq!(cluster.broker(1).elect_leaders(one).await.unwrap(), 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trim_moves_the_log_start_for_every_reader() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    for value in ["a", "b", "c"] {
        cluster.produce(key, &batch(&[value], None)).await;
    }
    let (node, leader) = cluster.leader(key).await;
    leader
        .trim(Trim {
            parts: vec![(key, Offset(2))],
        })
        .await
        .unwrap();
    let below = fetch(&leader, key, Offset(1), 0).await;
    assert_eq!(code(below), ErrorCode::OffsetOutOfRange);
    assert_eq!(fetch(&leader, key, Offset(2), 0).await.unwrap().len(), 1);
    let parts = [
        OffsetAt::Start,
        OffsetAt::End,
        OffsetAt::Timestamp(0),
        OffsetAt::Timestamp(9_999),
    ]
    .map(|at| ListOffsetsPart { key, at });
    let request = ListOffsets {
        parts: parts.into(),
    };
    let client = cluster.connect(node).await;
    let listed = client.call(PATIENCE, |api, context| async move {
        api.list_offsets(context, request).await
    });
    let listed = listed.await.unwrap().unwrap();
    let listed: Vec<_> = listed.into_iter().map(|one| one.outcome.unwrap()).collect();
    assert_eq!(
        listed,
        [Some(Offset(2)), Some(Offset(3)), Some(Offset(2)), None]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_of_many_partitions_are_spread_evenly() {
    let cluster = Cluster::start_with(3, |config| {
        config.controller = floe_broker::ControllerTimings::default();
    })
    .await;
    let (broker, limit) = (&cluster.broker(1), 4 * PATIENCE);
    let plan = floe_broker::api::TopicPlan {
        name: topic_name("orders"),
        partitions: Some(300),
        replication: None,
        nodes: None,
        configs: BTreeMap::new(),
    };
    broker
        .make_topic(plan, Intent::CarryOut { limit })
        .await
        .unwrap();
    // Where the machine is slow, another replica may be elected first. It gives the group back.
    floe_testkit::eventually_within(limit, "leaders spread evenly", async || {
        let listed = broker.topics(TopicsRequest::default()).await.unwrap();
        let leaders = listed.topics[0].partitions.iter().map(|one| one.leader);
        let leaders: Vec<_> = leaders.flatten().collect();
        cluster.ids().into_iter().all(|id| {
            let led = leaders.iter().filter(|&&leader| leader == id).count();
            (90..=110).contains(&led)
        })
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_setting_applies_to_the_next_batch_of_a_partition_in_use() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let large = batch(&["y".repeat(3000).as_str()], None);
    cluster.produce(key, &large).await;
    let (_, leader) = cluster.leader(key).await;
    let limit = |bytes: Option<&str>| AlterTopic {
        name: topic_name("orders"),
        configs: BTreeMap::from([("max.message.bytes".to_owned(), bytes.map(str::to_owned))]),
        partitions: None,
        request_id: RequestId([bytes.map_or(0, str::len) as u8; 16]),
    };
    leader.alter_topic(limit(Some("2000"))).await.unwrap();
    eventually("the large batch to be refused", || async {
        let refused = produce(&leader, key, large.clone()).await;
        refused.is_err_and(|failure| failure.code() == ErrorCode::BatchTooLarge)
    })
    .await;
    leader.alter_topic(limit(None)).await.unwrap();
    eventually("the large batch to be taken", || async {
        produce(&leader, key, large.clone()).await.is_ok()
    })
    .await;
    cluster.stop().await;
}

/// As one who asks again because the first answer was lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_of_one_change_change_a_topic_once() {
    let cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 3).await;
    let alter = |request: u8, retention: &str, partitions| AlterTopic {
        name: topic_name("orders"),
        configs: BTreeMap::from([("retention.ms".to_owned(), Some(retention.to_owned()))]),
        partitions,
        request_id: RequestId([request; 16]),
    };
    let first = alter(1, "1000000", Some(6));
    cluster.broker(1).alter_topic(first.clone()).await.unwrap();
    let again = cluster.broker(2).alter_topic(first.clone()).await;
    assert_eq!(again.unwrap().partitions.len(), 6, "the answer was lost");
    let refused = cluster.broker(1).alter_topic(alter(2, "1", Some(6))).await;
    assert!(refused.is_err(), "there is nothing to add");
    let second = alter(3, "2000000", None);
    cluster.broker(1).alter_topic(second).await.unwrap();
    // Held back by the network until now.
    let topic = cluster.broker(3).alter_topic(first).await.unwrap();
    assert_eq!(topic.configs["retention.ms"], "2000000");
    cluster.stop().await;
}

/// Waits until a node takes another for dead.
async fn missed(broker: &Broker, dead: NodeId) {
    eventually("the node to be missed", || async {
        let topic = broker.topic_named(&topic_name("orders")).unwrap();
        let mut alive = topic.partitions.iter().flat_map(|one| &one.alive_replicas);
        alive.all(|node| *node != dead)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_made_while_a_node_is_dead_have_their_replicas_on_others() {
    let mut cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    let dead = NodeId(3);
    cluster.kill_node(dead).await;
    let broker = cluster.broker(1);
    missed(&broker, dead).await;
    let narrow = CreateTopic {
        name: topic_name("narrow"),
        partitions: 6,
        replication: Some(2),
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 10_000,
        topic_id: None,
    };
    broker.create_topic(narrow).await.unwrap();
    let (name, now) = (topic_name("narrow"), Intent::CarryOut { limit: PATIENCE });
    broker.add_partitions(&name, 12, None, now).await.unwrap();
    let more = AlterTopic {
        name,
        configs: BTreeMap::new(),
        partitions: Some(18),
        request_id: RequestId([1; 16]),
    };
    let topic = broker.alter_topic(more).await.unwrap();
    assert_eq!(topic.partitions.len(), 18);
    for partition in &topic.partitions {
        assert!(partition.leader.is_some());
        assert!(!partition.replicas.contains(&dead), "{partition:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_do_not_move_to_a_dead_node() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 6).await;
    let dead = NodeId(3);
    cluster.kill_node(dead).await;
    let broker = cluster.broker(1);
    missed(&broker, dead).await;
    let mut led = Vec::new();
    for partition in 0..6 {
        let key = key_of(&topic, partition);
        cluster.produce(key, &batch(&["before"], None)).await;
        led.push((key, cluster.leader(key).await.0));
    }
    for to in [Some(dead), None] {
        let request = ElectLeaders {
            topic: Some(topic_name("orders")),
            partition: None,
            to,
        };
        let moved = broker.elect_leaders(request).await.unwrap();
        assert!(to.is_none() || moved == 0);
    }
    for (key, leader) in led {
        cluster.produce(key, &batch(&["after"], None)).await;
        let preferred = topic.partitions[key.partition.0 as usize].replicas[0];
        let now = cluster.leader(key).await.0;
        assert!(now == leader || now == preferred, "{key:?} moved to {now}");
    }
    cluster.stop().await;
}
