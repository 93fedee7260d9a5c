//! The released binary and today's in one cluster, exchanged while people write.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use floe_client::{Consumer, ErrorKind};
use serde_json::Value;

use crate::cluster::{Cluster, binary};
use crate::groups::{self, fill, until_assigned};
use crate::ledger::{Workload, connect};
use crate::process::{floe, refused, stdout};
use crate::transactions::{TOPICS, await_committed, producer, with_topics, written};

const TOPIC: &str = "ledger";

/// The binary of an earlier release. Without it, the test is skipped.
fn released_binary() -> Option<PathBuf> {
    let given = std::env::var_os("FLOE_RELEASED_BIN");
    if given.is_none() {
        floe_testkit::skip("set FLOE_RELEASED_BIN, or run scripts/test cluster in a git checkout");
    }

    given.map(PathBuf::from)
}

fn document(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cluster.floe(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {said}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_updated_and_taken_back_one_by_one_until_the_level_rises() {
    let Some(released) = released_binary() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 3);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(TOPIC).partitions(6);
    topic.send().await.unwrap();
    let workload = Workload::start(&cluster.servers(), TOPIC, 4).await;
    workload.progress(500).await;
    for build in [binary(), released.clone(), binary()] {
        cluster.start_builds_from(&build);
        for node in cluster.nodes() {
            cluster.stop(node);
            workload.progress(200).await;
            cluster.start(node);
            workload.progress(200).await;
        }
    }
    let level = document(&cluster, &["cluster", "upgrade", "--dry-run", "-o", "json"]);
    assert_eq!(level["level"], 1, "nodes can still go back");
    let risen = document(&cluster, &["cluster", "upgrade", "-o", "json"]);
    assert_eq!(risen["level"], risen["newest"]);
    workload.progress(500).await;

    // The released build would skip what may be written now: it leaves the directory alone.
    cluster.stop(3);
    cluster.start_builds_from(&released);
    let started = cluster.try_script(&["start", "3"]);
    assert!(!started.status.success());
    cluster.start_builds_from(&binary());
    cluster.start(3);
    workload.progress(500).await;
    workload.verify().await;
}

#[test]
fn a_key_index_needs_the_upgrade_and_then_covers_the_records_of_the_release() {
    let Some(released) = released_binary() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    refused(&cluster.floe(&["topic", "create", "t"]), 0, &[]);
    let produce = ["produce", "t", "--key", "a"];
    refused(&floe(&cluster.servers(), &produce, b"old\nnew\n"), 0, &[]);
    for command in ["get", "watch"] {
        refused(&cluster.floe(&[command, "t", "a"]), 1, &["older build"]);
    }
    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let enable = ["topic", "alter", "t", "--set", "key.index.enable=true"];
    refused(&cluster.floe(&enable), 2, &["floe cluster upgrade"]);
    refused(&cluster.floe(&["cluster", "upgrade"]), 0, &[]);
    refused(&cluster.floe(&enable), 0, &[]);
    assert_eq!(stdout(&cluster.floe(&["get", "t", "a"])), "new\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_need_the_upgrade_and_the_released_client_reads_only_committed_records() {
    let Some(released) = released_binary() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    let client = with_topics(&cluster).await;
    let early = client.transactional_producer("one").build().await;
    assert_eq!(early.unwrap_err().kind(), ErrorKind::Incompatible);
    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let early = client.transactional_producer("one").build().await;
    assert_eq!(early.unwrap_err().kind(), ErrorKind::InvalidInput);
    let advice = ["require feature level 8", "cluster upgrade"];
    refused(&cluster.floe(&["transaction", "list"]), 0, &advice);
    for command in ["describe", "abort"] {
        refused(&cluster.floe(&["transaction", command, "one"]), 1, &advice);
    }
    refused(&cluster.floe(&["cluster", "upgrade"]), 0, &[]);

    let mut one = producer(&client, "one").await;
    written(&mut one, "first").await.commit().await.unwrap();
    written(&mut one, "aborted").await.abort().await.unwrap();
    written(&mut one, "third").await.commit().await.unwrap();
    let open = written(&mut one, "open").await;
    await_committed(&cluster, "first\nthird\n").await;
    let read = Command::new(&released)
        .args(["consume", TOPICS[0], "--offset", "start", "--until-end"])
        .env("FLOE_SERVER", cluster.servers())
        .output();
    assert_eq!(stdout(&read.unwrap()), "first\nthird\n");
    open.abort().await.unwrap();
}

/// Reads until all of these numbers have arrived at one of two members.
async fn read(a: &mut Consumer, b: &mut Consumer, numbers: Range<u32>) {
    let mut missing: BTreeSet<String> = numbers.map(|number| number.to_string()).collect();
    let reading = async {
        while !missing.is_empty() {
            let message = tokio::select! {
                message = a.next() => message,
                message = b.next() => message,
            };
            let value = message.unwrap().unwrap().value.unwrap();
            missing.remove(std::str::from_utf8(&value).unwrap());
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), reading).await;
    assert!(in_time.is_ok(), "{missing:?} did not arrive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_their_partitions_whichever_release_coordinates_their_group() {
    let Some(released) = released_binary() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 3);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(groups::TOPIC).partitions(6);
    topic.send().await.unwrap();
    let member = || async {
        let consumer = client.consumer("shared").topics([groups::TOPIC]);
        consumer.build().await.unwrap()
    };
    let (mut first, mut second) = (member().await, member().await);
    let mut sent = 0;
    for build in [binary(), released.clone(), binary()] {
        cluster.start_builds_from(&build);
        for node in cluster.nodes() {
            // What one release began, the other one goes on with.
            until_assigned(&mut first, &mut second, 3, 3).await;
            let before = (first.assignment(), second.assignment());
            cluster.stop(node);
            fill(&client, sent..sent + 60).await;
            read(&mut first, &mut second, sent..sent + 60).await;
            cluster.start(node);
            assert_eq!((first.assignment(), second.assignment()), before);
            sent += 60;
            second.close().await.unwrap();
            second = member().await;
        }
    }
    until_assigned(&mut first, &mut second, 3, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_sends_a_released_node_only_its_methods_and_notices_its_upgrade() {
    let Some(released) = released_binary() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    let client = connect(&cluster.servers()).await;
    let admin = client.admin();
    admin.create_topic(TOPIC).send().await.unwrap();

    // Which of these a node has depends on its release.
    let connects = client.stats().connects;
    let outcomes = [
        admin.set_replication(TOPIC, 1).await.map(drop),
        admin.remote_status().await.map(drop),
        admin.queues().await.map(drop),
        admin.mirrors().await.map(drop),
    ];
    let newest = admin.backups(1).await.unwrap_err();
    for error in outcomes.into_iter().filter_map(Result::err).chain([newest]) {
        assert_eq!(error.kind(), ErrorKind::Incompatible, "{error}");
    }
    assert_eq!(client.stats().connects, connects);

    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let without_bucket = admin.backups(1).await.unwrap_err();
    assert_eq!(
        without_bucket.kind(),
        ErrorKind::InvalidInput,
        "{without_bucket}"
    );

    let listed = Command::new(&released)
        .args(["topic", "list"])
        .env("FLOE_SERVER", cluster.servers())
        .output();
    assert!(stdout(&listed.unwrap()).contains(TOPIC));
}
