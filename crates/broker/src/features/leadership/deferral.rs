//! Defers the return of leaderships to their preferred nodes while disks are saturated.
//!
//! A group refuses writes during a transfer, which takes several journal writes. A saturated disk has fast moments, so
//! one good measurement does not end the wait.
//!
//! Invariant: transfers are deferred for at most [`DEFERRED_MAX`], because the imbalance may cause the saturation.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::NodeId;
use floe_raft::disk;
use floe_rpc::DiskSpeed;

const DEFERRED_MAX: Duration = Duration::from_secs(300);
/// A saturated disk must keep up for this many times `leaders_return_after`.
const CALM_FACTOR: u32 = 5;

/// The disks that optional transfers wait for.
pub(super) struct Deferral {
    calm: Duration,
    busy_until: BTreeMap<NodeId, Duration>,
    /// The first and the last sample of the current period in which transfers have been due.
    due: Option<(Duration, Duration)>,
}

impl Deferral {
    pub(super) fn new(leaders_return_after: Duration) -> Self {
        Self {
            calm: leaders_return_after * CALM_FACTOR,
            busy_until: BTreeMap::new(),
            due: None,
        }
    }

    /// Records the latest measurements, and whether any transfer is due.
    pub(super) fn sample(
        &mut self,
        speeds: impl IntoIterator<Item = (NodeId, DiskSpeed)>,
        has_moves: bool,
        now: Duration,
    ) {
        self.busy_until.retain(|_, until| now < *until);
        for (node, speed) in speeds {
            if disk::is_saturated(&speed) {
                self.busy_until.insert(node, now + self.calm);
            } else if speed.write_latency.is_some_and(disk::delays_elections) {
                // Such a disk is waited for only until the next sample.
                self.busy_until.entry(node).or_insert(now);
            }
        }
        self.due = match has_moves {
            true => Some((self.due.map_or(now, |(first, _)| first), now)),
            // A target that lags for a moment must not restart the wait.
            false => self.due.filter(|&(_, last)| now < last + self.calm),
        };
    }

    /// Whether an optional transfer from or to `node` should wait.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        let may_wait = self
            .due
            .is_none_or(|(first, last)| last < first + DEFERRED_MAX);
        may_wait && self.busy_until.contains_key(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second in which a due transfer may start.
    fn starts_at(latency_ms: fn(u64) -> u64, is_due: fn(u64) -> bool) -> Option<u64> {
        let mut deferral = Deferral::new(Duration::from_secs(2));
        (0..2000).find(|&second| {
            let speed = DiskSpeed {
                write_latency: Some(Duration::from_millis(latency_ms(second))),
                ..DiskSpeed::default()
            };
            deferral.sample(
                [(NodeId(1), speed)],
                is_due(second),
                Duration::from_secs(second),
            );
            assert!(!deferral.waits_for(NodeId(2)));
            is_due(second) && !deferral.waits_for(NodeId(1))
        })
    }

    #[test]
    fn balancing_waits_until_a_disk_has_kept_up_for_a_while() {
        assert_eq!(starts_at(|_| 5, |_| true), Some(0));
        assert_eq!(
            starts_at(|at| if at < 3 { 60 } else { 5 }, |_| true),
            Some(3)
        );
        let bursts = |at| if [0, 7, 14].contains(&at) { 400 } else { 5 };
        assert_eq!(starts_at(bursts, |_| true), Some(24));
    }

    #[test]
    fn lasting_saturation_defers_balancing_for_five_minutes_after_it_became_due() {
        assert_eq!(starts_at(|_| 400, |at| at % 5 != 1), Some(300));
        assert_eq!(starts_at(|_| 400, |at| at == 0 || at >= 1000), Some(1300));
    }
}
