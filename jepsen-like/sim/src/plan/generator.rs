//! Derives a fault plan from a seed. The scenario `zones` has a generator of its own.
//!
//! Invariants:
//! - The fault rate varies by seed, but is at least thirty per minute.
//! - At most one machine per run can lose votes or log ends, and never in a run in which all machines lose power.

mod compound;

use floe_env::Rng;

use super::{
    Bias, Episode, Fault, FileKind, Limits, LivenessPlan, NemesisPlan, Scenario, TimedFault,
    Victim, pick, zones,
};

const NODES: u32 = 3;
/// The smallest cluster whose metadata keeps its quorum without two disks.
const RECOVER_NODES: u32 = 5;
const PARTITIONS: u32 = 4;
/// The time before the first fault, in which clients write data that could be lost.
const WARMUP_MS: u64 = 1_500;
/// Landed faults that a minute must have.
const FAULTS_PER_MINUTE: u64 = 30;

/// A plan has at least this many faults more than required, because the last ones may not land in time.
const SPARE_FAULTS: usize = 5;
/// The longest outage of all nodes. A longer one would test nothing more.
const DARK_MAX_MS: u64 = 2_000;

/// How often each kind comes.
const WEIGHTS: &[(&str, u64)] = &[
    ("kill", 4),
    ("stop", 1),
    ("power-cut", 3),
    ("torn-write", 1),
    ("power-cut-all", 1),
    ("cut", 2),
    ("cut-one-way", 2),
    ("flap", 1),
    ("isolate", 2),
    ("stale-leader", 1),
    ("half-deaf", 1),
    ("cut-client", 2),
    ("disk-fails", 1),
    ("disk-full", 1),
    ("disk-stops", 2),
    ("disk-slow", 1),
    ("sync-fails-once", 1),
    ("writeback-fails", 2),
    ("slow", 2),
    ("reset", 1),
    ("hold", 1),
    ("lossy", 2),
    ("spikes", 1),
    ("corrupt-frames", 3),
    ("pause", 3),
    ("accept-fails", 1),
    ("storm", 1),
    ("migration", 2),
    ("skew", 1),
    ("skew-strobe", 1),
    ("crash-loop", 2),
    ("long-isolate", 1),
    ("rejoin", 1),
    ("comeback", 1),
];

/// The kinds that need no second node.
const WITHOUT_PEERS: &[&str] = &[
    "kill",
    "stop",
    "power-cut",
    "torn-write",
    "disk-fails",
    "disk-full",
    "disk-stops",
    "disk-slow",
    "sync-fails-once",
    "writeback-fails",
    "reset",
    "pause",
    "accept-fails",
    "skew",
    "skew-strobe",
    "crash-loop",
];

impl NemesisPlan {
    /// Derives the plan of a seed.
    pub fn from_seed(rng: &Rng, length_ms: u64, clients: u32, bias: Bias) -> Self {
        let mut plan = Self::draw(rng, length_ms, clients, bias);
        // These draws come last, so that they do not change a seed's faults.
        plan.limits.draw_direct_commits(rng, plan.nodes);
        if plan.scenario == Scenario::Ordinary {
            let at_ms = length_ms / 8 + rng.below(length_ms * 3 / 4 + 1);
            compound::late_replies(rng, plan.nodes, at_ms, &mut plan.faults);
            plan.faults.retain(|timed| timed.at_ms < length_ms);
            plan.faults.sort_by_key(|timed| timed.at_ms);
        }
        plan
    }

    fn draw(rng: &Rng, length_ms: u64, clients: u32, bias: Bias) -> Self {
        let Bias {
            faults: bias,
            scenario,
        } = bias;
        if scenario == Scenario::Zones {
            return zones::draw(rng, length_ms);
        }

        let is_rotten = match scenario {
            Scenario::Ordinary | Scenario::Tiered => rng.chance(0.2) || bias.contains(&"rot"),
            _ => scenario == Scenario::Damage,
        };
        let is_wiped = rng.chance(0.4) && !bias.contains(&"rot");
        let nodes = match scenario {
            Scenario::Repair if rng.chance(0.5) => 1,
            Scenario::Recover => RECOVER_NODES,
            _ => NODES,
        };
        let mut generator = Generator {
            rng: rng.clone(),
            clients,
            nodes,
            scenario,
            rotten: is_rotten.then(|| one_of(rng, NODES)),
            is_wiped,
            last_rot_ms: 0,
        };
        let pause_ms = 300 + rng.below(800);
        let mut faults = Vec::new();
        let mut at_ms = WARMUP_MS.min(length_ms / 4);
        while at_ms < length_ms {
            let kind = match bias {
                [_, ..] if rng.chance(0.5) => {
                    bias[usize::try_from(rng.below(bias.len() as u64)).unwrap_or(0)]
                }
                _ => generator.kind(),
            };
            at_ms = generator.add(kind, at_ms, &mut faults) + 50 + rng.below(2 * pause_ms);
        }
        let faults_min = length_ms * FAULTS_PER_MINUTE / 60_000;
        let enough = usize::try_from(faults_min).unwrap_or(usize::MAX) + SPARE_FAULTS;
        // The later steps of a compound fault may fall after the end of the run.
        faults.retain(|timed| timed.at_ms < length_ms);
        while faults.len() < enough {
            faults.push(generator.bystander(length_ms));
        }
        if nodes == 1 {
            // Most faults miss while the only node is down.
            faults.extend((0..faults_min).map(|_| generator.bystander(length_ms)));
        }
        generator.add_file_faults(length_ms, &mut faults);
        faults.sort_by_key(|timed| timed.at_ms);
        let final_power_cut = rng.chance(0.5) && !is_rotten;
        let limits = Limits::draw(rng, scenario);
        let rotten = generator
            .rotten
            .filter(|_| !is_wiped || scenario == Scenario::Damage);
        Self {
            nodes,
            partitions: PARTITIONS,
            length_ms,
            faults_min,
            faults,
            final_power_cut,
            limits,
            liveness: (nodes == NODES).then(|| LivenessPlan::draw(rng, nodes, rotten, &limits)),
            scenario,
            episode: Episode::draw(rng, scenario),
            fragile: generator.rotten,
            zones: None,
        }
    }
}

struct Generator {
    rng: Rng,
    clients: u32,
    nodes: u32,
    scenario: Scenario,
    /// The node whose bits may rot.
    rotten: Option<u32>,
    /// Whether its disk is replaced instead.
    is_wiped: bool,
    last_rot_ms: u64,
}

impl Generator {
    fn kind(&self) -> &'static str {
        let sum = WEIGHTS.iter().map(|(_, weight)| weight).sum();
        let mut drawn = self.rng.below(sum);
        for (kind, weight) in WEIGHTS {
            match drawn.checked_sub(*weight) {
                Some(left) => drawn = left,
                None => return kind,
            }
        }
        "kill"
    }

    fn allows(&self, kind: &str) -> bool {
        // The report of a backup is checked by its time.
        if self.scenario == Scenario::Backup && kind.starts_with("skew") {
            return false;
        }
        self.nodes > 1 || WITHOUT_PEERS.contains(&kind)
    }

    /// Adds a fault, or all steps of a compound fault. Returns the start time of the last step.
    fn add(&mut self, kind: &str, at_ms: u64, faults: &mut Vec<TimedFault>) -> u64 {
        let kind = if self.allows(kind) {
            kind
        } else {
            "cut-client"
        };
        match kind {
            "crash-loop" => return self.crash_loop(at_ms, faults),
            "flap" => return self.flap(at_ms, faults),
            "skew-strobe" => return self.skew_strobe(at_ms, faults),
            "rejoin" => return self.rejoin(at_ms, faults),
            "stale-leader" => return self.stale_leader(at_ms, faults),
            "comeback" => return self.comebacks(at_ms, faults),
            "late-replies" => return compound::late_replies(&self.rng, self.nodes, at_ms, faults),
            _ => {}
        }
        // Corrupt a disk only once it holds data, and after it has had time to recover from the last
        // corruption.
        let rots = at_ms >= 4_000 && at_ms - self.last_rot_ms >= 4_000;
        if let Some(node) = self.rotten.filter(|_| rots && self.rng.chance(0.4)) {
            self.last_rot_ms = at_ms;
            if self.is_wiped {
                faults.push(TimedFault {
                    at_ms,
                    for_ms: self.duration_ms(),
                    fault: Fault::Wipe { node },
                });
                return at_ms;
            }
            let (journal, bits) = (self.rng.chance(0.5), 1 + self.draw(6));
            let fault = match self.scenario {
                Scenario::Damage => self.damage(node, FileKind::VITAL),
                _ => Fault::Rot {
                    node,
                    journal,
                    bits,
                },
            };
            faults.push(TimedFault {
                at_ms,
                // The outage is so short that the peers still remember what the node had acknowledged.
                for_ms: 20 + self.rng.below(60),
                fault,
            });
            return at_ms;
        }
        let for_ms = match kind {
            // The outage is so long that an unbounded reconnect backoff would become visible.
            "long-isolate" => 12_000 + self.rng.below(10_000),
            "power-cut-all" => self.duration_ms().min(DARK_MAX_MS),
            _ => self.duration_ms(),
        };
        faults.push(TimedFault {
            at_ms,
            for_ms,
            fault: self.fault(kind),
        });
        at_ms
    }

    /// Adds the damage or the deletions of the scenario, if it has any.
    fn add_file_faults(&self, length_ms: u64, faults: &mut Vec<TimedFault>) {
        match self.scenario {
            Scenario::Damage => self.add_damage(length_ms, faults),
            Scenario::Deletions => self.add_unsynced_deletions(length_ms, faults),
            _ => {}
        }
    }

    /// The attempts are frequent, because a closed segment is unsynced only until the next checkpoint.
    fn add_unsynced_deletions(&self, length_ms: u64, faults: &mut Vec<TimedFault>) {
        let mut at_ms = 2 * WARMUP_MS;

        while at_ms < length_ms {
            let node = one_of(&self.rng, self.nodes);
            faults.push(TimedFault {
                at_ms,
                for_ms: 0,
                fault: Fault::DeleteUnsynced { node },
            });
            at_ms += self.rng.below(1_500);
        }
    }

    /// Damages the files of all nodes, from the time at which they have closed files.
    fn add_damage(&self, length_ms: u64, faults: &mut Vec<TimedFault>) {
        let mut at_ms = 2 * WARMUP_MS;
        while at_ms < length_ms {
            let node = one_of(&self.rng, self.nodes);
            let fault = match self.rng.below(10) {
                0 => Fault::ReadFailsOnce { node },
                1 => self.deletion(node, FileKind::Segment),
                _ => self.damage(node, FileKind::HEALABLE),
            };
            faults.push(TimedFault {
                at_ms,
                for_ms: 0,
                fault,
            });
            at_ms += self.rng.below(800);
        }

        // This fault misses unless all nodes run.
        for _ in 0..length_ms / 4_000 {
            faults.push(TimedFault {
                at_ms: length_ms / 8 + self.rng.below(length_ms * 3 / 4),
                for_ms: 20 + self.rng.below(60),
                fault: Fault::DamageLogEnds {
                    choice: self.rng.next_u64(),
                },
            });
        }

        if let Some(node) = self.rotten
            && self.rng.chance(0.7)
        {
            let file = pick(
                &self.rng,
                &[
                    FileKind::ActiveSegment,
                    FileKind::ActiveSegment,
                    FileKind::Journal,
                ],
            );
            faults.push(TimedFault {
                at_ms: length_ms / 4 + self.rng.below(length_ms / 2),
                for_ms: 0,
                fault: self.deletion(node, file),
            });
        }
    }

    fn deletion(&self, node: u32, file: FileKind) -> Fault {
        Fault::Delete {
            node,
            file,
            choice: self.rng.next_u64(),
        }
    }

    fn damage(&self, node: u32, kinds: &[FileKind]) -> Fault {
        Fault::Damage {
            node,
            file: pick(&self.rng, kinds),
            is_unreadable: self.rng.chance(0.4),
            choice: self.rng.next_u64(),
        }
    }

    /// A fault that can be added at any time, because it does not disturb a compound fault.
    fn bystander(&self, length_ms: u64) -> TimedFault {
        let kind = if self.rng.chance(0.5) || !self.allows("skew") {
            "cut-client"
        } else {
            "skew"
        };
        TimedFault {
            at_ms: length_ms / 8 + self.rng.below(length_ms * 3 / 4),
            for_ms: self.duration_ms(),
            fault: self.fault(kind),
        }
    }

    fn fault(&self, kind: &str) -> Fault {
        let victim = self.victim();
        let fault = self.fault_of_links(kind, victim);
        let fault = fault.or_else(|| self.fault_of_disk(kind, victim));
        fault.unwrap_or_else(|| self.fault_of_machine(kind, victim))
    }

    fn fault_of_links(&self, kind: &str, victim: Victim) -> Option<Fault> {
        Some(match kind {
            "cut" => {
                let (a, b) = self.pair();
                Fault::Cut { a, b }
            }
            "cut-one-way" => {
                let (from, to) = self.pair();
                Fault::CutOneWay { from, to }
            }
            "isolate" | "long-isolate" => Fault::Isolate { victim },
            "half-deaf" => Fault::HalfDeaf {
                victim,
                deaf: self.rng.chance(0.5),
            },
            "cut-client" => Fault::CutClient {
                client: one_of(&self.rng, self.clients),
                node: one_of(&self.rng, self.nodes),
            },
            "slow" => Fault::Slow {
                victim,
                latency_ms: 20 + self.rng.below(1_000),
            },
            "lossy" => Fault::Lossy {
                victim,
                percent: 1 + self.draw(30),
            },
            "spikes" => Fault::Spikes {
                victim,
                percent: 1 + self.draw(20),
                latency_ms: 50 + self.rng.below(2_000),
            },
            "corrupt-frames" => Fault::CorruptFrames {
                victim,
                distance_bytes: pick(&self.rng, &[2_000, 10_000, 50_000]),
            },
            "reset" => Fault::Reset { victim },
            "hold" => Fault::Hold { victim },
            "accept-fails" => Fault::AcceptFails { victim },
            _ => return None,
        })
    }

    fn fault_of_disk(&self, kind: &str, victim: Victim) -> Option<Fault> {
        Some(match kind {
            "disk-fails" => Fault::DiskFails { victim },
            "disk-full" => Fault::DiskFull { victim },
            "disk-stops" => Fault::DiskStops {
                victim,
                operations: self.rng.below(60),
                torn: self.rng.chance(0.5),
            },
            "disk-slow" => Fault::DiskSlow {
                victim,
                stall_ms: 1 + self.rng.below(100),
            },
            "writeback-fails" => Fault::WritebackFails {
                victim,
                choice: self.rng.next_u64(),
            },
            "sync-fails-once" => Fault::SyncFailsOnce {
                victim,
                syncs: 1 + self.draw(3),
            },
            _ => return None,
        })
    }

    fn fault_of_machine(&self, kind: &str, victim: Victim) -> Fault {
        let torn = self.rng.chance(0.5);
        match kind {
            "stop" => Fault::Stop { victim },
            "pause" => Fault::Pause { victim },
            "power-cut" => Fault::PowerCut { victim, torn },
            "torn-write" => Fault::TornWrite { victim },
            "power-cut-all" if self.rotten.is_none() => Fault::PowerCutAll { torn },
            "storm" => Fault::Storm,
            // A migration may leave two replicas, and if one of them rots only one good copy remains.
            // The episodes need a replica on every node too.
            "migration"
                if self.rotten.is_none()
                    && matches!(self.scenario, Scenario::Ordinary | Scenario::Tiered) =>
            {
                Fault::Migration
            }
            "skew" => self.skew(one_of(&self.rng, self.nodes)),
            _ => Fault::Kill { victim },
        }
    }

    fn skew(&self, node: u32) -> Fault {
        // Occasionally the skew is up to an hour, as with a wrong time zone.
        let most_ms = if self.rng.chance(0.2) {
            3_600_000
        } else {
            60_000
        };
        let skew_ms = i64::try_from(self.rng.below(2 * most_ms)).unwrap_or(0);
        let most_ms = i64::try_from(most_ms).unwrap_or(0);
        Fault::Skew {
            node,
            skew_ms: skew_ms - most_ms,
        }
    }

    /// A fault duration: usually close to the failure detector's timeouts, and sometimes much longer.
    fn duration_ms(&self) -> u64 {
        match self.rng.below(16) {
            0..4 => self.rng.below(150),
            4..12 => 150 + self.rng.below(1_500),
            12..15 => 1_500 + self.rng.below(5_000),
            _ => 6_500 + self.rng.below(6_000),
        }
    }

    fn victim(&self) -> Victim {
        match self.rng.below(5) {
            0 | 1 => Victim::BusiestLeader,
            2 => Victim::Controller,
            _ => Victim::Node(one_of(&self.rng, self.nodes)),
        }
    }

    fn pair(&self) -> (u32, u32) {
        let a = one_of(&self.rng, self.nodes);
        let b = 1 + (a - 1 + one_of(&self.rng, self.nodes - 1)) % self.nodes;
        (a, b)
    }

    fn draw(&self, bound: u64) -> u32 {
        u32::try_from(self.rng.below(bound)).unwrap_or(0)
    }
}

fn one_of(rng: &Rng, count: u32) -> u32 {
    1 + u32::try_from(rng.below(u64::from(count))).unwrap_or(0)
}
