//! Adapts the journal writer to its load, and shares the disk with the background worker (ADR 122).
//!
//! Left alone, the journal takes most of a saturated disk, fills up, and then stops all producers for a whole
//! checkpoint. The writer therefore pauses after a large bundle, the longer the further the worker is behind. All Raft
//! groups wait in one queue, so each is slowed down equally.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::log::core::unapplied_segments;
use crate::shared::Node;
use crate::wal::queue::QueuedFrame;
use crate::wal::write_through::selection::{BulkLoad, Threshold};

/// Smaller bundles leave the disk enough time, and are never followed by a pause.
const PACED_BYTES_MIN: u64 = 256 << 10;
/// At half of the full pressure, a pause takes this multiple of the write before it.
const PAUSE_FACTOR: f64 = 24.0;
/// Votes wait in the same queue, so a pause stays well below the timeouts of elections.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// A pause slows the journal at most to this multiple of its sustained rate, minus `RATE_FACTOR_SLOPE` times the pressure.
/// The pressure rises and falls with each checkpoint, and the rate would otherwise swing between the extremes with it.
const RATE_FACTOR_MAX: f64 = 1.25;
const RATE_FACTOR_SLOPE: f64 = 1.0;
/// The sustained rate covers about this much time, which is as long as a checkpoint takes on a saturated disk.
const SUSTAINED_WINDOW: Duration = Duration::from_secs(20);
/// Other averages cover about this much time.
const WINDOW: Duration = Duration::from_millis(500);
/// If rounds take this long on average, the disk is the limit, and saving bytes matters more than saving syncs.
const SATURATED_ROUND: Duration = Duration::from_millis(20);
/// On a saturated disk, the threshold for writing through is divided by this.
const SATURATED_DIVISOR: u64 = 8;
/// A bundle that takes this much longer than `SLOW_DISK_BYTES_PER_S` explains shows that operations are the limit, not bytes.
const SLOW_OPERATION: Duration = Duration::from_millis(500);
const SLOW_DISK_BYTES_PER_S: f64 = 2e6;
/// The share of its time from which the writer counts as busy.
const BUSY_SHARE: f64 = 0.5;

/// The score at which a saturation counts as lasting. Four rounds in a row reach it.
const LASTING_SCORE: u8 = 8;

/// The recent load of the journal writer.
#[derive(Default)]
pub(crate) struct Pace {
    began_at: Duration,
    ended_at: Duration,
    resume_at: Duration,
    busy_share: f64,
    round: Duration,
    /// The long-term average of the journal's throughput, including its pauses.
    sustained_bytes_per_s: f64,
    has_slow_operations: bool,
    /// Rises by 2 with each round that saturates the disk, and falls by 1 with any other.
    saturation_score: u8,
    /// The bytes that all earlier rounds have written through.
    written_through_bytes: u64,
    /// The size of the round's bundle, and when its write began.
    bundle: Option<(u64, Duration)>,
    bulk: BulkLoad,
}

impl Pace {
    pub(crate) fn begin_round(&mut self, node: &Node, frames: &[QueuedFrame]) {
        let now = node.clock.now();
        self.bulk.begin_round(&node.config, frames, now);
        self.busy_share *= 1.0 - weight(now.saturating_sub(self.ended_at));
        self.began_at = now;
    }

    pub(crate) fn note_bundle(&mut self, size_bytes: u64, began_at: Duration) {
        self.bundle = Some((size_bytes, began_at));
    }

    /// Ends the round if it has written a bundle. This belongs in the writer's next step, because the simulator delays I/O
    /// between steps.
    pub(crate) fn end_round(&mut self, node: &Node) {
        let Some((size_bytes, began_at)) = self.bundle.take() else {
            return;
        };
        let before = std::mem::replace(&mut self.ended_at, node.clock.now());
        let span = SUSTAINED_WINDOW + self.ended_at.saturating_sub(before);
        let recent_bytes = self.sustained_bytes_per_s * SUSTAINED_WINDOW.as_secs_f64();
        self.sustained_bytes_per_s = (recent_bytes + size_bytes as f64) / span.as_secs_f64();
        let took = self.ended_at.saturating_sub(began_at);
        self.has_slow_operations = is_slow_operation(size_bytes, took);
        let round = self.ended_at.saturating_sub(self.began_at);
        self.busy_share += (1.0 - self.busy_share) * weight(round);
        self.round = (self.round * 7 + round) / 8;
        if size_bytes >= PACED_BYTES_MIN && !node.health.is_disk_full() {
            let is_saturated = self.round >= SATURATED_ROUND;
            if is_saturated {
                node.saturation
                    .bundles
                    .note(size_bytes, took, self.ended_at);
            }
            // Each sync that prepares a segment would otherwise wait for a whole bundle, whose entries are written twice.
            let least = match is_saturated && node.work.has_unprepared() {
                true => took.min(PAUSE_MAX),
                false => Duration::ZERO,
            };
            let pause = self.pause(size_bytes, took, pressure(node));
            self.resume_at = self.ended_at + pause.max(least);
        }
        let through_bytes = node.counters.bytes_written_through.load(Ordering::Relaxed);
        let round_bytes = size_bytes + through_bytes - self.written_through_bytes;
        self.written_through_bytes = through_bytes;
        self.bulk
            .end_round(round_bytes - size_bytes, size_bytes, round);
        let is_limit = self.is_busy() || self.resume_at > self.ended_at;
        if is_limit && round_bytes >= PACED_BYTES_MIN && self.round >= SATURATED_ROUND {
            self.note_saturating_round(node, round_bytes, round);
        } else {
            self.saturation_score = self.saturation_score.saturating_sub(1);
        }
    }

    fn note_saturating_round(&mut self, node: &Node, size_bytes: u64, took: Duration) {
        let (saturation, now) = (&node.saturation, self.ended_at);
        saturation.rounds.note(size_bytes, took, now);
        self.saturation_score = (self.saturation_score + 2).min(LASTING_SCORE);
        if self.saturation_score == LASTING_SCORE || saturation.lasting.bytes_per_s(now).is_some() {
            saturation.lasting.note(size_bytes, took, now);
        }
    }

    fn pause(&self, size_bytes: u64, took: Duration, pressure: f64) -> Duration {
        let pressure = pressure.clamp(0.0, 0.9);
        let factor = (RATE_FACTOR_MAX - RATE_FACTOR_SLOPE * pressure).max(0.0);
        let turn_s = size_bytes as f64 / (factor * self.sustained_bytes_per_s);
        let turn = Duration::try_from_secs_f64(turn_s).unwrap_or(Duration::MAX);
        took.mul_f64(PAUSE_FACTOR * pressure / (1.0 - pressure))
            .min(turn.saturating_sub(took))
            .min(PAUSE_MAX)
    }

    /// How long the writer must still wait before its next round.
    pub(crate) fn pause_left(&self, now: Duration) -> Duration {
        self.resume_at.saturating_sub(now)
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.busy_share > BUSY_SHARE
    }

    /// The most that the next round may take from the queue, including the entries that it will write through.
    pub(crate) fn round_bytes(&self) -> u64 {
        self.bulk.round_bytes()
    }

    /// What a partition needs in this round to be written through.
    pub(crate) fn threshold(&self, node: &Node) -> Threshold {
        // Writing through takes up to five operations in sequence, and a bundle only one.
        if self.has_slow_operations {
            return Threshold::NEVER;
        }
        // After a single stall, a second series of syncs would only prolong the wait of the appends that have piled up.
        let is_lasting = node.saturation.lasting.bytes_per_s(self.ended_at).is_some();
        let run_bytes = match is_lasting && self.round >= SATURATED_ROUND {
            true => node.config.write_through_bytes / SATURATED_DIVISOR,
            false => node.config.write_through_bytes,
        };

        Threshold {
            run_bytes,
            batch_bytes: self.bulk.batch_bytes_min(&node.config, self.began_at),
        }
    }
}

fn is_slow_operation(size_bytes: u64, took: Duration) -> bool {
    took.saturating_sub(SLOW_OPERATION).as_secs_f64() > size_bytes as f64 / SLOW_DISK_BYTES_PER_S
}

fn weight(span: Duration) -> f64 {
    span.div_duration_f64(span + WINDOW)
}

/// How far the background worker is behind: 0 or less while it keeps up, and 1 when producers would have to stop.
fn pressure(node: &Node) -> f64 {
    let usage = node.space.usage();
    let used = usage.used.saturating_sub(unapplied_segments(node));
    // A checkpoint begins at a quarter of the journal, and gets one segment's time before it counts as late.
    let relaxed = usage.max / 4 + 1;
    let of_journal = used.saturating_sub(relaxed) as f64 / (usage.max - relaxed) as f64;
    of_journal.max(node.budget.pressure())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_slow_only_if_its_size_does_not_explain_its_time() {
        let ms = Duration::from_millis;
        assert!(is_slow_operation(4 << 10, ms(1000)) && is_slow_operation(4 << 20, ms(3000)));
        assert!(!is_slow_operation(4 << 10, ms(400)) && !is_slow_operation(4 << 20, ms(1000)));
    }

    #[test]
    fn the_pause_grows_with_the_pressure_and_is_bounded() {
        let took = Duration::from_millis(10);
        let pause = |took, pressure| Pace::default().pause(4 << 20, took, pressure);
        assert_eq!(pause(took, -0.3), Duration::ZERO);
        assert!(pause(took, 0.03) < took && took < pause(took, 0.06));
        assert_eq!(pause(took, 3.0), PAUSE_MAX);
    }

    #[test]
    fn the_pressure_of_a_checkpoint_keeps_the_journal_near_its_sustained_rate() {
        let pace = Pace {
            sustained_bytes_per_s: 14e6,
            ..Pace::default()
        };
        // The second time is that of a write that competes with segment writes.
        for took in [130, 250].map(Duration::from_millis) {
            for pressure in [0.18, 0.36, 0.54] {
                let turn = took + pace.pause(4_000_000, took, pressure);
                let rate = 4e6 / turn.as_secs_f64();
                assert!((9e6..16e6).contains(&rate), "{took:?} {pressure}: {rate}");
            }
        }
    }
}
