//! Replica recovery: sends entries that are no longer in memory to replicas that are new or that lag.
//!
//! Recovery shares disks and links with the appends that producers wait for, so it is limited twice: by a
//! [`Throttle`] for the whole node, and by a window of unacknowledged bytes for each peer.
//!
//! Invariants:
//! - If the leader cannot commit without a replica, the entries for that replica are never throttled, and never wait
//!   behind throttled entries.
//! - Each peer has two windows, one for throttled and one for unthrottled entries, and all Raft groups share them.
//!   Recovery therefore cannot fill the connection's send queue, and uses no more memory when more groups recover.

mod catch_up;
mod latencies;
mod progress;
mod throttle;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use floe_env::Clock;
use floe_model::NodeId;
use floe_record::Entry;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use catch_up::LagProgress;
pub(crate) use catch_up::{CatchUp, LaggingReplica};
pub(crate) use progress::{CommitStall, LogGrowth};
pub(crate) use throttle::Throttle;

/// The size of a chunk (the entries in one append to a recovering replica) while producers are active. It is small
/// because the producers' appends may have to wait until the chunk has been sent.
pub(crate) const CHUNK_BYTES: usize = 240 << 10;
/// The size of one append to a recovering replica while no producers are writing to this node. Nobody waits behind it
/// then, and larger chunks need fewer reads and calls.
const LARGE_CHUNK_BYTES: usize = 1000 << 10;

/// The initial and minimum size of the window, which limits the unacknowledged recovery bytes sent to one peer. It
/// holds two large chunks, so that one is sent while the other is stored.
const WINDOW_BYTES_MIN: usize = 2 << 20;
/// If a replica takes this long to acknowledge a chunk of entries, the network link counts as saturated. The window
/// then shrinks, because chunks that queue on the link delay heartbeats and the appends of other partitions.
const CONGESTED_AFTER: Duration = Duration::from_millis(400);

/// The recovery limits of one node.
pub(crate) struct Recovery {
    pub(crate) throttle: Throttle,
    pub(crate) catch_up: Arc<CatchUp>,
    window_bytes: usize,
    /// The flow control state of the running replica recoveries, keyed by the peer and by whether the entries are
    /// throttled.
    flows: Mutex<BTreeMap<(NodeId, bool), Weak<FlowControl>>>,
}

/// Flow control for the recovery appends that are in flight to one peer.
struct FlowControl {
    /// Locked before a chunk of entries is read from disk, and unlocked once the limit on unacknowledged bytes
    /// (`window`) has room for that chunk. At most one unsent chunk therefore waits in memory.
    reading: tokio::sync::Mutex<()>,
    /// Limits the unacknowledged bytes. The semaphore always has `window_bytes_max` permits in total. To enforce a
    /// smaller window, a chunk acquires proportionally more than one permit per byte.
    window: Arc<Semaphore>,
    window_bytes_max: usize,
    /// The current size of the window.
    window_bytes: Mutex<usize>,
}

/// Entries that may be sent now.
pub(crate) struct Chunk {
    pub(crate) entries: Vec<Entry>,
    pub(crate) is_throttled: bool,
    /// Counts this chunk against the limit on unacknowledged bytes for the peer. The sender must keep this reservation
    /// until the replica has responded.
    pub(crate) share: WindowShare,
}

/// The bytes that one chunk occupies in the window of unacknowledged bytes for its peer.
pub(crate) struct WindowShare {
    _bytes: OwnedSemaphorePermit,
    size_bytes: usize,
    flow: Arc<FlowControl>,
}

impl WindowShare {
    /// Releases the bytes of a chunk of entries after the replica has responded. The window (the limit on
    /// unacknowledged bytes) grows by the chunk's size if `latency` is below [`CONGESTED_AFTER`], and shrinks by the
    /// chunk's size otherwise.
    pub(crate) fn answered(self, latency: Duration) {
        let mut window_bytes = self.flow.window_bytes.lock();
        let next = match latency < CONGESTED_AFTER {
            true => *window_bytes + self.size_bytes,
            false => window_bytes.saturating_sub(self.size_bytes),
        };
        *window_bytes = next.max(WINDOW_BYTES_MIN).min(self.flow.window_bytes_max);
    }
}

impl Recovery {
    pub(crate) fn new(clock: Arc<dyn Clock>, window_bytes: usize) -> Self {
        Self {
            throttle: Throttle::new(clock),
            catch_up: Arc::default(),
            window_bytes: window_bytes.clamp(1, u32::MAX as usize),
            flows: Mutex::default(),
        }
    }

    /// Reads the next chunk of entries for `peer`, and returns it once it may be sent. The function `read` reads the
    /// entries, and its argument is the maximum size of the chunk in bytes.
    ///
    /// # Errors
    /// The error of `read`.
    pub(crate) async fn next_chunk<E, F>(
        &self,
        peer: NodeId,
        is_throttled: bool,
        read: impl FnOnce(usize) -> F,
    ) -> Result<Chunk, E>
    where
        F: Future<Output = Result<Vec<Entry>, E>>,
    {
        let flow = self.flow(peer, is_throttled);
        let reading = flow.reading.lock().await;
        let turn = if is_throttled {
            Some(self.throttle.turn().await)
        } else {
            None
        };

        let chunk_bytes = if self.throttle.has_producers() {
            CHUNK_BYTES
        } else {
            LARGE_CHUNK_BYTES
        };
        let entries = read(chunk_bytes.min(self.window_bytes)).await?;
        let size_bytes = size_bytes(&entries);
        if let Some(turn) = turn {
            turn.charge(size_bytes);
        }

        // The semaphore always has `max` permits. A smaller window therefore takes more permits for the same bytes.
        let current = *flow.window_bytes.lock() as u64;
        let max = self.window_bytes as u64;
        let share = u32::try_from(size_bytes.min(current) * max / current).unwrap_or(u32::MAX);
        let bytes = Arc::clone(&flow.window).acquire_many_owned(share).await;
        drop(reading);

        Ok(Chunk {
            entries,
            is_throttled,
            share: WindowShare {
                _bytes: bytes.expect("the window's semaphore is never closed"),
                size_bytes: size_bytes as usize,
                flow,
            },
        })
    }

    /// Waits until the throttle lets `size_bytes` pass that are not log entries, such as a part of a compacted segment.
    pub(crate) async fn admit(&self, size_bytes: u64) {
        self.throttle.turn().await.charge(size_bytes);
    }

    fn flow(&self, peer: NodeId, is_throttled: bool) -> Arc<FlowControl> {
        let mut flows = self.flows.lock();
        if let Some(flow) = flows.get(&(peer, is_throttled)).and_then(Weak::upgrade) {
            return flow;
        }
        flows.retain(|_, flow| flow.strong_count() > 0);
        let flow = Arc::new(FlowControl {
            reading: tokio::sync::Mutex::default(),
            window: Arc::new(Semaphore::new(self.window_bytes)),
            window_bytes_max: self.window_bytes,
            window_bytes: Mutex::new(self.window_bytes.min(WINDOW_BYTES_MIN)),
        });
        flows.insert((peer, is_throttled), Arc::downgrade(&flow));
        flow
    }
}

pub(crate) fn size_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(Entry::encoded_len).sum::<usize>() as u64
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::convert::Infallible;

    use floe_env::{Rng, SimVfs};
    use futures::FutureExt as _;

    use super::*;
    use crate::binding::sim_log::{entry, sim_env};

    fn recovery(window_entries: usize) -> Recovery {
        let clock = sim_env(&SimVfs::new(Rng::from_seed(1), 1 << 20)).clock;
        Recovery::new(clock, window_entries * entry(1).encoded_len())
    }

    fn chunk_now(recovery: &Recovery, peer: u32, is_throttled: bool) -> Option<Chunk> {
        let read = |_| async { Ok::<_, Infallible>(vec![entry(1)]) };
        let chunk = recovery.next_chunk(NodeId(peer), is_throttled, read);
        chunk.now_or_never().map(Result::unwrap)
    }

    #[tokio::test]
    async fn the_window_counts_bytes_for_each_peer() {
        let recovery = recovery(20);
        let mut sent: Vec<_> = std::iter::from_fn(|| chunk_now(&recovery, 2, false)).collect();
        assert_eq!(sent.len(), 20);
        assert!(chunk_now(&recovery, 3, false).is_some());
        sent.pop();
        assert!(chunk_now(&recovery, 2, false).is_some());
    }

    #[tokio::test]
    async fn the_window_grows_on_a_fast_link_and_shrinks_on_a_saturated_one() {
        let recovery = recovery(1 << 20);
        let flow = recovery.flow(NodeId(2), false);
        let answer_after = |latency| {
            let chunk = chunk_now(&recovery, 2, false).unwrap();
            chunk.share.answered(latency);
            *flow.window_bytes.lock() - WINDOW_BYTES_MIN
        };
        let size_bytes = entry(1).encoded_len();
        assert_eq!(answer_after(Duration::ZERO), size_bytes);
        assert_eq!(answer_after(Duration::ZERO), 2 * size_bytes);
        assert_eq!(answer_after(CONGESTED_AFTER), size_bytes);
        assert_eq!(answer_after(CONGESTED_AFTER), 0);
        assert_eq!(answer_after(CONGESTED_AFTER), 0);
    }

    #[tokio::test]
    async fn an_unthrottled_chunk_passes_one_that_waits_for_the_throttle() {
        let recovery = recovery(20);
        recovery.throttle.set_ceiling(Some(1));
        assert!(chunk_now(&recovery, 2, true).is_some());
        let read = |_| async { Ok::<_, Infallible>(vec![entry(1)]) };
        let mut waiting = std::pin::pin!(recovery.next_chunk(NodeId(2), true, read));
        assert!(futures::poll!(&mut waiting).is_pending());
        assert!(chunk_now(&recovery, 2, false).is_some());
        recovery.throttle.set_ceiling(None);
        assert!(futures::poll!(&mut waiting).is_ready());
    }
}
