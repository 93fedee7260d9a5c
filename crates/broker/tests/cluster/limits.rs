//! What a node refuses for lack of room, and what it counts.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_broker::api::{Produce, ProducePart};
use floe_env::Env;
use floe_model::{ErrorCode, GroupName, NodeId, Offset};
use floe_rpc::{
    CommitOffsets, CommittedOffset, Failure, FailureDetail, PartitionKey, connect_client,
};
use tokio::task::JoinSet;

use crate::deaf::connect_deaf;
use crate::harness::{
    Cluster, PATIENCE, admit, batch, create_topic, eventually, fetch, fetch_request, key_of,
    no_epoch, produce, send_produce,
};

/// A request that takes more than half of a produce budget of 64 KiB.
fn large_produce(key: PartitionKey, timeout_ms: u32) -> Produce {
    let batches = vec![batch(&[&"x".repeat(40 << 10)], None)];
    Produce {
        acks: floe_model::Acks::Quorum,
        timeout_ms,
        parts: vec![ProducePart { key, batches }],
        transaction: None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_beyond_the_limit_is_closed_and_a_free_place_is_used_again() {
    let cluster = Cluster::start_with(1, |config| config.client_connections_max = 2).await;
    let addr = cluster.client_addr(NodeId(1));
    let env = Env::real().unwrap();
    let first = connect_client(&env, &addr, None).await.unwrap();
    let second = connect_client(&env, &addr, None).await.unwrap();
    // A node may displace a connection until it has finished its own side of the handshake, which a response proves.
    for connection in [&first, &second] {
        let described = connection.call(PATIENCE, async |calls, context| {
            calls.describe_cluster(context).await
        });
        described.await.unwrap().unwrap();
    }
    assert!(connect_client(&env, &addr, None).await.is_err());
    let text = cluster.broker(1).metrics_text();
    assert!(text.contains("floe_connections_refused_total 1"), "{text}");
    assert!(text.contains(r#"floe_budget_used{kind="native_connections"} 2"#));
    let findings = cluster.broker(1).findings().findings;
    let warning = findings.iter().find(|one| one.name == "budget_filling");
    assert_eq!(
        warning.unwrap().what,
        "node 1 uses 100% of its budget for connections of Rust clients (2); at the limit, new connections are closed"
    );
    drop(first);
    eventually("a free place", || async {
        connect_client(&env, &addr, None).await.is_ok()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_beyond_the_memory_of_a_node_is_busy_and_says_how_much_there_is() {
    let cluster = Cluster::start_with(1, |config| config.produce_bytes_max = 64 << 10).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let request = |timeout_ms| large_produce(key_of(&topic, 0), timeout_ms);
    // An admitted request holds its memory until it has been answered.
    let first = admit(&broker, &request(30_000)).await;
    let refused = send_produce(&broker, request(1)).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::Busy);
    let Some(FailureDetail::ProduceInProgress {
        in_use_bytes,
        limit_bytes,
    }) = Failure::from(refused).detail.map(|detail| *detail)
    else {
        panic!("the error has no details");
    };
    assert_eq!(limit_bytes, 64 << 10);
    assert!(in_use_bytes > 40 << 10);
    let first = broker.produce(request(30_000), first).await.unwrap();
    assert_eq!(first[0].outcome.as_ref().unwrap().base_offsets, [Offset(0)]);
    let again = send_produce(&broker, request(30_000)).await.unwrap();
    assert_eq!(again[0].outcome.as_ref().unwrap().base_offsets, [Offset(1)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_wait_for_the_memory_of_answers_that_others_have_not_taken() {
    let cluster = Cluster::start_with(1, |config| config.answer_bytes_max = 1 << 20).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    for text in ["a", "b"] {
        cluster.produce(key, &batch(&[text], None)).await;
    }
    let held = broker.fetch(fetch_request(key, Offset(0), 0).into()).await;
    assert!(
        !held.as_ref().unwrap()[0]
            .outcome
            .as_ref()
            .unwrap()
            .is_empty()
    );
    // The next batch might need all the memory there is, as far as anybody knows before it is read.
    let begun = std::time::Instant::now();
    let nothing = fetch(&broker, key, Offset(0), 200).await.unwrap();
    assert_eq!(nothing, []);
    assert!(begun.elapsed() >= Duration::from_millis(200));
    let waiting = fetch(&broker, key, Offset(0), 300_000);
    tokio::pin!(waiting);
    let early = tokio::time::timeout(Duration::from_millis(50), &mut waiting).await;
    assert!(early.is_err());
    drop(held);
    let read = tokio::time::timeout(PATIENCE, waiting)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(read[0], (Offset(0), "a".to_owned()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_clients_that_never_read_leave_memory_for_others() {
    const ANSWERS_MAX: usize = 8 << 20;
    const RECORDS: i64 = 12;
    let cluster = Cluster::start_with(1, |config| config.answer_bytes_max = ANSWERS_MAX).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    let text = "x".repeat(900_000);
    for _ in 0..RECORDS {
        cluster.produce(key, &batch(&[&text], None)).await;
    }
    let addr = cluster.client_addr(NodeId(1));
    let mut idlers = JoinSet::new();
    for _ in 0..20 {
        let idler = connect_deaf(&addr).await;
        // More than the sockets hold.
        for _ in 0..8 {
            let idler = idler.clone();
            idlers.spawn(async move {
                let asked = idler.call(PATIENCE, |api, context| async move {
                    api.fetch(context, fetch_request(key, Offset(0), 0)).await
                });
                drop(asked.await);
            });
        }
    }
    eventually("answers that nobody takes", || async {
        let text = broker.metrics_text();
        let mut held = text
            .lines()
            .filter_map(|line| line.strip_prefix("floe_fetch_in_progress_bytes "));
        held.next().unwrap().parse::<usize>().unwrap() > ANSWERS_MAX * 3 / 4
    })
    .await;
    let client = cluster.connect(NodeId(1)).await;
    let mut offset = Offset(0);
    let reading = async {
        while offset < Offset(RECORDS) {
            let request = fetch_request(key, offset, 500);
            let fetched = client.call(PATIENCE, |api, context| async move {
                api.fetch(context, request).await
            });
            let batches = fetched.await.unwrap().unwrap().remove(0).outcome.unwrap();
            offset.0 += batches.len() as i64;
        }
    };
    let read = tokio::time::timeout(PATIENCE, reading).await;
    read.expect("idlers lose their room");
    drop(idlers);
    cluster.stop().await;
}

/// Stores an offset for a group without members, wherever it is coordinated.
async fn commit_outside(cluster: &Cluster, commit: &CommitOffsets) {
    eventually("a commit", || async {
        for broker in cluster.brokers() {
            if broker.commit_offsets(commit.clone()).await.is_ok() {
                return true;
            }
        }
        false
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_have_these_names() {
    let cluster = Cluster::start_with(3, |config| config.produce_bytes_max = 64 << 10).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a", "b", "c"], None)).await;
    let (_, leader) = cluster.leader(key).await;
    assert!(fetch(&leader, key, Offset(99), 0).await.is_err());
    let nowhere = produce(&leader, key_of(&topic, 9), batch(&["a"], None)).await;
    assert!(nowhere.is_err(), "counted as an error");
    let held = admit(&leader, &large_produce(key, 30_000)).await;
    let refused = send_produce(&leader, large_produce(key, 1)).await;
    assert!(refused.is_err(), "counted as back pressure");
    drop(leader.produce(large_produce(key, 30_000), held));
    let commit = CommitOffsets {
        group: GroupName::new("billing").unwrap(),
        member_id: String::new(),
        number: 0,
        offsets: vec![(
            CommittedOffset {
                key,
                offset: Offset(1),
                leader_epoch: no_epoch(),
            },
            None,
        )],
    };
    commit_outside(&cluster, &commit).await;
    let client = cluster.connect(NodeId(1)).await;
    let described = client
        .call(PATIENCE, |api, context| async move {
            api.describe_cluster(context).await
        })
        .await;
    assert_eq!(described.unwrap().unwrap().answered_by, NodeId(1));
    crate::harness::trust_expired_ca(&leader);
    let texts: Vec<String> = cluster
        .brokers()
        .iter()
        .map(|one| one.metrics_text())
        .collect();
    let all = texts.concat();
    let names: BTreeSet<&str> = all
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .collect();
    let expected: BTreeSet<&str> = include_str!("metrics.txt").lines().collect();
    assert_eq!(names, expected);
    for line in [
        r#"floe_partition_leader{topic="orders",partition="0"} 1"#,
        r#"floe_group_members{group="billing"} 0"#,
        r#"floe_group_committed_offset{group="billing",topic="orders",partition="0"} 1"#,
        r#"floe_backpressure_total{reason="produce_in_progress"} 1"#,
        r#"floe_request_errors_total{api="fetch",code="3"} 1"#,
        r#"floe_metrics_omitted{of="groups"} 0"#,
        r#"floe_finding_active{finding="ca_ends",severity="warning",node_id="#,
        r#"_seconds{file="ca.pem",role="ca",subject="CN=old",serial="01"} 1000"#,
    ] {
        assert!(all.contains(line), "{line}");
    }
    let lag = r#"floe_group_lag_records{group="billing",topic="orders",partition="0"} "#;
    assert!(all.contains(lag), "{lag}");
    cluster.stop().await;
}
