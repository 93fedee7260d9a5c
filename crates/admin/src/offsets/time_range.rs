//! Finds the partitions in which a time range does not end at the first record that is dated after it.
//!
//! One record from a clock that is ahead would end every range before its date. Proving that no later record belongs to a
//! range means reading the whole log, so this takes samples at growing distances instead.
//!
//! Invariant: a partition whose samples cannot be read fails the search, and never counts as being in order.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use floe_client::{Error, ErrorKind, Offset, PieceReader, TopicPartition};
use futures::{StreamExt as _, TryStreamExt as _};

use super::LogPosition;

/// Producers' buffers and ordinary clocks explain this much disorder.
const TOLERANCE_MS: i64 = 60_000;
/// Each sample is this many times further from the range than the previous one.
const DISTANCE_FACTOR: i64 = 8;
/// A byte limit so small that a read returns only one batch.
const ONE_BATCH: usize = 1;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const PARTITIONS_AT_ONCE: usize = 16;

/// The timestamps that a search wants.
#[derive(Clone, Copy, Debug)]
pub struct TimeRange {
    from_ms: i64,
    until_ms: i64,
}

impl TimeRange {
    /// The range between two absolute positions, if it ends at a time.
    #[must_use]
    pub fn between(from: LogPosition, until: Option<LogPosition>) -> Option<Self> {
        let Some(LogPosition::Time(until_ms)) = until else {
            return None;
        };
        let from_ms = match from {
            LogPosition::Time(from_ms) => from_ms,
            _ => i64::MIN,
        };

        Some(Self { from_ms, until_ms })
    }

    /// Whether a record with this timestamp belongs to the range.
    #[must_use]
    pub fn contains(self, timestamp_ms: i64) -> bool {
        (self.from_ms..self.until_ms).contains(&timestamp_ms)
    }
}

/// Returns the partitions that must be read to their ends and filtered by timestamp. Each of the `remainders` has the offsets
/// from the first record that is dated after the range to the end of the log.
///
/// # Errors
/// A partition cannot be read.
pub async fn misdated_partitions(
    pieces: &PieceReader,
    remainders: Vec<(TopicPartition, Range<Offset>)>,
    now_ms: i64,
) -> Result<BTreeSet<TopicPartition>, Error> {
    let checks = remainders.into_iter().map(|(place, offsets)| async move {
        let is_misdated = Box::pin(is_misdated(pieces, &place, offsets, now_ms)).await?;
        Ok::<_, Error>(is_misdated.then_some(place))
    });

    let checks = futures::stream::iter(Vec::from_iter(checks)).buffer_unordered(PARTITIONS_AT_ONCE);
    let found: Vec<_> = checks.try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

async fn is_misdated(
    pieces: &PieceReader,
    place: &TopicPartition,
    offsets: Range<Offset>,
    now_ms: i64,
) -> Result<bool, Error> {
    let mut unread = offsets.start;
    let mut latest_ms = i64::MIN;

    for offset in sample_offsets(&offsets) {
        if offset < unread {
            continue;
        }
        let piece = match pieces.read(place, offset, ONE_BATCH, READ_TIMEOUT).await {
            Ok(piece) => piece,
            // Retention has deleted these records in the meantime.
            Err(error) if error.kind() == ErrorKind::OutOfRange => continue,
            Err(error) => return Err(error),
        };
        unread = piece.next_offset;

        for message in piece.messages.iter().filter(|it| it.offset >= offset) {
            let is_ahead = message.timestamp_ms > now_ms.saturating_add(TOLERANCE_MS);
            let is_behind = message.timestamp_ms < latest_ms.saturating_sub(TOLERANCE_MS);
            if is_ahead || is_behind {
                return Ok(true);
            }
            latest_ms = latest_ms.max(message.timestamp_ms);
        }
    }
    Ok(false)
}

/// The last offset can belong to a transaction's marker, so the one before it is a sample too.
fn sample_offsets(offsets: &Range<Offset>) -> BTreeSet<Offset> {
    let distances = std::iter::successors(Some(1_i64), |it| it.checked_mul(DISTANCE_FACTOR));
    let spread = distances.filter_map(|distance| offsets.start.0.checked_add(distance));
    let edges = [offsets.start.0, offsets.end.0 - 2, offsets.end.0 - 1];

    let all = spread.chain(edges).map(Offset);
    all.filter(|offset| offsets.contains(offset)).collect()
}
