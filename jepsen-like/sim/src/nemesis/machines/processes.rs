//! Process faults and power cuts.

use floe_env::CrashPlan;
use turmoil::Sim;

use super::{FaultOutcome, Machines, Undo, sim_runs};
use crate::cluster::node_name;

impl Machines {
    /// Kills processes. With `power`, the machines go down too, so their peers receive no connection resets.
    pub(super) fn crash(
        &self,
        sim: &mut Sim<'_>,
        victims: &[u32],
        power: Option<bool>,
    ) -> FaultOutcome {
        let names: Vec<String> = victims.iter().map(|node| node_name(*node)).collect();
        let target = names.join(",");
        let runs = |node: &u32| self.starts(*node) && sim_runs(sim, *node);
        let running: Vec<u32> = victims.iter().copied().filter(runs).collect();
        if running.is_empty() {
            return FaultOutcome::Missed { target };
        }
        let mut mend = Vec::new();
        for node in running {
            match power {
                Some(torn) => {
                    mend.extend(self.cut_off(sim, node));
                    self.cut_power(sim, node, torn);
                }
                None => self.end_process(sim, node, CrashPlan::Process),
            }
        }
        let nodes = victims.to_vec();
        FaultOutcome::on(target, Undo::Start { nodes, mend })
    }

    /// Asks a process to stop.
    pub(super) fn stop(&self, sim: &mut Sim<'_>, node: u32) -> FaultOutcome {
        let target = node_name(node);
        if !sim_runs(sim, node) {
            return FaultOutcome::Missed { target };
        }
        self.server(node).ask_to_stop();
        let (nodes, mend) = (vec![node], Vec::new());
        FaultOutcome::on(target, Undo::Start { nodes, mend })
    }

    /// Holds a process still.
    pub(super) fn pause(&self, sim: &mut Sim<'_>, node: u32) -> FaultOutcome {
        let target = node_name(node);
        if !sim_runs(sim, node) {
            return FaultOutcome::Missed { target };
        }
        self.server(node).pause();
        FaultOutcome::on(target, Undo::Resume { node })
    }

    /// Cuts the power of a machine whose disk will be corrupted before it restarts.
    pub(super) fn switch_off_to_rot(
        &self,
        sim: &mut Sim<'_>,
        node: u32,
        journal: bool,
        bits: u32,
    ) -> FaultOutcome {
        match self.crash(sim, &[node], Some(false)) {
            FaultOutcome::Landed {
                target,
                undo: Undo::Start { mend, .. },
            } => {
                let undo = Undo::StartRotten {
                    node,
                    journal,
                    bits,
                    mend,
                };
                FaultOutcome::on(target, undo)
            }
            landing => landing,
        }
    }

    /// Cuts the power of a machine whose disk will be replaced before it restarts.
    pub(super) fn switch_off_to_wipe(&self, sim: &mut Sim<'_>, node: u32) -> FaultOutcome {
        match self.crash(sim, &[node], Some(false)) {
            FaultOutcome::Landed {
                target,
                undo: Undo::Start { mend, .. },
            } => FaultOutcome::on(target, Undo::StartWiped { node, mend }),
            landing => landing,
        }
    }

    /// Starts a machine that is off, with an empty disk.
    pub(super) fn start_wiped(&self, sim: &mut Sim<'_>, node: u32) {
        if !sim_runs(sim, node) {
            self.server(node).wipe_disk();
            self.start(sim, node);
        }
    }

    /// Flips bits on the disk of a machine that is off, and starts it.
    pub(super) fn start_rotten(&self, sim: &mut Sim<'_>, node: u32, journal: bool, bits: u32) {
        if !sim_runs(sim, node) {
            self.server(node).rot_disk(journal, bits);
            self.start(sim, node);
        }
    }

    /// Cuts the power of a machine that runs, and turns it on again.
    pub(super) fn power_cycle(&self, sim: &mut Sim<'_>, node: u32, torn: bool) {
        if sim_runs(sim, node) {
            self.cut_power(sim, node, torn);
            self.start(sim, node);
        }
    }

    /// Starts a node whose process does not run, if it is installed.
    pub fn start(&self, sim: &mut Sim<'_>, node: u32) {
        if !self.server(node).is_installed() {
            return;
        }

        let name = node_name(node);
        if sim.is_host_running(name.as_str()) {
            // The process is still stopping. The supervisor restarts it once it has exited.
            return;
        }
        // Release the locks and open files of the process that exited.
        self.server(node).crash_disk(CrashPlan::Process);
        self.links.set_process_down(&name, false);
        sim.bounce(name.as_str());
    }

    fn cut_power(&self, sim: &mut Sim<'_>, node: u32, torn: bool) {
        let plan = match torn {
            false => CrashPlan::LoseUnsynced,
            true => CrashPlan::KeepRandomSectors,
        };
        self.end_process(sim, node, plan);
    }

    fn end_process(&self, sim: &mut Sim<'_>, node: u32, plan: CrashPlan) {
        let name = node_name(node);
        // Crash the disk first, so that writes made while the process is dropped cannot reach it.
        self.server(node).crash_disk(plan);
        sim.crash(name.as_str());
        self.links.set_process_down(&name, true);
    }
}
