//! Gets, lists and watches see returned commits, whatever other transactions are open.

use std::time::Duration;

use floe_broker::api::CreateTopic;
use floe_broker::{Broker, NodeConfig};
use floe_model::NodeId;
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_record::Record;
use floe_rpc::{KeySelection, Latest, LatestPage, PartitionKey, Payload};

use super::writer::{Writer, keyed, on_any};
use crate::harness::{Cluster, eventually, key_of, topic_name};
use crate::retention::now_ms;
use crate::survival::{back_up, recover, restore, start};
use crate::transactions::repair::{PARTITION, damage, repaired, stop_all};

async fn create_table(cluster: &Cluster, replication: u8) -> PartitionKey {
    let request = CreateTopic {
        name: topic_name("table"),
        partitions: 1,
        replication: Some(replication.into()),
        configs: [("key.index.enable".to_owned(), "true".to_owned())].into(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    key_of(&cluster.broker(1).create_topic(request).await.unwrap(), 0)
}

fn get(key: PartitionKey, names: &[&str]) -> Latest {
    let names = names.iter().map(|name| name.as_bytes().to_vec().into());
    Latest::new(key, KeySelection::Keys(names.collect()))
}

fn list(key: PartitionKey) -> Latest {
    Latest::new(key, KeySelection::Prefix(Payload::default()))
}

async fn page(cluster: &Cluster, request: &Latest) -> LatestPage {
    on_any(cluster, async |broker: Broker| {
        broker.latest(request.clone()).await
    })
    .await
}

/// The values of all pages.
async fn values(cluster: &Cluster, mut request: Latest) -> Vec<String> {
    let mut values = Vec::new();
    loop {
        let page = page(cluster, &request).await;
        let live = page.records.into_iter().filter_map(|record| record.value);
        values.extend(live.map(|value| String::from_utf8(value.to_vec()).unwrap()));
        request.after = page.resume_after;
        if request.after.is_none() {
            return values;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_see_commits_behind_an_open_transaction_with_and_without_memory() {
    let tunings: [fn(&mut NodeConfig); 2] = [|_| (), |config| config.key_map_bytes_max = 256];
    for tune in tunings {
        let cluster = Cluster::start_with(1, tune).await;
        let key = create_table(&cluster, 1).await;
        cluster
            .produce(key, &keyed(&["a=0", "b=0", "c=0", "d=0"]).build())
            .await;
        let mut long = Writer::init(&cluster, "long", key).await;
        let mut short = Writer::init(&cluster, "short", key).await;
        let first = long.write(&cluster, &["a=long", "b=long"]).await;
        let expect = async |expected: &[&str]| {
            for request in [get(key, &["a", "b", "c", "d"]), list(key)] {
                assert_eq!(values(&cluster, request).await, expected);
            }
        };
        short.write(&cluster, &["b=1"]).await;
        expect(&["a=0", "b=0", "c=0", "d=0"]).await;
        short.end(&cluster, Commit).await;
        expect(&["a=0", "b=1", "c=0", "d=0"]).await;
        short.write(&cluster, &["b=aborted", "c=aborted"]).await;
        expect(&["a=0", "b=1", "c=0", "d=0"]).await;
        short.end(&cluster, Abort).await;
        let second = short.write(&cluster, &["c=open"]).await;
        let mut plain = keyed(&["b=2"]);
        plain.push(&Record {
            timestamp_ms: now_ms(),
            key: Some("d".into()),
            ..Record::default()
        });
        cluster.produce(key, &plain.build()).await;
        expect(&["a=0", "b=2", "c=0"]).await;
        assert_eq!(page(&cluster, &list(key)).await.next_offset, first);

        let watch = Latest {
            from: Some(first),
            is_linearizable: false,
            ..list(key)
        };
        assert!(values(&cluster, watch.clone()).await.is_empty());
        long.end(&cluster, Commit).await;
        expect(&["a=long", "b=2", "c=0"]).await;
        assert_eq!(page(&cluster, &watch).await.next_offset, second);
        assert_eq!(values(&cluster, watch).await, ["a=long", "b=2"]);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_has_each_key_once_when_several_pages_follow_an_open_transaction() {
    let cluster = Cluster::start(1).await;
    let key = create_table(&cluster, 1).await;
    let all: Vec<_> = (1000..4600).map(|n| format!("{n}={n:0100}")).collect();
    let third = |skipped| {
        let texts = all.iter().map(String::as_str).skip(skipped).step_by(3);
        keyed(&texts.collect::<Vec<_>>()).build()
    };
    cluster.produce(key, &third(0)).await;
    let mut writer = Writer::init(&cluster, "long", key).await;
    writer.write(&cluster, &["1000=open"]).await;
    cluster.produce(key, &third(2)).await;
    cluster.produce(key, &third(1)).await;
    assert_eq!(values(&cluster, list(key)).await, all);
    assert_eq!(
        values(&cluster, get(key, &["1000", "1001", "1002"])).await,
        all[..3]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_get_reflects_a_returned_commit_although_its_marker_is_slow() {
    let cluster = Cluster::start(3).await;
    let key = create_table(&cluster, 3).await;
    let mut writer = Writer::init(&cluster, "t", key).await;
    for (text, is_linearizable) in [("a=1", false), ("a=2", true)] {
        writer.write(&cluster, &[text]).await;
        cluster.slow_disks(Duration::from_millis(100));
        writer.end(&cluster, Commit).await;
        let request = Latest {
            is_linearizable,
            ..get(key, &["a"])
        };
        assert_eq!(values(&cluster, request).await, [text]);
        cluster.heal();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_returns_while_its_table_is_down_and_the_first_get_sees_it() {
    let mut cluster = Cluster::start(3).await;
    let key = create_table(&cluster, 1).await;
    let mut writer = Writer::init(&cluster, "t", key).await;
    writer.write(&cluster, &["a=1"]).await;
    let host = cluster.leader(key).await.0;
    cluster.kill_node(host).await;
    writer.end(&cluster, Commit).await;
    cluster.start_node(host).await;
    assert_eq!(values(&cluster, get(key, &["a"])).await, ["a=1"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_linearizable_get_scans_far_behind_an_open_transaction() {
    let cluster = Cluster::start_with(1, |config| config.key_map_bytes_max = 256).await;
    let key = create_table(&cluster, 1).await;
    cluster.produce(key, &keyed(&["a=0"]).build()).await;
    let mut writer = Writer::init(&cluster, "long", key).await;
    writer.write(&cluster, &["a=open"]).await;
    for _ in 0..6 {
        cluster
            .produce(key, &keyed(&["b=1"].repeat(10_000)).build())
            .await;
    }
    cluster.produce(key, &keyed(&["a=1"]).build()).await;
    let committed = Latest {
        is_linearizable: false,
        ..get(key, &["a"])
    };
    assert_eq!(values(&cluster, committed).await, ["a=0"]);
    assert_eq!(values(&cluster, list(key)).await, ["a=0"]);
    assert_eq!(values(&cluster, get(key, &["a"])).await, ["a=1"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_behind_a_transaction_forget_what_a_restore_or_a_repair_has_lost() {
    for is_repair in [false, true] {
        let mut cluster = Cluster::start(1).await;
        let key = create_table(&cluster, 1).await;
        let mut writer = Writer::init(&cluster, "before", key).await;
        writer.write(&cluster, &["c=open"]).await;
        cluster.produce(key, &keyed(&["a=kept"]).build()).await;
        let backup = back_up(&mut cluster).await;
        cluster
            .produce(key, &keyed(&["a=lost", "b=lost"]).build())
            .await;
        let all = || get(key, &["a", "b", "c"]);
        assert_eq!(values(&cluster, all()).await, ["a=lost", "b=lost"]);
        if is_repair {
            stop_all(&mut cluster).await;
            damage(&cluster, NodeId(1), PARTITION, b"a=lost");
            repaired(&cluster, NodeId(1)).await;
        } else {
            restore(&mut cluster, backup.path()).await;
            Box::pin(recover(&cluster, false)).await;
        }
        start(&mut cluster).await;
        assert_eq!(values(&cluster, all()).await, ["a=kept"]);

        let mut writer = Writer::init(&cluster, "after", key).await;
        writer.write(&cluster, &["a=open"]).await;
        cluster.produce(key, &keyed(&["c=new"]).build()).await;
        assert_eq!(values(&cluster, all()).await, ["a=kept", "c=new"]);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_hashes_that_a_transaction_holds_are_reported_until_it_ends() {
    // One run of hashes takes more than 80% of the budget, which is half of this.
    let cluster = Cluster::start_with(1, |config| config.key_map_bytes_max = 400).await;
    let key = create_table(&cluster, 1).await;
    let is_reported = || {
        let findings = cluster.broker(1).findings().findings;
        findings
            .iter()
            .any(|one| one.what.contains("hashes of keys"))
    };
    let mut writer = Writer::init(&cluster, "long", key).await;
    writer.write(&cluster, &["a=open"]).await;
    assert!(values(&cluster, get(key, &["a"])).await.is_empty());
    eventually("the finding", async || is_reported()).await;
    writer.end(&cluster, Abort).await;
    eventually("the release of the hashes", async || !is_reported()).await;
    cluster.stop().await;
}
