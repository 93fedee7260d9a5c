//! Decides when a sender of entries or append calls need not wait for a reply (ADR 87).
//!
//! A sender gathers work while it waits for a reply, which saves CPU time and disk writes. Only the *work time*, the
//! latency less the network's round trip, shows how busy the nodes are. If the round trip is the larger part, the sender
//! therefore sends once per work time, as often as it would if its peers were next to it.
//!
//! Invariants:
//! - A pace only adds occasions to send. Without measurements it adds none.
//! - It adds none while [`Pace::DEPTH_MAX`] messages per lane are in flight.

use std::time::Duration;

/// A slower reply raises the estimated latency by the difference divided by this number.
const RISE_DIVISOR: u32 = 8;

/// The timing of one sender. Its *lanes* are the messages that it has in flight when its peers are near.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    round_trip: Duration,
    /// It falls at once and rises slowly, so that a single slow write does not hold up the messages after it.
    latency: Option<Duration>,
    next_at: Duration,
}

impl Pace {
    /// The most messages in flight per lane. Twice as many would save less than 2% of the latency.
    pub const DEPTH_MAX: usize = 16;

    /// Sets the time that the network alone needs for a message and its reply.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// Records how long a message waited for its reply.
    pub fn note_latency(&mut self, latency: Duration) {
        let before = self.latency.unwrap_or(latency);
        let raised = before + latency.saturating_sub(before) / RISE_DIVISOR;
        self.latency = Some(raised.min(latency));
    }

    /// Records that a message was sent, for whatever reason.
    pub fn note_sent(&mut self, lanes: usize, now: Duration) {
        let interval = self.interval().unwrap_or_default();
        let interval = interval.div_f64(lanes.max(1) as f64);

        // A late message lets the next one follow sooner, because timers are about as coarse as the interval.
        self.next_at = (self.next_at + interval).clamp(now, now + interval);
    }

    /// When the next message may follow those in flight, or `None` if it has to wait for a reply.
    #[must_use]
    pub fn next_at(&self, lanes: usize, in_flight: usize) -> Option<Duration> {
        let has_room = in_flight < lanes * Self::DEPTH_MAX;
        (has_room && self.is_pipelining()).then_some(self.next_at)
    }

    /// Whether the network accounts for most of the latency.
    pub(crate) fn is_pipelining(&self) -> bool {
        self.interval().is_some()
    }

    /// The time between the messages of one lane.
    fn interval(&self) -> Option<Duration> {
        let latency = self.latency?;
        let work_time = latency.saturating_sub(self.round_trip);
        if work_time >= self.round_trip {
            return None;
        }

        // Shorter intervals would use up the depth early, and leave a pause for the rest of the round trip.
        Some(work_time.max(latency.div_f64(Self::DEPTH_MAX as f64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    fn measured(round_trip_ms: u32, latency_ms: u32) -> Pace {
        let mut pace = Pace::default();
        pace.set_round_trip(round_trip_ms * MS);
        pace.note_latency(latency_ms * MS);
        pace
    }

    /// The milliseconds at which a sender that was idle for a week sends, if no reply arrives.
    fn sends_ms(mut pace: Pace, lanes: usize) -> Vec<u128> {
        let mut sends = Vec::new();
        while let Some(at) = pace.next_at(lanes, sends.len()) {
            pace.note_sent(lanes, at.max(WEEK));
            sends.push(at.saturating_sub(WEEK).as_millis());
        }
        sends
    }

    #[test]
    fn a_sender_waits_for_replies_unless_the_network_takes_most_of_the_time() {
        for pace in [
            Pace::default(),
            measured(0, 0),
            measured(2, 5),
            measured(20, 40),
        ] {
            assert_eq!(pace.next_at(1, 1), None, "{pace:?}");
        }
    }

    #[test]
    fn each_lane_sends_once_per_work_time() {
        assert_eq!(sends_ms(measured(20, 24), 1)[..4], [0, 0, 4, 8]);
        assert_eq!(sends_ms(measured(20, 24), 2)[..4], [0, 0, 2, 4]);
    }

    #[test]
    fn the_depth_is_bounded_and_spread_over_the_round_trip() {
        let sends = sends_ms(measured(160, 160), 1);
        assert_eq!(sends.len(), Pace::DEPTH_MAX);
        assert_eq!(sends.last(), Some(&140));
    }

    #[test]
    fn messages_ahead_of_the_pace_leave_no_debt() {
        let mut pace = measured(20, 24);
        (0..100).for_each(|_| pace.note_sent(1, WEEK));
        assert_eq!(pace.next_at(1, 1), Some(WEEK + 4 * MS));
    }

    #[test]
    fn only_lasting_slowness_stops_the_pipeline() {
        let mut pace = measured(20, 22);
        pace.note_latency(100 * MS);
        assert!(pace.is_pipelining());

        (0..3).for_each(|_| pace.note_latency(100 * MS));
        assert!(!pace.is_pipelining());

        pace.note_latency(22 * MS);
        assert!(pace.is_pipelining());
    }
}
