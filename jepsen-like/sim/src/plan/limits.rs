//! The limits of a run's nodes, which vary with the seed.
//!
//! Simulated bytes cost CPU time, so a run exceeds a limit by lowering the limit and not by writing more.
//! Invariant: the largest entry that the workload produces fits into a journal segment.

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_env::Rng;
use floe_journal::JournalConfig;
use floe_raft::RaftConfig;
use serde::{Deserialize, Serialize};

use super::Scenario;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// The idle time after which a producer may be evicted. No client retries a batch for this long under one leader.
const PRODUCER_IDLE: Duration = Duration::from_secs(15);
/// These thresholds are near the sizes of ordinary entries, so that a replica often switches between both ways of writing.
const WRITE_THROUGH_BYTES: &[u64] = &[0, 200, 300, 500, KIB, 4 * KIB];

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
    /// One partition segment.
    pub partition_segment_bytes: u64,
    /// Whether nodes write some entries only to their segment.
    pub writes_through: bool,
    /// The open files of all logs. Writes beyond that are read back after their sync.
    pub segment_files_open: usize,
    /// Produce requests in progress.
    pub produce_bytes: u64,
    /// Unacknowledged bytes of replica recovery to one peer.
    pub recovery_window_bytes: u64,
    /// The operator's rate limit for replica recovery. It is lifted when all faults are healed.
    pub throttle_bytes_per_s: Option<u64>,
    /// The budgets of replicated state, unless they are the defaults.
    pub budgets: Option<Budgets>,
    /// Whether the cluster has a bucket, and keeps only its newest records on the disks.
    pub is_tiered: bool,
    /// Whether the bucket refuses some requests at all times, including those of a restore.
    pub bucket_throttles: bool,
    /// The most entries that a leader commits directly before it reports them to openraft.
    pub report_limit: u64,
    /// The nodes up to this number have direct commits turned off.
    pub nodes_without_direct_commits: u32,
}

/// Budgets that leave the ordinary clients room, and that a few dozen more items fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budgets {
    /// The metadata of topics.
    pub topics_bytes: u64,
    /// Consumer groups, over all coordinators.
    pub groups_bytes: u64,
    /// Committed offsets, over all coordinators.
    pub offsets_bytes: u64,
    /// Transactional ids, over all coordinators.
    pub transactions_bytes: u64,
    /// The producer state of one node.
    pub producers_bytes: u64,
}

impl Default for Limits {
    /// Limits that the ordinary workload does not reach.
    fn default() -> Self {
        Self {
            tail_bytes: 4 * MIB,
            uncommitted_group_bytes: MIB,
            journal_segment_bytes: 512 * KIB,
            journal_segments: 8,
            partition_segment_bytes: 128 * KIB,
            writes_through: false,
            segment_files_open: 512,
            produce_bytes: 64 * MIB,
            recovery_window_bytes: 16 * MIB,
            throttle_bytes_per_s: None,
            budgets: None,
            is_tiered: false,
            bucket_throttles: false,
            report_limit: RaftConfig::DIRECT_COMMIT_ENTRIES,
            nodes_without_direct_commits: 0,
        }
    }
}

impl Limits {
    /// Draws each limit independently.
    pub(super) fn draw(rng: &Rng, scenario: Scenario) -> Self {
        let tail_bytes = pick(rng, &[128 * KIB, 256 * KIB, 512 * KIB, 4 * MIB]);
        let mut limits = Self {
            tail_bytes,
            uncommitted_group_bytes: tail_bytes / pick(rng, &[4, 8, 32]),
            journal_segment_bytes: pick(rng, &[256 * KIB, 512 * KIB]),
            journal_segments: pick(rng, &[4, 6, 8]),
            produce_bytes: pick(rng, &[64 * KIB, 256 * KIB, 64 * MIB]),
            // At the lowest rate, no backlog can be copied within the time limit of the liveness phase.
            throttle_bytes_per_s: pick(rng, &[None, None, Some(8 * KIB), Some(256 * KIB)]),
            recovery_window_bytes: pick(rng, &[32 * KIB, 256 * KIB, 16 * MIB]),
            writes_through: rng.chance(0.8),
            ..Self::default()
        };
        match scenario {
            // More logs have closed segments.
            Scenario::Damage | Scenario::Deletions | Scenario::Repair => {
                limits.partition_segment_bytes = pick(rng, &[16 * KIB, 32 * KIB, 128 * KIB]);
            }
            // Replicas must be rebuilt or moved before the faults end.
            Scenario::Survive | Scenario::Recover | Scenario::Zones => {
                limits.throttle_bytes_per_s = None;
            }
            Scenario::Backup => {
                limits.throttle_bytes_per_s = None;
                limits.bucket_throttles = rng.chance(0.7);
            }
            Scenario::Budgets => {
                limits.budgets = Some(Budgets {
                    topics_bytes: 56 * KIB,
                    groups_bytes: 768 * KIB,
                    // The groups fill the smaller of their two budgets.
                    offsets_bytes: pick(rng, &[128 * KIB, MIB]),
                    transactions_bytes: 64 * KIB,
                    producers_bytes: 192 * KIB,
                });
            }
            // Where files are damaged, reading them back would stop nodes that must keep running.
            _ => limits.segment_files_open = pick(rng, &[4, 512]),
        }
        limits.is_tiered = match scenario {
            Scenario::Tiered | Scenario::Backup => true,
            Scenario::Damage
            | Scenario::Restore
            | Scenario::Repair
            | Scenario::Survive
            | Scenario::Recover => rng.chance(0.3),
            _ => false,
        };
        if limits.is_tiered {
            limits.partition_segment_bytes = pick(rng, &[8 * KIB, 16 * KIB, 32 * KIB]);
        }
        limits
    }

    /// Draws the limits of direct commits. One of the `nodes` always has them.
    pub(super) fn draw_direct_commits(&mut self, rng: &Rng, nodes: u32) {
        self.report_limit = pick(rng, &[2, RaftConfig::DIRECT_COMMIT_ENTRIES]);
        if rng.chance(0.15) {
            self.nodes_without_direct_commits = pick(rng, &[1, 2]).min(nodes - 1);
        }
    }

    /// Gives all nodes the same report limit.
    pub fn fix_report_limit(&mut self, entries: u64) {
        self.report_limit = entries;
        self.nodes_without_direct_commits = 0;
    }

    /// A backlog size that exceeds the smaller journals, and twice the tail memory unless that is 4 MiB.
    pub(super) fn backlog_bytes(&self) -> u64 {
        (3 * self.tail_bytes).clamp(MIB, 2 * MIB)
    }

    /// Sets the limits that are part of a node's configuration. Each call draws a new threshold for writing through.
    pub fn apply(&self, config: &mut NodeConfig, rng: &Rng) {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        config.produce_bytes_max = size(self.produce_bytes);
        config.raft.recovery_window_bytes = size(self.recovery_window_bytes);
        // This gives the product's value, and two at which a few ordinary entries need several connections.
        config.raft.connection_fill_bytes = size(self.recovery_window_bytes / 128);
        let commits_directly = config.node_id.0 > self.nodes_without_direct_commits;
        config.raft.direct_commit_entries = if commits_directly {
            self.report_limit
        } else {
            0
        };
        // Node 1 compacts one partition at a time, and the others several.
        config.compaction_cleaners = size(u64::from(config.node_id.0));
        if let Some(budgets) = self.budgets {
            let limits = &mut config.state_limits;
            limits.topics_bytes = budgets.topics_bytes;
            limits.groups_bytes = budgets.groups_bytes;
            limits.offsets_bytes = budgets.offsets_bytes;
            limits.transactions_bytes = budgets.transactions_bytes;
            config.producer_state_bytes_max = size(budgets.producers_bytes);
            config.producer_idle_min = PRODUCER_IDLE;
        }
        config.journal = JournalConfig {
            journal_bytes: self.journal_segments * self.journal_segment_bytes,
            journal_segment_bytes: self.journal_segment_bytes,
            partition_segment_bytes: self.partition_segment_bytes,
            segment_files_open: self.segment_files_open,
            tail_bytes: self.tail_bytes,
            uncommitted_group_bytes: self.uncommitted_group_bytes,
            write_through_bytes: match self.writes_through {
                true => pick(rng, WRITE_THROUGH_BYTES),
                false => u64::MAX,
            },
            ..config.journal.clone()
        };
        if self.is_tiered {
            // An object must not depend on where a replica closes its segments.
            config.journal.partition_segment_bytes += KIB * u64::from(config.node_id.0);
        }
    }
}

/// One of `choices`, which must not be empty.
pub fn pick<T: Copy>(rng: &Rng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap_or(0)]
}
