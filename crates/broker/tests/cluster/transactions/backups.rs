//! Backups are consistent cuts, and say what they lack.

use floe_broker::api::{Claimant, OffsetSought};
use floe_broker::{BackupId, NodeConfig, Restore, list_backups};
use floe_client::{Admin, BackupState, BackupSummary, Client};
use floe_model::{NodeId, Offset, TransactionOutcome};
use floe_rpc::{PartitionKey, Severity};

use super::producer::{Producer, Version, committed_values};
use crate::findings::found;
use crate::harness::{Cluster, PATIENCE, batch_of, eventually, key_of};
use crate::members::{commit, group, stored};
use crate::retention::{create, now_ms};
use crate::tiered::backups::{backed_up, bucket_of, files_in, restored};
use crate::tiered::{offset, tiered};

/// After its first object, such a topic uploads only what a backup asks for.
const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];

/// The default interval leaves a test with only the backups that it requests.
const ON_REQUEST: fn(&mut NodeConfig) = tiered;

/// A restored cluster postpones an incomplete first backup for twelve intervals, which must outlast a test's wait.
fn with_long_postponement(config: &mut NodeConfig) {
    tiered(config);
    config.remote.backup_interval = PATIENCE / 10;
}

async fn admin(cluster: &Cluster) -> Admin {
    Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap()
        .admin()
}

pub(super) async fn back_up(cluster: &Cluster) -> (BackupId, BackupSummary) {
    let summary = Box::pin(admin(cluster).await.write_backup()).await.unwrap();

    let stored = list_backups(&bucket_of(cluster)).await.unwrap();
    let id = stored
        .into_iter()
        .find(|id| id.at_ms() == summary.at_ms)
        .unwrap();
    (id, summary)
}

async fn append(cluster: &Cluster, key: PartitionKey, count: usize) {
    cluster
        .produce(key, &batch_of(now_ms(), &vec!["value"; count], None))
        .await;
}

fn losses(summary: &BackupSummary) -> Vec<(&str, Option<u64>)> {
    summary
        .lacking
        .iter()
        .map(|topic| (topic.name.as_str(), topic.lost_offsets))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_stores_the_output_of_its_offsets_and_so_does_the_first_one_after_a_restore() {
    let cluster = Cluster::start_with(3, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let input = create(&broker, "in", &TIERED).await;
    let output = key_of(&create(&broker, "out", &TIERED).await, 0);
    let indexed = key_of(
        &create(&broker, "indexed", &[("key.index.enable", "true")]).await,
        0,
    );
    let plain = key_of(&create(&broker, "plain", &[]).await, 0);
    append(&cluster, key_of(&input, 0), 20).await;
    append(&cluster, output, 1).await;
    back_up(&cluster).await;

    for key in [output, indexed, plain] {
        append(&cluster, key, 18).await;
    }
    commit(&cluster, &input, Claimant::Standalone, 19)
        .await
        .unwrap();
    let (backup, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Current);
    assert_eq!(losses(&summary), [("plain", Some(18))]);

    let listed = admin(&cluster).await.backups(5).await.unwrap();
    assert_eq!((listed.len(), &listed[0]), (2, &summary));

    let drill = restored(&cluster, backup, 1, with_long_postponement).await;
    let bucket = bucket_of(&cluster);
    let first_of_drill = async || {
        let all = list_backups(&bucket).await.unwrap();
        all.into_iter().find(|id| id.cluster != backup.cluster)
    };
    eventually("the drill's backup", async || {
        first_of_drill().await.is_some()
    })
    .await;
    let first = first_of_drill().await.unwrap();
    drill.stop().await;

    let mut restore = Restore::load(&bucket, first).await.unwrap();
    let losses = restore.salvage(false).await.unwrap();
    assert!(losses.is_empty(), "{losses:?}");

    let descent = restore.descent().unwrap();
    assert_eq!(
        (descent.ancestor, descent.at_ms),
        (backup.cluster, Some(first.at_ms()))
    );

    let copy = restored(&cluster, first, 1, ON_REQUEST).await;
    assert_eq!(stored(&copy).await[0].1.offset, Offset(19));
    assert_eq!(offset(&copy, output, OffsetSought::End).await, Some(19));
    assert_eq!(committed_values(&copy, indexed).await.len(), 18);
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_an_open_transaction_a_backup_keeps_the_previous_offsets_and_trims() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let topic = create(&broker, "in", &TIERED).await;
    let input = key_of(&topic, 0);
    let output = key_of(&create(&broker, "out", &TIERED).await, 0);
    append(&cluster, input, 20).await;
    append(&cluster, output, 2).await;
    commit(&cluster, &topic, Claimant::Standalone, 2)
        .await
        .unwrap();
    back_up(&cluster).await;

    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker.write(&cluster, output, "open").await.unwrap();
    let blocked_at_ms = now_ms();
    append(&cluster, output, 18).await;
    commit(&cluster, &topic, Claimant::Standalone, 20)
        .await
        .unwrap();
    broker.delete_records(input, None).await.unwrap();

    let (lagging, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Lagging);
    assert!(summary.offsets_at_ms.unwrap() <= blocked_at_ms);
    assert_eq!(losses(&summary), [("out", Some(19))]);
    found(
        &broker,
        "backup_incomplete",
        Severity::Warning,
        &["out", "committed offsets"],
    )
    .await;

    blocker
        .end(&cluster, TransactionOutcome::Abort)
        .await
        .unwrap();
    let (current, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Current);

    for (backup, start, committed) in [(lagging, 0, 2), (current, 20, 20)] {
        let copy = restored(&cluster, backup, 1, ON_REQUEST).await;
        assert_eq!(offset(&copy, input, OffsetSought::Start).await, Some(start));
        assert_eq!(stored(&copy).await[0].1.offset, Offset(committed));
        assert!(offset(&copy, output, OffsetSought::End).await >= Some(committed));
        copy.stop().await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_advance_although_a_transaction_is_open_during_every_backup() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let topic = create(&cluster.broker(1), "out", &TIERED).await;
    let output = key_of(&topic, 0);
    back_up(&cluster).await;

    let mut producer = Producer::start(&cluster, "slow", Version::Two).await;
    producer.write(&cluster, output, "first").await.unwrap();
    let (_, first) = back_up(&cluster).await;

    producer
        .end(&cluster, TransactionOutcome::Commit)
        .await
        .unwrap();
    producer.write(&cluster, output, "second").await.unwrap();
    let (_, second) = back_up(&cluster).await;

    assert_eq!([first.state, second.state], [BackupState::Lagging; 2]);
    assert!((first.at_ms..second.at_ms).contains(&second.offsets_at_ms.unwrap()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_trims_all_the_time_does_not_hold_the_backups_back() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "repartition", &TIERED).await, 0);
    let work = async {
        loop {
            append(&cluster, key, 1).await;
            broker.delete_records(key, None).await.unwrap();
        }
    };

    let check = async {
        for _ in 0..3 {
            assert_eq!(back_up(&cluster).await.1.state, BackupState::Current);
        }
    };
    tokio::select! { () = Box::pin(check) => {}, () = Box::pin(work) => {} }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_backup_that_lacks_output_needs_consent_and_names_the_groups() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let topic = create(&cluster.broker(1), "out", &TIERED).await;
    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker
        .write(&cluster, key_of(&topic, 0), "open")
        .await
        .unwrap();
    commit(&cluster, &topic, Claimant::Standalone, 0)
        .await
        .unwrap();

    let (backup, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Incomplete);

    let bucket = bucket_of(&cluster);
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    let reasons = restore.salvage(false).await.unwrap();
    assert!(
        matches!(&reasons[..], [one] if one.to_string().contains("out")),
        "{reasons:?}"
    );
    assert_eq!(restore.groups_at_risk().await.unwrap(), [group()].into());

    // The empty partition continues at its former end, where the group must not find its offset out of range.
    let copy = restored(&cluster, backup, 1, ON_REQUEST).await;
    assert_eq!(stored(&copy).await[0].1.offset, Offset(1));
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_that_a_verification_finds_is_reported_until_it_is_repaired() {
    let mut cluster = Cluster::start_with(1, ON_REQUEST).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &TIERED).await, 0);
    append(&cluster, key, 3).await;
    let (backup, _) = back_up(&cluster).await;

    let bucket = bucket_of(&cluster);
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    assert!(restore.verify(|_, _| {}).await.unwrap().is_empty());

    let files = files_in(&cluster.data_dir(NodeId(1)).with_file_name("bucket"));
    let object = files
        .iter()
        .find(|file| file.to_str().unwrap().contains(&format!("/{:020}-", 0)))
        .unwrap();
    let flip_bit = || {
        let mut bytes = std::fs::read(object).unwrap();
        bytes[70] ^= 1;
        std::fs::write(object, bytes).unwrap();
    };
    flip_bit();

    assert_eq!(restore.verify(|_, _| {}).await.unwrap().len(), 1);
    let partition = restore.partitions().remove(0);
    assert_eq!(
        (partition.unreadable_offsets, partition.lost_offsets),
        (3, None)
    );

    let admin = admin(&cluster).await;
    admin.delete_topic("orders").await.unwrap();
    let request = admin.restore_topic("orders");
    let refused = Box::pin(request.clone().send()).await.unwrap_err();
    assert!(refused.to_string().contains("must seek past"), "{refused}");

    let listed = Box::pin(request.clone().validate_only().skip_verification().send());
    assert!(listed.await.unwrap().losses.is_empty());

    let accepted = Box::pin(request.accept_loss().send()).await.unwrap();
    assert_eq!(accepted.partitions[0].lost_offsets, None);
    // The first two backups are the requested and the final one.
    eventually("a backup that records the damage", async || {
        list_backups(&bucket).await.unwrap().len() == 3
    })
    .await;

    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let (backup, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Incomplete);
    assert_eq!(losses(&summary), [("orders", None)]);

    // This restore does not verify, so it relies on what the backup knows.
    let copy = restored(&cluster, backup, 1, ON_REQUEST).await;
    assert_eq!(back_up(&copy).await.1.state, BackupState::Incomplete);
    self::admin(&copy)
        .await
        .delete_topic("orders")
        .await
        .unwrap();
    back_up(&copy).await;
    eventually("the deleted topic to be forgotten", async || {
        copy.broker(1).metadata_state().all_unreadable().count() == 0
    })
    .await;
    copy.stop().await;

    flip_bit();
    eventually("a complete backup", async || {
        back_up(&cluster).await.1.state == BackupState::Current
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_backup_reports_expired_input_and_a_topic_that_was_restored_meanwhile() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let expiring = create(&broker, "in", &[TIERED[0], ("retention.ms", "1")]).await;
    let input = key_of(&expiring, 0);
    let output = key_of(&create(&broker, "out", &TIERED).await, 0);
    create(&broker, "deleted", &TIERED).await;
    commit(&cluster, &expiring, Claimant::Standalone, 0)
        .await
        .unwrap();
    back_up(&cluster).await;

    let admin = admin(&cluster).await;
    admin.delete_topic("deleted").await.unwrap();
    Box::pin(admin.restore_topic("deleted").send())
        .await
        .unwrap();
    append(&cluster, input, 5).await;
    eventually("retention", async || {
        offset(&cluster, input, OffsetSought::Start).await == Some(5)
    })
    .await;

    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker.write(&cluster, output, "open").await.unwrap();
    let (backup, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Incomplete);

    let bucket = bucket_of(&cluster);
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    let reasons = restore.salvage(false).await.unwrap();
    assert!(
        matches!(&reasons[..], [topic, input] if topic.to_string().contains("the topic deleted") && input.to_string().contains(group().as_str())),
        "{reasons:?}"
    );

    // The group stays behind the start, but has lost no input since these newer offsets.
    blocker
        .end(&cluster, TransactionOutcome::Abort)
        .await
        .unwrap();
    back_up(&cluster).await;
    blocker.write(&cluster, output, "open").await.unwrap();
    let (backup, summary) = back_up(&cluster).await;
    assert_eq!(summary.state, BackupState::Lagging);

    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    assert!(restore.salvage(false).await.unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_of_restores_skips_no_offsets() {
    let original = Cluster::start_with(1, ON_REQUEST).await;
    let key = key_of(&create(&original.broker(1), "orders", &TIERED).await, 0);
    append(&original, key, 1).await;
    let (mut backup, _) = back_up(&original).await;

    for restores in 1..=6 {
        let copy = restored(&original, backup, 1, ON_REQUEST).await;
        append(&copy, key, 1).await;
        assert_eq!(
            offset(&copy, key, OffsetSought::End).await,
            Some(restores + 1)
        );

        (backup, _) = back_up(&copy).await;
        copy.stop().await;
    }
    original.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_backup_reports_a_deleted_input_topic_and_a_group_without_offsets() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let deleted = create(&broker, "deleted", &TIERED).await;
    let expiring = create(&broker, "in", &[TIERED[0], ("retention.ms", "1")]).await;
    let output = key_of(&create(&broker, "out", &TIERED).await, 0);
    append(&cluster, key_of(&deleted, 0), 1).await;
    commit(&cluster, &deleted, Claimant::Standalone, 0)
        .await
        .unwrap();
    back_up(&cluster).await;

    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker.write(&cluster, output, "open").await.unwrap();
    admin(&cluster).await.delete_topic("deleted").await.unwrap();

    let client = Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();
    let _newcomer = Box::pin(client.consumer("newcomer").topics(["in"]).build())
        .await
        .unwrap();
    append(&cluster, key_of(&expiring, 0), 5).await;
    eventually("retention and the new group", async || {
        offset(&cluster, key_of(&expiring, 0), OffsetSought::Start).await == Some(5)
            && broker
                .metadata_state()
                .groups()
                .any(|(name, _)| name.as_str() == "newcomer")
    })
    .await;

    let bucket = bucket_of(&cluster);
    let (backup, _) = back_up(&cluster).await;
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    let reasons = restore.salvage(false).await.unwrap();
    assert!(
        reasons[0].to_string().starts_with("a topic was deleted"),
        "{reasons:?}"
    );
    for name in [group().as_str(), "newcomer"] {
        assert!(
            reasons[1].to_string().contains(&format!("{name:?}")),
            "{reasons:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_backup_reports_a_group_that_began_a_further_topic_which_has_expired() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let output = create(&broker, "out", &TIERED).await;
    let further = create(&broker, "in", &[TIERED[0], ("retention.ms", "1")]).await;
    commit(&cluster, &output, Claimant::Standalone, 0)
        .await
        .unwrap();
    back_up(&cluster).await;

    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker
        .write(&cluster, key_of(&output, 0), "open")
        .await
        .unwrap();
    append(&cluster, key_of(&further, 0), 5).await;
    commit(&cluster, &further, Claimant::Standalone, 5)
        .await
        .unwrap();
    eventually("retention", async || {
        offset(&cluster, key_of(&further, 0), OffsetSought::Start).await == Some(5)
    })
    .await;

    let bucket = bucket_of(&cluster);
    let (backup, _) = back_up(&cluster).await;
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    let reasons = restore.salvage(false).await.unwrap();
    assert!(
        matches!(&reasons[..], [one] if one.to_string().contains(group().as_str())),
        "{reasons:?}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_an_unused_or_uncovered_topic_does_not_make_a_lagging_backup_incomplete() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let broker = cluster.broker(1);
    let output = key_of(&create(&broker, "out", &TIERED).await, 0);
    create(&broker, "unused", &TIERED).await;
    back_up(&cluster).await;

    let mut blocker = Producer::start(&cluster, "blocker", Version::Two).await;
    blocker.write(&cluster, output, "open").await.unwrap();
    append(&cluster, key_of(&create(&broker, "plain", &[]).await, 0), 1).await;
    for name in ["unused", "plain"] {
        admin(&cluster).await.delete_topic(name).await.unwrap();
    }

    assert_eq!(back_up(&cluster).await.1.state, BackupState::Lagging);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_backup_waits_for_a_transaction_that_outlasts_an_election() {
    let cluster = Cluster::start_with(1, |config| {
        tiered(config);
        config.remote.transaction_wait = PATIENCE;
    })
    .await;
    let output = key_of(&create(&cluster.broker(1), "out", &TIERED).await, 0);
    let mut producer = Producer::start(&cluster, "slow", Version::Two).await;
    producer.write(&cluster, output, "slow").await.unwrap();

    let slow_commit = async {
        tokio::time::sleep(std::time::Duration::from_secs(7)).await;
        let outcome = TransactionOutcome::Commit;
        producer.end(&cluster, outcome).await.unwrap();
    };
    let ((_, summary), ()) = tokio::join!(Box::pin(back_up(&cluster)), Box::pin(slow_commit));

    assert_eq!(summary.state, BackupState::Current);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_aborts_the_open_transaction_and_saves_the_records_behind_it() {
    let cluster = Cluster::start_with(3, ON_REQUEST).await;
    let key = key_of(&create(&cluster.broker(1), "out", &TIERED).await, 0);
    let mut open = Producer::start(&cluster, "open", Version::Two).await;
    open.write(&cluster, key, "never").await.unwrap();
    let mut done = Producer::start(&cluster, "done", Version::Two).await;
    done.write(&cluster, key, "committed").await.unwrap();
    let commit = TransactionOutcome::Commit;
    done.end(&cluster, commit).await.unwrap();
    append(&cluster, key, 1).await;

    // The deletion does not wait behind a backup that waits for the same transaction.
    let admin = admin(&cluster).await;
    let (_, deleted) = tokio::join!(Box::pin(back_up(&cluster)), admin.delete_topic("out"));
    deleted.unwrap();
    assert!(open.end(&cluster, commit).await.is_err());

    let details = Box::pin(admin.restore_topic("out").send_detailed())
        .await
        .unwrap();
    let topic_id = details.restore.topic_id;
    let values = committed_values(&cluster, PartitionKey { topic_id, ..key }).await;
    assert_eq!(values, ["committed", "value"]);
    assert_eq!(details.lost_at_deletion[&key.partition], 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_keeps_the_outcomes_of_transactions_and_accepts_a_running_producer() {
    let cluster = Cluster::start_with(1, ON_REQUEST).await;
    let admin = admin(&cluster).await;
    let mut producer = Producer::start(&cluster, "job", Version::One).await;

    for (name, setting) in [
        ("tiered", TIERED[0]),
        ("indexed", ("key.index.enable", "true")),
    ] {
        let key = key_of(&create(&cluster.broker(1), name, &[setting]).await, 0);
        for (value, outcome) in [
            ("first", TransactionOutcome::Commit),
            ("aborted", TransactionOutcome::Abort),
            ("second", TransactionOutcome::Commit),
        ] {
            producer.write(&cluster, key, value).await.unwrap();
            producer.end(&cluster, outcome).await.unwrap();
        }
        assert_eq!(committed_values(&cluster, key).await, ["first", "second"]);
        back_up(&cluster).await;

        let request = admin.restore_topic(name).new_name(format!("{name}-copy"));
        let topic_id = Box::pin(request.send()).await.unwrap().topic_id;
        let copy = PartitionKey { topic_id, ..key };

        // This batch has the producer, the epoch and the sequence number of the first copied one.
        producer.write(&cluster, copy, "third").await.unwrap();
        producer
            .end(&cluster, TransactionOutcome::Commit)
            .await
            .unwrap();
        assert_eq!(
            committed_values(&cluster, copy).await,
            ["first", "second", "third"]
        );
    }
    cluster.stop().await;
}
