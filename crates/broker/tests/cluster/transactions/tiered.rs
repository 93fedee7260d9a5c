//! Readers of committed records across the boundary between the bucket and the disks.

use floe_broker::api::{Fetch, Isolation, OffsetSought};
use floe_model::{Offset, TransactionOutcome};

use super::producer::{Producer, Version};
use crate::harness::{Cluster, eventually, fetch_request, key_of};
use crate::retention::create;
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
