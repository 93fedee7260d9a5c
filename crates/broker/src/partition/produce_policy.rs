//! The topic settings that produced batches must satisfy, in a form that is cheap to check.
//!
//! The policy is built once per change of the settings, not once per request.

use floe_metadata::{StoredCompression, SubjectStrategy, TopicConfig};
use floe_record::{Compression, Limits};

/// The limit on the decompressed size of one batch.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// What one topic requires of produced batches.
pub(crate) struct ProducePolicy {
    pub(crate) limits: Limits,
    /// The size limit for a record in a compressed batch, if the topic has one.
    pub(crate) decompressed_record_bytes_max: Option<usize>,
    pub(crate) requires_keys: bool,
    /// Where the schemas of keys must be registered, if they need one.
    pub(crate) key_subjects: Option<SubjectStrategy>,
    /// The same for values.
    pub(crate) value_subjects: Option<SubjectStrategy>,
    /// The maximum time by which a record's timestamp may be behind and ahead of the broker's clock, in that order.
    /// `None` if the topic sets neither limit.
    pub(crate) timestamp_bounds_ms: Option<(Option<i64>, Option<i64>)>,
    /// The compression codec that batches are stored with. `None` keeps the codec that the producer used.
    pub(crate) compression: Option<Compression>,
    /// Whether the broker replaces the timestamps with its own (`LogAppendTime`).
    pub(crate) stamps_append_time: bool,
}

impl ProducePolicy {
    /// The policy of a topic with these settings.
    pub(crate) fn of(config: &TopicConfig) -> Self {
        let bounds = (
            config.timestamp_before_max_ms(),
            config.timestamp_after_max_ms(),
        );
        let stamps_append_time = config.stamps_append_time();
        Self {
            limits: Limits {
                batch_bytes_max: config.max_message_bytes(),
                decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
            },
            decompressed_record_bytes_max: config.max_decompressed_message_bytes(),
            requires_keys: config.requires_keys(),
            key_subjects: config.key_subjects(),
            value_subjects: config.value_subjects(),
            timestamp_bounds_ms: Some(bounds)
                .filter(|bounds| !stamps_append_time && *bounds != (None, None)),
            compression: match config.stored_compression() {
                StoredCompression::AsProduced => None,
                StoredCompression::Uncompressed => Some(Compression::None),
                StoredCompression::Gzip => Some(Compression::Gzip),
                StoredCompression::Snappy => Some(Compression::Snappy),
                StoredCompression::Lz4 => Some(Compression::Lz4),
                StoredCompression::Zstd => Some(Compression::Zstd),
            },
            stamps_append_time,
        }
    }
}
