//! Validates the records for one partition in a Produce request: exactly one batch in format v2.
//!
//! The header fields are checked here, where the request version is known. The partition checks the
//! CRC, the records and the topic's settings.

use std::sync::Arc;

use bytes::Bytes;
use floe_kafka_codec::KafkaError;
use floe_record::{BATCH_HEADER_BYTES, BatchHeader, Compression, TimestampType};

use crate::errors::{NO_TRANSACTIONS, NO_TRANSACTIONS_TEXT};

/// The first Produce version that allows zstd compression.
const ZSTD_FROM: i16 = 7;
/// The position in a record batch at which the length field ends. That field counts the bytes from here on.
const LENGTH_END: usize = 12;

/// Why the records for a partition were rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchRefusal {
    pub(crate) error: KafkaError,
    /// The error message.
    pub(crate) text: Option<Arc<str>>,
    /// The indexes of the invalid records, if the error concerns individual records.
    pub(crate) records: Vec<i32>,
}

impl BatchRefusal {
    pub(crate) fn of(error: KafkaError) -> Self {
        Self {
            error,
            text: None,
            records: Vec::new(),
        }
    }

    pub(crate) fn new(error: KafkaError, text: impl Into<Arc<str>>) -> Self {
        Self {
            text: Some(text.into()),
            ..Self::of(error)
        }
    }
}

/// Checks that `records` is exactly one valid batch, and returns it. `supports_transactions` is called only for a
/// transactional batch.
pub(crate) fn check(
    records: Option<Bytes>,
    version: i16,
    supports_transactions: impl FnOnce() -> bool,
) -> Result<Bytes, BatchRefusal> {
    let invalid = |text: &str| BatchRefusal::new(KafkaError::INVALID_RECORD, text);
    let records = records.filter(|records| !records.is_empty());
    let records = records.ok_or_else(|| invalid("the request contains no record batch"))?;

    // The magic byte has the same position in every message format.
    match records.get(16) {
        None => return Err(corrupt("the record batch is truncated")),
        Some(2) => {}
        Some(_) => return Err(invalid("only record batches with magic 2 are accepted")),
    }
    let Ok(header) = BatchHeader::read(&records) else {
        return Err(corrupt("the record batch is truncated"));
    };

    let stated = usize::try_from(header.batch_length).unwrap_or(0) + LENGTH_END;
    if stated > records.len() || stated < BATCH_HEADER_BYTES {
        return Err(corrupt("the length of the record batch is wrong"));
    }
    if stated < records.len() {
        return Err(invalid("only one record batch per partition is accepted"));
    }

    if header.is_control() {
        return Err(invalid("clients may not send control batches"));
    }
    if header.is_transactional() && !supports_transactions() {
        return Err(BatchRefusal::new(NO_TRANSACTIONS, NO_TRANSACTIONS_TEXT));
    }
    if header.has_producer() && header.base_sequence.0 < 0 {
        return Err(invalid(
            "the batch has a producer id but no sequence number",
        ));
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        let text = "clients may not set the timestamp type to LogAppendTime";
        return Err(BatchRefusal::new(KafkaError::INVALID_TIMESTAMP, text));
    }

    match header.compression() {
        Err(_) => Err(invalid("unknown compression")),
        Ok(Compression::Zstd) if version < ZSTD_FROM => {
            let text = "zstd needs Produce version 7 or later";
            Err(BatchRefusal::new(
                KafkaError::UNSUPPORTED_COMPRESSION_TYPE,
                text,
            ))
        }
        Ok(_) => Ok(records),
    }
}

fn corrupt(text: &str) -> BatchRefusal {
    BatchRefusal::new(KafkaError::CORRUPT_MESSAGE, text)
}
