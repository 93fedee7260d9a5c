//! Readers of committed records across the boundary between the bucket and the disks.

use floe_broker::api::{ConfigEdit, Fetch, Intent, Isolation, OffsetSought};
use floe_model::{Offset, TransactionOutcome};

use super::producer::{Producer, Version, committed_values};
use crate::harness::{Cluster, PATIENCE, eventually, fetch_request, key_of, topic_name};
use crate::retention::create;
use crate::tiered::backups::{backed_up, backup_with, restored};
use crate::tiered::{ONLY_REMOTE, offset, tiered};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_records_stay_hidden_from_every_offset_and_an_open_transaction_stays_local() {
    let cluster = Cluster::start_with(1, tiered).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    let mut good = Producer::start(&cluster, "good", Version::Two).await;
    let mut bad = Producer::start(&cluster, "bad", Version::Two).await;
    let value = "x".repeat(1_000);
    // Each transaction spans several objects.
    for _ in 0..4 {
        for _ in 0..8 {
            good.write(&cluster, key, &value).await.unwrap();
            bad.write(&cluster, key, &value).await.unwrap();
        }
        good.end(&cluster, TransactionOutcome::Commit)
            .await
            .unwrap();
        bad.end(&cluster, TransactionOutcome::Abort).await.unwrap();
    }
    bad.write(&cluster, key, &value).await.unwrap();
    let open_at = offset(&cluster, key, OffsetSought::End).await.unwrap() - 1;
    eventually("the decided records to be uploaded", async || {
        let pending = offset(&cluster, key, OffsetSought::FirstPending).await;
        assert!(pending <= Some(open_at));
        pending == Some(open_at) && offset(&cluster, key, OffsetSought::LocalStart).await > Some(50)
    })
    .await;
    for from in 0..open_at {
        let read = async |isolation| {
            let request = Fetch {
                isolation,
                ..Fetch::from(fetch_request(key, Offset(from), 20_000))
            };
            broker.fetch(request).await.unwrap().remove(0)
        };
        let listed = read(Isolation::ReadCommitted).await;
        let first = listed.outcome.unwrap()[0].header();
        let is_aborted = first.producer_id == bad.sender.identity.producer_id;
        let is_listed = listed
            .aborted
            .iter()
            .any(|it| it.producer_id == first.producer_id && it.first_offset.0 <= from);
        assert_eq!((first.base_offset.0, is_listed), (from, is_aborted));
        let hidden = read(Isolation::HideAborted).await.outcome.unwrap()[0].header();
        assert_eq!(
            hidden.is_control(),
            is_aborted || first.is_control(),
            "{from}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_decides_the_transactions_that_span_the_end_of_a_compacted_copy() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "state", &[]).await, 0);
    let mut producers = Vec::new();
    for name in ["committed", "aborted", "open"] {
        let mut producer = Producer::start(&cluster, name, Version::Two).await;
        producer.write(&cluster, key, name).await.unwrap();
        producers.push(producer);
    }
    producers[0]
        .end(&cluster, TransactionOutcome::Commit)
        .await
        .unwrap();
    producers[1]
        .end(&cluster, TransactionOutcome::Abort)
        .await
        .unwrap();
    // The test's records have no keys, so the topic becomes compacted only now.
    let edits = [(
        "cleanup.policy".to_owned(),
        ConfigEdit::Set("compact".to_owned()),
    )];
    let intent = Intent::CarryOut { limit: PATIENCE };
    broker
        .edit_topic_config(&topic_name("state"), false, edits.into(), intent)
        .await
        .unwrap();
    let copy = restored(
        &cluster,
        backup_with(&cluster, &[("state", 2)]).await,
        1,
        tiered,
    )
    .await;
    assert_eq!(committed_values(&copy, key).await, ["committed"]);
    copy.stop().await;
    cluster.stop().await;
}
