//! Derives a node's limits and threads from its machine: one bound on its total memory (`limits.memory`), its cores and
//! its free disk space (ADR 58).
//!
//! The memory limits together take about half of the bound. The other half is for what no limit covers: the program, the
//! state of replicas and connections, and memory that the allocator has not returned yet.
//!
//! Invariants:
//! - No limit exceeds its share of the bound, and none grows without a bound.
//! - The budgets of replicated state never grow, because every node must be able to hold that state.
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
/// The part of the bound that allows one log cleaner. Besides its key map, it holds a step's batches and decompresses one.
const CLEANER_BYTES: u64 = 1024 * MIB;
/// A cleaner keeps one core busy, and producers come first.
const CORES_PER_CLEANER: usize = 4;
/// The fetch sessions of a node without a bound, as many as in Kafka.
const FETCH_SESSIONS: usize = 1000;
/// The memory for their partitions, which is enough for 200,000.
const FETCH_SESSION_BYTES: usize = 51_200_000;

/// The bound that the defaults suit. A limit that grows is its default times the number of these in the bound.
const GROWTH_STEP_BYTES: u64 = 2048 * MIB;
/// The most by which the limits on records in flight grow. They grow together, so that admitted records fit into a link. A
/// follower cannot refuse uncommitted entries, and one with 512 MiB must hold what two large leaders have in flight to it.
const IN_FLIGHT_GROWTH_MAX: usize = 2;
/// The journal grows by this fraction of its size. The time of a restart follows its used size, and must not double.
const JOURNAL_GROWTH_DIVISOR: u64 = 2;
/// The most by which caches and the limits on consumers grow. The memory for entries then holds the largest journal.
const CACHE_GROWTH_MAX: usize = 8;
/// The most by which the cleaners' memory grows, because one key map can address only 2 GiB.
const COMPACTION_GROWTH_MAX: usize = 32;
/// The journal grows only to this fraction of the free disk space, which is meant for records.
const JOURNAL_DISK_DIVISOR: u64 = 8;

/// What a node may use of its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The bound on the node's total memory.
    pub memory: MemoryBound,
    /// How many threads can run at the same time.
    pub cores: usize,
    /// The free space on the disk of the data directory.
    pub disk_free_bytes: u64,
}

impl Machine {
    /// The number of threads that handle requests and replication.
    #[must_use]
    pub fn worker_threads(cores: usize) -> usize {
        // The spare core is for the disk threads. A worker for that core would be woken constantly without finding work,
        // which costs about 10% of the throughput.
        cores.saturating_sub(1).max(1)
    }

    fn cleaners(self) -> usize {
        let by_cores = self.cores / CORES_PER_CLEANER;
        self.memory.share_bytes(CLEANER_BYTES, by_cores).max(1)
    }

    /// Grows a journal of `size_bytes` by whole segments.
    fn journal_bytes(self, size_bytes: u64, segment_bytes: u64) -> u64 {
        if self.memory.growth(CACHE_GROWTH_MAX) == 1 {
            return size_bytes;
        }

        let by_restart = size_bytes + size_bytes / JOURNAL_GROWTH_DIVISOR;
        let by_disk = self.disk_free_bytes / JOURNAL_DISK_DIVISOR;
        let grown_bytes = by_restart.min(by_disk) / segment_bytes * segment_bytes;
        grown_bytes.max(size_bytes)
    }
}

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

    /// The factor by which a limit exceeds its default, from 1 to `growth_max`.
    fn growth(self, growth_max: usize) -> usize {
        let steps = self.total_bytes.unwrap_or(0) / GROWTH_STEP_BYTES;
        steps.clamp(1, growth_max as u64) as usize
    }

    /// The factor by which the limits on records in flight exceed their defaults.
    #[must_use]
    pub fn in_flight_growth(self) -> usize {
        self.growth(IN_FLIGHT_GROWTH_MAX)
    }

    /// How many fetch sessions Kafka clients may have.
    #[must_use]
    pub fn fetch_sessions_max(self) -> usize {
        FETCH_SESSIONS * self.growth(CACHE_GROWTH_MAX)
    }

    /// The memory for the partitions in the fetch sessions of one kind.
    pub(crate) fn fetch_session_bytes(self) -> usize {
        self.share_bytes(48, FETCH_SESSION_BYTES * self.growth(CACHE_GROWTH_MAX))
    }

    /// The largest batch that a leader accepts, whatever its topic allows.
    pub(crate) fn batch_bytes_max(self) -> usize {
        match self.total_bytes {
            Some(..LARGE_BATCHES_FROM_BYTES) => LEGACY_BATCH_BYTES_MAX,
            Some(_) | None => BATCH_BYTES_MAX,
        }
    }

    /// How many threads may decompress large batches at the same time. They leave one core to other work.
    #[must_use]
    pub fn compute_threads(self, cores: usize) -> usize {
        self.decoder_threads(cores.saturating_sub(1))
    }

    /// How many threads may decompress stored batches at the same time.
    #[must_use]
    pub fn decoder_threads(self, cores: usize) -> usize {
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
    #[must_use]
    pub fn link_append_bytes(self) -> usize {
        let grown_bytes = LinkLimits::default().append_bytes * self.in_flight_growth();
        self.share_bytes(16, grown_bytes).max(FRAME_BYTES_MAX)
    }
}

impl NodeConfig {
    /// Fits the limits, which must have their default values, to `machine`.
    pub fn fit_to(&mut self, machine: Machine) {
        if let Some(total_bytes) = machine.memory.total_bytes() {
            self.bound_memory(total_bytes);
        }

        let journal = &mut self.journal;
        journal.journal_bytes =
            machine.journal_bytes(journal.journal_bytes, journal.journal_segment_bytes);
        self.compaction_cleaners = machine.cleaners();
    }

    /// Raises the memory limits with which a node can do more work.
    fn grow_with(&mut self, bound: MemoryBound) {
        let in_flight = bound.in_flight_growth();
        self.produce_bytes_max *= in_flight;
        self.journal.uncommitted_group_bytes *= in_flight as u64;
        self.raft.recovery_window_bytes *= in_flight;

        let caches = bound.growth(CACHE_GROWTH_MAX);
        self.journal.tail_bytes *= caches as u64;
        self.journal.index_cache_bytes *= caches as u64;
        self.answer_bytes_max *= caches;

        self.compaction_memory_bytes *= bound.growth(COMPACTION_GROWTH_MAX);
    }

    /// Sets the bound on the node's total memory. Some limits grow with it, and each is then lowered to its share.
    pub fn bound_memory(&mut self, total_bytes: u64) {
        let bound = MemoryBound::of(total_bytes);
        self.grow_with(bound);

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
        let index_cache_bytes = self.journal.index_cache_bytes as usize;
        self.journal.index_cache_bytes = bound.share_bytes(64, index_cache_bytes) as u64;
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

    const GIB: u64 = 1 << 30;

    fn fitted(total_bytes: Option<u64>, cores: usize, disk_free_bytes: u64) -> NodeConfig {
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        config.fit_to(Machine {
            memory: MemoryBound { total_bytes },
            cores,
            disk_free_bytes,
        });
        config
    }

    fn limits_bytes(total_bytes: Option<u64>) -> [u64; 8] {
        let config = fitted(total_bytes, 16, u64::MAX);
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
    fn the_indexes_of_closed_segments_count_against_the_bound() {
        let cache_mib = |total_bytes| fitted(total_bytes, 2, 0).journal.index_cache_bytes >> 20;

        let bounds = [Some(512 * MIB), None, Some(64 * GIB)];
        assert_eq!(bounds.map(cache_mib), [8, 64, 512]);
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
    fn the_limits_grow_from_4_gib_on_as_documented() {
        let limits_mib = |total_bytes| limits_bytes(Some(total_bytes)).map(|bytes| bytes / MIB);

        assert_eq!(limits_mib(3 * GIB), [256, 64, 128, 64, 96, 64, 16, 8]);
        assert_eq!(limits_mib(4 * GIB), [480, 128, 256, 128, 128, 128, 32, 16]);
        assert_eq!(
            limits_mib(u64::MAX),
            [2048, 128, 1024, 128, 128, 2048, 32, 16]
        );
    }

    #[test]
    fn the_limits_that_grow_take_at_most_half_of_the_bound() {
        for total_gib in 4..=128 {
            let config = fitted(Some(total_gib * GIB), 16, u64::MAX);
            // A link's appends are among the entries, but recovery reads its own for each peer.
            let others = config.produce_bytes_max
                + config.answer_bytes_max
                + config.compaction_memory_bytes
                + 8 * config.raft.recovery_window_bytes
                + 2 * config.memory.fetch_session_bytes();

            let journal = &config.journal;
            let sum_bytes = journal.tail_bytes + journal.index_cache_bytes + others as u64;
            assert!(sum_bytes <= total_gib * GIB / 2, "{total_gib} GiB");
        }
    }

    #[test]
    fn a_follower_with_512_mib_can_hold_what_large_leaders_send() {
        let leader = fitted(Some(u64::MAX), 16, u64::MAX);
        let follower = fitted(Some(512 * MIB), 16, u64::MAX);

        assert!(2 * leader.memory.link_append_bytes() as u64 <= 512 * MIB / 2);
        assert!(leader.produce_bytes_max <= leader.memory.link_append_bytes());
        assert!(leader.journal.uncommitted_group_bytes <= follower.journal.tail_bytes / 2);
    }

    #[test]
    fn cores_and_disk_space_alone_raise_no_memory_limit() {
        let default = NodeConfig::single(NodeId(1), "data".into());
        let unbounded = fitted(None, 64, u64::MAX);

        assert_eq!(unbounded.journal, default.journal);
        assert_eq!(
            unbounded.compaction_memory_bytes,
            default.compaction_memory_bytes
        );
        assert_eq!(unbounded.memory.fetch_sessions_max(), 1000);
    }

    #[test]
    fn the_budgets_of_replicated_state_do_not_grow() {
        let budgets = |config: NodeConfig| {
            let of_partitions = [
                config.producer_state_bytes_max,
                config.aborted_bytes_max,
                config.share_state_bytes_max,
            ];
            (config.state_limits, of_partitions)
        };

        assert_eq!(
            budgets(fitted(Some(u64::MAX), 64, u64::MAX)),
            budgets(fitted(None, 1, 0))
        );
    }

    #[test]
    fn the_journal_grows_only_with_memory_and_free_space() {
        let journal_mib = |total_bytes, free_gib: u64| {
            fitted(total_bytes, 2, free_gib * GIB).journal.journal_bytes / MIB
        };

        assert_eq!(journal_mib(Some(512 * MIB), 1000), 1024);
        assert_eq!(journal_mib(Some(4 * GIB - 1), 1000), 1024);
        let by_space = [0, 8, 10, 12, 1000].map(|free_gib| journal_mib(Some(64 * GIB), free_gib));
        assert_eq!(by_space, [1024, 1024, 1280, 1536, 1536]);
    }

    #[test]
    fn a_cleaner_needs_four_cores_and_a_gibibyte() {
        let cleaners = |total_bytes, cores| fitted(total_bytes, cores, 0).compaction_cleaners;

        assert_eq!(
            [1, 7, 8, 16].map(|cores| cleaners(None, cores)),
            [1, 1, 2, 4]
        );
        assert_eq!(cleaners(Some(512 * MIB), 16), 1);
        assert_eq!(cleaners(Some(2 * GIB), 16), 2);
    }

    #[test]
    fn the_largest_batch_fits_under_any_bound() {
        let lowest = limits_bytes(Some(1));
        assert_eq!(lowest, limits_bytes(Some(MemoryBound::TOTAL_BYTES_MIN)));
        let batch_bytes = BATCH_BYTES_MAX as u64;
        assert!(lowest[..4].iter().all(|&bytes| bytes >= batch_bytes));
    }
}
