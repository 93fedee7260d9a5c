//! [`DeadLetter`]: a record of a dead-letter topic, with the meaning of its headers.
//!
//! Invariant: the `floe.record.*` headers count only after the topic id. Earlier ones are inherited from the record, which
//! can be a dead letter itself.

use floe_model::{Offset, PartitionIndex, TopicId};
use floe_record::Header;
use floe_rpc::{RecordFingerprint, record_checksum};

use crate::{Message, Record};

const TOPIC_ID: &str = "floe.topic.id";

/// What the letters of one record have in common. The offset is not enough, because a disaster recovery uses it again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordIdentity {
    topic_id: TopicId,
    partition: PartitionIndex,
    offset: Offset,
    timestamp_ms: Option<i64>,
    checksum: u32,
}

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
    last_text(&message.headers, name)
}

fn last_text<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    let header = headers.iter().rfind(|it| it.key == name)?;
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
        self.own_number("floe.record.timestamp")
    }

    /// Whether the letter has a copy or a checksum of its record. Without either, a redrive cannot recognize the record
    /// in a restored or mirrored topic, whose id differs.
    #[must_use]
    pub fn identifies_record(&self) -> bool {
        self.checksum().is_some()
    }

    /// Whether this is the letter's record. It was found at the letter's offset in the topic `topic_id`.
    pub(super) fn describes(&self, topic_id: TopicId, record: &RecordFingerprint) -> bool {
        let timestamp_ms = self.record_timestamp_ms();
        if timestamp_ms.is_some_and(|it| it != record.timestamp_ms) {
            return false;
        }
        if let Some(checksum) = self.checksum() {
            return checksum == record.checksum;
        }

        let epoch: Option<i32> = self.own_number("floe.record.epoch");
        self.topic_id == Some(topic_id) && epoch.is_none_or(|it| it == record.leader_epoch.0)
    }

    pub(super) fn identity(&self) -> Option<RecordIdentity> {
        Some(RecordIdentity {
            topic_id: self.topic_id?,
            partition: self.partition,
            offset: self.offset,
            timestamp_ms: self.record_timestamp_ms(),
            checksum: self.checksum()?,
        })
    }

    fn checksum(&self) -> Option<u32> {
        if self.omits_record() {
            return self.own_number("floe.record.checksum");
        }

        // Kafka's letters have no topic id, and omit the record without saying so.
        let message = &self.message;
        if self.topic_id.is_none() && message.value.is_none() {
            return None;
        }

        let headers = message.headers.iter();
        Some(record_checksum(
            message.key.as_deref(),
            message.value.as_deref(),
            headers.map(|it| (&it.key[..], it.value.as_deref())),
        ))
    }

    fn own_headers(&self) -> &[Header] {
        let headers = &self.message.headers;
        let start = headers.iter().rposition(|it| it.key == TOPIC_ID);
        &headers[start.unwrap_or(0)..]
    }

    fn own_number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        last_text(self.own_headers(), name)?.parse().ok()
    }

    fn omits_record(&self) -> bool {
        let mut headers = self.own_headers().iter();
        headers.any(|it| it.key == "floe.record.omitted")
    }

    /// The record as it is republished, unless the letter omits it.
    ///
    /// Its original timestamp remains in the header. As the copy's own, it would let retention delete the job again.
    pub(super) fn copy(&self) -> Option<Record> {
        if self.omits_record() {
            return None;
        }

        let mut headers = self.message.headers.clone();
        headers.retain(|it| !it.key.starts_with(b"__dlq.errors.") && it.key != TOPIC_ID);
        Some(Record {
            key: self.message.key.clone(),
            value: self.message.value.clone(),
            headers,
            ..Record::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use floe_model::{LeaderEpoch, TopicName};

    use super::*;

    const FORMER: &str = "11111111111111111111111111111111";
    const CURRENT: &str = "22222222222222222222222222222222";

    /// Whether a letter with this value and these last headers describes the record "job" in the topic [`CURRENT`].
    fn describes(value: Option<&'static str>, headers: &[(&str, &str)]) -> bool {
        let place = [
            ("__dlq.errors.group", "mailer"),
            ("__dlq.errors.topic", "emails"),
            ("__dlq.errors.partition", "0"),
            ("__dlq.errors.offset", "3"),
        ];
        let headers = place.iter().chain(headers).map(|&(key, value)| Header {
            key: key.to_owned().into(),
            value: Some(value.to_owned().into()),
        });
        let message = Message {
            topic: Arc::new(TopicName::new("dead").unwrap()),
            partition: PartitionIndex(0),
            offset: Offset(0),
            leader_epoch: LeaderEpoch(1),
            timestamp_ms: 99,
            key: None,
            value: value.map(bytes::Bytes::from),
            headers: headers.collect(),
        };

        let record = RecordFingerprint {
            timestamp_ms: 7,
            checksum: record_checksum(None, Some(&b"job"[..]), std::iter::empty()),
            leader_epoch: LeaderEpoch(5),
        };
        let letter = DeadLetter::of("mailer", message).unwrap();
        letter.describes(TopicId::parse(CURRENT).unwrap(), &record)
    }

    #[test]
    fn a_copy_identifies_its_record_whatever_the_topic_id() {
        for topic_id in [FORMER, CURRENT] {
            let id = (TOPIC_ID, topic_id);
            let later = ("floe.record.timestamp", "8");
            assert!(describes(Some("job"), &[id]));
            assert!(!describes(Some("other"), &[id]));
            assert!(!describes(Some("job"), &[id, later]));

            let inherited = [later, ("floe.record.omitted", ""), id];
            assert!(describes(Some("job"), &inherited));
        }

        assert!(describes(Some("job"), &[]));
        assert!(!describes(None, &[]));
    }

    #[test]
    fn a_letter_without_a_copy_or_a_checksum_needs_the_same_topic_and_epoch() {
        let omitted = ("floe.record.omitted", "");
        let with = |id, last| describes(None, &[(TOPIC_ID, id), omitted, last]);

        for matching in [("floe.record.timestamp", "7"), ("floe.record.epoch", "5")] {
            assert!(with(CURRENT, matching));
            assert!(!with(FORMER, matching));
        }
        assert!(!with(CURRENT, ("floe.record.timestamp", "8")));
        assert!(!with(CURRENT, ("floe.record.epoch", "4")));
    }
}
