//! The fault plan of a run, as serializable data.
//!
//! A plan is derived from a seed or read from a file. It does not depend on what happens in the run, so a
//! failing plan can be shrunk by removing faults. Times are relative to the start of the workload.

mod generator;
mod limits;
mod liveness;
mod scenario;
mod zones;

use serde::{Deserialize, Serialize};

pub use limits::{Limits, pick};
pub use liveness::{Backlog, LivenessPlan};
pub use scenario::{Bias, Episode, FileKind, LostDisks, Scenario};
pub use zones::{TimedEvent, ZoneEvent, ZonePlan};

/// All faults of a run, in order of time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NemesisPlan {
    /// Nodes of the cluster.
    pub nodes: u32,
    /// Partitions of the topic that everybody uses.
    pub partitions: u32,
    /// How long the faults last, ms.
    pub length_ms: u64,
    /// The faults.
    pub faults: Vec<TimedFault>,
    /// The number of faults that must land for the run to count: thirty per minute, or one per round of `zones`.
    pub faults_min: u64,
    /// Whether all nodes lose power once more before the final reading.
    pub final_power_cut: bool,
    /// The limits of the nodes.
    #[serde(default)]
    pub limits: Limits,
    /// The liveness phase that follows the faults. A plan from a file may omit it.
    #[serde(default)]
    pub liveness: Option<LivenessPlan>,
    /// The scenario that the plan was drawn for.
    #[serde(default)]
    pub scenario: Scenario,
    /// The steps that interrupt the faults when half of their time has passed.
    #[serde(default)]
    pub episode: Option<Episode>,
    /// The only node whose disk may be replaced, or may lose votes and log ends.
    #[serde(default)]
    pub fragile: Option<u32>,
    /// The seed nodes and the events of the scenario `zones`.
    #[serde(default)]
    pub zones: Option<ZonePlan>,
}

impl NemesisPlan {
    /// The nodes that found the cluster.
    pub fn seed_nodes(&self) -> Vec<u32> {
        match &self.zones {
            Some(zones) => zones.seed_nodes.clone(),
            None => (1..=self.nodes).collect(),
        }
    }
}

/// One fault with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedFault {
    /// When it begins.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// What breaks.
    #[serde(flatten)]
    pub fault: Fault,
}

/// Who is hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Victim {
    /// This node.
    Node(u32),
    /// The node that leads most partitions when the fault begins.
    BusiestLeader,
    /// The leader of the metadata group.
    Controller,
}

/// What can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum Fault {
    /// The process is killed, and restarted when the fault ends.
    Kill {
        /// Whose.
        victim: Victim,
    },
    /// The process is asked to stop and is started again.
    Stop {
        /// Whose.
        victim: Victim,
    },
    /// A machine loses power, and with it all or a random part of its unsynced data.
    PowerCut {
        /// Whose.
        victim: Victim,
        /// Whether random sectors of the unsynced data survive.
        torn: bool,
    },
    /// All nodes lose power at once.
    PowerCutAll {
        /// Whether random sectors of the unsynced data survive.
        torn: bool,
    },
    /// All nodes of a zone crash at once.
    CrashZone {
        /// The zone.
        zone: u32,
        /// Whether the machines lose power, rather than only their processes.
        is_power_cut: bool,
    },
    /// A zone is cut off from the other zones. Its nodes still reach each other, and clients reach them.
    CutZone {
        /// The zone.
        zone: u32,
    },
    /// No messages between two nodes.
    Cut {
        /// One.
        a: u32,
        /// The other.
        b: u32,
    },
    /// Messages arrive in one direction only.
    CutOneWay {
        /// From whom none arrives.
        from: u32,
        /// At whom.
        to: u32,
    },
    /// A node is cut off from its peers. Clients can still reach it.
    Isolate {
        /// Who.
        victim: Victim,
    },
    /// A node's peer traffic is blocked in one direction.
    HalfDeaf {
        /// Who.
        victim: Victim,
        /// Whether the incoming traffic is blocked, rather than the outgoing.
        deaf: bool,
    },
    /// A client host cannot reach a node.
    CutClient {
        /// Which client host.
        client: u32,
        /// Which node.
        node: u32,
    },
    /// A disk fails every sync; the node must notice, stop, and come back with a good disk.
    DiskFails {
        /// Whose.
        victim: Victim,
    },
    /// A disk is full, so files cannot grow.
    DiskFull {
        /// Whose.
        victim: Victim,
    },
    /// A disk completes a few more operations and then fails all others. The fault ends with a power cut.
    DiskStops {
        /// Whose.
        victim: Victim,
        /// How many more.
        operations: u64,
        /// Whether random sectors of the unsynced data survive.
        torn: bool,
    },
    /// A disk completes no operation and reports no error. After the fault's time the machine loses power.
    DiskHangs {
        /// Whose.
        victim: Victim,
    },
    /// Messages to and from a node have high latency.
    Slow {
        /// Whose.
        victim: Victim,
        /// At most this long.
        latency_ms: u64,
    },
    /// Every step of a disk takes long.
    DiskSlow {
        /// Whose.
        victim: Victim,
        /// On average this much longer.
        stall_ms: u64,
    },
    /// A disk fails some syncs and then reports success again. The node must not trust the later syncs.
    SyncFailsOnce {
        /// Whose.
        victim: Victim,
        /// How many syncs fail.
        syncs: u32,
    },
    /// The kernel's background write of the logs' files fails, and only their open descriptors report that.
    WritebackFails {
        /// Whose.
        victim: Victim,
        /// The seed that selects the files, and what reads of the lost pages return.
        choice: u64,
    },
    /// A machine loses power, and restarts with flipped bits in its durable data.
    Rot {
        /// Whose.
        node: u32,
        /// Whether the journal is corrupted, rather than the partitions' files.
        journal: bool,
        /// How many bits.
        bits: u32,
    },
    /// One bit of a file is flipped, or one of its sectors becomes unreadable.
    Damage {
        /// Whose.
        node: u32,
        /// The kind of file.
        file: FileKind,
        /// Whether reads fail, rather than return a flipped bit.
        is_unreadable: bool,
        /// The seed that selects the file and the byte.
        choice: u64,
    },
    /// All nodes are killed, and each restarts with a flipped bit in another of the last entries of one partition.
    DamageLogEnds {
        /// The seed that selects the partition and the bytes.
        choice: u64,
    },
    /// Closed segments that no checkpoint covers are deleted while their node runs.
    DeleteUnsynced {
        /// Whose.
        node: u32,
    },
    /// Files are deleted while their node runs.
    Delete {
        /// Whose.
        node: u32,
        /// The kind of the files.
        file: FileKind,
        /// The seed that selects them.
        choice: u64,
    },
    /// Bits flip on the connections between a node and its peers, and TCP's checksum misses them.
    CorruptFrames {
        /// Whose.
        victim: Victim,
        /// The average distance between two flipped bits.
        distance_bytes: u32,
    },
    /// One read fails, and later ones succeed.
    ReadFailsOnce {
        /// Whose.
        node: u32,
    },
    /// All connections of a node break at once.
    Reset {
        /// Whose.
        victim: Victim,
    },
    /// Messages to and from a node are held back, and all arrive when the fault ends.
    Hold {
        /// Whose.
        victim: Victim,
    },
    /// What a node sends on its current connections arrives when the fault ends, even if it has restarted meanwhile.
    LateReplies {
        /// Whose.
        victim: Victim,
    },
    /// Segments to and from a node get lost; TCP sends them again.
    Lossy {
        /// Whose.
        victim: Victim,
        /// How many of a hundred.
        percent: u32,
    },
    /// Some messages to and from a node are delayed, which also delays those that follow on the connection.
    Spikes {
        /// Whose.
        victim: Victim,
        /// How many of a hundred.
        percent: u32,
        /// At most this long.
        latency_ms: u64,
    },
    /// A process does not run for a while and then goes on, as after SIGSTOP and SIGCONT.
    Pause {
        /// Whose.
        victim: Victim,
    },
    /// A machine loses power during a write and tears it. If no write occurs soon, this is a plain power cut.
    TornWrite {
        /// Whose.
        victim: Victim,
    },
    /// A machine's disk is replaced by an empty one, so it becomes a new node with the same id.
    Wipe {
        /// Whose.
        node: u32,
    },
    /// A node cannot accept connections: it is out of descriptors.
    AcceptFails {
        /// Whose.
        victim: Victim,
    },
    /// Leaderships are moved around all the time.
    Storm,
    /// Replicas are continuously reassigned between the nodes.
    Migration,
    /// A node's wall clock is off.
    Skew {
        /// Whose.
        node: u32,
        /// By how much.
        skew_ms: i64,
    },
}

impl Fault {
    /// The name that reports count it under.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill { .. } => "kill",
            Self::Stop { .. } => "stop",
            Self::PowerCut { .. } => "power-cut",
            Self::PowerCutAll { .. } => "power-cut-all",
            Self::CrashZone {
                is_power_cut: true, ..
            } => "power-cut-zone",
            Self::CrashZone { .. } => "kill-zone",
            Self::CutZone { .. } => "cut-zone",
            Self::Cut { .. } => "cut",
            Self::CutOneWay { .. } => "cut-one-way",
            Self::Isolate { .. } => "isolate",
            Self::HalfDeaf { .. } => "half-deaf",
            Self::CutClient { .. } => "cut-client",
            Self::DiskFails { .. } => "disk-fails",
            Self::DiskFull { .. } => "disk-full",
            Self::DiskStops { .. } => "disk-stops",
            Self::DiskHangs { .. } => "disk-hangs",
            Self::Slow { .. } => "slow",
            Self::DiskSlow { .. } => "disk-slow",
            Self::SyncFailsOnce { .. } => "sync-fails-once",
            Self::WritebackFails { .. } => "writeback-fails",
            Self::DamageLogEnds { .. } => "flip-log-ends",
            Self::Rot { .. } => "rot",
            Self::Damage {
                file,
                is_unreadable,
                ..
            } => file.fault_name(*is_unreadable),
            Self::Delete {
                file: FileKind::Journal,
                ..
            } => "delete-journal",
            Self::Delete {
                file: FileKind::ActiveSegment,
                ..
            } => "delete-active-segment",
            Self::DeleteUnsynced { .. } => "delete-unsynced-segment",
            Self::Delete { .. } => "delete-segment",
            Self::CorruptFrames { .. } => "corrupt-frames",
            Self::ReadFailsOnce { .. } => "read-fails-once",
            Self::Reset { .. } => "reset",
            Self::Hold { .. } => "hold",
            Self::LateReplies { .. } => "late-replies",
            Self::Lossy { .. } => "lossy",
            Self::Spikes { .. } => "spikes",
            Self::Pause { .. } => "pause",
            Self::TornWrite { .. } => "torn-write",
            Self::Wipe { .. } => "wipe",
            Self::AcceptFails { .. } => "accept-fails",
            Self::Storm => "storm",
            Self::Migration => "migration",
            Self::Skew { .. } => "skew",
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;
    use floe_env::Rng;
    use serde_json::Value;

    use super::*;

    /// Whether `parsed` has everything in `saved`. It may also have fields that were added later.
    fn keeps(parsed: &Value, saved: &Value) -> bool {
        match (parsed, saved) {
            (Value::Object(parsed), Value::Object(saved)) => saved
                .iter()
                .all(|(name, saved)| parsed.get(name).is_some_and(|parsed| keeps(parsed, saved))),
            (Value::Array(parsed), Value::Array(saved)) => {
                let mut pairs = parsed.iter().zip(saved);
                parsed.len() == saved.len() && pairs.all(|(parsed, saved)| keeps(parsed, saved))
            }
            _ => parsed == saved,
        }
    }

    /// Most fields have a default, so a plan would still parse after one of them was renamed.
    #[test]
    fn saved_plans_parse_without_losing_a_field() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/plans");

        for entry in std::fs::read_dir(folder).expect(folder) {
            let path = entry.expect(folder).path();
            let name = path.display().to_string();
            let text = std::fs::read_to_string(&path).expect(&name);

            let saved: Value = serde_json::from_str(&text).expect(&name);
            let plan: NemesisPlan = serde_json::from_str(&text).expect(&name);
            let parsed = serde_json::to_value(plan).expect(&name);
            assert!(keeps(&parsed, &saved), "{name} has an unknown field");
        }
    }

    #[test]
    fn equal_seeds_give_equal_plans_and_json_keeps_them() {
        for seed in 0..50 {
            let scenarios = Scenario::value_variants();
            let bias = Bias {
                faults: &[],
                scenario: scenarios[seed as usize % scenarios.len()],
            };
            let plan = || NemesisPlan::from_seed(&Rng::from_seed(seed), 30_000, 3, bias);
            assert_eq!(plan(), plan());
            let json = serde_json::to_string(&plan()).expect("a plan is plain data");
            assert_eq!(
                serde_json::from_str::<NemesisPlan>(&json).expect(&json),
                plan()
            );
            let cut_from_itself = |timed: &TimedFault| match timed.fault {
                Fault::Cut { a, b } | Fault::CutOneWay { from: a, to: b } => {
                    a == b || b > plan().nodes
                }
                _ => false,
            };
            assert!(!plan().faults.iter().any(cut_from_itself));
            if bias.scenario == Scenario::Zones {
                assert!(plan().faults.len() >= 3, "one outage per round");
            } else {
                assert!(plan().faults.len() >= 20, "thirty and some a minute");
            }
            let is_in_time = |timed: &TimedFault| timed.at_ms < plan().length_ms;
            assert!(plan().faults.iter().all(is_in_time));
        }
    }
}
