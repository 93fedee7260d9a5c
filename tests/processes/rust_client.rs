//! The Rust client against real processes: the rate of concurrent processing, and TLS without files.

use std::fs;
use std::time::{Duration, Instant};

use floe_client::{Client, Error, ErrorKind, Record};
use tempfile::TempDir;
use tokio::sync::watch;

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
