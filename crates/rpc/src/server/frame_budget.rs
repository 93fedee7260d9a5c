//! Limits the memory of the large requests of all client connections together.
//!
//! Without this limit, every connection can hold one request of any size while that request waits for memory, and
//! keeps a read buffer of that size afterwards.
//!
//! Invariants:
//! - No more than the first [`SMALL_BYTES_MAX`] of a frame are read until memory for the whole frame is reserved.
//! - An announced size alone reserves nothing, and the sender must complete a frame whose memory is reserved in time.
//! - The buffer of a large frame is freed together with its request.
//! - Requests that can list names have a budget of their own, which allows for their growth when they are decoded.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use floe_env::timer_deadline;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::codec::Decoder;

use crate::transport::codec::{IncomingMessage, Message, RequestReader};
use crate::transport::frame::{FrameError, Framing};

/// Frames up to this size need no reservation, so heartbeats and fetches never wait behind produce requests.
pub(super) const SMALL_BYTES_MAX: usize = 16 << 10;
const LENGTH_BYTES: usize = 4;
/// Without a budget, a connection keeps the buffer of a frame up to this size, which covers ordinary append calls.
const KEPT_BYTES_MAX: usize = 2 << 20;
/// The time limit for a frame is this plus the time that the frame takes at [`BYTES_PER_S_MIN`].
const ARRIVAL_LIMIT: Duration = Duration::from_secs(30);
const BYTES_PER_S_MIN: usize = 64 << 10;
/// A short name takes two bytes in a frame, and up to 64 when it is decoded.
pub(crate) const NAME_GROWTH_MAX: usize = 32;

/// The memory for large requests, from their arrival until their handlers finish. Clones share it.
#[derive(Clone, Debug)]
pub struct FrameBudget {
    permits: Arc<Semaphore>,
    /// The same amount again for requests that can list names, so that those never delay records.
    name_permits: Arc<Semaphore>,
    bytes_max: usize,
}

impl FrameBudget {
    /// Creates a budget. A frame that is larger than `bytes_max` takes all of it.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(Semaphore::MAX_PERMITS);
        Self {
            permits: Arc::new(Semaphore::new(bytes_max)),
            name_permits: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
        }
    }
}

/// What a [`BudgetedReader`] has found in the stream.
pub(super) enum Arrival<Req> {
    /// A complete message, with its reservation if it needed one.
    Message(IncomingMessage<Req>, Option<OwnedSemaphorePermit>),
    /// The start of a large frame. It is reported again until [`BudgetedReader::reserve`] has completed.
    LargeFrame { size_bytes: usize },
}

/// Decodes requests, and stops before each large frame if the connection has a budget.
pub(super) struct BudgetedReader<Req> {
    inner: RequestReader<Req>,
    frame_bytes_max: usize,
    /// Only clients have a budget, and their frames are plain.
    pub(super) budget: Option<FrameBudget>,
    /// Whether the last large frame that was reported can list names.
    lists_names: bool,
    /// The memory of the frame that is being read, and the time by which the frame must be complete.
    reserved: Option<(OwnedSemaphorePermit, Instant)>,
}

impl<Req> BudgetedReader<Req> {
    pub(super) fn new(framing: Framing, frame_bytes_max: usize) -> Self {
        Self {
            inner: RequestReader::new(framing, frame_bytes_max),
            frame_bytes_max,
            budget: None,
            lists_names: false,
            reserved: None,
        }
    }

    /// Waits until the frame that was reported as [`Arrival::LargeFrame`] fits the budget. This is cancel safe.
    pub(super) async fn reserve(&mut self, size_bytes: usize) {
        let Some(budget) = &self.budget else { return };
        let (pool, cost_bytes) = if self.lists_names {
            (&budget.name_permits, size_bytes * NAME_GROWTH_MAX)
        } else {
            (&budget.permits, size_bytes)
        };

        let permits = u32::try_from(cost_bytes.min(budget.bytes_max)).unwrap_or(u32::MAX);
        let acquired = Arc::clone(pool).acquire_many_owned(permits);
        let permit = acquired.await.expect("the semaphore is never closed");

        let transfer = Duration::from_secs((size_bytes / BYTES_PER_S_MIN) as u64);
        self.reserved = Some((permit, timer_deadline(ARRIVAL_LIMIT + transfer)));
    }

    /// The time by which the frame that holds a reservation must be complete.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.reserved.as_ref().map(|(_, deadline)| *deadline)
    }

    /// The size of the first frame, if it needs a reservation. A frame above the limit is left to the inner decoder.
    fn large_frame_bytes(&self, arrived: &BytesMut) -> Option<usize> {
        self.budget.as_ref()?;
        let size_bytes = u32::from_be_bytes(*arrived.first_chunk::<LENGTH_BYTES>()?) as usize;
        (size_bytes > SMALL_BYTES_MAX && size_bytes <= self.frame_bytes_max).then_some(size_bytes)
    }
}

impl<Req: Message> Decoder for BudgetedReader<Req> {
    type Item = Arrival<Req>;
    type Error = FrameError;

    fn decode(&mut self, arrived: &mut BytesMut) -> Result<Option<Arrival<Req>>, FrameError> {
        let Some(size_bytes) = self.large_frame_bytes(arrived) else {
            let arrived_bytes = arrived.len();
            let message = self.inner.decode(arrived)?;
            if arrived_bytes - arrived.len() > KEPT_BYTES_MAX {
                move_to_new_buffer(arrived, SMALL_BYTES_MAX);
            }
            return Ok(message.map(|message| Arrival::Message(message, None)));
        };
        if self.reserved.is_none() {
            let has_begun = arrived.len() >= SMALL_BYTES_MAX;
            if !has_begun && arrived.capacity() < SMALL_BYTES_MAX {
                move_to_new_buffer(arrived, SMALL_BYTES_MAX);
            }
            self.lists_names = has_begun && Req::can_list_names(&arrived[LENGTH_BYTES..]);
            return Ok(has_begun.then_some(Arrival::LargeFrame { size_bytes }));
        }
        if arrived.capacity() < LENGTH_BYTES + size_bytes {
            move_to_new_buffer(arrived, LENGTH_BYTES + size_bytes);
        }
        let Some(message) = self.inner.decode(arrived)? else {
            return Ok(None);
        };
        // What remains of the buffer would keep the frame's memory allocated.
        move_to_new_buffer(arrived, SMALL_BYTES_MAX);
        let permit = self.reserved.take().map(|(permit, _)| permit);
        Ok(Some(Arrival::Message(message, permit)))
    }
}

fn move_to_new_buffer(arrived: &mut BytesMut, capacity_bytes: usize) {
    let mut buffer = BytesMut::with_capacity(capacity_bytes);
    buffer.extend_from_slice(arrived);
    *arrived = buffer;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Cursor;

    use bytes::BufMut as _;
    use futures::{FutureExt as _, StreamExt as _};
    use tokio_util::codec::FramedRead;

    use super::*;
    use crate::{ClientApiRequest, Payload, TopicsRequest, wire};

    const FRAME_BYTES_MAX: usize = 1 << 20;

    impl Message for Payload {
        const HAS_CONTROL_FRAMES: bool = true;
    }

    type Requests = FramedRead<Cursor<Vec<u8>>, BudgetedReader<Payload>>;

    /// A connection on which requests with payloads of these sizes have arrived.
    fn connection(budget: Option<&FrameBudget>, sizes_bytes: &[usize]) -> Requests {
        let mut sent = BytesMut::new();
        for &size_bytes in sizes_bytes {
            let request = (1_u64, 1000_u32, Payload::from(vec![7; size_bytes]));
            let put = Framing::Plain.put(&mut sent, |out| {
                out.put_u8(0);
                wire::append(&request, out, FRAME_BYTES_MAX)
            });
            put.unwrap();
        }
        let mut reader = BudgetedReader::new(Framing::Plain, FRAME_BYTES_MAX);
        reader.budget = budget.cloned();
        FramedRead::with_capacity(Cursor::new(sent.to_vec()), reader, SMALL_BYTES_MAX)
    }

    async fn next(requests: &mut Requests) -> (usize, Option<OwnedSemaphorePermit>) {
        loop {
            match requests.next().await.unwrap().unwrap() {
                Arrival::LargeFrame { size_bytes } => {
                    requests.decoder_mut().reserve(size_bytes).await;
                }
                Arrival::Message(IncomingMessage::Request { message, .. }, permit) => {
                    return (message.0.len(), permit);
                }
                Arrival::Message(IncomingMessage::Cancel { .. }, _) => panic!("not sent"),
            }
        }
    }

    #[tokio::test]
    async fn a_large_frame_stays_in_the_socket_until_it_fits_and_small_ones_pass() {
        let budget = FrameBudget::new(300_000);
        let mut first = connection(Some(&budget), &[200_000, 100]);
        let (size_bytes, held) = next(&mut first).await;
        assert_eq!((size_bytes, held.is_some()), (200_000, true));
        assert_eq!(first.read_buffer().capacity(), SMALL_BYTES_MAX);

        let mut second = connection(Some(&budget), &[200_000]);
        assert!(next(&mut second).now_or_never().is_none());
        assert_eq!(second.get_ref().position(), SMALL_BYTES_MAX as u64);
        assert!(second.decoder().deadline().is_none());
        let (size_bytes, permit) = next(&mut first).await;
        assert_eq!((size_bytes, permit.is_some()), (100, false));

        drop(held);
        assert_eq!(next(&mut second).await.0, 200_000);
        assert_eq!(budget.permits.available_permits(), 300_000);
    }

    #[tokio::test]
    async fn a_frame_above_the_budget_takes_all_of_it() {
        let budget = FrameBudget::new(50_000);
        let (_, permit) = next(&mut connection(Some(&budget), &[200_000])).await;
        assert_eq!(permit.unwrap().num_permits(), 50_000);
    }

    /// Reserves the memory of `request`, and returns by what factor it was charged to each of the two budgets.
    async fn charges(request: ClientApiRequest) -> [usize; 2] {
        let mut arrived = BytesMut::new();
        let put = Framing::Plain.put(&mut arrived, |out| {
            out.put_u8(0);
            wire::append(&(u64::MAX, 1000_u32, &request), out, FRAME_BYTES_MAX)
        });
        put.unwrap();

        let budget = FrameBudget::new(FRAME_BYTES_MAX);
        let mut reader = BudgetedReader::<ClientApiRequest>::new(Framing::Plain, FRAME_BYTES_MAX);
        reader.budget = Some(budget.clone());
        let Ok(Some(Arrival::LargeFrame { size_bytes })) = reader.decode(&mut arrived) else {
            panic!("the frame is not large");
        };

        reader.reserve(size_bytes).await;
        [budget.permits, budget.name_permits]
            .map(|it| (FRAME_BYTES_MAX - it.available_permits()) / size_bytes)
    }

    #[tokio::test]
    async fn names_are_charged_with_their_growth_and_apart_from_partitions() {
        let request = TopicsRequest {
            names: Some(vec![floe_model::TopicName::new("t").unwrap(); 10_000]),
            auto_create: false,
        };
        assert_eq!(charges(ClientApiRequest::Topics { request }).await, [0, 32]);

        let key = crate::PartitionKey {
            topic_id: floe_model::TopicId::default(),
            partition: floe_model::PartitionIndex(0),
        };
        let request = crate::RecordTimes {
            places: vec![(key, floe_model::Offset(0)); 1_000],
        };
        assert_eq!(
            charges(ClientApiRequest::RecordTimes { request }).await,
            [1, 0]
        );
    }

    #[tokio::test]
    async fn without_a_budget_nothing_is_reserved() {
        let (size_bytes, permit) = next(&mut connection(None, &[200_000])).await;
        assert_eq!((size_bytes, permit.is_some()), (200_000, false));
    }

    #[test]
    fn without_a_budget_the_buffer_of_a_very_large_frame_is_not_kept() {
        let mut arrived = BytesMut::with_capacity(4 * KEPT_BYTES_MAX);
        let request = (1_u64, 1000_u32, Payload::from(vec![7; KEPT_BYTES_MAX]));
        let put = Framing::Plain.put(&mut arrived, |out| {
            out.put_u8(0);
            wire::append(&request, out, 2 * KEPT_BYTES_MAX)
        });
        put.unwrap();

        let mut reader = BudgetedReader::<Payload>::new(Framing::Plain, 2 * KEPT_BYTES_MAX);
        assert!(reader.decode(&mut arrived).unwrap().is_some());
        assert_eq!(arrived.capacity(), SMALL_BYTES_MAX);
    }

    #[test]
    fn an_announced_size_alone_asks_for_no_memory() {
        let mut reader = BudgetedReader::<Payload>::new(Framing::Plain, FRAME_BYTES_MAX);
        reader.budget = Some(FrameBudget::new(FRAME_BYTES_MAX));
        let mut arrived = BytesMut::from(&500_000_u32.to_be_bytes()[..]);
        assert!(reader.decode(&mut arrived).unwrap().is_none());
        assert_eq!(arrived.capacity(), SMALL_BYTES_MAX);
    }
}
