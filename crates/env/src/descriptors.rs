//! Divides the limit on open files, so that clients cannot take the descriptors of storage, peers and operators.
//!
//! Invariants:
//! - Kafka connections, native connections and HTTP watches together hold at most [`DescriptorShares::clients`].
//! - Each [`ClientPriority`] leaves descriptors for the higher ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Segments get an eighth of a low limit up to this number, which is enough for a thousand busy partitions.
const SEGMENTS_PREFERRED: usize = 1280;
/// Peers, HTTP requests and other files get a quarter of a low limit up to this number.
const OTHERS_PREFERRED: usize = 256;
/// The most descriptors that one priority leaves for the next.
const PRIORITY_STEP_MAX: usize = 32;

/// The parts of a limit on open files. The remainder is for peers, HTTP requests and files other than segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorShares {
    /// How many segment files may stay open.
    pub segments: usize,
    /// How many connections clients may hold.
    pub clients: usize,
}

impl DescriptorShares {
    /// Divides a limit on open files.
    #[must_use]
    pub fn of(open_files_max: u64) -> Self {
        let all = usize::try_from(open_files_max).unwrap_or(usize::MAX);
        let segments = SEGMENTS_PREFERRED.clamp(all / 16, all / 8);
        let others = OTHERS_PREFERRED.clamp(all / 32, all / 4);
        let clients = all - segments - others;
        Self { segments, clients }
    }
}

/// Decides which connections get the last descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPriority {
    /// A Kafka connection, an HTTP watch, or an HTTP connection beyond the reserved ones.
    Application,
    /// A native connection, which may belong to the command line or to another node's console.
    Native,
    /// A native connection from the node's own machine.
    Local,
}

/// The descriptors that a node's clients may hold. Clones share them, and the default has no limit.
#[derive(Clone, Debug, Default)]
pub struct ClientDescriptors {
    total: Option<usize>,
    used: Arc<AtomicUsize>,
}

impl ClientDescriptors {
    /// Creates a pool of `total` descriptors.
    #[must_use]
    pub fn new(total: usize) -> Self {
        Self {
            total: Some(total),
            used: Arc::default(),
        }
    }

    /// A new pool for HTTP connections, so that probes reach a full node. It takes less than half of the remainder of
    /// [`DescriptorShares`].
    #[must_use]
    pub fn http_reserve(&self) -> Self {
        let reserve = |total: usize| Self::new((total / 10).clamp(4, 64).max(total / 64));
        self.total.map_or_else(Self::default, reserve)
    }

    /// How many connections to the peer port may be in their handshake. They take less than a quarter of the remainder
    /// of [`DescriptorShares`].
    #[must_use]
    pub fn peer_handshakes_max(&self) -> Option<usize> {
        self.http_reserve().total.map(|reserve| reserve / 2)
    }

    /// How many descriptors clients hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The usage from which a connection with this priority is refused.
    #[must_use]
    pub fn limit(&self, priority: ClientPriority) -> Option<usize> {
        let total = self.total?;
        let step = PRIORITY_STEP_MAX.min(total / 16);
        Some(match priority {
            ClientPriority::Application => total - 2 * step,
            ClientPriority::Native => total - step,
            ClientPriority::Local => total,
        })
    }

    /// Counts one connection, unless its priority has reached its limit.
    #[must_use]
    pub fn take(&self, priority: ClientPriority) -> Option<DescriptorPermit> {
        let used = self.used.fetch_add(1, Ordering::Relaxed);
        let permit = DescriptorPermit(Arc::clone(&self.used));
        let fits = self.limit(priority).is_none_or(|limit| used < limit);
        fits.then_some(permit)
    }
}

/// Counts one connection in [`ClientDescriptors`] until it is dropped.
#[derive(Debug)]
pub struct DescriptorPermit(Arc<AtomicUsize>);

impl Drop for DescriptorPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_leaves_descriptors_for_segments_and_for_peers() {
        for (all, segments, clients) in [
            (256, 32, 160),
            (1024, 128, 640),
            (20_000, 1280, 18_095),
            (1 << 20, 65_536, 950_272),
        ] {
            let expected = DescriptorShares { segments, clients };
            assert_eq!(DescriptorShares::of(all), expected);
            let http = ClientDescriptors::new(clients).http_reserve().total;
            assert!(http.is_some_and(|http| segments + clients + 2 * http < all as usize));
            let peers = ClientDescriptors::new(clients).peer_handshakes_max();
            assert!(peers.is_some_and(|peers| segments + clients + 4 * peers < all as usize));
        }
    }

    #[test]
    fn each_priority_leaves_descriptors_for_the_next() {
        use ClientPriority::{Application, Local, Native};
        let pool = ClientDescriptors::new(1000);
        let held = [Application, Native, Local]
            .map(|priority| std::iter::from_fn(|| pool.take(priority)).collect::<Vec<_>>());
        assert_eq!(held.each_ref().map(Vec::len), [936, 32, 32]);
        assert_eq!(pool.used(), 1000);
        drop(held);
        assert_eq!(pool.used(), 0);
    }
}
