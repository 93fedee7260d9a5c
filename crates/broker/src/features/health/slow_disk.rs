//! Detects that this node's disk is much slower than those of its peers (ADR 65).
//!
//! A disk is slow if its journal writes take long, or if its segment writes cannot keep up, while a peer does the same
//! work many times faster. Segment writes are compared per byte, so a node that merely has more work is not slow.
//!
//! Invariants:
//! - Only a measurement ends the slow state. An idle journal is probed for as long as any node needs a comparison.
//! - Recovering needs stricter limits and more time than becoming slow, and each relapse doubles that time.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::{DiskWork, WorkTime};
use floe_raft::disk::{self, has_slow_writes};
use floe_rpc::DiskSpeed;

use super::SAMPLE_INTERVAL;
use crate::core::Core;

/// The number of slow samples after which the node gives up its leaderships.
const SLOW_SAMPLES: u32 = 3;
/// The same for a [busy](disk::is_busy) disk. Equally saturated disks take their checkpoints at different times, so each
/// is the slowest for a while.
const BUSY_SLOW_SAMPLES: u32 = 30;
/// A disk is also busy for `SHARED_LOAD_SAMPLES` after a sample in which it had recently written `SHARED_LOAD_MIB`, and commits
/// were slow too. Commits need no local write, so the followers are saturated as well.
const SHARED_LOAD_MIB: f64 = 4.0;
const SHARED_LOAD_SAMPLES: u32 = 10;
/// Consumers explain slow writes if they have recently waited for this much from the disk, and the journal keeps up.
const READING_MIB: f64 = 4.0;
const READING_QUEUED_BYTES_MAX: u64 = 16 << 20;
/// A disk must be normal for this many times `leaders_return_after` before its node leads again.
const RECOVERY_FACTOR: u32 = 8;
/// The maximum number of times that relapses double the recovery time.
const DOUBLINGS_MAX: u32 = 5;
/// After this many samples without being slow, earlier relapses are forgotten.
const RELAPSE_SAMPLES: u32 = 3600;
/// A peer's measurement is not compared if it arrived longer ago than this.
const REPORT_AGE_MAX: Duration = Duration::from_millis(1500);
const _: () = assert!(SAMPLE_INTERVAL.as_millis() < REPORT_AGE_MAX.as_millis());
/// The weight that earlier segment reads and writes keep in each sample.
const DECAY: f64 = 0.7;
const MIB: f64 = 1_048_576.0;

/// Keeps this node's [`DiskSpeed`] current. Runs until it is dropped.
pub(super) async fn run(core: Arc<Core>) {
    let recovery = core.config.controller.leaders_return_after * RECOVERY_FACTOR;
    let mut verdict = Verdict::new(recovery);
    let mut meter = Meter::new(core.journal.disk_work());
    let mut commits = (0, 0.0);
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let mut own = meter.sample(core.journal.disk_work());
        let mut others = recent_peer_speeds(&core);
        let followers = speed_of_followers(&core, &mut commits);
        meter.note_followers(followers);
        others.extend(followers.filter(|_| core.raft.stalled_peers().is_empty()));
        own.is_slow = verdict.sample(&own, meter.comparable(&others), meter.is_busy);
        let before = std::mem::replace(&mut *core.health.disk_speed.lock(), own);
        match (before.is_slow, own.is_slow) {
            (false, true) => tracing::warn!(
                write_latency = ?own.write_latency,
                "the disk is much slower than those of other nodes; giving up leaderships"
            ),
            (true, false) => tracing::info!("the disk is no longer slow"),
            (true, true) | (false, false) => {}
        }
        core.share_slow_disks();
        if needs_comparison(&own) || needs_comparison(&before) {
            // The exchange also fetches the peers' measurements.
            core.health.own_report_changed.notify_one();
        }
        let mut nodes = core.peers().into_iter().chain([core.config.node_id]);
        if nodes.any(|node| needs_comparison(&core.disk_speed(node))) {
            core.journal.probe_disk();
        }
    }
}

fn needs_comparison(speed: &DiskSpeed) -> bool {
    has_slow_writes(speed) || speed.is_behind || speed.is_slow
}

/// Leaves out the disks that have only just resumed after a stall, because the local one may be about to follow.
fn recent_peer_speeds(core: &Core) -> Vec<DiskSpeed> {
    let (now, stalled) = (core.env.clock.now(), core.raft.stalled_peers());
    let mut heard = core.cluster.peer_facts.all();
    heard.retain(|node, heard| {
        let has_just_resumed = stalled.contains(node) && !has_slow_writes(&heard.facts.disk_speed);
        now.saturating_sub(heard.heard_at) <= REPORT_AGE_MAX && !has_just_resumed
    });
    heard.values().map(|heard| heard.facts.disk_speed).collect()
}

/// Estimates the followers' write latency from the commits since the last sample, which need no local write. This also
/// covers peers of earlier releases, which report no measurements. `before` is the count and the total time of commits.
fn speed_of_followers(core: &Core, before: &mut (u64, f64)) -> Option<DiskSpeed> {
    let commits = &core.metrics.append_seconds;
    let (count, total_s) = std::mem::replace(before, (commits.count(), commits.sum()));
    let mean_s = (before.0 > count).then(|| (before.1 - total_s) / (before.0 - count) as f64)?;
    Some(DiskSpeed {
        write_latency: Duration::try_from_secs_f64(mean_s).ok(),
        ..DiskSpeed::default()
    })
}

/// Converts the journal's cumulative counters to the current speed.
struct Meter {
    before: DiskWork,
    /// The mean latency of the journal writes in the last sample that completed any.
    mean: Option<Duration>,
    /// The time and the size of recent segment writes, as decaying sums.
    background_s: f64,
    background_mib: f64,
    /// The size of recent reads that waited for the disk, as a decaying sum.
    read_mib: f64,
    /// The same for journal writes.
    journal_mib: f64,
    shared_load_samples_left: u32,
    /// Whether the disk was busy in the last sample.
    is_busy: bool,
}

impl Meter {
    fn new(before: DiskWork) -> Self {
        Self {
            before,
            mean: None,
            background_s: 0.0,
            background_mib: 0.0,
            read_mib: 0.0,
            journal_mib: 0.0,
            shared_load_samples_left: 0,
            is_busy: false,
        }
    }

    /// Completes a sample with the speed of the followers, if anything was committed.
    fn note_followers(&mut self, followers: Option<DiskSpeed>) {
        let is_loaded = self.journal_mib + self.background_mib >= SHARED_LOAD_MIB;
        self.shared_load_samples_left = match followers {
            Some(speed) if is_loaded && has_slow_writes(&speed) => SHARED_LOAD_SAMPLES,
            Some(_) | None => self.shared_load_samples_left.saturating_sub(1),
        };
        self.is_busy |= self.shared_load_samples_left > 0;
    }

    /// The disks that this one is compared with: none while reads saturate it, because they would follow the leaderships.
    fn comparable<'a>(&self, others: &'a [DiskSpeed]) -> &'a [DiskSpeed] {
        let keeps_up =
            !self.before.is_behind && self.before.queued_bytes < READING_QUEUED_BYTES_MAX;
        match keeps_up && self.read_mib >= READING_MIB {
            true => &[],
            false => others,
        }
    }

    fn sample(&mut self, now: DiskWork) -> DiskSpeed {
        let before = std::mem::replace(&mut self.before, now);
        let writes = u32::try_from(now.journal.completed - before.journal.completed);
        let write_time = now.journal.completed_time - before.journal.completed_time;
        let mean = write_time.checked_div(writes.unwrap_or(u32::MAX));
        self.mean = mean.or(self.mean);
        // A write in progress probably takes as long as the previous ones, but that is news only if it is slow.
        let running = Some(now.journal.running_for).filter(|time| !time.is_zero());
        let running = running.and(running.max(self.mean));
        let running = running.filter(|&time| disk::is_slow_write(time));

        let journal_bytes = now.journal_bytes - before.journal_bytes;
        self.journal_mib = self.journal_mib * DECAY + journal_bytes as f64 / MIB;

        let busy = |work: WorkTime| work.completed_time + work.running_for;
        let busy = busy(now.background).saturating_sub(busy(before.background));
        let written_bytes = now.background_bytes - before.background_bytes;
        self.background_s = self.background_s * DECAY + busy.as_secs_f64();
        self.background_mib = self.background_mib * DECAY + written_bytes as f64 / MIB;
        let read_bytes = now.slow_read_bytes - before.slow_read_bytes;
        self.read_mib = self.read_mib * DECAY + read_bytes as f64 / MIB;
        let is_measured = now.is_behind || self.background_mib >= 1.0;
        let per_mib = Duration::try_from_secs_f64(self.background_s / self.background_mib.max(1.0));

        let speed = DiskSpeed {
            write_latency: mean.max(running),
            segment_time_per_mib: per_mib.ok().filter(|_| is_measured),
            is_behind: now.is_behind,
            is_slow: false,
        };
        self.is_busy = disk::is_busy(&speed, journal_bytes, SAMPLE_INTERVAL);
        speed
    }
}

/// Turns the comparisons of single samples into a stable state.
struct Verdict {
    recovery_samples: u32,
    is_slow: bool,
    /// The number of consecutive samples that contradict `is_slow`.
    contrary_samples: u32,
    /// How many of them found the disk busy.
    busy_samples: u32,
    /// How often the disk has become slow, unless it has been normal for `RELAPSE_SAMPLES` since.
    episodes: u32,
    normal_samples: u32,
}

impl Verdict {
    fn new(recovery: Duration) -> Self {
        let samples = u32::try_from(recovery.as_millis() / SAMPLE_INTERVAL.as_millis());
        Self {
            recovery_samples: samples.unwrap_or(u32::MAX).max(SLOW_SAMPLES),
            is_slow: false,
            contrary_samples: 0,
            busy_samples: 0,
            episodes: 0,
            normal_samples: 0,
        }
    }

    /// Records one sample, and returns whether the disk counts as slow.
    fn sample(&mut self, own: &DiskSpeed, others: &[DiskSpeed], is_busy: bool) -> bool {
        match disk::is_much_slower(own, others, self.is_slow) {
            Some(is_slower) if is_slower != self.is_slow => {
                self.contrary_samples += 1;
                self.busy_samples += u32::from(is_busy);
            }
            None if self.is_slow || has_slow_writes(own) => {}
            Some(_) | None => (self.contrary_samples, self.busy_samples) = (0, 0),
        }
        let doublings = self.episodes.saturating_sub(1).min(DOUBLINGS_MAX);
        let needed = match self.is_slow {
            true => self.recovery_samples.saturating_mul(1 << doublings),
            false => (SLOW_SAMPLES + self.busy_samples).min(BUSY_SLOW_SAMPLES),
        };
        if self.contrary_samples >= needed {
            self.is_slow = !self.is_slow;
            self.episodes += u32::from(self.is_slow);
            (
                self.contrary_samples,
                self.busy_samples,
                self.normal_samples,
            ) = (0, 0, 0);
        }
        self.normal_samples = self.normal_samples.saturating_add(u32::from(!self.is_slow));
        if self.normal_samples >= RELAPSE_SAMPLES {
            self.episodes = 0;
        }
        self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;
    use floe_raft::SlowDisks;

    use super::*;
    use crate::core::cluster::disks::slow_disks;

    fn writes(latency_ms: u64) -> DiskSpeed {
        DiskSpeed {
            write_latency: Some(Duration::from_millis(latency_ms)),
            ..DiskSpeed::default()
        }
    }

    fn segments(ms_per_mib: u64, is_behind: bool) -> DiskSpeed {
        DiskSpeed {
            segment_time_per_mib: Some(Duration::from_millis(ms_per_mib)),
            is_behind,
            ..writes(5)
        }
    }

    /// The number of samples after which the verdict changes, if it does within two hours.
    fn changes_after(verdict: &mut Verdict, own: DiskSpeed, others: &[DiskSpeed]) -> Option<u32> {
        let before = verdict.is_slow;
        (1..7200).find(|_| verdict.sample(&own, others, false) != before)
    }

    fn verdict() -> Verdict {
        Verdict::new(Duration::from_secs(16))
    }

    #[test]
    fn writes_of_50_ms_extend_elections_but_cost_no_leadership() {
        let behind = DiskSpeed {
            is_slow: true,
            is_behind: true,
            ..writes(5)
        };
        let speeds = [writes(49), writes(50), DiskSpeed::default(), behind];
        let expected = SlowDisks {
            latencies: [(NodeId(2), Duration::from_millis(50))].into(),
            avoided: [NodeId(4)].into(),
            behind: [NodeId(4)].into(),
        };
        assert_eq!(slow_disks((1..).map(NodeId).zip(speeds)), expected);
        assert_eq!(
            changes_after(&mut verdict(), writes(50), &[writes(1)]),
            None
        );
    }

    #[test]
    fn only_a_disk_that_is_both_slow_and_slower_than_another_is_slow() {
        let slow = |own, others: &[DiskSpeed]| changes_after(&mut verdict(), own, others);
        assert_eq!(slow(writes(1000), &[writes(2), writes(2)]), Some(3));
        assert_eq!(slow(writes(1000), &[writes(1000), writes(2)]), Some(3));
        assert_eq!(slow(writes(1000), &[writes(400), writes(900)]), None);
        assert_eq!(slow(writes(100), &[writes(1)]), None);
        assert_eq!(slow(writes(1000), &[DiskSpeed::default()]), None);
        assert_eq!(slow(writes(1000), &[]), None);
    }

    #[test]
    fn a_node_that_falls_behind_is_slow_only_if_each_byte_costs_it_more() {
        let slow = |own, other| changes_after(&mut verdict(), own, &[other]);
        assert_eq!(slow(segments(500, true), segments(10, false)), Some(3));
        assert_eq!(slow(segments(500, false), segments(10, false)), None);
        assert_eq!(
            slow(segments(20, true), segments(10, false)),
            None,
            "busier"
        );
        assert_eq!(
            slow(segments(20, true), writes(1)),
            None,
            "the peer is idle"
        );
        assert_eq!(slow(segments(500, true), segments(450, true)), None);
    }

    #[test]
    fn separate_short_stalls_do_not_add_up() {
        let mut verdict = verdict();
        for latency_ms in [900, 900, 2].repeat(20) {
            assert!(!verdict.sample(&writes(latency_ms), &[writes(2)], false));
        }
    }

    #[test]
    fn a_busy_disk_is_slow_only_if_it_stays_slower_for_longer_than_a_checkpoint() {
        let slow_after = |latency_ms, bytes_per_sample, commit_ms| {
            let mut work = DiskWork::default();
            let (mut meter, mut verdict) = (Meter::new(work), verdict());
            (1..100).find(|_| {
                work.journal.completed += 1;
                work.journal.completed_time += Duration::from_millis(latency_ms);
                work.journal_bytes += bytes_per_sample;
                let own = meter.sample(work);
                meter.note_followers(Some(writes(commit_ms)));
                verdict.sample(&own, &[writes(30)], meter.is_busy)
            })
        };
        assert_eq!(slow_after(300, 4 << 20, 30), Some(30));
        assert_eq!(slow_after(300, 4 << 10, 30), Some(3));
        assert_eq!(slow_after(1000, 4 << 20, 30), Some(3));
        assert_eq!(
            slow_after(1000, 4 << 20, 500),
            Some(30),
            "so are the followers"
        );
        assert_eq!(slow_after(1000, 4 << 10, 500), Some(3), "without load");
    }

    #[test]
    fn a_disk_that_consumers_saturate_is_slow_only_if_its_journal_falls_behind() {
        let slow_after = |read_bytes_per_sample, queued_bytes| {
            let mut work = DiskWork {
                queued_bytes,
                ..DiskWork::default()
            };
            let (mut meter, mut verdict) = (Meter::new(work), verdict());
            (1..100).find(|_| {
                work.journal.completed += 1;
                work.journal.completed_time += Duration::from_secs(1);
                work.slow_read_bytes += read_bytes_per_sample;
                let own = meter.sample(work);
                verdict.sample(&own, meter.comparable(&[writes(2)]), meter.is_busy)
            })
        };
        assert_eq!(slow_after(8 << 20, 0), None);
        assert_eq!(slow_after(1 << 20, 0), Some(3));
        assert_eq!(slow_after(8 << 20, 32 << 20), Some(3));
    }

    #[test]
    fn recovery_needs_measurements_and_takes_longer_after_each_relapse() {
        let (mut verdict, fast) = (verdict(), [writes(2)]);
        let episode = |verdict: &mut Verdict| {
            assert_eq!(changes_after(verdict, writes(1000), &fast), Some(3));
            assert_eq!(changes_after(verdict, DiskSpeed::default(), &fast), None);
            assert_eq!(changes_after(verdict, writes(1000), &[]), None);
            assert_eq!(changes_after(verdict, writes(200), &fast), None);
            changes_after(verdict, writes(2), &[])
        };
        for samples in [16, 32, 64, 128, 256, 512, 512] {
            assert_eq!(episode(&mut verdict), Some(samples));
        }
        assert_eq!(changes_after(&mut verdict, writes(2), &fast), None);
        assert_eq!(episode(&mut verdict), Some(16));
    }

    #[test]
    fn the_meter_counts_a_write_in_progress_and_reports_nothing_while_idle() {
        let ms = Duration::from_millis;
        let work = |completed, completed_ms, running_ms| DiskWork {
            journal: WorkTime {
                completed,
                completed_time: ms(completed_ms),
                running_for: ms(running_ms),
            },
            ..DiskWork::default()
        };
        let mut meter = Meter::new(work(0, 0, 0));
        assert_eq!(meter.sample(work(10, 20, 1)), writes(2));
        assert_eq!(meter.sample(work(20, 40, 700)), writes(700));
        assert_eq!(meter.sample(work(21, 1040, 0)), writes(1000));
        assert_eq!(meter.sample(work(21, 1040, 1)), writes(1000));
        assert_eq!(meter.sample(work(22, 1042, 0)), writes(2));
        assert_eq!(meter.sample(work(22, 1042, 1)), DiskSpeed::default());
    }
}
