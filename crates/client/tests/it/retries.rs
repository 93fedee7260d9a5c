//! After refusals and broken connections, the client pauses between its attempts, and logs only a few of them.

use std::time::Duration;

use floe_client::{Client, ErrorCode, RebalanceEvent, Record};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::fake::{Cluster, Fault, holds_for};
use crate::logs::Warnings;

#[tokio::test]
async fn a_refused_producer_id_is_requested_with_pauses_and_only_for_records() {
    let warnings = Warnings::collect();
    let cluster = Cluster::start(1).await;
    cluster.topic("orders", 1);
    let builder = cluster.client().await.producer("orders");
    let builder = builder.delivery_timeout(Duration::from_secs(2));
    let producer = builder.build().await.unwrap();

    cluster.shared.state.lock().refuses_producer_ids = true;
    cluster.fault(1, Fault::Refuse(ErrorCode::UnknownProducer));
    let error = producer.send(Record::new("a")).await.unwrap_err();
    assert!(error.is_other_cluster(), "{error}");

    let requests = || cluster.shared.state.lock().producer_id_requests;
    let so_far = requests();
    assert!((2..15).contains(&so_far), "{so_far}");
    let is_quiet = || requests() <= so_far + 1;
    holds_for("no record, no request", Duration::from_secs(2), is_quiet).await;
    assert!((1..=5).contains(&warnings.containing("producer id").len()));

    cluster.shared.state.lock().refuses_producer_ids = false;
    producer.send(Record::new("b")).await.unwrap();
}

#[tokio::test]
async fn a_partition_that_refuses_every_producer_id_is_asked_with_pauses() {
    let cluster = Cluster::start(1).await;
    cluster.topic("orders", 1);
    let client = cluster.client().await;
    let producer = client.producer("orders").build().await.unwrap();
    for _ in 0..6 {
        cluster.fault(1, Fault::Refuse(ErrorCode::UnknownProducer));
    }

    let began = Instant::now();
    producer.send(Record::new("a")).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(10 + 20 + 40 + 80 + 160));
}

#[tokio::test]
async fn a_partition_that_its_leader_keeps_refusing_is_taken_again_with_pauses() {
    let warnings = Warnings::collect();
    let cluster = Cluster::start(1).await;
    cluster.topic("orders", 1);
    cluster.shared.state.lock().groups.fences_all = true;
    let builder = cluster.client().await.consumer("billing");
    let builder = builder.topics(["orders"]).manual_commit();
    let consumer = builder.build().await.unwrap();

    let mut events = consumer.rebalance_events();
    let began = Instant::now();
    for _ in 0..8 {
        while !matches!(events.next().await.unwrap(), RebalanceEvent::Lost(_)) {}
    }

    assert!(began.elapsed() >= 7 * Duration::from_millis(200));
    assert_eq!(warnings.containing("was reassigned").len(), 5);
}

#[tokio::test]
async fn a_connection_that_breaks_during_a_request_causes_no_warning() {
    let warnings = Warnings::collect();
    let cluster = Cluster::start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let connected = Notify::new();

    let proxy = async {
        let (mut near, _) = listener.accept().await.unwrap();
        let mut far = TcpStream::connect(cluster.seeds()).await.unwrap();
        tokio::select! {
            biased;
            () = connected.notified() => {}
            ended = copy_bidirectional(&mut near, &mut far) => panic!("{ended:?}"),
        }

        // The response to the next request ends after one byte.
        near.read_u8().await.unwrap();
        near.write_u8(0).await.unwrap();
    };
    let request = async {
        let client = Client::connect(&addr).await.unwrap();
        connected.notify_one();
        client.admin().cluster().await.unwrap();
    };

    tokio::join!(proxy, Box::pin(request));
    assert_eq!(warnings.containing(""), [""; 0]);
}
