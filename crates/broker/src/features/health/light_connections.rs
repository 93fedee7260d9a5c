//! Reports the lightest connection that keeps waiting for this node's saturated disk, so that all nodes yield to it (ADR 88).
//!
//! The producers of other leaders fill the same disks, and would take whatever this node alone gave up.
//!
//! Invariant: a report ends [`SAMPLES_MAX`] samples after the connection was last busy on a saturated disk.

use std::collections::VecDeque;

use super::producer_limit::lowest_reported;
use crate::core::Core;
use crate::partition::LightConnection;

/// A connection that has caught up is no longer busy, but would fall behind again as soon as the others stopped yielding.
const SAMPLES_MAX: usize = 10;

/// The bytes in flight of this node's lightest busy connection in each of the latest samples.
#[derive(Default)]
pub(super) struct LightConnections(VecDeque<Option<u64>>);

impl LightConnections {
    /// Adds a sample, and returns the bytes to report.
    pub(super) fn sample(
        &mut self,
        lightest_bytes: Option<u64>,
        is_saturated: bool,
    ) -> Option<u64> {
        self.0.truncate(SAMPLES_MAX - 1);
        self.0
            .push_front(if is_saturated { lightest_bytes } else { None });

        self.0.iter().flatten().copied().min()
    }
}

/// The connection that this node's windows yield to.
pub(super) fn lightest_in_cluster(core: &Core) -> Option<LightConnection> {
    let held_bytes = lowest_reported(core, |report| report.light_connection_bytes)?;

    let peers = core.peers().into_iter();
    let round_trips = peers.filter_map(|peer| core.raft.round_trip_to(peer));
    Some(LightConnection {
        held_bytes,
        network_time: round_trips.max().unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_reported_only_on_a_saturated_disk_and_only_for_a_while() {
        let mut connections = LightConnections::default();
        assert_eq!(connections.sample(Some(10), false), None);
        assert_eq!(connections.sample(Some(70), true), Some(70));

        for _ in 1..SAMPLES_MAX {
            assert_eq!(connections.sample(Some(900), true), Some(70));
        }
        for _ in 1..SAMPLES_MAX {
            assert_eq!(connections.sample(None, true), Some(900));
        }
        assert_eq!(connections.sample(None, true), None);
    }
}
