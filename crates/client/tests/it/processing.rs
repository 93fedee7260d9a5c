//! Concurrent processing, the offset store and the revocation hook: what is committed, and when a partition moves.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{Client, Consumer, ConsumerBuilder, Error, ErrorKind, Message, Record};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::consumer::next;
use crate::fake::{Cluster, at, eventually, holds_for};
use crate::logs::Warnings;

/// Several heartbeats and commits happen in this time.
const WINDOW: Duration = Duration::from_millis(200);

/// One partition, and a handler that waits until the test lets its offset finish.
struct Scene {
    cluster: Cluster,
    client: Client,
    started: Mutex<Vec<i64>>,
    finished: watch::Sender<Vec<i64>>,
}

impl Scene {
    /// Each character is the key of a record. A space is a record without a key.
    async fn with_keys(keys: &str) -> Self {
        let cluster = Cluster::start(1).await;
        cluster.topic("orders", 1);
        cluster.shared.state.lock().groups.favours_newest = true;

        let client = cluster.client().await;
        let producer = client.producer("orders").build().await.unwrap();
        for key in keys.chars() {
            let mut record = Record::new("");
            record.key = (key != ' ').then(|| key.to_string().into());
            producer.send(record).await.unwrap();
        }

        Self {
            cluster,
            client,
            started: Mutex::default(),
            finished: watch::Sender::default(),
        }
    }

    fn builder(&self) -> ConsumerBuilder {
        self.client
            .consumer("billing")
            .topics(["orders"])
            .auto_commit(Duration::from_millis(10))
            .rebalance_timeout(Duration::from_secs(600))
    }

    /// The newest member is assigned the partition.
    async fn member(&self) -> Consumer {
        self.builder().build().await.unwrap()
    }

    async fn handle(&self, message: Message) -> Result<(), Error> {
        self.started.lock().push(message.offset.0);
        let mut finished = self.finished.subscribe();
        finished
            .wait_for(|it| it.contains(&message.offset.0))
            .await
            .unwrap();
        Ok(())
    }

    async fn process_during(&self, consumer: Consumer, concurrency: usize, test: impl Future) {
        let processing = consumer.process_until(concurrency, test, |message| self.handle(message));
        Box::pin(processing).await.unwrap();
    }

    fn finish(&self, offsets: &[i64]) {
        self.finished
            .send_modify(|finished| finished.extend(offsets));
    }

    fn committed(&self) -> i64 {
        let state = self.cluster.shared.state.lock();
        state
            .groups
            .offsets
            .values()
            .next()
            .map_or(0, |offset| offset.0)
    }

    async fn settles_at(&self, started: &[i64], committed: i64) {
        let what = format!("{started:?} have started, and {committed} is committed");
        let is_so = || *self.started.lock() == started && self.committed() == committed;
        eventually(&what, async || is_so()).await;
        holds_for(&what, WINDOW, is_so).await;
    }

    /// Adds a member, and waits until the first one has acted on the revocation.
    async fn rival(&self) -> Consumer {
        let rival = self.member().await;
        let is_known = || self.cluster.shared.state.lock().groups.has_seen_revocation;
        eventually("the owner to see the revocation", async || is_known()).await;
        rival
    }
}

#[tokio::test]
async fn handlers_are_bounded_keep_the_order_of_a_key_and_commit_no_gap() {
    let scene = Scene::with_keys("aa  b").await;
    let test = async {
        scene.settles_at(&[0, 2, 3], 0).await;
        scene.finish(&[2, 3, 4]);
        scene.settles_at(&[0, 2, 3, 4], 0).await;
        scene.finish(&[0]);
        scene.settles_at(&[0, 2, 3, 4, 1], 1).await;
        // The shutdown begins before this handler has seen that it may finish.
        scene.finish(&[1]);
    };
    scene.process_during(scene.member().await, 3, test).await;

    assert_eq!(scene.committed(), 5);
    assert!(scene.cluster.shared.state.lock().groups.members.is_empty());
}

#[tokio::test]
async fn a_rebalance_waits_for_handlers_closes_gaps_and_repeats_nothing() {
    let scene = Scene::with_keys("aabab").await;
    let (hooked, mut hooks) = mpsc::channel(2);
    let builder = scene.builder().before_revoke(move |revocation| {
        hooked.try_send(revocation.partitions().len()).unwrap();
        async {}
    });

    let test = async {
        scene.settles_at(&[0, 2], 0).await;
        let mut rival = scene.rival().await;
        holds_for("the owner drains", WINDOW, || {
            rival.assignment().is_empty() && hooks.is_empty()
        })
        .await;

        scene.finish(&[0, 1, 2, 3, 4]);
        assert_eq!(next(&mut rival).await.offset, at(3));
    };
    scene
        .process_during(builder.build().await.unwrap(), 8, test)
        .await;

    assert_eq!(*scene.started.lock(), [0, 2, 1]);
    assert_eq!(
        [hooks.try_recv().ok(), hooks.try_recv().ok()],
        [Some(1), None]
    );
}

#[tokio::test]
async fn a_withdrawn_revocation_skips_none_of_the_messages_that_the_drain_dropped() {
    let scene = Scene::with_keys("abb").await;
    let test = async {
        scene.settles_at(&[0, 1], 0).await;
        let rival = scene.rival().await;
        scene.finish(&[1, 2]);

        rival.close().await.unwrap();
        scene.cluster.shared.state.lock().groups.favours_newest = false;
        scene.settles_at(&[0, 1], 0).await;
        scene.finish(&[0]);
        scene.settles_at(&[0, 1, 2], 3).await;
    };
    scene.process_during(scene.member().await, 8, test).await;
}

#[tokio::test]
async fn a_hanging_handler_is_cancelled_when_its_partition_is_lost_or_overdue() {
    let scene = Scene::with_keys("aa").await;
    let builder = scene
        .builder()
        .rebalance_timeout(Duration::from_millis(200));
    let test = async {
        scene.settles_at(&[0], 0).await;
        scene.cluster.shared.state.lock().groups.expel_all();
        scene.settles_at(&[0, 0], 0).await;
        assert_eq!(scene.finished.receiver_count(), 1);

        assert_eq!(next(&mut scene.member().await).await.offset, at(0));
        assert_eq!(scene.finished.receiver_count(), 0);
    };
    scene
        .process_during(builder.build().await.unwrap(), 8, test)
        .await;
}

#[tokio::test]
async fn a_hanging_handler_does_not_prevent_the_shutdown() {
    let scene = Scene::with_keys("abc").await;
    scene.finish(&[0, 2]);
    let builder = scene
        .builder()
        .rebalance_timeout(Duration::from_millis(200));
    scene
        .process_during(
            builder.build().await.unwrap(),
            8,
            scene.settles_at(&[0, 1, 2], 1),
        )
        .await;

    assert_eq!(scene.committed(), 1);
    assert!(scene.cluster.shared.state.lock().groups.members.is_empty());
}

#[tokio::test]
async fn a_hanging_handler_is_reported_and_times_out() {
    let warnings = Warnings::collect();
    let scene = Scene::with_keys("abb").await;
    scene.finish(&[0, 2]);
    let builder = scene.builder().handler_timeout(WINDOW);
    let consumer = builder.build().await.unwrap();

    let processing = consumer.process(8, |message| scene.handle(message));
    let error = Box::pin(processing).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert_eq!(error.offset(), Some(at(1)));
    assert_eq!(*scene.started.lock(), [0, 1]);
    assert_eq!(scene.committed(), 1);

    let reports = warnings.containing("a handler is still running");
    assert_eq!(reports.len(), 1);
    assert!(
        reports[0].contains("topic=orders partition=0 offset=1"),
        "{reports:?}"
    );
}

#[tokio::test]
async fn a_failed_handler_stops_its_key_and_is_not_committed() {
    let scene = Scene::with_keys("abbc").await;
    let handler = async |message: Message| -> Result<(), Box<dyn std::error::Error>> {
        if message.offset == at(1) {
            scene.settles_at(&[0, 3], 0).await;
            scene.finish(&[0, 2, 3]);
            return Err("declined".into());
        }
        Ok(scene.handle(message).await?)
    };

    let error = scene.member().await.process(8, handler).await.unwrap_err();
    assert_eq!(error.to_string(), "declined");
    assert_eq!(*scene.started.lock(), [0, 3]);
    assert_eq!(scene.committed(), 1);
}

#[tokio::test]
async fn processing_that_could_never_commit_is_refused() {
    let scene = Scene::with_keys("").await;
    for (builder, concurrency) in [(scene.builder(), 0), (scene.builder().manual_commit(), 1)] {
        let consumer = builder.build().await.unwrap();
        let refused = consumer
            .process(concurrency, |message| scene.handle(message))
            .await;
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[tokio::test]
async fn every_kind_of_commit_stops_at_the_first_message_that_is_not_stored() {
    let scene = Scene::with_keys("abcd").await;
    let mut consumer = scene.member().await;
    let store = consumer.offset_store();
    let mut messages = Vec::new();
    for _ in 0..4 {
        messages.push(next(&mut consumer).await);
    }

    assert!(store.store(&messages[2]) && store.store(&messages[0]));
    consumer.commit().await.unwrap();
    scene.settles_at(&[], 1).await;
    store.store(&messages[1]);
    store.commit().await.unwrap();
    assert_eq!(scene.committed(), 3);

    // Only the delivery after the seek counts.
    consumer
        .seek(&messages[3].topic_partition(), at(3))
        .unwrap();
    let again = next(&mut consumer).await;
    assert!(!store.store(&messages[3]));

    consumer.close().await.unwrap();
    assert_eq!(scene.committed(), 3);
    assert!(!store.store(&again));
    assert_eq!(store.commit().await.unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn a_rebalance_waits_for_messages_to_be_stored() {
    let scene = Scene::with_keys("abc").await;
    let mut consumer = scene.member().await;
    let store = consumer.offset_store();
    let first = next(&mut consumer).await;
    store.store(&next(&mut consumer).await);

    let mut rival = scene.rival().await;
    assert!(tokio::time::timeout(WINDOW, consumer.next()).await.is_err());
    assert!(store.store(&first));
    assert_eq!(next(&mut rival).await.offset, at(2));
}

#[tokio::test]
async fn the_hook_can_commit_before_a_rebalance_and_before_a_close() {
    let scene = Scene::with_keys("abc").await;
    let builder = scene.builder().manual_commit();
    let builder =
        builder.before_revoke(|revocation| async move { revocation.commit().await.unwrap() });
    let mut first = builder.clone().build().await.unwrap();
    next(&mut first).await;

    let mut second = builder.build().await.unwrap();
    eventually("the revocation", async || first.assignment().is_empty()).await;
    tokio::select! {
        message = first.next() => panic!("the partition is revoked: {message:?}"),
        message = next(&mut second) => assert_eq!(message.offset, at(1)),
    }

    second.close().await.unwrap();
    assert_eq!(scene.committed(), 2);
}

#[tokio::test]
async fn a_hanging_hook_is_cancelled_and_does_not_block_the_group() {
    let scene = Scene::with_keys("a").await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&calls);
    let builder = scene.builder().rebalance_timeout(Duration::from_secs(1));
    let builder = builder.before_revoke(move |_| {
        let (call, alive) = tokio::sync::oneshot::channel::<()>();
        noted.lock().push(call);
        async move {
            let _alive = alive;
            pending::<()>().await;
        }
    });

    let first = builder.build().await.unwrap();
    eventually("the assignment", async || !first.assignment().is_empty()).await;
    let mut second = scene.member().await;
    assert_eq!(next(&mut second).await.offset, at(0));
    assert!(matches!(&calls.lock()[..], [call] if call.is_closed()));
}
