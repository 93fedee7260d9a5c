//! Remembers that the disk was full, so that leadership does not return to a node whose disk is about to fill
//! again.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a disk that was full must have ample free space before it counts as usable again.
const ROOM_LASTS: Duration = Duration::from_secs(300);

/// The last time at which the disk was full, or had not yet regained ample free space.
#[derive(Default)]
pub(crate) struct FullDisk {
    seen_at: Mutex<Option<Duration>>,
}

impl FullDisk {
    /// Records whether the disk is `full` or has `ample` free space now, and returns whether it has been full
    /// recently.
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
    fn a_disk_that_was_full_needs_ample_room_for_a_while() {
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
