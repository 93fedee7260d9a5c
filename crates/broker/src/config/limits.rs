//! The budgets of the replicated state that clients can grow.

const MIB: u64 = 1 << 20;
/// The part of a memory bound that each replica needs, including its share of the buffers and caches (ADR 59).
const REPLICA_BYTES: u64 = 256 << 10;
/// The memory of a closed segment.
const SEGMENT_BYTES: u64 = 256;

/// The budgets of replicated state. Sizes are estimates of a node's memory, and include the copies in snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    /// The number of partition replicas on one node.
    pub replicas: u64,
    /// The number of segments in the logs of those replicas.
    pub segments: u64,
    /// The metadata of topics: their settings and partitions.
    pub topics_bytes: u64,
    /// Users, ACLs and quotas.
    pub access_bytes: u64,
    /// Consumer groups with their members and assignments. Each offsets partition gets an equal share.
    pub groups_bytes: u64,
    /// Committed and staged offsets. Each offsets partition gets an equal share.
    pub offsets_bytes: u64,
    /// Transactional ids and the partitions of their open transactions. Each offsets partition gets an equal share.
    pub transactions_bytes: u64,
}

impl Default for StateLimits {
    fn default() -> Self {
        Self {
            replicas: 100_000,
            segments: 1_000_000,
            topics_bytes: 128 * MIB,
            access_bytes: 256 * MIB,
            groups_bytes: 512 * MIB,
            offsets_bytes: 512 * MIB,
            transactions_bytes: 256 * MIB,
        }
    }
}

impl StateLimits {
    /// Lowers each budget to its share of a bound on the node's total memory.
    pub(crate) fn lower_to(&mut self, total_bytes: u64) {
        for (limit, share) in [
            (&mut self.replicas, total_bytes / REPLICA_BYTES),
            (&mut self.segments, total_bytes / 64 / SEGMENT_BYTES),
            (&mut self.topics_bytes, total_bytes / 128),
            (&mut self.access_bytes, total_bytes / 64),
            (&mut self.groups_bytes, total_bytes / 32),
            (&mut self.offsets_bytes, total_bytes / 32),
            (&mut self.transactions_bytes, total_bytes / 64),
        ] {
            *limit = share.min(*limit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn within(total_bytes: u64) -> StateLimits {
        let mut limits = StateLimits::default();
        limits.lower_to(total_bytes);
        limits
    }

    #[test]
    fn the_budgets_for_512_mib_are_the_documented_ones() {
        let documented = StateLimits {
            replicas: 2048,
            segments: 32_768,
            topics_bytes: 4 * MIB,
            access_bytes: 8 * MIB,
            groups_bytes: 16 * MIB,
            offsets_bytes: 16 * MIB,
            transactions_bytes: 8 * MIB,
        };
        assert_eq!(within(512 * MIB), documented);
    }

    #[test]
    fn a_bound_allows_the_replicas_that_earlier_releases_recommended_for_it() {
        for (total_mib, replicas) in [(512, 500), (1024, 2000), (2048, 5000)] {
            let warned_from = within(total_mib * MIB).replicas * 8 / 10;
            assert!(replicas < warned_from, "{total_mib} MiB");
        }
    }

    #[test]
    fn a_bound_never_raises_a_budget() {
        assert_eq!(within(u64::MAX), StateLimits::default());
    }
}
