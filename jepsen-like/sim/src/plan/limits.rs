//! The limits of a run's nodes, which vary with the seed.
//!
//! Simulated bytes cost CPU time, so a run exceeds a limit by lowering the limit and not by writing more.
//! Invariant: the largest entry that the workload produces fits into a journal segment.

use floe_broker::NodeConfig;
use floe_env::Rng;
use floe_journal::JournalConfig;
use serde::{Deserialize, Serialize};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The limits of every node in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// Entries in memory, over all Raft groups.
    pub tail_bytes: u64,
    /// Uncommitted entries of one Raft group.
    pub uncommitted_group_bytes: u64,
    /// One journal segment.
    pub journal_segment_bytes: u64,
    /// The number of journal segments.
    pub journal_segments: u64,
    /// Produce requests in progress.
    pub produce_bytes: u64,
    /// Unacknowledged bytes of replica recovery to one peer.
    pub recovery_window_bytes: u64,
    /// The operator's rate limit for replica recovery. It is lifted when all faults are healed.
    pub throttle_bytes_per_s: Option<u64>,
}

impl Default for Limits {
    /// Limits that the ordinary workload does not reach.
    fn default() -> Self {
        Self {
            tail_bytes: 4 * MIB,
            uncommitted_group_bytes: MIB,
            journal_segment_bytes: 512 * KIB,
            journal_segments: 8,
            produce_bytes: 64 * MIB,
            recovery_window_bytes: 16 * MIB,
            throttle_bytes_per_s: None,
        }
    }
}

impl Limits {
    /// Draws each limit independently.
    pub(super) fn draw(rng: &Rng) -> Self {
        let tail_bytes = pick(rng, &[128 * KIB, 256 * KIB, 512 * KIB, 4 * MIB]);
        Self {
            tail_bytes,
            uncommitted_group_bytes: tail_bytes / pick(rng, &[4, 8, 32]),
            journal_segment_bytes: pick(rng, &[256 * KIB, 512 * KIB]),
            journal_segments: pick(rng, &[4, 6, 8]),
            produce_bytes: pick(rng, &[64 * KIB, 256 * KIB, 64 * MIB]),
            // At the lowest rate, no backlog can be copied within the time limit of the liveness phase.
            throttle_bytes_per_s: pick(rng, &[None, None, Some(8 * KIB), Some(256 * KIB)]),
            recovery_window_bytes: pick(rng, &[32 * KIB, 256 * KIB, 16 * MIB]),
        }
    }

    /// A backlog size that exceeds the smaller journals, and twice the tail memory unless that is 4 MiB.
    pub(super) fn backlog_bytes(&self) -> u64 {
        (3 * self.tail_bytes).clamp(MIB, 2 * MIB)
    }

    /// Sets the limits that are part of a node's configuration.
    pub fn apply(&self, config: &mut NodeConfig) {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        config.produce_bytes_max = size(self.produce_bytes);
        config.raft.recovery_window_bytes = size(self.recovery_window_bytes);
        config.journal = JournalConfig {
            journal_bytes: self.journal_segments * self.journal_segment_bytes,
            journal_segment_bytes: self.journal_segment_bytes,
            tail_bytes: self.tail_bytes,
            uncommitted_group_bytes: self.uncommitted_group_bytes,
            ..config.journal.clone()
        };
    }
}

/// One of `choices`, which must not be empty.
pub(super) fn pick<T: Copy>(rng: &Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap_or(0)]
}
