//! A partition's part in transactions: verification, markers, the last stable offset and committed reads.

mod aborts;
mod moves;
mod storage;
mod tables;
mod writer;

use floe_broker::api::{Error, Isolation, ListOffset, OffsetSought};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{LeaderEpoch, Offset, TransactionError, TransactionMarker, TransactionNumber};
use futures::future::join_all;

use self::writer::{Writer, committed, fetch_from, keyed, read, settled};
use super::failures::unreplicated;
use crate::harness::{Cluster, create_topic, end_of, key_of, produce};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_readers_stop_at_an_open_transaction_and_skip_an_aborted_one() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    cluster.produce(key, &keyed(&["before"]).build()).await;
    writer.write(&cluster, &["aborted"]).await;
    cluster.produce(key, &keyed(&["behind"]).build()).await;
    assert_eq!(committed(&cluster, key).await, ["before"]);

    let held = fetch_from(&broker, key, 2, Isolation::ReadCommitted, 0).await;
    let ends = (held.last_stable_offset, held.high_watermark);
    assert_eq!(
        (ends, held.outcome),
        ((Offset(1), Offset(3)), Ok(Vec::new()))
    );
    for (isolation, end) in [
        (Isolation::ReadCommitted, 1),
        (Isolation::ReadUncommitted, 3),
    ] {
        let found = broker
            .list_offset(ListOffset {
                isolation,
                ..end_of(key)
            })
            .await;
        assert_eq!(found.unwrap().unwrap().offset, Offset(end));
    }
    let described = broker.producers(key).await.unwrap();
    assert_eq!(described[0].transaction_first_offset, Some(Offset(1)));

    let waiting = fetch_from(&broker, key, 1, Isolation::ReadCommitted, 20_000);
    let (woken, ()) = tokio::join!(waiting, writer.end(&cluster, Abort));
    let listed = woken.aborted.iter();
    let listed: Vec<_> = listed
        .map(|one| (one.first_offset, one.marker_offset))
        .collect();
    assert_eq!(listed, [(Offset(1), Offset(3))]);

    writer.write(&cluster, &["committed"]).await;
    writer.end(&cluster, Commit).await;
    settled(&cluster, key).await;
    assert_eq!(
        committed(&cluster, key).await,
        ["before", "behind", "committed"]
    );
    assert_eq!(
        read(&cluster, key, Isolation::ReadUncommitted).await.len(),
        4
    );
    let all = fetch_from(&broker, key, 0, Isolation::ReadUncommitted, 0).await;
    assert!(all.aborted.is_empty());
    let described = broker.producers(key).await.unwrap();
    assert!(described[0].transaction_first_offset.is_none());
    assert!(described[0].coordinator_epoch.is_some());
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_committed_search_by_time_does_not_find_an_open_record() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    writer.write(&cluster, &["open"]).await;
    for sought in [OffsetSought::Timestamp(0), OffsetSought::LargestTimestamp] {
        for (isolation, is_found) in [
            (Isolation::ReadCommitted, false),
            (Isolation::ReadUncommitted, true),
        ] {
            let found = broker
                .list_offset(ListOffset {
                    sought,
                    isolation,
                    ..end_of(key)
                })
                .await;
            assert_eq!(
                found.unwrap().is_some(),
                is_found,
                "{sought:?} {isolation:?}"
            );
        }
    }
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_outside_a_transaction_is_refused_and_opens_nothing() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    let not_added = writer.send(&broker, 0, &["x"], false).await;
    assert_eq!(not_added, Err(TransactionError::NotInTransaction.into()));
    let without_id = produce(&broker, key, writer.batch(0, &["x"])).await;
    assert_eq!(without_id, Err(TransactionError::InvalidState.into()));

    let zombie = writer.clone();
    writer.write(&cluster, &["x"]).await;
    writer.end(&cluster, Abort).await;
    settled(&cluster, key).await;
    let delayed = zombie.send(&broker, 1, &["delayed"], true).await;
    assert_eq!(delayed, Err(Error::ProducerFenced));
    let left = broker.transactions_in(key).unwrap();
    assert_eq!((left.open.len(), left.high_watermark), (0, Offset(2)));
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_wait_for_one_verification_keep_their_order() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    // Each transaction begins at once, so its first write can meet the previous one still open.
    for first in (0..60).step_by(6) {
        let sends = (0..5).map(|sequence| writer.send(&broker, sequence, &["x"], true));
        let offsets = join_all(sends).await;
        let expected: Vec<Result<Offset, Error>> = (first..first + 5).map(Offset).map(Ok).collect();
        assert_eq!(offsets, expected);
        writer.end(&cluster, Commit).await;
    }
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leaders_know_the_open_the_aborted_and_the_ended_transactions() {
    let mut cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    let first = writer.identity();
    writer.write(&cluster, &["aborted"]).await;
    writer.end(&cluster, Abort).await;
    writer.write(&cluster, &["one"]).await;

    let (old, _) = cluster.leader(key).await;
    cluster.kill_node(old).await;
    let (_, leader) = cluster.leader(key).await;
    let repeated = TransactionMarker {
        producer_id: first.producer_id,
        producer_epoch: writer.identity().producer_epoch,
        number: TransactionNumber(1),
        outcome: Abort,
        coordinator_epoch: LeaderEpoch(1),
    };
    leader.write_marker(key, repeated).await.unwrap();
    let known = leader.transactions_in(key).unwrap();
    assert_eq!(
        (known.last_stable_offset, known.high_watermark),
        (Offset(2), Offset(3))
    );
    assert_eq!((known.open.len(), known.aborted_count), (1, 1));

    writer.write(&cluster, &["two"]).await;
    writer.end(&cluster, Commit).await;
    settled(&cluster, key).await;
    assert_eq!(committed(&cluster, key).await, ["one", "two"]);
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_requests_are_refused_in_time_while_their_coordinator_has_no_majority() {
    let mut cluster = Cluster::start(3).await;
    let (key, host) = unreplicated(&cluster).await;
    let mut writer = Writer::init(&cluster, "a", key).await;
    let mut others = cluster.ids();
    others.retain(|node| *node != host);
    for &node in &others {
        cluster.kill_node(node).await;
    }

    // A verification fails after a second. If each request waited for its own, the later ones would time out.
    let broker = cluster.broker(host.0);
    let sends = (0..16).map(|sequence| writer.send(&broker, sequence, &["parked"], true));
    let plain = produce(&broker, key, keyed(&["plain"]).build());
    let (parked, plain) = tokio::join!(join_all(sends), plain);
    assert_eq!(plain, Ok(Offset(0)));
    let unavailable = Error::Transaction(TransactionError::CoordinatorUnavailable);
    assert_eq!(parked, vec![Err(unavailable); 16]);
    assert!(broker.transactions_in(key).unwrap().open.is_empty());

    for node in others {
        cluster.start_node(node).await;
    }
    cluster.ready().await;
    writer.write(&cluster, &["retried"]).await;
    writer.end(&cluster, Commit).await;
    settled(&cluster, key).await;
    assert_eq!(committed(&cluster, key).await, ["plain", "retried"]);
    cluster.stop().await;
}
