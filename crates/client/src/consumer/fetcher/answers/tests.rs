#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use floe_model::{LeaderEpoch, NodeId, TopicId};
use floe_rpc::{NodeInfo, PartitionInfo, TopicInfo, WireBatch};

use super::*;
use crate::consumer::ConsumerCore;
use crate::consumer::tests::{ORDERS, assign, batches, consumer, member};

fn answer(metadata_version: u64, topic_id: TopicId) -> Topics {
    let node = NodeInfo {
        node: NodeId(1),
        client_addr: "node-1:9192".to_owned(),
        kafka_addr: None,
        http_addr: None,
        rack: None,
        alive: true,
        leaders: 1,
        replicas: 1,
    };
    let partition = PartitionInfo {
        partition: ORDERS.partition,
        leader: Some(NodeId(1)),
        leader_epoch: LeaderEpoch(1),
        replicas: Vec::new(),
        alive_replicas: Vec::new(),
        log_start_offset: None,
        high_watermark: None,
    };
    Topics {
        metadata_version,
        nodes: vec![node],
        topics: vec![TopicInfo {
            name: TopicName::new("orders").unwrap(),
            topic_id,
            metadata_version,
            configs: BTreeMap::new(),
            partitions: vec![partition],
        }],
    }
}

/// Handles a metadata response, and returns whether the partition is then fetched.
fn hear(fetcher: &mut Fetcher, answer: Topics) -> bool {
    let shared = Arc::clone(&fetcher.shared);
    shared.client.core.layouts.merge(&answer);
    let topics = vec![answer.topics[0].name.clone()];
    fetcher.handle(Event::Layout(topics, Ok(answer)));
    fetcher.work();
    let holding = shared.holding.lock();
    holding.partitions[&ORDERS].asked.is_some()
}

#[tokio::test]
async fn a_partition_of_a_topic_made_again_is_read_though_a_node_named_the_former_one() {
    let shared = member(None);
    assign(&shared, 1, 5);
    let mut fetcher = Fetcher::new(shared);
    assert!(!hear(&mut fetcher, answer(4, TopicId([9; 16]))));
    assert!(hear(&mut fetcher, answer(5, ORDERS.topic_id)));
}

/// The application pauses the partition after the fetcher has matched the response, but before it
/// is buffered.
#[tokio::test]
async fn an_answer_to_a_question_from_before_a_pause_skips_nothing() {
    let shared = member(None);
    assign(&shared, 1, 50);
    let mut fetcher = Fetcher::new(Arc::clone(&shared));
    let read_state = |shared: &ConsumerCore| {
        let holding = shared.holding.lock();
        let partition = &holding.partitions[&ORDERS];
        (
            partition.version,
            partition.fetch_from,
            partition.ahead.len(),
        )
    };
    let (version, from, _) = read_state(&shared);
    // Offsets 50 to 99 were prefetched, and the pause discards them.
    shared.holding.lock().suspend(ORDERS, |_| {});
    let further = |outcome| FetchPartReply {
        key: ORDERS,
        log_start_offset: Offset(60),
        high_watermark: Offset(200),
        leader_epoch: LeaderEpoch(1),
        outcome,
    };
    let batches = batches(100, 20);
    let batches = batches.iter().map(WireBatch::from_batch).collect();
    fetcher.take_reply(further(Ok(batches)), version, Duration::ZERO);
    fetcher.take_reply(
        further(Err(ErrorCode::OffsetOutOfRange.into())),
        version,
        Duration::ZERO,
    );
    let (_, from_now, ahead) = read_state(&shared);
    assert_eq!((from_now, ahead), (from, 0));
}

#[tokio::test(start_paused = true)]
async fn a_skip_is_committed_after_the_messages_before_it() {
    for (prefetched, read_before) in [(0, 0), (1, 1), (2, 1), (2, 0)] {
        let mut shared = member(None);
        Arc::get_mut(&mut shared).unwrap().fetch.out_of_range = OutOfRange::End;
        assign(&shared, 1, 10);
        shared
            .holding
            .lock()
            .buffer_batches(ORDERS, batches(10, prefetched));
        let mut consumer = consumer(&shared);
        let mut fetcher = Fetcher::new(Arc::clone(&shared));

        let to_commit = || shared.holding.lock().partitions[&ORDERS].to_commit();
        let mut refuse = |high_watermark| {
            let reply = FetchPartReply {
                key: ORDERS,
                log_start_offset: Offset(50),
                high_watermark: Offset(high_watermark),
                leader_epoch: LeaderEpoch(1),
                outcome: Err(ErrorCode::OffsetOutOfRange.into()),
            };
            let version = shared.holding.lock().partitions[&ORDERS].version;
            fetcher.take_reply(reply, version, Duration::ZERO);
        };

        for _ in 0..read_before {
            consumer.next().await.unwrap().unwrap();
        }
        refuse(100);
        assert_eq!(to_commit().is_some(), prefetched == 0);
        for _ in read_before..prefetched {
            consumer.next().await.unwrap().unwrap();
        }
        let silence = tokio::time::timeout(Duration::from_secs(1), consumer.next());
        silence.await.unwrap_err();
        assert_eq!(to_commit(), Some(Offset(100)));

        consumer.rewind();
        refuse(120);
        assert_eq!(to_commit(), Some(Offset(100)), "it skips only once");
    }
}
