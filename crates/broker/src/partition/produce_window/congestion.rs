//! Measures a node's *congestion*: the length of the queues that its requests meet, divided by their allowed length.
//!
//! Invariant: this affects only speed, so concurrent updates need no order, and one of them may be lost.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::JournalProgress;

/// The queues may hold this much work.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// Replaces `QUEUE_TIME` while most appends are so small that they are written twice. The journal then competes with
/// segment writes for the disk, and holds its share only with large bundles.
const QUEUE_TIME_WRITTEN_TWICE: Duration = Duration::from_secs(2);
/// They may always hold these bytes, and `QUEUE_REQUESTS` requests.
const QUEUE_BYTES: usize = 2 << 20;
const QUEUE_REQUESTS: usize = 2;
/// These replace the limits above beside a light connection.
const SHORT_QUEUE_TIME: Duration = Duration::from_millis(125);
const SHORT_QUEUE_BYTES: usize = 1 << 20;
/// A short queue often runs empty. The windows that happen to meet it then must not leap ahead of the others.
const SHORT_CONGESTION_MIN: f64 = 0.8;
/// The limits on the divisor of one round trip.
const CONGESTION_MIN: f64 = 1.0 / 64.0;
const CONGESTION_MAX: f64 = 2.0;
/// The node's congestion is averaged over this many bytes of requests.
const AVERAGED_BYTES: f64 = 4.0 * 1_048_576.0;
/// A request takes at most this multiple of its own congestion, so that slow partitions do not limit much faster ones.
const OWN_CONGESTION_FACTOR: f64 = 8.0;

/// The connection with the fewest bytes in flight among those in the cluster that keep waiting for a saturated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LightConnection {
    pub(crate) held_bytes: u64,
    /// The part of the latency that a shorter queue cannot remove.
    pub(crate) network_time: Duration,
}

/// What happened while a request was in flight.
pub(super) struct RoundTrip {
    pub(super) latency: Duration,
    request_bytes: usize,
    queued_bytes: u64,
    is_written_twice: bool,
}

impl RoundTrip {
    pub(super) fn between(
        then: JournalProgress,
        now: JournalProgress,
        request_bytes: usize,
    ) -> Self {
        let queued_bytes = now.written_bytes.saturating_sub(then.written_bytes);
        let large_bytes = now
            .large_append_bytes
            .saturating_sub(then.large_append_bytes);

        Self {
            latency: now.at.saturating_sub(then.at),
            request_bytes,
            queued_bytes,
            is_written_twice: large_bytes < queued_bytes / 2,
        }
    }

    fn congestion(&self, allowed_time: Duration, allowed_bytes: usize) -> f64 {
        let allowed_bytes = allowed_bytes.max(QUEUE_REQUESTS * self.request_bytes);

        (self.queued_bytes as f64 / allowed_bytes as f64)
            .min(self.latency.div_duration_f64(allowed_time))
            .clamp(CONGESTION_MIN, CONGESTION_MAX)
    }
}

/// The average congestion of a node's latest requests, as the bits of an `f64`.
#[derive(Debug, Default)]
struct Average(AtomicU64);

impl Average {
    /// Adds a request that has met the congestion `own`, and returns the divisor of its window.
    fn update(&self, own: f64, size_bytes: usize) -> f64 {
        let weight = (size_bytes as f64 / AVERAGED_BYTES).min(1.0);
        let before = f64::from_bits(self.0.load(Relaxed));
        let average = (before + (own - before) * weight).max(CONGESTION_MIN);
        self.0.store(average.to_bits(), Relaxed);

        average.min(own * OWN_CONGESTION_FACTOR)
    }
}

/// What the windows of a node share.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    usual: Average,
    short: Average,
    /// The fewest bytes in flight that a busy connection of this node has had since the last sample, or zero.
    lightest_bytes: AtomicU64,
    /// The fields of the cluster's [`LightConnection`]. The bytes are zero if there is none.
    light_bytes: AtomicU64,
    network_time_us: AtomicU64,
}

impl Congestion {
    pub(super) fn of_usual_queue(&self, trip: &RoundTrip) -> f64 {
        let allowed_time = match trip.is_written_twice {
            true => QUEUE_TIME_WRITTEN_TWICE,
            false => QUEUE_TIME,
        };

        let own = trip.congestion(allowed_time, QUEUE_BYTES);
        self.usual.update(own, trip.request_bytes)
    }

    pub(super) fn of_short_queue(&self, trip: &RoundTrip, light: LightConnection) -> f64 {
        let allowed_time = SHORT_QUEUE_TIME + light.network_time;

        let own = trip.congestion(allowed_time, SHORT_QUEUE_BYTES);
        let congestion = self.short.update(own, trip.request_bytes);
        congestion.max(SHORT_CONGESTION_MIN)
    }

    pub(super) fn note_busy_connection(&self, peak_bytes: usize) {
        let lightest_bytes = self.lightest_bytes.load(Relaxed);
        if lightest_bytes == 0 || lightest_bytes > peak_bytes as u64 {
            self.lightest_bytes.store(peak_bytes as u64, Relaxed);
        }
    }

    /// The fewest bytes in flight that a busy connection has had since the last call.
    pub(crate) fn take_lightest_bytes(&self) -> Option<u64> {
        let bytes = self.lightest_bytes.swap(0, Relaxed);
        (bytes > 0).then_some(bytes)
    }

    pub(crate) fn set_light_connection(&self, light: Option<LightConnection>) {
        let Some(light) = light else {
            self.light_bytes.store(0, Relaxed);
            // The next light connection may meet a very different load.
            self.short.0.store(1.0_f64.to_bits(), Relaxed);
            return;
        };

        self.network_time_us
            .store(light.network_time.as_micros() as u64, Relaxed);
        self.light_bytes.store(light.held_bytes, Relaxed);
    }

    pub(crate) fn light_connection(&self) -> Option<LightConnection> {
        let held_bytes = self.light_bytes.load(Relaxed);
        (held_bytes > 0).then(|| LightConnection {
            held_bytes,
            network_time: Duration::from_micros(self.network_time_us.load(Relaxed)),
        })
    }
}
