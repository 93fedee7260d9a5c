//! Measures the bytes that were produced to a partition in the last minute, for `floe cluster balance`.
//!
//! Every replica counts the entries that it applies, under the time at which the leader appended them. A new leader
//! therefore knows the same rate as the former one, and a replica that replays or copies old entries does not appear busy.
//!
//! Invariant: a meter has a fixed size, needs no timer, and is neither replicated nor stored.

/// The period over which the rate is averaged.
const WINDOW_MS: i64 = 60_000;
/// Longer slots would blur the start of the window, and shorter ones take more memory in every replica.
const SLOT_MS: i64 = 10_000;
/// The window covers a part of its first and of its last slot.
const SLOTS: usize = (WINDOW_MS / SLOT_MS) as usize + 1;

/// The recent traffic of one replica.
#[derive(Default)]
pub(crate) struct TrafficMeter {
    /// The slot of the newest entry, counted from the Unix epoch.
    newest_slot: i64,
    /// The bytes of that slot, and then of each earlier one.
    bytes: [u64; SLOTS],
}

impl TrafficMeter {
    pub(crate) fn record(&mut self, appended_at_ms: i64, bytes: u64) {
        let slot = appended_at_ms.div_euclid(SLOT_MS);
        if slot > self.newest_slot {
            let passed = (slot - self.newest_slot).min(SLOTS as i64) as usize;
            self.bytes.rotate_right(passed);
            self.bytes[..passed].fill(0);
            self.newest_slot = slot;
        }

        self.bytes[0] = self.bytes[0].saturating_add(bytes);
    }

    pub(crate) fn bytes_per_s(&self, now_ms: i64) -> u64 {
        // After a leader's clock was far ahead, the log's time stands still, and one slot collects all later entries.
        let now_slot = now_ms.div_euclid(SLOT_MS);
        if self.newest_slot > now_slot + 1 {
            return 0;
        }

        let window_start_ms = now_ms - WINDOW_MS;
        let mut slot_end_ms = (self.newest_slot + 1) * SLOT_MS;
        let mut window_bytes = 0;
        for bytes in self.bytes {
            let inside_ms = (slot_end_ms - window_start_ms).clamp(0, SLOT_MS);
            window_bytes += bytes.saturating_mul(inside_ms as u64) / SLOT_MS as u64;
            slot_end_ms -= SLOT_MS;
        }

        window_bytes / (WINDOW_MS / 1000) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK_MS: i64 = 7 * 86_400_000;

    #[test]
    fn steady_traffic_has_the_same_rate_at_every_moment() {
        let mut meter = TrafficMeter::default();
        for second in 0..200 {
            if second >= 60 {
                assert_eq!(meter.bytes_per_s(second * 1000), 500, "{second}");
            }
            meter.record(second * 1000, 500);
        }

        assert_eq!(meter.bytes_per_s(230_000), 250);
        assert_eq!(meter.bytes_per_s(260_000), 0);
    }

    #[test]
    fn traffic_of_another_week_does_not_count() {
        let mut meter = TrafficMeter::default();
        meter.record(WEEK_MS, 1 << 30);
        assert_eq!(meter.bytes_per_s(0), 0);
        assert_eq!(meter.bytes_per_s(2 * WEEK_MS), 0);

        meter.record(2 * WEEK_MS, 600);
        assert_eq!(meter.bytes_per_s(2 * WEEK_MS), 10);
    }
}
