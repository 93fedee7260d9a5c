//! Tests of the consumer's state alone, without any node.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::AtomicU64;

use floe_env::Env;
use floe_model::{FencingToken, TopicId};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
use parking_lot::Mutex;

use super::builder::FetchSettings;
use super::*;
use crate::client::Core;
use crate::connection::{Connections, Dialler};
use crate::layout::Layouts;
use crate::{Client, ErrorKind};

pub(super) const ORDERS: PartitionKey = PartitionKey {
    topic_id: TopicId([1; 16]),
    partition: PartitionIndex(0),
};

/// Creates a group member that has never contacted a node.
pub(super) fn member(auto_commit: Option<Duration>) -> Arc<ConsumerCore> {
    let env = Env::real().unwrap();
    let dialler = Arc::new(Dialler::new(env.clone(), None));
    let core = Core {
        limits_headers: false,
        time_slice: Default::default(),
        warnings: Default::default(),
        control: Connections::new(Arc::clone(&dialler)),
        side: Connections::new(Arc::clone(&dialler)),
        tables: Default::default(),
        seeds: Vec::new(),
        layouts: Layouts::default(),
        retries: AtomicU64::new(0),
        dialler,
        preferred: Mutex::new(None),
        second_opinion: Mutex::new(None),
        env,
    };
    let client = Client {
        core: Arc::new(core),
    };
    let group = MembershipSettings {
        coordinator: Coordinator::new(group_name("billing").unwrap()),
        topics: vec![topic_name("orders").unwrap()],
        patterns: None,
        before_revoke: None,
        instance_id: None,
        start: Start::Start,
        partition_counts: BTreeMap::new(),
        auto_commit,
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(10),
        assignor: floe_rpc::Assignor::default(),
    };
    let shared = ConsumerCore::new(client, FetchSettings::default(), Some(group));
    shared.holding.lock().renew_lease(Duration::MAX);
    Arc::new(shared)
}

/// Assigns the member a partition with this committed offset.
pub(super) fn assign(shared: &ConsumerCore, token: u64, committed: i64) -> TopicPartition {
    let begin = StartPosition::At {
        offset: Offset(committed),
        is_committed: true,
    };
    let topic = Arc::new(topic_name("orders").unwrap());
    let mut holding = shared.holding.lock();
    holding.add(ORDERS, topic, Some(FencingToken(token)), begin)
}

pub(super) fn consumer(shared: &Arc<ConsumerCore>) -> Consumer {
    Consumer {
        shared: Arc::clone(shared),
        current: None,
        fetcher: None,
        membership: None,
    }
}

/// Batches of one record each, from `offset` on.
pub(super) fn batches(offset: i64, count: i64) -> Vec<StampedBatch> {
    let batch = |offset| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record::default());
        let mut batch = StampedBatch::split(builder.build()).unwrap();
        batch.stamp(Offset(offset), floe_model::LeaderEpoch(1));
        batch
    };
    (offset..offset + count).map(batch).collect()
}

async fn read(consumer: &mut Consumer, offset: i64, count: i64) {
    let batches = batches(offset, count);
    consumer
        .shared
        .holding
        .lock()
        .buffer_batches(ORDERS, batches);
    for offset in offset..offset + count {
        let message = consumer.next().await.unwrap().unwrap();
        assert_eq!(message.offset, Offset(offset));
    }
}

#[tokio::test]
async fn progress_lost_with_a_session_is_told_though_the_partition_came_back() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    assign(&shared, 1, 5);
    read(&mut consumer, 5, 3).await;
    shared.lose_all();
    assign(&shared, 3, 5);
    let error = consumer.commit().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fenced);
    consumer.commit().await.unwrap();
}

#[tokio::test]
async fn an_offset_from_before_a_loss_does_not_set_back_who_had_the_partition_since() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    let orders = assign(&shared, 1, 5);
    read(&mut consumer, 5, 3).await;
    shared.lose_all();
    assign(&shared, 3, 20);
    let before = [(orders.clone(), Offset(8))];
    for _ in 0..2 {
        let error = consumer.commit_offsets(&before).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Fenced);
    }
    read(&mut consumer, 20, 2).await;
    let holding = shared.holding.lock();
    let progress = holding.progress(&orders, Offset(21)).unwrap();
    assert_eq!(progress.token, Some(FencingToken(3)));
    assert!(holding.progress(&orders, Offset(8)).is_err());
}

#[tokio::test]
async fn a_batch_that_cannot_be_decoded_takes_no_memory_from_the_others() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    let orders = assign(&shared, 1, 5);
    let mut batches = batches(5, 3);
    let mut bytes = batches[0].to_bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    batches[0] = StampedBatch::split(bytes.into()).unwrap();
    shared.holding.lock().buffer_batches(ORDERS, batches);
    let error = consumer.next().await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert_eq!(shared.holding.lock().ahead_bytes, 0);
    consumer.seek(&orders, Offset(6)).unwrap();
    read(&mut consumer, 6, 2).await;
    assert_eq!(shared.holding.lock().ahead_bytes, 0);
}

#[tokio::test]
async fn a_rewind_reaches_the_uncommitted_messages_before_a_seek() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    let orders = assign(&shared, 1, 5);
    consumer.seek(&orders, Offset(10)).unwrap();
    read(&mut consumer, 10, 3).await;
    consumer.seek(&orders, Offset(12)).unwrap();

    consumer.rewind();
    assert_eq!(consumer.position(&orders), Some(Offset(10)));
}

#[tokio::test]
async fn messages_that_seeks_have_kept_are_forgotten_when_they_are_stored() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    let orders = assign(&shared, 1, 0);
    let store = consumer.offset_store();

    let mut kept = Vec::new();
    for offset in 0..3 {
        consumer.seek(&orders, Offset(offset)).unwrap();
        shared
            .holding
            .lock()
            .buffer_batches(ORDERS, batches(offset, 2));
        kept.push(consumer.next().await.unwrap().unwrap());
        let repeated = consumer.next().await.unwrap().unwrap();
        consumer.seek(&orders, repeated.offset).unwrap();
        assert!(!store.store(&repeated));
    }

    for message in &kept {
        assert_eq!(
            shared.holding.lock().partitions[&ORDERS].to_commit(),
            Some(message.offset)
        );
        assert!(store.store(message));
        assert!(!store.store(message), "nothing remains of it");
    }
    assert_eq!(
        shared.holding.lock().partitions[&ORDERS].to_commit(),
        Some(Offset(3))
    );
}

#[tokio::test]
async fn a_commit_is_repeated_after_a_lower_one_was_cancelled() {
    let shared = member(None);
    let mut consumer = consumer(&shared);
    let orders = assign(&shared, 1, 0);
    let commit_positions = || {
        let mut holding = shared.holding.lock();
        let commit = holding.commit_positions();
        holding.committed(&commit);
        commit.progress.len()
    };

    read(&mut consumer, 0, 3).await;
    assert_eq!([commit_positions(), commit_positions()], [1, 0]);

    let lower = [(orders, Offset(1))];
    let cancelled = futures::FutureExt::now_or_never(consumer.commit_offsets(&lower));
    assert!(!matches!(cancelled, Some(Ok(()))));
    assert_eq!([commit_positions(), commit_positions()], [1, 0]);
}
