//! Derives a node's memory limits from one bound on its total memory (`limits.memory`).
//!
//! The limits together take about half of the bound. The other half is for what no limit covers: the program, the state
//! of replicas and connections, and memory that the allocator has not returned yet.
//!
//! Invariants:
//! - A bound only lowers limits. Apart from its socket buffers, a node with a large bound has the same limits as one
//!   without a bound.
//! - No limit falls below what the largest record batch needs.

use floe_env::SocketBudget;
use floe_model::limits::{BATCH_BYTES_MAX, FRAME_BYTES_MAX, LEGACY_BATCH_BYTES_MAX};
use floe_rpc::LinkLimits;

use crate::config::NodeConfig;

const MIB: u64 = 1 << 20;
/// The part of the bound that allows one connection of each protocol.
const CONNECTION_PAIR_BYTES: u64 = 128 << 10;
/// No bound lowers the limit on the connections of a protocol below this number.
const CONNECTIONS_MIN: usize = 4096;
/// The smallest bound that holds while several of the largest batches are in flight.
const LARGE_BATCHES_FROM_BYTES: u64 = 512 * MIB;
/// The part of the bound that allows one compute thread and one decoder. Each can decompress a batch to an eighth of this.
const COMPUTE_THREAD_BYTES: u64 = 512 * MIB;

/// The bound on a node's total memory. The default is no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryBound {
    total_bytes: Option<u64>,
}

impl MemoryBound {
    /// The smallest bound. The limits for a lower one would not fit the largest requests.
    pub const TOTAL_BYTES_MIN: u64 = 256 * MIB;

    /// A bound of this size.
    #[must_use]
    pub fn of(total_bytes: u64) -> Self {
        Self {
            total_bytes: Some(total_bytes),
        }
    }

    /// The bound, if there is one.
    #[must_use]
    pub fn total_bytes(self) -> Option<u64> {
        self.total_bytes
    }

    /// Lowers `limit_bytes` to the fraction `1 / divisor` of the bound.
    #[must_use]
    pub fn share_bytes(self, divisor: u64, limit_bytes: usize) -> usize {
        let total_bytes = self.total_bytes.map(|it| it.max(Self::TOTAL_BYTES_MIN));
        let share = total_bytes.and_then(|total| usize::try_from(total / divisor).ok());
        share.map_or(limit_bytes, |share| share.min(limit_bytes))
    }

    /// The largest batch that a leader accepts, whatever its topic allows.
    pub(crate) fn batch_bytes_max(self) -> usize {
        match self.total_bytes {
            Some(..LARGE_BATCHES_FROM_BYTES) => LEGACY_BATCH_BYTES_MAX,
            Some(_) | None => BATCH_BYTES_MAX,
        }
    }

    /// How many threads may decompress large batches at the same time. They leave one core to other work.
    pub(crate) fn compute_threads(self, cores: usize) -> usize {
        self.decoder_threads(cores.saturating_sub(1))
    }

    /// How many threads may decompress stored batches at the same time.
    pub(crate) fn decoder_threads(self, cores: usize) -> usize {
        self.share_bytes(COMPUTE_THREAD_BYTES, cores).max(1)
    }

    /// The memory for the receive buffers of client sockets.
    fn socket_bytes(self) -> usize {
        self.share_bytes(8, usize::MAX)
    }

    /// How many client sockets fit their part of the bound.
    pub(crate) fn sockets_max(self) -> usize {
        self.socket_bytes() / SocketBudget::SHARE_BYTES_MIN
    }

    /// How many connections of each protocol the bound allows.
    #[must_use]
    pub fn connections_max(self) -> usize {
        self.share_bytes(CONNECTION_PAIR_BYTES, usize::MAX)
            .max(CONNECTIONS_MIN)
    }

    /// The limit on the appends that are queued for one peer or in flight to it. Appends do not wait in line, so
    /// the largest one must fit beside others.
    pub(crate) fn link_append_bytes(self) -> usize {
        self.share_bytes(16, LinkLimits::default().append_bytes)
            .max(FRAME_BYTES_MAX)
    }
}

impl NodeConfig {
    /// Sets the bound on the node's total memory, and lowers each memory limit to its share of the bound.
    pub fn bound_memory(&mut self, total_bytes: u64) {
        let bound = MemoryBound {
            total_bytes: Some(total_bytes),
        };
        let lower = |limit_bytes: &mut usize, divisor| {
            *limit_bytes = bound.share_bytes(divisor, *limit_bytes);
        };
        lower(&mut self.produce_bytes_max, 16);
        lower(&mut self.producer_state_bytes_max, 16);
        lower(&mut self.aborted_bytes_max, 32);
        lower(&mut self.mirror.bytes_max, 32);
        lower(&mut self.share_state_bytes_max, 32);
        lower(&mut self.answer_bytes_max, 16);
        lower(&mut self.key_map_bytes_max, 32);
        lower(&mut self.key_summary_bytes_max, 32);
        lower(&mut self.compaction_memory_bytes, 32);
        lower(&mut self.remote.upload_bytes_max, 32);
        lower(&mut self.remote.cache_bytes_max, 32);
        lower(&mut self.raft.recovery_window_bytes, 64);
        // A small node needs most of its memory for what does not shrink with the bound.
        let spare = MemoryBound {
            total_bytes: Some(total_bytes.saturating_sub(MemoryBound::TOTAL_BYTES_MIN)),
        };
        let lower_journal = |limit_bytes: &mut u64, divisor| {
            *limit_bytes = (*limit_bytes).min(spare.share_bytes(divisor, usize::MAX) as u64);
        };
        lower_journal(&mut self.journal.tail_bytes, 8);
        // One partition without a quorum must not use up the uncommitted entries of all, a quarter of `tail_bytes`.
        lower_journal(&mut self.journal.uncommitted_group_bytes, 128);
        self.socket_budget = Some(SocketBudget::new(bound.socket_bytes()));
        self.state_limits
            .lower_to(total_bytes.max(MemoryBound::TOTAL_BYTES_MIN));
        self.memory = bound;
    }
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::*;

    fn limits_bytes(total_bytes: Option<u64>) -> [u64; 8] {
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        if let Some(total_bytes) = total_bytes {
            config.bound_memory(total_bytes);
        }
        assert_eq!(config.memory.total_bytes(), total_bytes);
        [
            config.journal.tail_bytes,
            config.produce_bytes_max as u64,
            config.answer_bytes_max as u64,
            config.memory.link_append_bytes() as u64,
            config.key_map_bytes_max as u64,
            config.compaction_memory_bytes as u64,
            config.raft.recovery_window_bytes as u64,
            config.journal.uncommitted_group_bytes,
        ]
    }

    #[test]
    fn the_bound_and_the_cores_limit_the_compute_threads() {
        let threads = |total_bytes, cores| MemoryBound { total_bytes }.compute_threads(cores);

        assert_eq!(threads(None, 1), 1);
        assert_eq!(threads(None, 16), 15);
        assert_eq!(threads(Some(256 * MIB), 16), 1);
        assert_eq!(threads(Some(2048 * MIB), 16), 4);
    }

    #[test]
    fn the_limits_for_512_mib_are_the_documented_ones() {
        let limits_mib = limits_bytes(Some(512 * MIB)).map(|bytes| bytes / MIB);
        assert_eq!(limits_mib, [32, 32, 32, 32, 16, 16, 8, 2]);
    }

    #[test]
    fn the_sockets_of_both_protocols_fit_every_bound_from_512_mib() {
        for mib in [512, 513, 1000, 4096, 65_536] {
            let bound = MemoryBound {
                total_bytes: Some(mib * MIB),
            };
            assert!(2 * bound.connections_max() <= bound.sockets_max(), "{mib}");
        }
    }

    #[test]
    fn a_large_bound_changes_no_limit() {
        assert_eq!(limits_bytes(Some(4096 * MIB)), limits_bytes(None));
        assert_eq!(limits_bytes(Some(u64::MAX)), limits_bytes(None));
    }

    #[test]
    fn the_largest_batch_fits_under_any_bound() {
        let lowest = limits_bytes(Some(1));
        assert_eq!(lowest, limits_bytes(Some(MemoryBound::TOTAL_BYTES_MIN)));
        let batch_bytes = BATCH_BYTES_MAX as u64;
        assert!(lowest[..4].iter().all(|&bytes| bytes >= batch_bytes));
    }
}
