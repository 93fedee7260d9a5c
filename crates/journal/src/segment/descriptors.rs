//! Counts the descriptors of the groups' files, so that cached and held ones share one limit.
//!
//! A descriptor is *held* from a write until the [sync of that write](crate::segment::unsynced).
//!
//! Invariant: the held descriptors leave a part of the limit to the cache, which evicts whatever exceeds the rest.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use floe_env::VfsFile;

/// Small writes leave this fraction of the limit to the cache. Large ones leave half as much, because they are synced
/// sooner, and would cost more to read back.
const UNHELD_DIVISOR: usize = 8;
const LARGE_WRITE_BYTES: u64 = 256 << 10;

/// The counts of one node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Descriptors {
    limit: usize,
    open: Arc<AtomicUsize>,
    held: Arc<AtomicUsize>,
}

/// Adds one to a count until it is dropped.
struct Counted(Arc<AtomicUsize>);

/// An open file, which counts once for all of its clones.
#[derive(Clone)]
pub(crate) struct Descriptor {
    pub(crate) file: Arc<dyn VfsFile>,
    counted: Arc<Counted>,
}

/// A descriptor that stays open until its writes are synced.
#[derive(Clone)]
pub(crate) struct HeldDescriptor {
    pub(crate) descriptor: Descriptor,
    _counted: Arc<Counted>,
}

impl Descriptors {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    pub(crate) fn count(&self, file: Arc<dyn VfsFile>) -> Descriptor {
        self.open.fetch_add(1, Ordering::Relaxed);
        let counted = Arc::new(Counted(self.open.clone()));
        Descriptor { file, counted }
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.open.load(Ordering::Relaxed) > self.limit
    }

    /// Holds `descriptor` for a write of `size_bytes`, unless too many are held.
    pub(crate) fn hold(&self, descriptor: &Descriptor, size_bytes: u64) -> Option<HeldDescriptor> {
        let divisor = if size_bytes >= LARGE_WRITE_BYTES {
            2 * UNHELD_DIVISOR
        } else {
            UNHELD_DIVISOR
        };
        let held_max = self.limit - self.limit.div_ceil(divisor);

        let held = self.held.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(self.held.clone());
        (held < held_max).then(|| HeldDescriptor {
            descriptor: descriptor.clone(),
            _counted: Arc::new(counted),
        })
    }
}

impl Descriptor {
    /// Whether the file would stay open without this clone.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.counted) > 1
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.counted, &other.counted)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
