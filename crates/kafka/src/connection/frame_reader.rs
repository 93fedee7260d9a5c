//! Reads request frames from the socket. A frame is a big-endian i32 size followed by that many
//! bytes.
//!
//! Invariants:
//! - An announced size alone reserves no memory. A frame acquires its share of the request budget
//!   only after its first bytes have arrived.
//! - The sender must then keep up a minimum transfer rate.
//! - The buffer of a large frame grows only as its bytes arrive.

use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use floe_env::timer_deadline;
use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::coop;
use tokio::time::Sleep;

use crate::GatewayLimits;
use crate::connection::limits::within;
use crate::connection::request_budget::{RequestBudget, SMALL_BYTES_MAX, is_produce};

/// How many bytes of a request frame are read before memory for the frame is acquired from the shared request
/// budget. A small frame fits entirely within this size.
const TRUSTED_BYTES: usize = SMALL_BYTES_MAX;

/// The size of the read buffer. It lets one system call read a small request, and larger reads bypass it.
const BUFFER_BYTES: usize = 1 << 10;

/// Why reading from a connection has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadEnd {
    /// The peer closed, between two frames.
    #[error("closed by the peer")]
    Closed,
    /// The connection failed, or the peer closed it in the middle of a frame.
    #[error("connection lost: {0}")]
    Lost(#[from] std::io::Error),
    /// The announced frame size is not positive or exceeds the limit.
    #[error("invalid frame size {size}; the valid range is 1 to {max} bytes")]
    FrameSize {
        /// The announced size.
        size: i32,
        /// The limit that currently applies to the connection.
        max: usize,
    },
    /// The connection was idle for too long.
    #[error("no request within {0:?}")]
    Idle(Duration),
    /// The client started to send a frame, but the rest of the frame did not arrive in time.
    #[error("a frame of {size} bytes did not arrive in time")]
    Stalled {
        /// The announced size.
        size: usize,
    },
}

/// The body of a request frame, and the permit that reserves the frame's memory in the request budget.
pub(crate) struct RequestFrame {
    pub(crate) bytes: Bytes,
    pub(crate) budget: OwnedSemaphorePermit,
    /// How long a Produce request waited for the permit. It is zero for other requests.
    pub(crate) throttled: Duration,
}

/// Reads the requests of one connection.
pub(crate) struct FrameReader<R> {
    stream: BufReader<R>,
    /// Expires at or before the deadline for the next frame. It is not reset for every frame, which would cost more
    /// than checking the deadline when it expires.
    idle: Pin<Box<Sleep>>,
    budget: RequestBudget,
    /// A memory budget for this connection alone. Until the client has authenticated, it is used instead of the
    /// budget that all connections share.
    own_budget: Option<RequestBudget>,
    limits: GatewayLimits,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R, budget: RequestBudget, limits: GatewayLimits) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            idle: Box::pin(tokio::time::sleep(limits.first_request_limit)),
            budget,
            own_budget: None,
            limits,
        }
    }

    /// Gives the connection a private memory budget while the client is unauthenticated. Without a private
    /// budget, such a client could exhaust the budget that all connections share by starting frames and never
    /// finishing them.
    pub(crate) fn use_own_budget(&mut self, is_unauthenticated: bool) {
        if is_unauthenticated != self.own_budget.is_some() {
            self.own_budget =
                is_unauthenticated.then(|| RequestBudget::for_unauthenticated(&self.limits));
        }
    }

    /// Waits for the next frame and reads its size. This is cancel safe only until the first byte
    /// arrives.
    pub(crate) async fn size(&mut self, wait: Duration, max: usize) -> Result<usize, ReadEnd> {
        let mut size = [0; 4];
        let deadline = timer_deadline(wait);
        if deadline < self.idle.deadline() {
            self.idle.as_mut().reset(deadline);
        }
        let mut read = loop {
            tokio::select! {
                biased;
                read = self.stream.read(&mut size) => break read?,
                () = &mut self.idle => match self.idle.deadline() < deadline {
                    true => self.idle.as_mut().reset(deadline),
                    false => return Err(ReadEnd::Idle(wait)),
                },
            }
        };
        if read == 0 {
            return Err(ReadEnd::Closed);
        }
        let rest = async {
            while read < size.len() {
                match self.stream.read(&mut size[read..]).await? {
                    0 => return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)),
                    more => read += more,
                }
            }
            Ok(())
        };
        let stalled = |_| ReadEnd::Stalled { size: 4 };
        within(self.limits.stall_limit, rest)
            .await
            .map_err(stalled)??;
        let claimed = i32::from_be_bytes(size);
        match usize::try_from(claimed) {
            Ok(size) if size > 0 && size <= max => Ok(size),
            _ => Err(ReadEnd::FrameSize { size: claimed, max }),
        }
    }

    /// Reads the body of a frame whose `size` was just read. Waits for the memory budget after the
    /// first bytes have arrived.
    pub(crate) async fn body(&mut self, size: usize) -> Result<RequestFrame, ReadEnd> {
        let mut frame = BytesMut::with_capacity(size.min(TRUSTED_BYTES));
        self.fill(&mut frame, size.min(TRUSTED_BYTES), size).await?;
        let budget = self.own_budget.as_ref().unwrap_or(&self.budget);
        let (budget, throttled) = acquire_timed(budget, size, &frame).await;
        // The memory budget has already been charged for this frame, so allocate the buffer now. Growing the
        // buffer by doubling would cost extra copies.
        let ordinary = size.min(self.limits.first_frame_bytes_max);
        frame.reserve(ordinary.saturating_sub(frame.len()));
        self.fill(&mut frame, size, size).await?;
        Ok(RequestFrame {
            bytes: frame.freeze(),
            budget,
            throttled,
        })
    }

    /// Reads until the buffer `frame` holds `upto` bytes, and enforces the minimum transfer rate. `size` is the
    /// size of the whole frame.
    async fn fill(
        &mut self,
        frame: &mut BytesMut,
        upto: usize,
        size: usize,
    ) -> Result<(), ReadEnd> {
        let stretch = self.limits.stall_limit;
        let share = self.limits.bytes_per_second_min as f64 * stretch.as_secs_f64();
        // Rounded down, but never nothing.
        let share = (share as usize).max(1);
        while frame.len() < upto {
            let next = upto.min(frame.len().saturating_add(share));
            let arrived = within(stretch, self.read_to(frame, next, size)).await;
            arrived.map_err(|_| ReadEnd::Stalled { size })??;
        }
        Ok(())
    }

    async fn read_to(
        &mut self,
        frame: &mut BytesMut,
        upto: usize,
        size: usize,
    ) -> std::io::Result<()> {
        while frame.len() < upto {
            if frame.len() == frame.capacity() {
                // Double the capacity, but not beyond the size of the frame.
                frame.reserve(frame.len().min(size - frame.len()));
            }
            let wanted = (frame.capacity().min(upto) - frame.len()) as u64;
            if (&mut self.stream).take(wanted).read_buf(frame).await? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof));
            }
        }
        Ok(())
    }
}

/// Acquires a frame's share of the budget, and measures the wait if the frame is a Produce request.
async fn acquire_timed(
    budget: &RequestBudget,
    size: usize,
    begun: &[u8],
) -> (OwnedSemaphorePermit, Duration) {
    // Tokio makes a busy task yield even if the permit is free. That must happen here, so that it is not measured.
    coop::consume_budget().await;
    let mut acquiring = pin!(coop::unconstrained(budget.acquire(size, begun)));
    if let Some(permit) = acquiring.as_mut().now_or_never() {
        return (permit, Duration::ZERO);
    }
    let since = timer_deadline(Duration::ZERO);
    let permit = acquiring.await;
    match is_produce(begun) {
        true => (permit, since.elapsed()),
        false => (permit, Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn reader(bytes: &[u8], limits: GatewayLimits) -> FrameReader<std::io::Cursor<Vec<u8>>> {
        let budget = RequestBudget::new(&limits);
        FrameReader::new(std::io::Cursor::new(bytes.to_vec()), budget, limits)
    }

    #[tokio::test]
    async fn sizes_that_are_none_end_the_connection() {
        for claimed in [0, -1, i32::MIN, i32::MAX, 101] {
            let mut reader = reader(&i32::to_be_bytes(claimed), GatewayLimits::default());
            let end = reader.size(Duration::from_secs(1), 100).await.unwrap_err();
            assert!(matches!(end, ReadEnd::FrameSize { size, .. } if size == claimed));
        }
    }

    #[tokio::test]
    async fn a_frame_comes_whole_however_it_is_cut() {
        let body: Vec<u8> = (0..200_000u32).map(|i| i as u8).collect();
        let mut sent = 200_000i32.to_be_bytes().to_vec();
        sent.extend(&body);
        let (client, server) = tokio::io::duplex(1000);
        let limits = GatewayLimits::default();
        let mut reader = FrameReader::new(server, RequestBudget::new(&limits), limits);
        let mut client = client;
        let write = tokio::io::AsyncWriteExt::write_all(&mut client, &sent);
        let read = async {
            let size = reader.size(Duration::from_secs(9), 1 << 20).await.unwrap();
            reader.body(size).await.unwrap()
        };
        let (written, frame) = tokio::join!(write, read);
        written.unwrap();
        assert_eq!(frame.bytes, body);
    }

    #[tokio::test]
    async fn a_produce_request_reports_how_long_it_waited_for_memory() {
        const HELD: Duration = Duration::from_millis(20);
        let limits = GatewayLimits {
            in_progress_bytes_max: 100,
            ..GatewayLimits::default()
        };
        // The API key of Produce is 0.
        let mut reader = reader(&[0; 200], limits);
        let first = reader.body(100).await.unwrap();
        assert_eq!(first.throttled, Duration::ZERO);
        let release = async {
            tokio::time::sleep(HELD).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(reader.body(100), release);
        assert!(second.unwrap().throttled >= HELD);
    }

    #[tokio::test]
    async fn a_busy_connection_with_free_memory_reports_no_wait() {
        // Tokio makes a task yield after 128 operations.
        const REQUESTS: usize = 1000;
        let mut reader = reader(&[0; 10 * REQUESTS], GatewayLimits::default());
        for _ in 0..REQUESTS {
            assert_eq!(reader.body(10).await.unwrap().throttled, Duration::ZERO);
        }
    }

    #[tokio::test]
    async fn a_large_claim_takes_no_memory_and_a_short_frame_is_lost() {
        let mut reader = reader(&[0; 10], GatewayLimits::default());
        let end = reader.body(100 << 20).await.err().unwrap();
        assert!(matches!(end, ReadEnd::Lost(_)));
    }
}
