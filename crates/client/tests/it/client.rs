//! Finding a cluster, administration, and what errors say.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{Client, ErrorKind, GroupList, NodeId, Offset, PositionsRequest, Record, Start};
use floe_env::{Env, RealNet, ReservedPort, ResolvingNet};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::fake::{AT_ONCE, Cluster, Fault, at, eventually};

#[tokio::test]
async fn one_reachable_seed_is_enough() {
    let cluster = Cluster::start(3).await;
    let seeds = format!("127.0.0.1:1,{}", cluster.seeds());
    let client = Client::connect_in(cluster.env.clone(), &seeds)
        .await
        .unwrap();
    assert_eq!(client.admin().cluster().await.unwrap().nodes.len(), 3);
}

#[tokio::test]
async fn a_slow_dns_lookup_is_waited_for_and_a_failed_one_is_named() {
    let cluster = Cluster::start(1).await;
    let addr: SocketAddr = cluster.seeds().parse().unwrap();
    let env = || {
        let lookup = move |name: &str| {
            if name.starts_with("unknown") {
                return Err(io::Error::other("no such name"));
            }
            // This is longer than one attempt at a request may take.
            #[expect(clippy::disallowed_methods, reason = "a lookup blocks its thread")]
            std::thread::sleep(Duration::from_millis(2500));
            Ok(vec![addr])
        };
        Env {
            net: Arc::new(ResolvingNet::new(Arc::new(RealNet), lookup)),
            ..cluster.env.clone()
        }
    };
    let nobody = ReservedPort::any().unwrap();
    let beside_a_dead_seed = format!("{},db1.test:9192", nobody.addr());
    let (alone, beside) = tokio::join!(
        Client::connect_in(env(), "db1.test:9192"),
        Client::connect_in(env(), &beside_a_dead_seed)
    );
    alone.unwrap();
    beside.unwrap();
    let error = Client::connect_in(env(), "unknown.test:9192")
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(
        error
            .to_string()
            .contains("DNS lookup failed: no such name"),
        "{error}"
    );
}

#[tokio::test]
async fn without_a_cluster_every_address_tried_is_named_at_once() {
    let started = tokio::time::Instant::now();
    let error = Client::connect("127.0.0.1:1,127.0.0.1:2")
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let text = error.to_string();
    assert!(
        text.contains("127.0.0.1:1") && text.contains("127.0.0.1:2"),
        "{text}"
    );
    assert!(started.elapsed() < AT_ONCE);
    assert!(std::error::Error::source(&error).is_some());
}

#[tokio::test]
async fn a_port_that_is_not_for_clients_is_named() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let answers: [(&[u8], ErrorKind, &str); 2] = [
        (
            b"HTTP/1.1 400 Bad Request\r\n\r\n",
            ErrorKind::Incompatible,
            "the HTTP port",
        ),
        (b"", ErrorKind::Unavailable, "Kafka"),
    ];
    for (answer, kind, port) in answers {
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // All of the first message, or the end of the connection would be a reset.
            stream.read_exact(&mut [0; 8]).await.unwrap();
            stream.write_all(answer).await.unwrap();
        };
        let (connected, ()) = tokio::join!(Client::connect(&addr), serving);
        let error = connected.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(port), "{error}");
        assert_eq!(error.is_wrong_port(), kind == ErrorKind::Incompatible);
    }
}

#[tokio::test]
async fn administration_goes_on_when_a_node_is_gone() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.kill(1);
    let admin = client.admin().timeout(Duration::from_secs(5));
    let made = admin
        .create_topic("orders")
        .partitions(4)
        .send()
        .await
        .unwrap();
    assert_eq!(made.partitions.len(), 4);
    assert_eq!(admin.node_stats(NodeId(2)).await.unwrap().node, NodeId(2));
    let error = admin.node_stats(NodeId(7)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn a_node_that_has_used_up_one_request_does_not_get_the_next() {
    let cluster = Cluster::start(2).await;
    let client = cluster.client().await;
    cluster.pause(1, true);
    let hasty = client.admin().timeout(Duration::from_millis(200));
    assert!(hasty.cluster().await.is_err());
    cluster.pause(1, false);
    let described = client.admin().cluster().await.unwrap();
    assert_eq!(described.answered_by, NodeId(2));
}

#[tokio::test]
async fn a_node_that_does_not_know_a_question_is_told_from_one_that_is_away() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let admin = client.admin().timeout(Duration::from_secs(5));
    cluster.shared.state.lock().older.insert(NodeId(2));
    let addrs = cluster.shared.state.lock().addrs.clone();
    let found = admin.findings(&addrs[&NodeId(1)]).await.unwrap();
    assert_eq!(found.node, NodeId(1));
    let older = admin.findings(&addrs[&NodeId(2)]).await.unwrap_err();
    assert_eq!(older.kind(), ErrorKind::Incompatible, "{older}");
    let positions = admin.group_positions(&addrs[&NodeId(2)], PositionsRequest::default());
    let older = positions.await.unwrap_err();
    assert_eq!(older.kind(), ErrorKind::Incompatible, "{older}");
    cluster.kill(3);
    let away = admin.findings(&addrs[&NodeId(3)]).await.unwrap_err();
    assert_ne!(away.kind(), ErrorKind::Incompatible, "{away}");
}

#[tokio::test]
async fn a_node_counts_as_older_only_until_its_process_ends() {
    let cluster = Cluster::start(3).await;
    let admin = cluster
        .client()
        .await
        .admin()
        .timeout(Duration::from_secs(2));
    cluster.shared.state.lock().older.insert(NodeId(2));
    let addr = cluster.shared.state.lock().addrs[&NodeId(2)].clone();
    let is_older =
        async || admin.findings(&addr).await.unwrap_err().kind() == ErrorKind::Incompatible;
    assert!(is_older().await);
    cluster.kill(2);
    let limit = Duration::from_secs(15);
    floe_testkit::eventually_within(limit, "a new attempt", async || !is_older().await).await;
}

#[tokio::test]
async fn node_commands_report_a_cluster_of_an_older_build_instead_of_timing_out() {
    let cluster = Cluster::start(3).await;
    let older = [1, 2, 3].map(NodeId);
    cluster.shared.state.lock().older.extend(older);
    let client = cluster.client().await;
    let admin = client.admin();
    admin.create_topic("t").send().await.unwrap();
    let balance = floe_client::MoveOrder::Balance { is_on: true };
    let upgrade = floe_client::UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    for error in [
        admin.node_states().await.unwrap_err(),
        admin.order_moves(balance).await.unwrap_err(),
        admin.upgrade_cluster(upgrade).await.unwrap_err(),
        admin.set_replication("t", 1).await.unwrap_err(),
        admin.remote_status().await.unwrap_err(),
        admin.queues().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Incompatible, "{error}");
        assert!(!error.is_outcome_unknown(), "{error}");
    }
    assert_eq!(
        client.stats().connects,
        3,
        "no request has closed a connection"
    );

    // One updated node is enough; the fake one refuses the request as invalid.
    cluster.shared.state.lock().older.remove(&NodeId(3));
    let admin = cluster.client().await.admin();
    let error = admin.node_states().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
}

#[tokio::test]
async fn groups_of_a_coordinator_that_cannot_be_asked_are_said_to_be_missing() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let admin = client.admin().timeout(Duration::from_millis(300));
    let names = |list: &GroupList| {
        let names = list.groups.iter().map(|group| group.group.to_string());
        names.collect::<Vec<_>>()
    };
    let all = client.admin().groups().await.unwrap();
    assert_eq!(names(&all), ["on-1", "on-2", "on-3"]);
    assert_eq!((all.coordinators, all.silent.len()), (3, 0));
    cluster.kill(2);
    let some = admin.groups().await.unwrap();
    assert_eq!(names(&some), ["on-1", "on-3"]);
    assert_eq!(some.silent, [Some(NodeId(2))]);
}

#[tokio::test]
async fn a_topic_made_by_an_attempt_of_unknown_outcome_is_not_reported_as_existing() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    cluster.fault(1, Fault::AppendThenTimeout);
    let made = client
        .admin()
        .create_topic("orders")
        .partitions(2)
        .send()
        .await
        .unwrap();
    assert_eq!(made.partitions.len(), 2);
    let again = client
        .admin()
        .create_topic("orders")
        .send()
        .await
        .unwrap_err();
    assert_eq!(again.kind(), ErrorKind::AlreadyExists);
    assert_eq!(again.topic().unwrap().as_str(), "orders");
}

#[tokio::test]
async fn every_api_reports_a_missing_topic_as_not_found() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let admin = client.admin();
    let kinds = [
        admin.describe_topic("none").await.map(drop).unwrap_err(),
        admin.delete_topic("none").await.map(drop).unwrap_err(),
        client.producer("none").build().await.map(drop).unwrap_err(),
        client
            .consumer("g")
            .topics(["none"])
            .build()
            .await
            .map(drop)
            .unwrap_err(),
        client
            .reader()
            .topic("none", Start::Start)
            .build()
            .await
            .map(drop)
            .unwrap_err(),
    ];
    for error in kinds {
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        assert!(error.to_string().contains("'none'"), "{error}");
    }
}

#[tokio::test]
async fn names_are_checked_before_anything_is_asked() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let error = client.admin().create_topic("a b").send().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    let error = client.producer("").build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
}

#[tokio::test]
async fn offsets_and_trims_follow_the_leader() {
    let cluster = Cluster::start(2).await;
    let orders = cluster.topic("orders", 2);
    cluster.partition(&orders, 0, |log| log.fill(&["a", "b", "c"]));
    let client = cluster.client().await;
    let admin = client.admin();
    let ends = admin.offsets("orders", Start::End).await.unwrap();
    assert_eq!(
        ends.values().copied().collect::<Vec<_>>(),
        [Some(at(3)), Some(at(0))]
    );
    cluster.move_leader(&orders, 0, 2);
    admin
        .trim("orders", floe_client::PartitionIndex(0), at(2))
        .await
        .unwrap();
    let starts = admin.offsets("orders", Start::Start).await.unwrap();
    assert_eq!(
        starts.values().copied().collect::<Vec<_>>(),
        [Some(at(2)), Some(at(0))]
    );
    eventually("the move was counted", async || {
        client.stats().leader_moves > 0
    })
    .await;
}

#[tokio::test]
async fn no_time_at_all_is_a_timeout_not_a_hang() {
    let cluster = Cluster::start(2).await;
    cluster.topic("orders", 1);
    let client = cluster.client().await;
    cluster.pause(1, true);
    cluster.pause(2, true);
    for timeout in [
        Duration::ZERO,
        Duration::from_micros(1),
        Duration::from_millis(50),
    ] {
        let admin = client.admin().timeout(timeout);
        let error = admin.offsets("orders", Start::End).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    }
}

#[tokio::test]
async fn a_seed_that_is_no_node_for_clients_does_not_hide_the_others() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(1).await;
    let seeds = format!("{},{}", listener.local_addr().unwrap(), cluster.seeds());
    let serving = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 8]).await.unwrap();
        stream
            .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
    };
    let (connected, ()) = tokio::join!(Client::connect(&seeds), serving);
    assert_eq!(
        connected
            .unwrap()
            .admin()
            .cluster()
            .await
            .unwrap()
            .nodes
            .len(),
        1
    );
}

#[tokio::test]
async fn administration_sees_partitions_that_others_added() {
    let cluster = Cluster::start(1).await;
    let orders = cluster.topic("orders", 1);
    let admin = cluster.client().await.admin();
    assert_eq!(admin.offsets("orders", Start::End).await.unwrap().len(), 1);
    cluster.grow(&orders, &["0"]);
    assert_eq!(admin.offsets("orders", Start::End).await.unwrap().len(), 2);
}

/// Whoever looks up a layout may meet it, but is not kept waiting for the rest.
#[tokio::test]
async fn a_silent_node_is_not_asked_for_what_another_just_answered() {
    let cluster = Cluster::start(3).await;
    cluster.topic("orders", 1);
    let client = cluster.client().await;
    cluster.pause(3, true);
    let building = async {
        for _ in 0..20 {
            client.producer("orders").build().await.unwrap();
        }
    };
    let built = tokio::time::timeout(Duration::from_secs(10), building).await;
    assert!(
        built.is_ok(),
        "every other producer waited for the silent node"
    );
}

#[tokio::test]
async fn a_producer_knows_the_partitions_that_administration_has_seen() {
    let cluster = Cluster::start(2).await;
    let orders = cluster.topic("orders", 1);
    // Node 1 is asked first, as it answered last.
    let client = cluster.client().await;
    cluster.isolate(2);
    cluster.grow(&orders, &["first"]);
    cluster.move_leader(&orders, 1, 2);
    let seen = client.admin().describe_topic("orders").await.unwrap();
    assert_eq!(seen.partitions.len(), 2);
    cluster.kill(1);
    let producer = client.producer("orders").build().await.unwrap();
    let record = Record::new("second").partition(1);
    assert_eq!(producer.send(record).await.unwrap().offset, Offset(1));
}

/// Keys would go to the partitions of the former topic.
#[tokio::test]
async fn a_producer_begins_with_the_layout_of_who_answered_last() {
    let cluster = Cluster::start(2).await;
    let orders = cluster.topic("orders", 1);
    let client = cluster.client().await;
    // Node 1 had no news: whoever looks for a leader now asks node 2 first.
    client.producer("orders").build().await.unwrap();
    cluster.isolate(2);
    cluster.make_again(&orders, 2);
    let producer = client.producer("orders").build().await.unwrap();
    let record = Record::new("first").partition(1);
    assert_eq!(producer.send(record).await.unwrap().offset, Offset(0));
}

/// Programs that were written against the first release match without a wildcard: this must go on compiling.
#[test]
fn errors_have_the_kinds_of_the_first_release_and_no_more() {
    use ErrorKind as K;
    let (K::NotFound
    | K::AlreadyExists
    | K::InvalidInput
    | K::TooLarge
    | K::Unavailable
    | K::TimedOut
    | K::Fenced
    | K::OutOfRange
    | K::Corrupt
    | K::GroupNotEmpty
    | K::Closed
    | K::Incompatible
    | K::Internal) = K::Internal;
}
