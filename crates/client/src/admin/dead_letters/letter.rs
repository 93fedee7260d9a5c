//! [`DeadLetter`]: a record of a dead-letter topic, with the meaning of its headers.

use floe_model::{Offset, PartitionIndex, TopicId};

use crate::{Message, Record};

const TOPIC_ID: &str = "floe.topic.id";

/// The notice that a queue has given up a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The letter itself, which usually has the record's key, value and headers.
    pub message: Message,
    /// The record's topic. Anyone who may write to the dead-letter topic can choose this text.
    pub topic: String,
    /// The record's partition.
    pub partition: PartitionIndex,
    /// The record's offset.
    pub offset: Offset,
    pub(super) topic_id: Option<TopicId>,
}

fn header<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let header = message.headers.iter().rfind(|it| it.key == name)?;
    std::str::from_utf8(header.value.as_deref()?).ok()
}

impl DeadLetter {
    pub(super) fn of(queue: &str, message: Message) -> Option<Self> {
        if header(&message, "__dlq.errors.group")? != queue {
            return None;
        }

        Some(Self {
            topic: header(&message, "__dlq.errors.topic")?.to_owned(),
            topic_id: header(&message, TOPIC_ID).and_then(TopicId::parse),
            partition: PartitionIndex(header(&message, "__dlq.errors.partition")?.parse().ok()?),
            offset: Offset(header(&message, "__dlq.errors.offset")?.parse().ok()?),
            message,
        })
    }

    /// Why the record was given up.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        header(&self.message, "__dlq.errors.message")
    }

    /// How often the record was delivered.
    #[must_use]
    pub fn deliveries(&self) -> Option<u32> {
        header(&self.message, "__dlq.errors.delivery.count")?
            .parse()
            .ok()
    }

    /// The record's timestamp, in milliseconds since the Unix epoch. Letters of older releases lack it.
    #[must_use]
    pub fn record_timestamp_ms(&self) -> Option<i64> {
        header(&self.message, "floe.record.timestamp")?.parse().ok()
    }

    /// The record as it is republished, unless the letter omits it.
    ///
    /// Its original timestamp remains in the header. As the copy's own, it would let retention delete the job again.
    pub(super) fn copy(&self) -> Option<Record> {
        let mut headers = self.message.headers.clone();
        if headers.iter().any(|it| it.key == "floe.record.omitted") {
            return None;
        }

        headers.retain(|it| !it.key.starts_with(b"__dlq.errors.") && it.key != TOPIC_ID);
        Some(Record {
            key: self.message.key.clone(),
            value: self.message.value.clone(),
            headers,
            ..Record::default()
        })
    }
}
