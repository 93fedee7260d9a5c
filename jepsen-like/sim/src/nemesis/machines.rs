//! Applies each kind of fault to the simulated machines, and undoes it.

mod damage;
mod disks;
mod links;
mod processes;

use std::cell::RefCell;
use std::time::Duration;

use floe_env::Gate;
use turmoil::Sim;

use crate::cluster::{Server, client_name, is_node_name, node_name, zone_of};
use crate::net::{Impairment, Links};
use crate::plan::{Fault, Victim};
use crate::signals::Signals;

pub use damage::reach;

/// All machines and the links between them.
pub struct Machines {
    /// The nodes, by number.
    pub servers: Vec<Server>,
    /// How many client hosts there are.
    pub clients: u32,
    /// What is cut.
    pub links: Links,
    /// Of all links that are not slow.
    pub max_latency: Duration,
    /// Tells the workload to move leaderships around.
    pub signals: Signals,
    /// The only node whose disk may be replaced, or may lose votes and log ends.
    pub fragile: Option<u32>,
    /// What was damaged on the other nodes.
    pub damaged: RefCell<Vec<damage::DamagedEntries>>,
}

/// What ends a fault.
pub enum Undo {
    /// These directions are mended.
    Mend(Vec<(String, String)>),
    /// Restores the links of these nodes and then starts them.
    Start {
        /// Which.
        nodes: Vec<u32>,
        /// Directions.
        mend: Vec<(String, String)>,
    },
    /// The clock is right again.
    SetClock { node: u32 },
    /// The disk has room again.
    MakeRoom { node: u32 },
    /// Repairs the disk. If the node has exited, the supervisor restarts it.
    RepairDisk { node: u32 },
    /// The machine loses power and starts.
    PowerCycle { node: u32, torn: bool },
    /// The machine loses power and starts with a disk that responds again.
    ResetDisk { node: u32 },
    /// Messages are as fast as ever.
    SpeedUp { node: u32 },
    /// The disk is as fast as ever.
    SpeedUpDisk { node: u32 },
    /// The machine starts with rotten bits.
    StartRotten {
        /// Which.
        node: u32,
        /// Whether in the journal.
        journal: bool,
        /// How many.
        bits: u32,
        /// Directions that are mended.
        mend: Vec<(String, String)>,
    },
    /// The machine starts with an empty disk.
    StartWiped {
        /// Which.
        node: u32,
        /// Directions that are mended.
        mend: Vec<(String, String)>,
    },
    /// What was held back arrives.
    Release { node: u32 },
    /// What was sent on the delayed connections arrives.
    Deliver(Gate),
    /// The process goes on.
    Resume { node: u32 },
    /// Messages arrive, and in time.
    ClearUp { node: u32 },
    /// Messages arrive unaltered.
    EndCorruption { node: u32 },
    /// Connections are accepted again.
    Accept { node: u32 },
    /// Leaderships stay where they are.
    EndStorm,
    /// Stops starting reassignments. Those in progress continue.
    EndMigration,
    /// It was over when it happened.
    Nothing,
}

/// Whether a fault had something to hit.
pub enum FaultOutcome {
    /// It had.
    Landed {
        /// What it hit.
        target: String,
        /// What takes it back.
        undo: Undo,
    },
    /// It had not.
    Missed {
        /// What it was to hit.
        target: String,
    },
}

impl FaultOutcome {
    fn on(target: String, undo: Undo) -> Self {
        Self::Landed { target, undo }
    }
}

impl Machines {
    /// Inflicts a fault.
    pub fn land(&self, sim: &mut Sim<'_>, fault: Fault) -> FaultOutcome {
        use Fault as F;
        match fault {
            F::Kill { victim } => self.crash(sim, &[self.resolve(victim)], None),
            F::Stop { victim } => self.stop(sim, self.resolve(victim)),
            F::Pause { victim } => self.pause(sim, self.resolve(victim)),
            F::PowerCut { victim, torn } => self.crash(sim, &[self.resolve(victim)], Some(torn)),
            F::PowerCutAll { torn } => {
                let all: Vec<u32> = self.nodes().collect();
                self.crash(sim, &all, Some(torn))
            }
            F::CrashZone { zone, is_power_cut } => {
                self.crash(sim, &self.nodes_in(zone), is_power_cut.then_some(true))
            }
            F::TornWrite { victim } => self.crash(sim, &[self.resolve(victim)], Some(true)),
            F::Wipe { node } => self.switch_off_to_wipe(sim, node),
            F::Rot {
                node,
                journal,
                bits,
            } => self.switch_off_to_rot(sim, node, journal, bits),
            F::Damage {
                node,
                file,
                is_unreadable,
                choice,
            } => self.damage(sim, node, file, is_unreadable, choice),
            F::Delete { node, file, choice } => self.delete(node, file, choice),
            F::DamageLogEnds { choice } => self.damage_log_ends(sim, choice),
            F::DeleteUnsynced { node } => self.delete_unsynced(node),
            F::CorruptFrames {
                victim,
                distance_bytes,
            } => self.corrupt_frames(self.resolve(victim), distance_bytes),
            F::ReadFailsOnce { node } => self.fail_read(node),
            F::DiskFails { .. }
            | F::DiskFull { .. }
            | F::DiskStops { .. }
            | F::DiskHangs { .. }
            | F::DiskSlow { .. }
            | F::WritebackFails { .. }
            | F::SyncFailsOnce { .. } => self.land_on_disk(sim, fault),
            F::Cut { a, b } => self.cut_pair(sim, a, b),
            F::CutZone { zone } => self.cut_zone(sim, zone),
            F::CutOneWay { from, to } => self.cut_direction(sim, from, to),
            F::CutClient { client, node } => self.cut_client(sim, client, node),
            F::Isolate { victim } => self.isolate(sim, self.resolve(victim), true, true),
            F::HalfDeaf { victim, deaf } => self.isolate(sim, self.resolve(victim), deaf, !deaf),
            F::Slow { victim, latency_ms } => {
                self.slow_down(sim, self.resolve(victim), Duration::from_millis(latency_ms))
            }
            F::Hold { victim } => self.hold(sim, self.resolve(victim)),
            F::LateReplies { victim } => self.delay_replies(sim, self.resolve(victim)),
            F::Reset { victim } => self.reset(sim, self.resolve(victim)),
            F::AcceptFails { victim } => self.refuse(self.resolve(victim)),
            F::Lossy { victim, percent } => {
                self.impair(self.resolve(victim), Impairment::Losses { percent })
            }
            F::Spikes {
                victim,
                percent,
                latency_ms,
            } => {
                let latency = Duration::from_millis(latency_ms);
                self.impair(
                    self.resolve(victim),
                    Impairment::Spikes { percent, latency },
                )
            }
            F::Storm => {
                self.signals.set_storm(true);
                FaultOutcome::on("all".to_owned(), Undo::EndStorm)
            }
            F::Migration => {
                self.signals.set_migration(true);
                FaultOutcome::on("all".to_owned(), Undo::EndMigration)
            }
            F::Skew { node, skew_ms } => {
                self.server(node).set_skew_ms(skew_ms);
                let target = format!("{} by {skew_ms} ms", node_name(node));
                FaultOutcome::on(target, Undo::SetClock { node })
            }
        }
    }

    /// Takes a fault back.
    pub fn undo(&self, sim: &mut Sim<'_>, undo: &Undo) {
        match undo {
            Undo::Mend(cuts) => self.mend(sim, cuts),
            Undo::Start { nodes, mend } => {
                self.mend(sim, mend);
                for &node in nodes {
                    self.start(sim, node);
                }
            }
            Undo::SetClock { node } => self.server(*node).set_skew_ms(0),
            Undo::MakeRoom { node } => self.server(*node).fill_disk(false),
            Undo::RepairDisk { node } => self.server(*node).repair_disk(),
            Undo::PowerCycle { node, torn } => self.power_cycle(sim, *node, *torn),
            Undo::ResetDisk { node } => {
                self.server(*node).slow_disk(Duration::ZERO);
                self.power_cycle(sim, *node, true);
            }
            Undo::SpeedUp { node } => self.set_latency(sim, *node, self.max_latency),
            Undo::SpeedUpDisk { node } => self.server(*node).slow_disk(Duration::ZERO),
            Undo::StartRotten {
                node,
                journal,
                bits,
                mend,
            } => {
                self.mend(sim, mend);
                self.start_rotten(sim, *node, *journal, *bits);
            }
            Undo::StartWiped { node, mend } => {
                self.mend(sim, mend);
                self.start_wiped(sim, *node);
            }
            Undo::Release { node } => self.release(sim, *node),
            Undo::Deliver(gate) => gate.open(),
            Undo::Resume { node } => self.server(*node).resume(),
            Undo::ClearUp { node } | Undo::EndCorruption { node } => {
                self.links.set_impairment(&node_name(*node), None)
            }
            Undo::Accept { node } => self.links.set_full(&node_name(*node), false),
            Undo::EndStorm => self.signals.set_storm(false),
            Undo::EndMigration => self.signals.set_migration(false),
            Undo::Nothing => {}
        }
    }

    /// Whether the fault can take effect now. A torn write needs a write in progress.
    pub fn is_moment_for(&self, fault: Fault) -> bool {
        match fault {
            Fault::TornWrite { victim } => self.server(self.resolve(victim)).is_writing(),
            Fault::DamageLogEnds { .. } => self.nodes().all(|node| self.server(node).works()),
            _ => true,
        }
    }

    /// Whether there is anything left to break.
    pub fn any_runs(&self, sim: &mut Sim<'_>) -> bool {
        self.nodes().any(|node| sim_runs(sim, node))
    }

    /// One fault for each link that is not cut yet, which would cut that link.
    pub fn whole_links(&self) -> Vec<Fault> {
        let is_whole =
            |one: &str, other: &str| !self.links.cuts(one, other) && !self.links.cuts(other, one);
        let mut whole = Vec::new();
        for a in self.nodes() {
            let name = node_name(a);
            let peers = (a + 1..=*self.nodes().end()).filter(|b| is_whole(&name, &node_name(*b)));
            whole.extend(peers.map(|b| Fault::Cut { a, b }));
            let clients = (1..=self.clients).filter(|one| is_whole(&name, &client_name(*one)));
            whole.extend(clients.map(|client| Fault::CutClient { client, node: a }));
        }
        whole
    }

    /// A description of all state that a fault can change.
    pub fn fingerprint(&self, sim: &mut Sim<'_>) -> String {
        let moving_faults = self.signals.moving_faults();
        let mut all = format!("{} {moving_faults}", self.links.fingerprint());
        for node in self.nodes() {
            let runs = sim_runs(sim, node);
            all.push_str(&format!("; {runs} {}", self.server(node).fingerprint()));
        }
        all
    }

    fn resolve(&self, victim: Victim) -> u32 {
        let leads = |server: &Server| {
            let status = server.status()?;
            let own = |leader: Option<floe_model::NodeId>| leader == Some(status.node_id);
            let led = status
                .partitions
                .iter()
                .filter(|partition| own(partition.leader))
                .count();
            Some((led, own(status.controller)))
        };
        let standing: Vec<Option<(usize, bool)>> = self.servers.iter().map(leads).collect();
        let place = match victim {
            Victim::Node(node) => return node,
            Victim::BusiestLeader => {
                let led = |place: &usize| standing[*place].map(|(led, _)| led);
                (0..standing.len()).max_by_key(led)
            }
            Victim::Controller => standing
                .iter()
                .position(|server| server.is_some_and(|(_, controls)| controls)),
        };
        let runs = || standing.iter().position(Option::is_some);
        1 + u32::try_from(place.or_else(runs).unwrap_or(0)).unwrap_or(0)
    }

    fn starts(&self, node: u32) -> bool {
        self.server(node).starts() > 0
    }

    /// The numbers of the nodes.
    pub fn nodes(&self) -> std::ops::RangeInclusive<u32> {
        1..=u32::try_from(self.servers.len()).unwrap_or(0)
    }

    fn nodes_in(&self, zone: u32) -> Vec<u32> {
        self.nodes().filter(|node| zone_of(*node) == zone).collect()
    }

    fn server(&self, node: u32) -> &Server {
        let place = usize::try_from(node).unwrap_or(1) - 1;
        &self.servers[place]
    }

    fn others(&self, name: &str) -> Vec<String> {
        self.nodes()
            .map(node_name)
            .filter(|other| other != name)
            .collect()
    }

    fn client_names(&self) -> Vec<String> {
        (1..=self.clients).map(client_name).collect()
    }
}

impl Undo {
    /// Whether the fault affects only `minority`: its machine, or its links to other nodes.
    ///
    /// A fault that only separates clients from a node does not qualify, because the other nodes cannot detect
    /// it.
    pub fn is_confined_to(&self, minority: u32) -> bool {
        match self {
            Self::Mend(cuts) => cuts.iter().all(|(from, to)| {
                let name = node_name(minority);
                (*from == name || *to == name) && is_node_name(from) && is_node_name(to)
            }),
            Self::Start { nodes, .. } => *nodes == [minority],
            Self::SetClock { node }
            | Self::MakeRoom { node }
            | Self::RepairDisk { node }
            | Self::PowerCycle { node, .. }
            | Self::ResetDisk { node }
            | Self::SpeedUp { node }
            | Self::SpeedUpDisk { node }
            | Self::StartRotten { node, .. }
            | Self::StartWiped { node, .. }
            | Self::Resume { node }
            | Self::ClearUp { node } => *node == minority,
            // Mending a cut also releases that link, which can leave only the clients' messages held.
            Self::Release { .. }
            | Self::Deliver(_)
            | Self::EndCorruption { .. }
            | Self::Accept { .. }
            | Self::EndStorm
            | Self::EndMigration
            | Self::Nothing => false,
        }
    }

    /// Whether it starts this node.
    pub fn starts(&self, node: u32) -> bool {
        match self {
            Self::Start { nodes, .. } => nodes.contains(&node),
            Self::StartRotten { node: one, .. } | Self::StartWiped { node: one, .. } => {
                *one == node
            }
            _ => false,
        }
    }
}

/// Whether a node's process runs.
pub fn sim_runs(sim: &mut Sim<'_>, node: u32) -> bool {
    sim.is_host_running(node_name(node))
}
