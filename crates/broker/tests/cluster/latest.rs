//! The newest record of a key: linearizable reads, waiting for changes, and the life of the key files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::api::{AlterTopic, Error, Trim};
use floe_broker::{Broker, NodeConfig};
use floe_model::{ErrorCode, NodeId, Offset, RequestId};
use floe_record::{BatchBuilder, Compression, Record};
use floe_rpc::{KeySelection, Latest, LatestPage, PartitionKey, Payload};

use crate::harness::{Cluster, PATIENCE, code, eventually, key_of, produce, topic_name};
use crate::retention::{create, often};

const INDEXED: (&str, &str) = ("key.index.enable", "true");

/// Makes every batch of a few keys a key file.
fn tiny_maps(config: &mut NodeConfig) {
    config.key_map_bytes_max = 256;
}

/// A batch of `KEY=VALUE` records. A key without a value is a tombstone.
fn batch<S: AsRef<str>>(records: impl IntoIterator<Item = S>) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    for text in records {
        let mut parts = text.as_ref().split('=');
        let mut part = || parts.next().map(|part| Bytes::from(part.to_owned()));
        builder.push(&Record {
            key: part(),
            value: part(),
            ..Record::default()
        });
    }
    builder.build()
}

fn name(text: &str) -> Payload {
    text.as_bytes().to_vec().into()
}

fn get(key: PartitionKey, names: &[&str]) -> Latest {
    let names = names.iter().map(|text| name(text));
    Latest::new(key, KeySelection::Keys(names.collect()))
}

fn list(key: PartitionKey, prefix: &str) -> Latest {
    Latest::new(key, KeySelection::Prefix(name(prefix)))
}

fn since(offset: Offset, request: Latest) -> Latest {
    Latest {
        from: Some(offset),
        wait_ms_max: 20_000,
        ..request
    }
}

fn texts(page: &LatestPage) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let records = page.records.iter().map(|record| match &record.value {
        Some(value) => format!("{}={}", text(&record.key), text(value)),
        None => text(&record.key),
    });
    records.collect()
}

/// Asks whoever leads, until there is an answer.
async fn ask(cluster: &Cluster, request: &Latest) -> LatestPage {
    let asking = async {
        loop {
            let (_, broker) = cluster.leader(request.key).await;
            match broker.latest(request.clone()).await {
                Err(error) if error.is_retriable() => {}
                outcome => return outcome.unwrap(),
            }
        }
    };
    tokio::time::timeout(PATIENCE, asking).await.unwrap()
}

async fn all_pages(cluster: &Cluster, mut request: Latest) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        let page = ask(cluster, &request).await;
        assert!(page.records.len() <= request.records_max as usize);
        all.extend(texts(&page));
        request.after = page.resume_after;
        if request.after.is_none() {
            return all;
        }
    }
}

async fn alter(broker: &Broker, is_indexed: bool, partitions: Option<u32>) -> Result<(), Error> {
    let request = AlterTopic {
        name: topic_name("table"),
        configs: [(INDEXED.0.to_owned(), Some(is_indexed.to_string()))].into(),
        partitions,
        request_id: RequestId(floe_env::Rng::from_os().unwrap().bytes16()),
    };
    broker.alter_topic(request).await.map(drop)
}

fn key_files(cluster: &Cluster, node: u32) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries(cluster.data_dir(NodeId(node)).join("keys"));
    let files = dirs.flat_map(|dir| entries(dir.path()));
    let mut paths: Vec<_> = files.map(|file| file.path()).collect();
    paths.sort();
    paths
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_index_covers_older_records_and_goes_with_its_setting() {
    let cluster = Cluster::start_with(1, tiny_maps).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "table", &[]).await, 0);
    let records = ["a=1", "b=1", "=empty key", "a=2", "c=1", "b", "d=", "e=1"];
    cluster.produce(key, &batch(records)).await;
    let refusal = broker.latest(get(key, &["a"])).await.unwrap_err();
    let advice = "floe topic alter table --set key.index.enable=true";
    assert!(refusal.to_string().contains(advice), "{refusal}");

    alter(&broker, true, None).await.unwrap();
    let page = ask(&cluster, &get(key, &["x", "b", "a", "", "a", "d"])).await;
    assert_eq!(texts(&page), ["=empty key", "a=2", "b", "d="]);
    assert_eq!(
        (page.records[1].offset, page.next_offset),
        (Offset(3), Offset(8))
    );
    for (records_max, bytes_max) in [(2, 1000), (1000, 1)] {
        let request = Latest {
            records_max,
            bytes_max,
            ..list(key, "")
        };
        let all = all_pages(&cluster, request).await;
        assert_eq!(all, ["=empty key", "a=2", "c=1", "d=", "e=1"]);
    }
    let too_many = broker.latest(get(key, &["a"; 1001])).await.unwrap_err();
    assert!(too_many.to_string().contains("1000 keys"), "{too_many}");
    assert_eq!(
        code(alter(&broker, true, Some(2)).await),
        ErrorCode::InvalidPartitions
    );

    eventually("a key file", || async {
        !key_files(&cluster, 1).is_empty()
    })
    .await;
    alter(&broker, false, None).await.unwrap();
    assert_eq!(
        code(broker.latest(get(key, &["a"])).await),
        ErrorCode::InvalidRequest
    );
    eventually("no key file", || async {
        key_files(&cluster, 1).is_empty()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_request_is_answered_only_by_its_own_keys() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "table", &[INDEXED]).await, 0);
    cluster.produce(key, &batch(["a1=old"])).await;
    let writing = async {
        for records in [&["b=1"][..], &["a=1"], &["a1=1", "a2=1", "a1"]] {
            cluster.produce(key, &batch(records)).await;
        }
    };
    let (named, prefixed, ()) = tokio::join!(
        broker.latest(since(Offset(1), get(key, &["a1", "c"]))),
        broker.latest(since(Offset(1), list(key, "a2"))),
        writing
    );
    assert_eq!(texts(&named.unwrap()), ["a1"]);
    assert_eq!(texts(&prefixed.unwrap()), ["a2=1"]);
    let idle = Latest {
        wait_ms_max: 20,
        ..since(Offset(1), get(key, &["c"]))
    };
    let page = ask(&cluster, &idle).await;
    assert_eq!((texts(&page).len(), page.next_offset), (0, Offset(6)));

    // A reader that is far behind gets each key once, from the index instead of the log.
    let many = (0..5000).map(|number| format!("a{}={number}", number % 2));
    cluster.produce(key, &batch(many)).await;
    let changes = all_pages(&cluster, since(Offset(3), list(key, "a"))).await;
    assert_eq!(changes, ["a0=4998", "a1=4999", "a2=1"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_shows_neither_stale_nor_uncommitted_records() {
    let cluster = Cluster::start(3).await;
    let key = key_of(&create(&cluster.broker(1), "table", &[INDEXED]).await, 0);
    cluster.produce(key, &batch(["a=1"])).await;
    let position = ask(&cluster, &get(key, &["a"])).await.next_offset;
    let (id, isolated) = cluster.leader(key).await;
    cluster.cut_off(id);
    let watch = Latest {
        is_linearizable: false,
        ..since(position, get(key, &["a"]))
    };
    let (written, read, watched) = tokio::join!(
        produce(&isolated, key, batch(["a=uncommitted"])),
        isolated.latest(get(key, &["a"])),
        isolated.latest(watch.clone()),
    );
    assert!(written.is_err());
    assert_eq!(
        (code(read), code(watched)),
        (ErrorCode::NotLeader, ErrorCode::NotLeader)
    );
    cluster.produce(key, &batch(["a=2"])).await;
    assert_eq!(texts(&ask(&cluster, &watch).await), ["a=2"]);
    cluster.heal();
    eventually("the former leader leads again", || async {
        crate::retention::lead(&isolated, id).await;
        let page = isolated.latest(get(key, &["a"])).await;
        page.inspect(|page| assert_eq!(texts(page), ["a=2"]))
            .is_ok()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_files_are_merged_reused_after_a_restart_and_rebuilt_when_damaged() {
    let mut cluster = Cluster::start_with(1, tiny_maps).await;
    let key = key_of(&create(&cluster.broker(1), "table", &[INDEXED]).await, 0);
    let mut newest = BTreeMap::new();
    for round in 0..20 {
        let names = (0..5).map(|place| format!("k{:02}", (round * 3 + place) % 40));
        let records: Vec<_> = names.map(|name| format!("{name}={round}")).collect();
        newest.extend(
            records
                .iter()
                .map(|text| (text[..3].to_owned(), text.clone())),
        );
        cluster.produce(key, &batch(&records)).await;
        let page = ask(&cluster, &get(key, &[&records[0][..3]])).await;
        assert_eq!(texts(&page), records[..1]);
    }
    let expected: Vec<_> = newest.into_values().collect();
    eventually("the files are merged", || async {
        key_files(&cluster, 1).len() < 16
    })
    .await;
    let rebuilds = |cluster: &Cluster, count: u32| {
        let line = format!("floe_storage_key_index_rebuilds_total {count}\n");
        cluster.broker(1).metrics_text().contains(&line)
    };
    for is_damaged in [false, true] {
        cluster.kill_node(NodeId(1)).await;
        let oldest = key_files(&cluster, 1).remove(0);
        let mut bytes = std::fs::read(&oldest).unwrap();
        bytes[3] ^= u8::from(is_damaged);
        std::fs::write(&oldest, &bytes).unwrap();
        cluster.start_node(NodeId(1)).await;
        assert_eq!(all_pages(&cluster, list(key, "k")).await, expected);
        assert!(rebuilds(&cluster, is_damaged.into()));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_outside_the_log_is_expired_and_deleted_records_are_not_found() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);
    // The records are dated 1970.
    let settings = [INDEXED, ("retention.ms", "-1")];
    let key = key_of(&create(&broker, "table", &settings).await, 0);
    cluster
        .produce(key, &batch(["a=1", "b=1", "b", "c=1"]))
        .await;
    let parts = vec![(key, Offset(3))];
    broker.trim(Trim { parts }).await.unwrap();
    assert_eq!(
        texts(&ask(&cluster, &get(key, &["a", "b", "c"])).await),
        ["c=1"]
    );
    for request in [get(key, &["b", "c"]), list(key, "")] {
        for (offset, is_expired) in [(2, true), (3, false), (5, true)] {
            let page = ask(&cluster, &since(Offset(offset), request.clone())).await;
            assert_eq!(page.is_expired, is_expired, "{offset}");
        }
    }
    cluster.stop().await;
}

/// The leader of the end was away while a key was deleted and its tombstone was removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_stays_deleted_although_the_index_never_saw_its_tombstone() {
    let mut cluster = Cluster::start_with(3, |config| {
        often(config);
        tiny_maps(config);
        config.controller.gone_after = Duration::from_secs(1);
    })
    .await;
    let settings = [
        INDEXED,
        ("cleanup.policy", "compact"),
        ("segment.ms", "50"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let key = key_of(&create(&cluster.broker(1), "table", &settings).await, 0);
    cluster
        .produce(key, &batch(["a=1", "b=1", "c=1", "d=1", "e=1"]))
        .await;
    eventually("a key file", || async {
        !key_files(&cluster, 3).is_empty()
    })
    .await;
    cluster.stop_node(NodeId(3)).await;
    let deleted_at = cluster.produce(key, &batch(["a", "b=2"])).await;
    eventually("the tombstone is removed", || async {
        cluster.produce(key, &batch(["e=2"])).await;
        ask(&cluster, &get(key, &["a"])).await.records.is_empty()
    })
    .await;
    assert!(
        ask(&cluster, &since(deleted_at, list(key, "")))
            .await
            .is_expired
    );
    cluster.start_node(NodeId(3)).await;
    let returned = cluster.broker(3);
    eventually("node 3 leads", || async {
        crate::retention::lead(&returned, NodeId(3)).await;
        let page = returned.latest(list(key, "")).await;
        page.inspect(|page| assert_eq!(texts(page), ["b=2", "c=1", "d=1", "e=2"]))
            .is_ok()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_file_that_is_truncated_or_removed_is_rebuilt_with_or_without_a_restart() {
    let mut cluster = Cluster::start_with(1, tiny_maps).await;
    let key = key_of(&create(&cluster.broker(1), "table", &[INDEXED]).await, 0);
    let records = ["a=1", "b=1", "c=1", "d=1", "e=1"];
    cluster.produce(key, &batch(records)).await;
    let rebuilt = async |cluster: &Cluster| {
        assert_eq!(texts(&ask(cluster, &get(key, &["c"])).await), ["c=1"]);
        // A flush writes the whole file at once.
        let is_complete = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() > 8);
        eventually("a key file", || async {
            key_files(cluster, 1).iter().any(is_complete)
        })
        .await;
        key_files(cluster, 1).remove(0)
    };
    let mut path = rebuilt(&cluster).await;
    let intact = std::fs::read(&path).unwrap();
    for (restarts, is_removed) in [(true, false), (true, true), (false, false), (false, true)] {
        if restarts {
            cluster.kill_node(NodeId(1)).await;
        }
        match is_removed {
            true => std::fs::remove_file(&path).unwrap(),
            false => std::fs::write(&path, &intact[..8]).unwrap(),
        }
        if restarts {
            cluster.start_node(NodeId(1)).await;
        }
        eventually("the same key file", || async {
            assert_eq!(all_pages(&cluster, list(key, "")).await, records);
            std::fs::read(&path).is_ok_and(|bytes| bytes == intact)
        })
        .await;
        path = rebuilt(&cluster).await;
    }
    cluster.stop().await;
}
