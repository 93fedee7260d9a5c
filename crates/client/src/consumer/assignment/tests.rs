#![allow(clippy::unwrap_used)]
use floe_model::{PartitionIndex, TopicId};

use super::*;

#[test]
fn a_later_commit_is_never_below_a_manual_commit_and_supersedes_it() {
    let mut holding = HeldPartitions::new("a".to_owned(), Duration::ZERO);
    let key = PartitionKey {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(0),
    };
    let begin = StartPosition::At {
        offset: Offset(10),
        is_committed: true,
    };
    let topic = Arc::new(TopicName::new("orders").unwrap());
    holding.add(key, topic, Some(FencingToken(1)), begin);
    holding.partitions.get_mut(&key).unwrap().position = Some(Offset(13));
    let by_hand = |offset| Progress {
        key,
        offset: Offset(offset),
        epoch: LeaderEpoch(1),
        token: Some(FencingToken(1)),
    };
    let ahead = holding.commit(vec![by_hand(99)]);
    holding.seek(key, Offset(12));
    let by_hand = holding.commit(vec![by_hand(12)]);
    let by_itself = holding.commit_processed(|_| true);
    assert!(ahead.number < by_hand.number && by_hand.number < by_itself.number);
    assert_eq!(by_itself.progress[0].offset, Offset(12));
    holding.committed(&by_itself);
    // The answers to the others come late.
    holding.committed(&by_hand);
    holding.committed(&ahead);
    let partition = holding.partitions.get(&key).unwrap();
    assert_eq!(partition.committed, Some(Offset(12)));
}
