//! What a topic requires of its records.
//!
//! A leader rejects a whole batch for one record, and the batch has the records of many users. The server therefore
//! repeats each of the leader's checks that a client can fail.

use floe_client::{Compression, Record, TopicId, TopicInfo};
use floe_model::limits::{BATCH_BYTES_DEFAULT, LEGACY_BATCH_BYTES_MAX};

use super::size_bytes;
use crate::TopicConfig;
use crate::refusal::Refusal;

/// A codec adds at most this much to data that it cannot compress: its framing, and a share of the data's size.
const CODEC_FRAMING_BYTES: usize = 64;
const CODEC_GROWTH_DIVISOR: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicRules {
    topic_id: TopicId,
    pub(super) partition_count: u32,
    /// The size before compression up to which the leader accepts any batch.
    pub(super) batch_bytes_max: usize,
    requires_keys: bool,
    validates_keys: bool,
    /// The topic validates the schema ids of values, and the server has no subject to encode them with.
    lacks_subject: bool,
}

impl TopicRules {
    pub(crate) fn of(topic: &TopicInfo, config: &TopicConfig) -> Self {
        let setting = |name: &str| topic.configs.get(name).map_or("", |value| value.trim());
        let is_set = |name: &str| setting(name).eq_ignore_ascii_case("true");

        let mut batch_bytes_max = setting("max.message.bytes")
            .parse()
            .unwrap_or(BATCH_BYTES_DEFAULT)
            .min(LEGACY_BATCH_BYTES_MAX);
        if config.compression != Compression::None {
            let growth_bytes = CODEC_FRAMING_BYTES + batch_bytes_max / CODEC_GROWTH_DIVISOR;
            batch_bytes_max = batch_bytes_max.saturating_sub(growth_bytes);
        }

        Self {
            topic_id: topic.topic_id,
            partition_count: topic.partitions.len().max(1) as u32,
            batch_bytes_max,
            requires_keys: setting("cleanup.policy").contains("compact"),
            validates_keys: is_set("confluent.key.schema.validation"),
            lacks_subject: is_set("confluent.value.schema.validation") && config.subject.is_none(),
        }
    }

    pub(crate) fn check(&self, record: &Record) -> Result<(), Refusal> {
        if self.requires_keys && record.key.is_none() {
            return Err(Refusal::bad_request(
                "the topic is compacted, so a record needs a key",
            ));
        }
        if self.validates_keys && record.key.is_some() {
            return Err(Refusal::by_topic(
                "the topic validates the schemas of keys, which an app server does not encode",
            ));
        }
        if self.lacks_subject && record.value.is_some() {
            return Err(Refusal::by_topic(
                "the topic validates schemas, so the server's settings must name its subject",
            ));
        }

        if size_bytes(record) > self.batch_bytes_max {
            return Err(Refusal::too_large(format!(
                "with its overhead, a record exceeds the topic's limit of {} bytes",
                self.batch_bytes_max
            )));
        }
        Ok(())
    }
}
