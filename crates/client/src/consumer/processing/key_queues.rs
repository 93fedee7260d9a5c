//! Holds back the messages of keys whose handlers are running.
//!
//! Invariant: a key has a queue only while one of its messages is being handled, so idle keys use no memory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use floe_model::TopicPartition;
use floe_record::Header;

use crate::Message;

/// What the messages that must be handled in order have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OrderingKey {
    key: Vec<u8>,
    partition: TopicPartition,
}

impl OrderingKey {
    pub(super) fn of(message: &Message) -> Option<Self> {
        Some(Self {
            key: message.key.as_ref()?.to_vec(),
            partition: message.topic_partition(),
        })
    }
}

pub(super) struct KeyQueues {
    queues: BTreeMap<OrderingKey, VecDeque<Message>>,
    messages: usize,
    messages_max: usize,
    bytes: usize,
    bytes_max: usize,
}

impl KeyQueues {
    pub(super) fn new(messages_max: usize, bytes_max: usize) -> Self {
        Self {
            queues: BTreeMap::new(),
            messages: 0,
            messages_max,
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.messages < self.messages_max && self.bytes <= self.bytes_max
    }

    /// Returns the message if it can be handled now, and otherwise keeps it.
    pub(super) fn admit(&mut self, message: Message) -> Option<Message> {
        let Some(key) = OrderingKey::of(&message) else {
            return Some(message);
        };

        match self.queues.entry(key) {
            Entry::Vacant(free) => {
                free.insert(VecDeque::new());
                Some(message)
            }
            Entry::Occupied(busy) => {
                self.messages += 1;
                self.bytes += size_bytes(&message);
                busy.into_mut().push_back(detached(message));
                None
            }
        }
    }

    /// Returns the next message of a key whose handler has ended.
    pub(super) fn next_of(&mut self, key: Option<OrderingKey>) -> Option<Message> {
        let key = key?;
        let Some(message) = self.queues.get_mut(&key)?.pop_front() else {
            self.queues.remove(&key);
            return None;
        };

        self.messages -= 1;
        self.bytes -= size_bytes(&message);
        Some(message)
    }

    pub(super) fn take_waiting(&mut self) -> Vec<Message> {
        self.messages = 0;
        self.bytes = 0;
        std::mem::take(&mut self.queues)
            .into_values()
            .flatten()
            .collect()
    }
}

fn size_bytes(message: &Message) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header_bytes =
        |header: &Header| size_of::<Header>() + header.key.len() + len(&header.value);

    len(&message.key)
        + len(&message.value)
        + message.headers.iter().map(header_bytes).sum::<usize>()
}

/// Copies the contents, because each waiting message could otherwise keep a whole fetch response in memory.
fn detached(mut message: Message) -> Message {
    message.key = message.key.as_deref().map(Bytes::copy_from_slice);
    message.value = message.value.as_deref().map(Bytes::copy_from_slice);
    for header in &mut message.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        header.value = header.value.as_deref().map(Bytes::copy_from_slice);
    }

    message
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use floe_model::{LeaderEpoch, Offset, PartitionIndex, TopicName};

    use super::*;

    #[test]
    fn a_busy_key_fills_either_limit_and_leaves_nothing_behind() {
        let message = Message {
            topic: Arc::new(TopicName::new("orders").unwrap()),
            partition: PartitionIndex(0),
            offset: Offset(0),
            leader_epoch: LeaderEpoch(0),
            timestamp_ms: 0,
            key: Some("key".into()),
            value: Some("7 bytes".into()),
            headers: Vec::new(),
        };

        for mut queues in [KeyQueues::new(3, 1000), KeyQueues::new(1000, 25)] {
            assert!(queues.admit(message.clone()).is_some());
            for _ in 0..3 {
                assert!(queues.has_room());
                assert_eq!(queues.admit(message.clone()), None);
            }
            assert!(!queues.has_room());

            let waiting = std::iter::from_fn(|| queues.next_of(OrderingKey::of(&message)));
            assert_eq!(Vec::from_iter(waiting), vec![message.clone(); 3]);
            assert_eq!([queues.queues.len(), queues.messages, queues.bytes], [0; 3]);
        }
    }
}
