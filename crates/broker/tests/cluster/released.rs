//! Data directories that released builds wrote: each opens whole in every later one.

use std::process::{Command, Stdio};
use std::time::Duration;

use floe_access::Secret;
use floe_broker::NodeConfig;
use floe_broker::api::{ConfigEdit, Intent};
use floe_model::{GroupName, Level, Offset};
use floe_rpc::{FetchOffsets, KeySelection, Latest, PartitionKey, UpgradeCluster};

use crate::harness::{Cluster, PATIENCE, batch, eventually, read_all, topic_name};

/// Three nodes of commit 0ba6233 that were stopped: three topics, and a group of each kind.
const FORMAT_1: &[u8] = include_bytes!("format-1.tar.zst");
/// Three nodes of commit 9a2401f that were stopped: a topic with a setting of level 3, and a native group.
const FORMAT_3: &[u8] = include_bytes!("format-3.tar.zst");
/// Three nodes of commit 02fdcff that were stopped: a topic, two users, ACLs and a quota.
const FORMAT_4: &[u8] = include_bytes!("format-4.tar.zst");
/// Three stopped nodes of commit f178436: a topic, ACLs for one address, and a user who changed their own password.
const FORMAT_5: &[u8] = include_bytes!("format-5.tar.zst");
/// Three stopped nodes of format 6: ACLs for an address range, and a topic with the `compact` policy.
const FORMAT_6: &[u8] = include_bytes!("format-6.tar.zst");
/// Three stopped nodes of format 7: a compacted topic with a tombstone and key files, whose Raft logs were purged.
const FORMAT_7: &[u8] = include_bytes!("format-7.tar.zst");
/// Three stopped nodes of commit c4f3d6b: a topic with its own settings, which is in a metadata snapshot.
const FORMAT_10: &[u8] = include_bytes!("format-10.tar.zst");
/// Three stopped nodes of commit a82d3a6: a topic that allows batches of 16 MiB, with an active segment.
const FORMAT_11: &[u8] = include_bytes!("format-11.tar.zst");
/// Three stopped nodes of format 12: a topic with a local retention that had no effect, whose entries were written once.
const FORMAT_12: &[u8] = include_bytes!("format-12.tar.zst");
/// Three stopped nodes of format 13: a topic that allows dead letters, which had no effect, and a consumer group.
const FORMAT_13: &[u8] = include_bytes!("format-13.tar.zst");
/// Three stopped nodes of format 14: a queue that has accepted two records, and has given one up.
const FORMAT_14: &[u8] = include_bytes!("format-14.tar.zst");
/// Three stopped nodes of format 15: a topic with three records that a mirror has copied.
const FORMAT_15: &[u8] = include_bytes!("format-15.tar.zst");
/// Three stopped nodes of commit b27b8dd, and their bucket: a tiered topic, a compacted one, and a consumer group.
const FORMAT_16: &[u8] = include_bytes!("format-16.tar.zst");
/// Three stopped nodes of commit 2872bbd: two topics that the state machine has placed, one of them with three records.
const FORMAT_17: &[u8] = include_bytes!("format-17.tar.zst");
/// Three stopped nodes of commit c6ed6f4, and their bucket: plain, compacted and tiered topics, groups, queues and users.
const FORMAT_18: &[u8] = include_bytes!("format-18.tar.zst");

/// As the nodes were configured.
fn as_they_were(config: &mut NodeConfig) {
    config.cluster_name = "local-25000".to_owned();
    config.journal.journal_bytes = 256 << 20;
    config.journal.journal_segment_bytes = 64 << 20;
}

/// The directories of the nodes, named by their ids.
pub(crate) fn unpacked(archive: &[u8]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar")
        .args(["xf", "-", "--strip-components=1", "-C"])
        .arg(dir.path())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    zstd::stream::copy_decode(archive, tar.stdin.take().unwrap()).unwrap();
    assert!(tar.wait().unwrap().success());
    for id in 1..=3 {
        let data = dir.path().join(format!("node-{id}/data"));
        std::fs::rename(data, dir.path().join(id.to_string())).unwrap();
    }
    dir
}

/// FNV-1a over the values of all records, in the order of partition and offset.
async fn digest(cluster: &Cluster, topic: &str) -> (usize, u64) {
    let topics = cluster.broker(1).metadata_state();
    let topic = topics.topic_named(&topic_name(topic)).unwrap();
    let (mut count, mut hash) = (0, 0xcbf2_9ce4_8422_2325_u64);
    for partition in &topic.partitions {
        let key = PartitionKey {
            topic_id: topic.topic_id,
            partition: partition.index,
        };
        for (_, value) in read_all(cluster, key).await {
            count += 1;
            for byte in value.bytes() {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
            }
        }
    }
    (count, hash)
}

/// What a native group committed in each partition of `orders`.
async fn committed(cluster: &Cluster, group: &str) -> Vec<Offset> {
    let state = cluster.broker(1).metadata_state();
    let orders = state.topic_named(&topic_name("orders")).unwrap();
    let keys = orders.partitions.iter().map(|partition| PartitionKey {
        topic_id: orders.topic_id,
        partition: partition.index,
    });
    let asked = FetchOffsets {
        group: GroupName::new(group).unwrap(),
        partitions: Some(keys.collect()),
    };
    // One of them coordinates the group, once it has read what is committed.
    let answered = async {
        loop {
            for broker in cluster.brokers() {
                if let Ok(committed) = broker.fetch_offsets(asked.clone()).await {
                    return committed;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let committed = tokio::time::timeout(PATIENCE, answered).await.unwrap();
    committed.iter().map(|one| one.offset).collect()
}

fn table_key(cluster: &Cluster) -> PartitionKey {
    let state = cluster.broker(1).metadata_state();
    let topic = state.topic_named(&topic_name("table")).unwrap();
    PartitionKey {
        topic_id: topic.topic_id,
        partition: topic.partitions[0].index,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_18_open_whole_and_keep_their_contents_through_an_upgrade() {
    let contents = async |cluster: &Cluster| {
        let offsets = committed(cluster, "native-readers").await;
        assert_eq!(offsets, [131, 7, 129, 131, 108, 194].map(Offset));
        digest(cluster, "orders").await
    };

    let mut cluster = Cluster::start_on(unpacked(FORMAT_18), 3, with_small_journal).await;
    assert_eq!(cluster.broker(1).feature_level(), Level::LARGE_CLUSTERS);
    let released = contents(&cluster).await;
    assert_eq!(released.0, 4500);

    eventually("the upgrade", async || {
        let upgrade = UpgradeCluster {
            without: Vec::new(),
            is_question: false,
        };
        cluster.broker(1).upgrade_cluster(upgrade).await.is_ok()
    })
    .await;
    await_newest_level(&cluster).await;

    cluster.kill_node(floe_model::NodeId(3)).await;
    cluster.start_node(floe_model::NodeId(3)).await;
    cluster.ready().await;
    assert_eq!(contents(&cluster).await, released);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_17_open_whole_and_keep_their_placement_through_an_upgrade() {
    let assert_unchanged = async |cluster: &Cluster| {
        let released = [
            [2, 3, 1],
            [3, 2, 1],
            [1, 2, 3],
            [2, 3, 1],
            [3, 2, 1],
            [1, 3, 2],
        ];
        for broker in cluster.brokers() {
            let topic = broker.topic_named(&topic_name("orders")).unwrap();
            let placed: Vec<_> = topic.partitions.into_iter().map(|it| it.replicas).collect();
            assert_eq!(placed, released.map(|set| set.map(floe_model::NodeId)));
        }
        assert_eq!(digest(cluster, "orders").await, (3, 0xe71f_a219_0541_574b));
    };

    let mut cluster = Cluster::start_on(unpacked(FORMAT_17), 3, with_small_journal).await;
    assert_eq!(cluster.broker(1).feature_level(), Level::CONSISTENT_BACKUPS);
    assert_unchanged(&cluster).await;

    eventually("the upgrade", async || {
        let upgrade = UpgradeCluster {
            without: Vec::new(),
            is_question: false,
        };
        cluster.broker(1).upgrade_cluster(upgrade).await.is_ok()
    })
    .await;
    await_newest_level(&cluster).await;

    // A restart replays the creation of the topics.
    cluster.kill_node(floe_model::NodeId(3)).await;
    cluster.start_node(floe_model::NodeId(3)).await;
    cluster.ready().await;
    assert_unchanged(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_and_backups_of_format_16_open_whole_and_an_upgrade_makes_backups_consistent() {
    use floe_client::BackupState;

    use crate::tiered::backups::{backed_up, backup_with, bucket_of, restored};

    let with_bucket: fn(&mut NodeConfig) = |config| {
        backed_up(config);
        with_small_journal(config);
    };
    let mut cluster = Cluster::stopped_on(unpacked(FORMAT_16), 3, with_bucket);
    let bucket = bucket_of(&cluster);
    let released = floe_broker::list_backups(&bucket)
        .await
        .unwrap()
        .pop()
        .unwrap();
    let mut restore = floe_broker::Restore::load(&bucket, released).await.unwrap();
    assert_eq!(restore.summary().state, BackupState::Unverified);
    assert!(restore.salvage(true).await.unwrap().is_empty());

    let copy = restored(&cluster, released, 1, with_bucket).await;
    assert_eq!(committed(&copy, "readers").await, [Offset(3)]);
    // A fetch that does not wait is empty until the object has been downloaded.
    eventually("the remote records", async || {
        digest(&copy, "orders").await.0 >= 5
    })
    .await;
    let contents = [digest(&copy, "orders").await, digest(&copy, "table").await];
    assert_eq!(contents.map(|(count, _)| count), [5, 2]);
    let copy_id = copy
        .broker(1)
        .metadata_state()
        .formation()
        .unwrap()
        .cluster_id;
    copy.stop().await;
    let folder = cluster
        .data_dir(floe_model::NodeId(1))
        .with_file_name("bucket");
    drop(std::fs::remove_dir_all(folder.join(copy_id.to_string())));

    for node in 1..=3 {
        cluster.start_node(floe_model::NodeId(node)).await;
    }
    cluster.ready().await;
    assert_eq!(
        [
            digest(&cluster, "orders").await,
            digest(&cluster, "table").await
        ],
        contents
    );

    let broker = cluster.broker(1);
    let newest_state = async || {
        broker
            .describe_backup(i64::MAX)
            .await
            .unwrap()
            .unwrap()
            .state
    };
    backup_with(&cluster, &[("orders", 5), ("table", 2)]).await;
    assert_eq!(newest_state().await, BackupState::Unverified);

    let upgrade = || UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", async || {
        broker.upgrade_cluster(upgrade()).await.is_ok()
    })
    .await;
    eventually("a consistent backup", async || {
        newest_state().await == BackupState::Current
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_15_open_whole_and_have_an_empty_registry_before_an_upgrade() {
    use floe_client::schema::{Liveness, SchemaChange, SchemaQuery, SchemaReply};
    let cluster = Cluster::start_on(unpacked(FORMAT_15), 3, as_they_were).await;
    let addr = cluster.client_addr(floe_model::NodeId(1));
    let admin = floe_client::Client::connect(&addr).await.unwrap().admin();
    assert_eq!(digest(&cluster, "table").await.0, 3);
    assert_eq!(
        admin.mirrors().await.unwrap()[0].topics[0].name.as_str(),
        "table"
    );
    let subjects = admin
        .schema_registry(SchemaQuery::Subjects(String::new(), Liveness::Any))
        .await;
    assert_eq!(subjects.unwrap(), Ok(SchemaReply::Subjects(Vec::new())));
    let change = admin
        .schema_registry(SchemaChange::SetCompatibility(None, None))
        .await;
    let refusal = change.unwrap().unwrap_err();
    assert!(
        refusal.kind as u16 == 42205 && refusal.message.contains("feature level 16"),
        "{refusal}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_14_open_whole_and_have_no_mirrors_before_an_upgrade() {
    let cluster = Cluster::start_on(unpacked(FORMAT_14), 3, as_they_were).await;
    let client = floe_client::Client::connect(&cluster.client_addr(floe_model::NodeId(1)))
        .await
        .unwrap();
    assert_eq!(
        (
            digest(&cluster, "table").await.0,
            digest(&cluster, "dlq.mailer").await.0
        ),
        (3, 1)
    );
    eventually("the empty queue", async || {
        let queue = client.admin().describe_queue("mailer").await;
        queue.is_ok_and(|it| it.topics[0].partitions[0].is_some_and(|it| it.lag == 0))
    })
    .await;
    let refusal = client
        .admin()
        .change_mirror(&"old".parse().unwrap(), floe_client::MirrorAction::Delete)
        .await
        .unwrap_err();
    assert!(
        refusal.to_string().contains("feature level 15"),
        "{refusal}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_13_open_whole_and_have_queues_only_after_an_upgrade() {
    let cluster = Cluster::start_on(unpacked(FORMAT_13), 3, with_small_journal).await;
    let client = floe_client::Client::connect(&cluster.client_addr(floe_model::NodeId(1)))
        .await
        .unwrap();
    let join = |name| client.queue(name).topics(["table"]).build();
    assert!(
        join("mailer")
            .await
            .unwrap_err()
            .to_string()
            .contains("feature level 14")
    );
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", async || {
        client
            .admin()
            .upgrade_cluster(upgrade.clone())
            .await
            .is_ok()
    })
    .await;
    await_newest_level(&cluster).await;
    assert!(
        join("billing")
            .await
            .unwrap_err()
            .to_string()
            .contains("consumer group")
    );
    let mut jobs = join("mailer").await.unwrap();
    // Leaders still move after the start, which ends their locks.
    let mut values = std::collections::BTreeSet::new();
    while values.len() < 3 {
        let job = tokio::time::timeout(PATIENCE, jobs.try_next())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        values.insert(job.message().value.clone().unwrap());
        drop(job.ack().await);
    }
    assert_eq!(Vec::from_iter(values), ["a", "b", "c"]);
    assert_eq!(
        client.admin().group_offsets("billing").await.unwrap()[0].offset,
        Offset(3)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_12_open_whole_and_use_the_bucket_only_after_an_upgrade() {
    let cluster = Cluster::start_on(unpacked(FORMAT_12), 3, |config| {
        crate::tiered::backups::backed_up(config);
        with_small_journal(config);
    })
    .await;
    let (key, broker) = (table_key(&cluster), cluster.broker(1));
    let tier = || {
        broker.alter_topic(floe_rpc::AlterTopic {
            name: topic_name("table"),
            configs: [("remote.storage.enable".to_owned(), Some("true".to_owned()))].into(),
            partitions: None,
            request_id: floe_model::RequestId(floe_env::Env::real().unwrap().rng.bytes16()),
        })
    };
    assert!(tier().await.unwrap_err().to_string().contains("13"));
    let bucket = cluster
        .data_dir(floe_model::NodeId(1))
        .with_file_name("bucket");
    assert_eq!(
        bucket.read_dir().unwrap().count(),
        0,
        "nodes can still go back"
    );
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", || async {
        broker.upgrade_cluster(upgrade.clone()).await.is_ok()
    })
    .await;
    tier().await.unwrap();
    crate::tiered::all_remote(&cluster, key).await;
    crate::tiered::backups::backup_with(&cluster, &[("table", 3)]).await;
    let expected = (0..).map(Offset).zip(["a", "b", "c"].map(str::to_owned));
    let expected: Vec<_> = expected.collect();
    eventually("the records", || async {
        read_all(&cluster, key).await == expected
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_11_open_whole_and_write_once_only_after_an_upgrade() {
    let mut cluster = Cluster::start_on(unpacked(FORMAT_11), 3, |config| {
        with_small_journal(config);
        config.journal.write_through_bytes = 0;
    })
    .await;
    let (key, record) = (table_key(&cluster), batch(&["c"], None));
    assert_eq!(cluster.broker(1).feature_level(), Level::TOPIC_DEFAULTS);
    let nodes_writing_once = || {
        let brokers = cluster.brokers().into_iter();
        brokers.filter(|it| it.bytes_written_once() > 0).count()
    };
    for _ in 0..20 {
        cluster.produce(key, &record).await;
    }
    assert_eq!(nodes_writing_once(), 0, "nodes can still go back");
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", || async {
        let broker = cluster.broker(1);
        broker.upgrade_cluster(upgrade.clone()).await.is_ok()
    })
    .await;
    eventually("all nodes to write once", || async {
        cluster.produce(key, &record).await;
        nodes_writing_once() == 3
    })
    .await;
    let last = cluster.produce(key, &record).await;
    for id in cluster.ids() {
        cluster.kill_node(id).await;
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    let values = ["a", "b"].into_iter().chain(std::iter::repeat("c"));
    let expected = (0..=last.0).map(Offset).zip(values.map(str::to_owned));
    assert_eq!(read_all(&cluster, key).await, expected.collect::<Vec<_>>());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_10_open_whole_and_take_defaults_after_an_upgrade() {
    let cluster = Cluster::start_on(unpacked(FORMAT_10), 3, with_small_journal).await;
    let broker = cluster.broker(1);
    assert_eq!(
        broker.metadata_state().level(),
        Level::BUDGETS_AND_REPAIR,
        "nodes can still go back"
    );
    let records = read_all(&cluster, table_key(&cluster)).await;
    assert_eq!(
        records,
        [(Offset(0), "a".to_owned()), (Offset(1), "b".to_owned())]
    );
    let edit = |edit: ConfigEdit| {
        let edits = ["retention.ms", "segment.ms"].map(|key| (key.to_owned(), edit.clone()));
        broker.edit_topic_defaults(false, edits.into(), Intent::CarryOut { limit: PATIENCE })
    };
    eventually("a removal to succeed below level 11", || async {
        edit(ConfigEdit::Reset).await.is_ok()
    })
    .await;
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", || async {
        broker.upgrade_cluster(upgrade.clone()).await.is_ok()
    })
    .await;
    await_newest_level(&cluster).await;
    edit(ConfigEdit::Set("5".to_owned())).await.unwrap();
    let config = broker.topic_config(&topic_name("table")).unwrap();
    assert_eq!(
        (config.retention_ms(), config.segment_ms()),
        (None, Some(5))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_7_open_whole() {
    let dirs = unpacked(FORMAT_7);
    for id in 1..=3 {
        let files = |dir: &str| std::fs::read_dir(dirs.path().join(format!("{id}/{dir}"))).unwrap();
        let index = files("keys").next().unwrap().unwrap().path();
        assert!(std::fs::read_dir(index).unwrap().count() > 0, "key files");
    }
    let cluster = Cluster::start_on(dirs, 3, with_small_journal).await;
    let key = table_key(&cluster);
    let state = cluster.broker(1).metadata_state();
    assert_eq!(state.level(), Level::TABLES);
    assert!(state.compacts(state.topic(&key.topic_id).unwrap()));
    // The record at offset 3 is the tombstone of `b`. Offset 44 is not compacted yet.
    let expected = [(2, "a2"), (3, ""), (43, "c1"), (44, "d1")];
    let expected = expected.map(|(offset, value)| (Offset(offset), value.to_owned()));
    assert_eq!(read_all(&cluster, key).await, expected);
    for broker in cluster.brokers() {
        let group = broker.status().partitions[0].raft_group;
        let replica = broker.replicas().into_iter().find(|one| one.id() == group);
        let status = replica.unwrap().log().compaction_status();
        assert_eq!(
            (status.end, status.first_tombstone),
            (Offset(44), Some(Offset(3)))
        );
    }
    let everything = Latest::new(key, KeySelection::Prefix(Vec::new().into()));
    eventually("the key index to list the live keys", || async {
        let page = cluster.leader(key).await.1.latest(everything.clone()).await;
        page.is_ok_and(|page| {
            let values = page.records.iter().filter_map(|one| one.value.as_deref());
            values.eq([b"a2", b"c1", b"d1"].map(|value| &value[..]))
        })
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_6_open_whole_and_need_the_opt_in_after_an_upgrade() {
    let cluster = Cluster::start_on(unpacked(FORMAT_6), 3, with_small_journal).await;
    let broker = cluster.broker(1);
    let level = broker.metadata_state().level();
    assert_eq!(level, Level::ACL_RANGES, "nodes can still go back");
    let access = broker.access();
    let hosts: Vec<_> = access.acls().map(|acl| acl.host.to_string()).collect();
    assert_eq!(hosts, ["10.0.0.0/8"; 3]);
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    eventually("the upgrade", || async {
        broker.upgrade_cluster(upgrade.clone()).await.is_ok()
    })
    .await;
    let (state, key) = (broker.metadata_state(), table_key(&cluster));
    assert!(!state.compacts(state.topic(&key.topic_id).unwrap()));
    let values = read_all(&cluster, key)
        .await
        .into_iter()
        .map(|(_, value)| value);
    assert_eq!(values.collect::<Vec<_>>(), ["a1", "b1", "a2", ""]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_5_open_whole() {
    let cluster = Cluster::start_on(unpacked(FORMAT_5), 3, with_small_journal).await;
    let broker = cluster.broker(1);
    assert_eq!(
        broker.metadata_state().level(),
        Level::PASSWORD_CHANGES,
        "nodes can still go back"
    );
    assert_eq!(digest(&cluster, "orders").await, (3, 0xe71f_a219_0541_574b));
    assert!(broker.log_in_plain("app", Secret::new("app")).await.is_ok());
    let access = broker.access();
    let hosts: Vec<_> = access.acls().map(|acl| acl.host.to_string()).collect();
    assert_eq!(hosts, ["10.0.0.1"; 3]);
    cluster.stop().await;
}

pub(crate) fn with_small_journal(config: &mut NodeConfig) {
    as_they_were(config);
    config.journal.journal_bytes = 64 << 20;
    config.journal.journal_segment_bytes = 16 << 20;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_4_open_whole() {
    let cluster = Cluster::start_on(unpacked(FORMAT_4), 3, with_small_journal).await;
    let broker = cluster.broker(1);
    let level = broker.metadata_state().level();
    assert_eq!(level, Level::ACCESS, "nodes can still go back");
    assert_eq!(digest(&cluster, "orders").await, (3, 0xe71f_a219_0541_574b));
    let login = broker.log_in_plain("app", Secret::new("app")).await;
    assert!(login.is_ok());
    let access = broker.access();
    assert_eq!((access.acls().count(), access.quotas().count()), (3, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_3_open_whole() {
    let cluster = Cluster::start_on(unpacked(FORMAT_3), 3, as_they_were).await;
    let state = cluster.broker(1).metadata_state();
    assert_eq!(
        state.level(),
        Level::KAFKA_TOPIC_SETTINGS,
        "nodes can still go back"
    );
    let found = digest(&cluster, "orders").await;
    assert_eq!(found, (600, 0x8df8_ef24_b86e_1165));
    let expected = [0, 0, 600].map(Offset);
    assert_eq!(committed(&cluster, "readers").await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_1_open_whole() {
    let cluster = Cluster::start_on(unpacked(FORMAT_1), 3, as_they_were).await;
    let state = cluster.broker(1).metadata_state();
    assert_eq!(state.level(), Level::FIRST, "nodes can still go back");
    for (topic, records, hash) in [
        ("orders", 4500, 0x0b41_2056_92c3_10d7),
        ("table", 4000, 0x6a8e_631c_35d4_c11a),
        ("short", 3000, 0xf583_b16f_c900_fb25),
    ] {
        assert_eq!(digest(&cluster, topic).await, (records, hash), "{topic}");
    }
    let expected = [0, 161, 129, 0, 216, 194].map(Offset);
    assert_eq!(committed(&cluster, "native-readers").await, expected);
    cluster.stop().await;
}

/// Waits until every node has applied an upgrade.
async fn await_newest_level(cluster: &Cluster) {
    for broker in cluster.brokers() {
        eventually("the newest level", async || {
            broker.feature_level() == floe_model::Level::NEWEST
        })
        .await;
    }
}
