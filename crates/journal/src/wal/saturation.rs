//! Tells the other I/O threads when large journal writes saturate the disk, and how fast that disk is (ADR 73).
//!
//! Invariant: this affects only speed. A measurement expires by itself, so an idle journal need not withdraw it.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a disk counts as saturated after a large, slow round of the journal.
const REMEMBERED_FOR: Duration = Duration::from_secs(2);

/// The latest measurement of the journal writer.
#[derive(Default)]
pub(crate) struct Saturation(Mutex<Option<Measurement>>);

#[derive(Clone, Copy)]
struct Measurement {
    at: Duration,
    bytes_per_s: f64,
}

impl Saturation {
    /// Records a bundle that was written to the saturated disk.
    pub(super) fn note(&self, size_bytes: u64, took: Duration, now: Duration) {
        let latest = size_bytes as f64 / took.max(Duration::from_micros(1)).as_secs_f64();
        let earlier = self.bytes_per_s(now).unwrap_or(latest);
        *self.0.lock() = Some(Measurement {
            at: now,
            bytes_per_s: (7.0 * earlier + latest) / 8.0,
        });
    }

    /// The speed of the journal's writes, or `None` if they do not saturate the disk.
    pub(crate) fn bytes_per_s(&self, now: Duration) -> Option<f64> {
        let measurement = *self.0.lock();
        let recent = measurement.filter(|it| now < it.at + REMEMBERED_FOR);
        recent.map(|it| it.bytes_per_s)
    }
}
