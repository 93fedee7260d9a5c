//! Tells the other I/O threads when large journal writes saturate the disk, and how fast that disk is (ADR 122).
//!
//! Invariant: this affects only speed. A measurement expires by itself, so an idle journal need not withdraw it.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a disk counts as saturated after a large, slow round of the journal.
const REMEMBERED_FOR: Duration = Duration::from_secs(2);
const DECAY: f64 = 7.0 / 8.0;

/// The latest measurements of the journal writer.
#[derive(Default)]
pub(crate) struct Saturation {
    /// Covers only the bundles, whose entries are written a second time later.
    pub(crate) bundles: Speed,
    /// Covers the whole rounds of a busy writer, including the entries that are written through.
    pub(crate) rounds: Speed,
    /// Like `rounds`, once several of them have been slow. Readers and the write-through threshold follow only this,
    /// because after a single stall, the few bytes that had piled up would make a fast disk look very slow.
    pub(crate) lasting: Speed,
}

impl Saturation {
    /// Whether large journal writes keep the disk busy.
    pub(crate) fn is_saturated(&self, now: Duration) -> bool {
        self.rounds.bytes_per_s(now).is_some()
    }
}

/// The speed of one kind of write while it saturates the disk.
#[derive(Default)]
pub(crate) struct Speed(Mutex<Option<Measurement>>);

/// Sums that decay with each write. An average of the writes' speeds would follow the few that a volume lets burst.
#[derive(Clone, Copy, Default)]
struct Measurement {
    at: Duration,
    bytes: f64,
    seconds: f64,
}

impl Speed {
    /// Records a write to the saturated disk.
    pub(super) fn note(&self, size_bytes: u64, took: Duration, now: Duration) {
        let earlier = self.recent(now).unwrap_or_default();
        *self.0.lock() = Some(Measurement {
            at: now,
            bytes: earlier.bytes * DECAY + size_bytes as f64,
            seconds: earlier.seconds * DECAY + took.max(Duration::from_micros(1)).as_secs_f64(),
        });
    }

    fn recent(&self, now: Duration) -> Option<Measurement> {
        self.0.lock().filter(|it| now < it.at + REMEMBERED_FOR)
    }

    /// The speed of the writes, or `None` if they do not saturate the disk.
    pub(crate) fn bytes_per_s(&self, now: Duration) -> Option<f64> {
        self.recent(now).map(|it| it.bytes / it.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_do_not_inflate_the_speed_and_a_measurement_expires() {
        let (speed, now) = (Speed::default(), Duration::ZERO);
        for took_ms in [199, 1].repeat(20) {
            speed.note(1_000_000, Duration::from_millis(took_ms), now);
        }
        let rate = speed.bytes_per_s(now).unwrap_or_default();
        assert!((9e6..11e6).contains(&rate), "{rate}");
        assert_eq!(speed.bytes_per_s(now + REMEMBERED_FOR), None);
    }
}
