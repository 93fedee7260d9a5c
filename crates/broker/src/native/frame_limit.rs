//! Keeps fetch replies within the frame size of the client, which is smaller before feature level 11.
//!
//! A client would close its connection on a larger frame and repeat the request forever.
//!
//! Invariant: a batch is never skipped. It is returned, left for the next fetch, or reported as too large.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use floe_model::ErrorCode;
use floe_model::limits::{FRAME_BYTES_MAX, LEGACY_FRAME_BYTES_MAX};
use floe_rpc::{ClientApiResponse, Excerpt, Failure, FailureDetail, FetchPartReply, WireBatch};

/// The part of a frame that is not available for records.
const RESERVED_BYTES: usize = 64 << 10;
/// What a partition and a batch add to a reply, as the client's decoder counts it.
const PART_BYTES: usize = 128;
const BATCH_BYTES: usize = 16;

/// Whether the client of one connection accepts large frames. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct FrameLimit {
    is_raised: Arc<AtomicBool>,
}

impl FrameLimit {
    pub(super) fn raise(&self) {
        self.is_raised.store(true, Ordering::Release);
    }

    /// Shortens a reply that the client could not receive, or replaces it with an error.
    pub(super) fn fit(&self, reply: ClientApiResponse) -> ClientApiResponse {
        use ClientApiResponse as R;
        let frame_bytes = match self.is_raised.load(Ordering::Acquire) {
            true => FRAME_BYTES_MAX,
            false => LEGACY_FRAME_BYTES_MAX,
        };
        match reply {
            R::Fetch(Ok(parts)) => R::Fetch(Ok(fit_batches(parts, frame_bytes - RESERVED_BYTES))),
            R::FetchInSession(Ok(mut records)) => {
                records.parts = fit_batches(records.parts, frame_bytes - RESERVED_BYTES);
                R::FetchInSession(Ok(records))
            }
            reply => reply,
        }
    }
}

fn fit_batches(mut parts: Vec<FetchPartReply>, bytes_max: usize) -> Vec<FetchPartReply> {
    let size_of = |batch: &WireBatch| batch.prefix.len() + batch.body.len();
    let room_bytes = bytes_max.saturating_sub(parts.len() * PART_BYTES);
    let mut left_bytes = room_bytes;
    for part in &mut parts {
        let Ok(batches) = &mut part.outcome else {
            continue;
        };
        if let Some(first) = batches
            .first()
            .filter(|first| size_of(first) + BATCH_BYTES > room_bytes)
        {
            part.outcome = Err(too_large(size_of(first)));
            continue;
        }
        let mut count = 0;
        for batch in batches.iter() {
            let Some(rest_bytes) = left_bytes.checked_sub(size_of(batch) + BATCH_BYTES) else {
                break;
            };
            left_bytes = rest_bytes;
            count += 1;
        }
        batches.truncate(count);
    }
    parts
}

fn too_large(size_bytes: usize) -> Failure {
    let reason = format!(
        "this client cannot receive {size_bytes} bytes of records at once; upgrade the client"
    );
    Failure::new(
        ErrorCode::BatchTooLarge,
        FailureDetail::Reason(Excerpt::new(reason)),
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
    use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
    use floe_rpc::PartitionKey;

    use super::*;

    fn part(sizes_kib: &[usize]) -> FetchPartReply {
        let batch = |size_kib: &usize| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&Record {
                timestamp_ms: 1,
                key: None,
                value: Some(vec![0; size_kib << 10].into()),
                headers: Vec::new(),
            });
            WireBatch::from_batch(&StampedBatch::split(builder.build()).unwrap())
        };
        FetchPartReply {
            key: PartitionKey {
                topic_id: TopicId([1; 16]),
                partition: PartitionIndex(0),
            },
            log_start_offset: Offset(0),
            high_watermark: Offset(9),
            leader_epoch: LeaderEpoch(1),
            outcome: Ok(sizes_kib.iter().map(batch).collect()),
        }
    }

    #[test]
    fn a_large_batch_waits_if_earlier_partitions_have_filled_a_large_frame() {
        let limit = FrameLimit::default();
        limit.raise();
        let counts = |first_kib| {
            let parts = vec![part(&[first_kib]), part(&[(16 << 10) - 1])];
            match limit.fit(ClientApiResponse::Fetch(Ok(parts))) {
                ClientApiResponse::Fetch(Ok(parts)) => parts
                    .into_iter()
                    .map(|part| part.outcome.unwrap().len())
                    .collect(),
                _ => Vec::new(),
            }
        };
        assert_eq!(counts(4 << 10), [1, 1]);
        assert_eq!(counts(11 << 10), [1, 0]);
    }

    #[test]
    fn a_batch_waits_if_it_would_fit_alone_and_fails_otherwise() {
        let parts = vec![part(&[3, 16, 1]), part(&[14]), part(&[16]), part(&[1])];
        let parts = fit_batches(parts, 16 << 10).into_iter();
        let counts = parts.map(|part| part.outcome.ok().map(|batches| batches.len()));
        assert_eq!(
            counts.collect::<Vec<_>>(),
            [Some(1), Some(0), None, Some(1)]
        );
    }
}
