//! Remembers that the disk was full, so that leadership does not return to a node whose disk is about to fill
//! again.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a disk that was full must have ample free space before it counts as usable again.
const ROOM_LASTS: Duration = Duration::from_secs(300);

/// Tracks whether the disk has been full recently. Stores the last time at which the disk was either full or still
/// short of free space after having been full.
#[derive(Default)]
pub(crate) struct FullDisk {
    seen_at: Mutex<Option<Duration>>,
}

impl FullDisk {
    /// Records the disk's current condition, and returns whether the disk has been full recently. `full` means that the
    /// disk is full now, and `ample` means that it has plenty of free space now.
    pub(crate) fn is_recent(&self, full: bool, ample: bool, now: Duration) -> bool {
        let mut seen_at = self.seen_at.lock();
        if full || (seen_at.is_some() && !ample) {
            *seen_at = Some(now);
        }
        let lasts = seen_at.is_some_and(|at| now.saturating_sub(at) < ROOM_LASTS);
        if !lasts {
            *seen_at = None;
        }
        lasts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_disk_that_was_full_needs_ample_free_space_for_a_while() {
        let disk = FullDisk::default();
        // A disk that never was full may have little room.
        assert!(!disk.is_recent(false, false, MINUTE));
        assert!(disk.is_recent(true, false, 2 * MINUTE));
        assert!(disk.is_recent(false, false, 4 * MINUTE));
        assert!(disk.is_recent(false, true, 8 * MINUTE));
        assert!(!disk.is_recent(false, true, 9 * MINUTE));
        assert!(!disk.is_recent(false, false, 10 * MINUTE));
    }
}
