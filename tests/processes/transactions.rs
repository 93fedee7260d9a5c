//! The Rust client's transactions, and what the command line shows of them.

mod recovery;

use std::time::Duration;

use floe_client::{Client, Consumer, ErrorKind, Record, Start, Transaction, TransactionalProducer};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::ledger::connect;
use crate::process::{refused, stdout};

pub(crate) const TOPICS: [&str; 2] = ["debits", "credits"];
const LIMIT: Duration = Duration::from_secs(90);

pub(crate) async fn with_topics(cluster: &Cluster) -> Client {
    let client = connect(&cluster.servers()).await;
    for topic in TOPICS {
        let request = client.admin().create_topic(topic).partitions(1);
        request.send().await.unwrap();
    }
    client
}

pub(crate) async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    let builder = client.transactional_producer(id);
    let builder = builder.transaction_timeout(2 * LIMIT);
    builder.build().await.unwrap()
}

/// Begins a transaction, and waits until both topics have appended `value`.
pub(crate) async fn written<'a>(
    producer: &'a mut TransactionalProducer,
    value: &str,
) -> Transaction<'a> {
    let mut transaction = producer.begin().await.unwrap();
    for topic in TOPICS {
        let delivery = transaction.enqueue(topic, Record::new(value.to_owned()));
        delivery.await.unwrap().await.unwrap();
    }
    transaction
}

/// Waits until `floe consume` prints exactly these lines for both topics. Markers are written after a commit returns.
pub(crate) async fn await_committed(cluster: &Cluster, expected: &str) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    for topic in TOPICS {
        loop {
            let read =
                stdout(&cluster.floe(&["consume", topic, "--offset", "start", "--until-end"]));
            assert!(expected.starts_with(&read), "{topic} has {read:?}");
            if read == expected {
                break;
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "{topic} has only {read:?}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn document(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cluster.floe(&[arguments, &["-o", "json"]].concat());
    refused(&output, 0, &[]);
    serde_json::from_slice(&output.stdout).unwrap()
}

async fn member(client: &Client) -> Consumer {
    let builder = client.consumer("copiers").topics([TOPICS[0]]);
    builder.manual_commit().build().await.unwrap()
}

async fn next_value(consumer: &mut Consumer) -> String {
    let message = tokio::time::timeout(LIMIT, consumer.next()).await.unwrap();
    String::from_utf8(message.unwrap().unwrap().value.unwrap().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_receive_only_the_records_of_committed_transactions() {
    let cluster = Cluster::up(1);
    let client = with_topics(&cluster).await;
    let (mut one, mut other) = (
        producer(&client, "one").await,
        producer(&client, "other").await,
    );
    written(&mut one, "first").await.commit().await.unwrap();
    written(&mut one, "aborted").await.abort().await.unwrap();
    drop(written(&mut one, "dropped").await);
    one.begin().await.unwrap().commit().await.unwrap();
    let mut failed = written(&mut one, "failed").await;
    let absent = failed.enqueue("absent", Record::new("x")).await;
    assert_eq!(absent.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(
        failed.commit().await.unwrap_err().kind(),
        ErrorKind::NotFound
    );

    let open = written(&mut one, "open").await;
    written(&mut other, "after").await.commit().await.unwrap();
    await_committed(&cluster, "first\n").await;
    open.commit().await.unwrap();
    await_committed(&cluster, "first\nopen\nafter\n").await;
    let last = cluster.floe(&["consume", TOPICS[0], "--last", "2"]);
    assert_eq!(stdout(&last), "open\nafter\n");
    one.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_recovers_from_a_timeout_but_not_from_a_newer_producer() {
    let cluster = Cluster::up(1);
    let client = with_topics(&cluster).await;
    let builder = client.transactional_producer("slow");
    let builder = builder.transaction_timeout(Duration::from_secs(10));
    let (mut slow, mut other) = (
        builder.build().await.unwrap(),
        producer(&client, "other").await,
    );
    let late = written(&mut slow, "late").await;
    written(&mut other, "after").await.commit().await.unwrap();
    await_committed(&cluster, "after\n").await;
    let error = late.commit().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fenced, "{error}");
    written(&mut slow, "in time").await.commit().await.unwrap();

    let zombie = written(&mut other, "zombie").await;
    let mut newer = producer(&client, "other").await;
    assert_eq!(zombie.commit().await.unwrap_err().kind(), ErrorKind::Fenced);
    assert_eq!(other.begin().await.unwrap_err().kind(), ErrorKind::Fenced);
    written(&mut newer, "newer").await.commit().await.unwrap();
    await_committed(&cluster, "after\nin time\nnewer\n").await;

    let builder = client.transactional_producer("patient");
    let too_long = builder
        .transaction_timeout(Duration::from_secs(3600))
        .build()
        .await;
    assert_eq!(too_long.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_sees_what_a_transaction_holds_back_and_aborts_it() {
    let cluster = Cluster::up(3);
    let client = with_topics(&cluster).await;
    let (mut stuck, _idle) = (
        producer(&client, "stuck").await,
        producer(&client, "idle").await,
    );
    let open = written(&mut stuck, "open").await;
    let listed = document(&cluster, &["transaction", "list"]);
    assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed[0]["transactional_id"], "stuck");
    assert_eq!(listed[0]["state"], "ongoing");
    assert_eq!(listed[0]["held_back"], 2);
    let all = document(&cluster, &["transaction", "list", "--all"]);
    assert_eq!(all[1]["transactional_id"], "idle", "{all}");
    let described = document(&cluster, &["transaction", "describe", "stuck"]);
    assert_eq!(
        described["partitions"][0]["topic"], "credits",
        "{described}"
    );
    assert_eq!(described["partitions"][0]["first_offset"], 0);
    // The end of a partition is its high watermark, although the last stable offset is still 0.
    let line = "topic delete-records debits --before end --dry-run";
    let planned = document(&cluster, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(planned[0]["log_start_offset"], 1, "{planned}");
    assert_eq!(planned[0]["high_watermark"], 1, "{planned}");

    let orphans = cluster.floe(&["transaction", "abort", "--orphaned"]);
    refused(&orphans, 0, &["no transaction is orphaned"]);
    for command in ["describe", "abort"] {
        let unknown = cluster.floe(&["transaction", command, "absent"]);
        refused(&unknown, 3, &["no such transactional id"]);
    }
    refused(&cluster.floe(&["transaction", "abort"]), 2, &[]);
    for invalid in ["", "a\tb"] {
        let output = cluster.floe(&["transaction", "describe", invalid]);
        refused(&output, 2, &["a transactional id must"]);
    }
    refused(
        &cluster.floe(&["transaction", "abort", "stuck"]),
        0,
        &["was aborted"],
    );
    assert_eq!(open.commit().await.unwrap_err().kind(), ErrorKind::Fenced);
    written(&mut stuck, "next").await.commit().await.unwrap();
    await_committed(&cluster, "next\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_repeats_exactly_the_messages_of_transactions_that_were_not_committed() {
    let cluster = Cluster::up(1);
    let client = with_topics(&cluster).await;
    let mut copier = producer(&client, "copier").await;
    for value in ["a", "b", "c"] {
        written(&mut copier, value).await.commit().await.unwrap();
    }
    let mut consumer = member(&client).await;
    assert_eq!(next_value(&mut consumer).await, "a");
    copier.begin().await.unwrap().abort().await.unwrap();
    consumer.rewind();
    assert_eq!(next_value(&mut consumer).await, "a");
    let transaction = copier.begin().await.unwrap();
    transaction.commit_with(&mut consumer).await.unwrap();

    assert_eq!(next_value(&mut consumer).await, "b");
    let zombie = copier.begin().await.unwrap();
    let mut newer = producer(&client, "copier").await;
    let error = zombie.commit_with(&mut consumer).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fenced, "{error}");
    assert_eq!(next_value(&mut consumer).await, "b");
    let transaction = newer.begin().await.unwrap();
    transaction.commit_with(&mut consumer).await.unwrap();
    consumer.close().await.unwrap();
    assert_eq!(next_value(&mut member(&client).await).await, "c");

    let automatic = client.consumer("automatic").topics([TOPICS[0]]);
    let mut automatic = automatic.build().await.unwrap();
    let transaction = newer.begin().await.unwrap();
    let error = transaction.commit_with(&mut automatic).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_is_revoked_during_a_transaction_moves_after_the_commit() {
    let cluster = Cluster::up(1);
    let client = with_topics(&cluster).await;
    let request = client.admin().create_topic("orders").partitions(2);
    request.send().await.unwrap();
    let input = client.producer("orders").build().await.unwrap();
    let fill = async |value: &'static str| {
        for partition in 0..2 {
            let record = Record::new(value).partition(partition);
            input.send(record).await.unwrap();
        }
    };
    let join = async || {
        let builder = client.consumer("billing").topics(["orders"]);
        let builder = builder.manual_commit().rebalance_timeout(2 * LIMIT);
        builder.build().await.unwrap()
    };
    fill("old").await;
    let mut first = join().await;
    for _ in 0..2 {
        assert_eq!(next_value(&mut first).await, "old");
    }
    let mut biller = producer(&client, "biller").await;
    let transaction = written(&mut biller, "billed").await;
    let mut second = join().await;
    let revoked = async {
        while first.assignment().len() == 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LIMIT, revoked).await.unwrap();
    transaction.commit_with(&mut first).await.unwrap();
    fill("new").await;
    assert_eq!(next_value(&mut second).await, "new");
    assert_eq!(next_value(&mut first).await, "new");
    await_committed(&cluster, "billed\n").await;
}

/// The loop of the manual, from the first topic to the second.
async fn copy(client: Client) {
    let mut producer = producer(&client, "copier").await;
    let mut consumer = member(&client).await;
    while let Some(message) = consumer.next().await {
        let mut transaction = producer.begin().await.unwrap();
        let copy = Record::new(message.unwrap().value.unwrap());
        drop(transaction.enqueue(TOPICS[1], copy).await.unwrap());
        if let Err(error) = transaction.commit_with(&mut consumer).await {
            assert!(
                error.is_retriable() || error.kind() == ErrorKind::Fenced,
                "{error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loop_copies_each_record_once_while_nodes_and_its_own_instances_are_killed() {
    const PER_ROUND: u32 = 300;
    let cluster = Cluster::up(3);
    let client = with_topics(&cluster).await;
    let input = client.producer(TOPICS[0]).build().await.unwrap();
    let output = client.reader().topic(TOPICS[1], Start::Start);
    let mut output = output.build().await.unwrap();
    let mut expected = 0..;
    let mut expect = async |count: u32| {
        for number in expected.by_ref().take(count as usize) {
            assert_eq!(next_value(&mut output).await, u32::to_string(&number));
        }
    };
    let mut copier = tokio::spawn(copy(client.clone()));
    for node in cluster.nodes() {
        for number in (node - 1) * PER_ROUND..node * PER_ROUND {
            drop(
                input
                    .enqueue(Record::new(number.to_string()))
                    .await
                    .unwrap(),
            );
        }
        expect(10).await;
        copier.abort();
        assert!(copier.await.unwrap_err().is_cancelled());
        copier = tokio::spawn(copy(client.clone()));
        expect(90).await;
        cluster.kill(node);
        expect(PER_ROUND - 100).await;
        cluster.start(node);
    }
    input.send(Record::new("end")).await.unwrap();
    assert_eq!(next_value(&mut output).await, "end");
    copier.abort();
    assert!(copier.await.unwrap_err().is_cancelled());
}
