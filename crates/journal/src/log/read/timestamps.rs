//! Searches stored batches by timestamp without holding up other tasks.
//!
//! Invariants:
//! - A task decodes only small batches itself, and never while it holds a log's lock.
//! - All others are decoded on the compute threads, whose number the memory bound limits.

use floe_env::Spawn;
use floe_model::Offset;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_record::{Limits, StampedBatch, TimestampMatches, search_timestamps};

use super::stopped;
use crate::ReadError;
use crate::log::core::RaftGroupCore;

const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: 4 * BATCH_BYTES_MAX,
};
const INLINE_LIMITS: Limits = Limits {
    batch_bytes_max: 32 << 10,
    decompressed_bytes_max: 128 << 10,
};

/// Finds the records of `batch` at or after the offset `from` whose timestamp is `from_ms` or later. Returns `None` if the
/// batch cannot be decoded.
///
/// # Errors
/// The node is stopping.
pub async fn search_batch(
    spawn: &Spawn,
    batch: &StampedBatch,
    from: Offset,
    from_ms: i64,
) -> Result<Option<TimestampMatches>, ReadError> {
    // One request can search thousands of partitions whose batches are all in memory.
    tokio::task::coop::consume_budget().await;
    if let Ok(matches) = search_timestamps(batch, &INLINE_LIMITS, from, from_ms) {
        return Ok(Some(matches));
    }

    let batch = batch.clone();
    let search = move || search_timestamps(&batch, &LIMITS, from, from_ms).ok();
    spawn.compute(search).await.map_err(|_| stopped())
}

/// The first record of `batches` at or after `timestamp_ms`.
pub(crate) async fn find_first(
    log: &RaftGroupCore,
    batches: &[StampedBatch],
    timestamp_ms: i64,
) -> Result<Option<(Offset, i64)>, ReadError> {
    let spawn = log.node().map_err(|_| stopped())?.spawn.clone();

    for batch in batches {
        if batch.header().max_timestamp_ms < timestamp_ms {
            continue;
        }

        let matches = search_batch(&spawn, batch, Offset::ZERO, timestamp_ms).await?;
        if let Some(found) = first_match(batch, matches) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Falls back to the offset and the timestamp in the header if the records cannot be decoded.
fn first_match(batch: &StampedBatch, matches: Option<TimestampMatches>) -> Option<(Offset, i64)> {
    match matches {
        Some(matches) => matches.first,
        None => Some((batch.base_offset(), batch.header().max_timestamp_ms)),
    }
}

#[cfg(test)]
mod tests {
    use floe_record::{BatchBuilder, Compression, Record};

    use super::*;

    fn batch(value_bytes: usize) -> StampedBatch {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for timestamp_ms in [90, 10, 30, 50, 40] {
            builder.push(&Record {
                timestamp_ms,
                value: Some(vec![0; value_bytes].into()),
                ..Record::default()
            });
        }
        StampedBatch::split(builder.build()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_batch_that_expands_greatly_leaves_the_task() {
        // In the simulator, work on another thread takes virtual time.
        let spawn = Spawn::sim(
            floe_env::Rng::from_seed(1),
            std::time::Duration::from_secs(1),
        );
        let expected = TimestampMatches {
            first: Some((Offset(2), 30)),
            latest_ms: Some(50),
        };

        for (value_bytes, is_inline) in [(100, true), (100_000, false)] {
            let began = tokio::time::Instant::now();
            let matches = search_batch(&spawn, &batch(value_bytes), Offset(1), 20).await;

            assert_eq!(matches.unwrap(), Some(expected));
            assert_eq!(began.elapsed().is_zero(), is_inline);
        }
    }
}
