//! The scenarios, each of which adds one kind of storage fault or limit to the ordinary faults of a run.
//!
//! A run has only one scenario, because two of them together can exceed what Floe guarantees to survive.

use clap::ValueEnum;
use floe_env::Rng;
use serde::{Deserialize, Serialize};

use super::limits::pick;

/// What a run tests besides the ordinary faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// Only the ordinary faults.
    #[default]
    Ordinary,
    /// Flipped bits, read errors and deleted files on all nodes at once.
    Damage,
    /// A node returns with an old snapshot of its volume.
    Restore,
    /// One disk or all disks stay slow.
    SlowDisk,
    /// `floe log repair` runs on damaged logs.
    Repair,
    /// `floe log survive` rebuilds the cluster from one disk.
    Survive,
    /// The budgets of replicated state are so small that the run reaches them.
    Budgets,
    /// Before the faults, days pass between bursts of work.
    Days,
    /// The topics are tiered, the bucket has faults, and the cluster is finally restored from it.
    Tiered,
    /// Applications process records while the cluster is repeatedly destroyed and restored from its bucket.
    Backup,
    /// Segments with unsynced entries are deleted on all nodes.
    Deletions,
    /// Nine nodes in three zones have outages of whole zones instead of the ordinary faults.
    Zones,
    /// Two of five disks are lost, and `floe cluster recover` continues the Raft groups without a majority.
    Recover,
}

impl Scenario {
    /// The scenarios of a series that names none.
    pub const DEFAULT: &[Self] = &[
        Self::Ordinary,
        Self::Damage,
        Self::Restore,
        Self::SlowDisk,
        Self::Tiered,
        Self::Repair,
        Self::Survive,
        Self::Budgets,
        Self::Backup,
        Self::Deletions,
        Self::Recover,
    ];

    /// Whether the ordinary clients run, and record their operations in the history.
    pub fn has_history(self) -> bool {
        self != Self::Backup
    }

    /// The name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }
}

/// What a plan prefers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bias {
    /// If there are any, half of the faults are of these kinds.
    pub faults: &'static [&'static str],
    /// The scenario.
    pub scenario: Scenario,
}

/// A sequence of steps that interrupts the random faults, because each step waits for the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "episode", rename_all = "kebab-case")]
pub enum Episode {
    /// `node` and one peer acknowledge records without `witness`. That peer then fails, and `node` returns with a
    /// volume from before its last start, of which `witness` knows.
    Restore {
        /// The node whose volume is restored.
        node: u32,
        /// The node that lacks the records.
        witness: u32,
        /// Whether the witness is killed, rather than isolated.
        is_witness_killed: bool,
        /// How often the restored node restarts before it reaches a peer.
        restarts: u64,
    },
    /// The disk of the busiest leader stays slow, so its partitions must get other leaders.
    SlowDisk {
        /// The average delay of a disk operation.
        stall_ms: u64,
    },
    /// All disks stay equally slow, so the leaders must stay.
    SlowDisks {
        /// The average delay of a disk operation.
        stall_ms: u64,
    },
    /// Short-lived producers fill the budget of producer state, and must be evicted.
    Producers,
    /// All nodes stop, log entries are damaged, and `floe log repair` runs on every node.
    Repair {
        /// The seed that selects the entries.
        choice: u64,
        /// Whether the nodes lose power, rather than shut down.
        is_power_cut: bool,
    },
    /// All disks but one are lost, and `floe log survive` runs on that one.
    Survive {
        /// The node whose disk survives.
        node: u32,
        /// How long that node has been isolated when the others are lost.
        lag_ms: u64,
    },
    /// Two disks are lost, and `floe cluster recover` runs.
    Recover(LostDisks),
}

/// How two replicas of a partition lose their disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostDisks {
    /// The seed that selects the nodes and the faults.
    pub choice: u64,
    /// How long the third replica has been isolated by then.
    pub lag_ms: u64,
    /// How many of the two nodes are named as lost, and return later. The others get a new disk at once.
    pub named_count: usize,
    /// Whether the named nodes are only suspended. They then return as leaders, without the checks of a start.
    pub are_named_suspended: bool,
    /// The number of faults during the recovery.
    pub interruptions: u64,
    /// Whether a first voter is kept from learning that its recovery has ended.
    pub outdates_first_voter: bool,
}

impl Episode {
    /// The episode of a scenario, if it has one.
    pub(super) fn draw(rng: &Rng, scenario: Scenario) -> Option<Self> {
        let node = pick(rng, &[1, 2, 3]);
        Some(match scenario {
            Scenario::Ordinary
            | Scenario::Damage
            | Scenario::Deletions
            | Scenario::Days
            | Scenario::Tiered
            | Scenario::Zones
            | Scenario::Backup => {
                return None;
            }
            Scenario::Budgets => Self::Producers,
            Scenario::Restore => Self::Restore {
                node,
                witness: 1 + (node + pick(rng, &[0, 1])) % 3,
                is_witness_killed: rng.chance(0.5),
                restarts: rng.below(6),
            },
            Scenario::SlowDisk if rng.chance(0.25) => Self::SlowDisks {
                stall_ms: 20 + rng.below(130),
            },
            Scenario::SlowDisk => Self::SlowDisk {
                stall_ms: 500 + rng.below(700),
            },
            Scenario::Repair => Self::Repair {
                choice: rng.next_u64(),
                is_power_cut: rng.chance(0.3),
            },
            Scenario::Survive => Self::Survive {
                node,
                lag_ms: rng.below(3_000),
            },
            Scenario::Recover => Self::Recover(LostDisks {
                choice: rng.next_u64(),
                lag_ms: rng.below(3_000),
                named_count: pick(rng, &[0, 0, 1, 2, 2]),
                are_named_suspended: rng.chance(0.5),
                interruptions: rng.below(5),
                outdates_first_voter: rng.chance(0.3),
            }),
        })
    }

    /// Whether an operator recovers the cluster and accepts a loss.
    pub fn is_recovery(self) -> bool {
        matches!(
            self,
            Self::Repair { .. } | Self::Survive { .. } | Self::Recover(_)
        )
    }
}

/// The kinds of files in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileKind {
    /// A partition segment that is no longer written to.
    Segment,
    /// The index of a partition segment.
    Index,
    /// The state of a Raft group at the start of a segment.
    State,
    /// A compacted segment.
    Compacted,
    /// The list of compacted segments.
    Manifest,
    /// A key file.
    Keys,
    /// The newest partition segment of a log.
    ActiveSegment,
    /// A journal segment.
    Journal,
    /// A checkpoint image.
    Checkpoint,
    /// `node.meta` or `cluster.name`.
    Identity,
}

impl FileKind {
    /// The kinds that any node must heal. Segments are the most frequent, as on a real disk.
    pub(super) const HEALABLE: &[Self] = &[
        Self::Segment,
        Self::Segment,
        Self::Segment,
        Self::Index,
        Self::State,
        Self::Compacted,
        Self::Manifest,
        Self::Keys,
    ];
    /// The kinds that hold votes, log ends or the node's identity, whose damage can cost a replica or the node.
    pub(super) const VITAL: &[Self] = &[
        Self::ActiveSegment,
        Self::Journal,
        Self::Checkpoint,
        Self::Identity,
    ];

    /// Whether it is one of [`Self::VITAL`].
    pub fn is_vital(self) -> bool {
        Self::VITAL.contains(&self)
    }

    /// The name under which reports count a flipped bit or a bad sector in such a file.
    pub(super) fn fault_name(self, is_unreadable: bool) -> &'static str {
        let names = match self {
            Self::Segment => ["flip-segment", "unreadable-segment"],
            Self::Index => ["flip-index", "unreadable-index"],
            Self::State => ["flip-state", "unreadable-state"],
            Self::Compacted => ["flip-compacted", "unreadable-compacted"],
            Self::Manifest => ["flip-manifest", "unreadable-manifest"],
            Self::Keys => ["flip-keys", "unreadable-keys"],
            Self::ActiveSegment => ["flip-active-segment", "unreadable-active-segment"],
            Self::Journal => ["flip-journal", "unreadable-journal"],
            Self::Checkpoint => ["flip-checkpoint", "unreadable-checkpoint"],
            Self::Identity => ["flip-identity", "unreadable-identity"],
        };
        names[usize::from(is_unreadable)]
    }
}
