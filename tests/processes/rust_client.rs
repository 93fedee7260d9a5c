//! The Rust client against real processes: concurrent processing, a busy thread, deletions, and TLS without files.

use std::fs;
use std::time::{Duration, Instant};

use floe_client::{Client, Error, ErrorKind, Record, Start, partition_for_key};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::cancellation::{fill, next, numbered};
use crate::launcher;
use crate::process::{Node, stdout};
use crate::rust_fixture::start_floe;
use crate::tls::{ca, cert, settings};

#[test]
fn the_manual_shows_the_fixture_that_is_tested() {
    let manual = include_str!("../../docs/testing.md");
    assert!(manual.contains(include_str!("rust_fixture.rs")));
}

/// Returns the messages per second with handlers of 10 ms, from the end of the first handler on.
async fn rate(client: &Client, concurrency: usize, messages: usize) -> f64 {
    let (ends, mut progress) = watch::channel(Vec::new());
    let enough = progress.wait_for(|ends| ends.len() > messages);
    let handler = |_| async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        ends.send_modify(|ends| ends.push(Instant::now()));
        Ok::<_, Error>(())
    };

    let builder = client
        .consumer(format!("group-{concurrency}"))
        .topics(["orders"]);
    let consumer = builder.build().await.unwrap();
    consumer
        .process_until(concurrency, enough, handler)
        .await
        .unwrap();

    let ends = ends.borrow();
    messages as f64 / ends[messages].duration_since(ends[0]).as_secs_f64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_keys_in_one_partition_reach_fifty_times_the_sequential_rate() {
    let floe = start_floe().await.unwrap();
    let client = &floe.client;
    client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .send()
        .await
        .unwrap();

    let rng = floe_env::Rng::from_seed(1);
    let producer = client.producer("orders").build().await.unwrap();
    for _ in 0..30_000 {
        let record = Record::new("espresso").key(rng.below(100).to_string());
        drop(producer.enqueue(record).await.unwrap());
    }
    producer.close().await.unwrap();

    let sequential = rate(client, 1, 200).await;
    let concurrent = rate(client, 100, 29_999).await;
    let ratio = concurrent / sequential;
    eprintln!("{concurrent:.0} and {sequential:.0} messages per second: {ratio:.1} times");
    assert!(ratio >= 50.0);
}

/// Blocks the only thread after each `step`. A request of another task must succeed within these many steps.
async fn work_beside_a_request(client: &Client, steps: usize, mut step: impl AsyncFnMut()) {
    // This fetches the records, so that the later steps have nothing to wait for.
    step().await;
    let admin = client.admin();
    let request = tokio::spawn(async move { admin.cluster().await });

    for _ in 1..steps {
        std::thread::sleep(Duration::from_millis(20));
        step().await;
        if request.is_finished() {
            return drop(request.await.unwrap().unwrap());
        }
    }
    panic!("the other task was starved");
}

#[tokio::test]
async fn a_loop_with_blocking_work_leaves_time_for_other_tasks_on_its_thread() {
    // Fewer than Tokio's budget, so that spending the budget is not enough.
    const STEPS: usize = 120;
    let floe = start_floe().await.unwrap();
    let client = &floe.client;
    fill(client, "orders", STEPS).await;

    let builder = client.consumer("billing").topics(["orders"]);
    let mut consumer = builder.build().await.unwrap();
    work_beside_a_request(client, STEPS, async || drop(consumer.next().await)).await;
    work_beside_a_request(client, STEPS, async || {
        drop(consumer.wait_for_assignment().await)
    })
    .await;

    let table = client.table("orders").await.unwrap();
    let mut listing = table.list().start();
    work_beside_a_request(client, STEPS, async || drop(listing.next().await)).await;
    let mut watch = table.watch().start();
    work_beside_a_request(client, STEPS, async || drop(watch.next().await)).await;

    let builder = client.reader().topic("orders", Start::Start);
    let reader = builder.build().await.unwrap();
    let (handled, mut progress) = watch::channel(0);
    let request = async {
        drop(progress.changed().await);
        client.admin().cluster().await.unwrap();
    };
    let handler = |_| async {
        std::thread::sleep(Duration::from_millis(20));
        handled.send_modify(|count| *count += 1);
        Ok::<_, Error>(())
    };
    Box::pin(reader.process_until(10, request, handler))
        .await
        .unwrap();
    assert!(*handled.borrow() < STEPS);

    let producer = client.producer("orders").build().await.unwrap();
    work_beside_a_request(client, STEPS, async || drop(producer.flush().await)).await;
    let enqueue = async || drop(producer.enqueue(numbered(0)).await);
    work_beside_a_request(client, 5 * STEPS, enqueue).await;
}

#[tokio::test]
async fn a_delete_writes_a_tombstone_wherever_the_key_has_a_value() {
    let floe = start_floe().await.unwrap();
    let admin = floe.client.admin();
    let home = partition_for_key(b"ada", 4);
    let holders = [(home + 1) % 4, (home + 2) % 4];

    for (topic, is_indexed) in [("indexed", true), ("plain", false)] {
        let request = admin.create_topic(topic).partitions(4);
        let request = request.config("key.index.enable", is_indexed.to_string());
        request.send().await.unwrap();
        let producer = floe.client.producer(topic).build().await.unwrap();
        for partition in holders {
            let record = Record::new("north").key("ada").partition(partition);
            producer.send(record).await.unwrap();
        }

        // The second delete finds only tombstones in the other partitions.
        let table = floe.client.table(topic).await.unwrap();
        for _ in 0..2 {
            assert_eq!(table.delete("ada").await.unwrap().partition.0, home);
        }

        let mut expected = [0; 4];
        expected[home as usize] = 2;
        for partition in holders {
            expected[partition as usize] = 1 + i64::from(is_indexed);
        }
        let ends = admin.offsets(topic, Start::End).await.unwrap();
        assert_eq!(
            Vec::from_iter(ends.values().map(|end| end.unwrap().0)),
            expected
        );
    }
}

#[tokio::test]
async fn a_consumer_closes_without_an_error_after_its_topic_was_deleted() {
    let floe = start_floe().await.unwrap();
    let client = &floe.client;

    for is_created_again in [false, true] {
        fill(client, "orders", 1).await;
        let builder = client.consumer("billing").topics(["orders"]);
        let builder = builder.auto_commit(Duration::from_secs(600));
        let mut consumer = builder.build().await.unwrap();
        next(&mut consumer).await;

        client.admin().delete_topic("orders").await.unwrap();
        if is_created_again {
            fill(client, "orders", 0).await;
        }
        floe_testkit::eventually("the group to drop the partition", async || {
            let group = client.admin().describe_group("billing").await.unwrap();
            is_created_again || group.members[0].partitions.is_empty()
        })
        .await;
        consumer.close().await.unwrap();
    }
}

#[tokio::test]
async fn tls_trusts_pem_text_or_the_cas_of_the_system() {
    // A test cannot change its own environment, so it starts itself again with `SSL_CERT_FILE`.
    if let Ok(addr) = std::env::var("FLOE_TEST_TRUSTED_NODE") {
        Client::builder()
            .system_cas()
            .unwrap()
            .connect(&addr)
            .await
            .unwrap();
        return;
    }

    let certs = TempDir::new().unwrap();
    let home = TempDir::new().unwrap();
    cert(certs.path(), &["ca"]);
    let mut set = settings(&cert(certs.path(), &["node"]));
    set.push("tls.client=required".to_owned());
    let node = Node::start_set(home.path(), &set);
    let addr = node.client_addr();

    let text = fs::read_to_string(ca(certs.path())).unwrap();
    let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    Client::builder()
        .ca_pem(from_windows)
        .unwrap()
        .connect(addr)
        .await
        .unwrap();

    let path_as_text = Client::builder().ca_pem("ca.pem").unwrap_err();
    assert_eq!(
        path_as_text.to_string(),
        "the CA text contains no certificate in PEM format"
    );

    match Client::builder().system_cas() {
        Ok(public) => assert!(public.connect(addr).await.unwrap_err().tls().is_some()),
        Err(no_bundle) => assert_eq!(no_bundle.kind(), ErrorKind::InvalidInput),
    }

    let output = launcher::command(std::env::current_exe().unwrap())
        .arg("tls_trusts_pem_text_or_the_cas_of_the_system")
        .env("FLOE_TEST_TRUSTED_NODE", addr)
        .env("SSL_CERT_FILE", ca(certs.path()))
        .output()
        .unwrap();
    assert!(stdout(&output).contains("ok. 1 passed"), "{output:?}");
}
