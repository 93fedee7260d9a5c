//! Searches the timestamps of a stored batch, without allocating anything for its records.

use floe_model::Offset;

use crate::filter::walk;
use crate::{BatchError, Limits, StampedBatch, TimestampType};

/// The records of a batch that match a search by offset and timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimestampMatches {
    /// The offset and the timestamp of the first one.
    pub first: Option<(Offset, i64)>,
    /// Their largest timestamp.
    pub latest_ms: Option<i64>,
}

/// Finds the records at or after the offset `from` whose timestamp is `from_ms` or later.
///
/// # Errors
/// The batch exceeds `limits` or cannot be decoded.
pub fn search_timestamps(
    batch: &StampedBatch,
    limits: &Limits,
    from: Offset,
    from_ms: i64,
) -> Result<TimestampMatches, BatchError> {
    let header = batch.header();
    let mut matches = TimestampMatches::default();

    walk(batch, limits, |record, created_at_ms, _| {
        let at_ms = match header.timestamp_type() {
            TimestampType::CreateTime => created_at_ms,
            TimestampType::LogAppendTime => header.max_timestamp_ms,
        };
        if record.offset >= from && at_ms >= from_ms {
            matches.first.get_or_insert((record.offset, at_ms));
            matches.latest_ms = matches.latest_ms.max(Some(at_ms));
        }
    })?;
    Ok(matches)
}
