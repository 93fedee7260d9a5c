//! Faults of disks.

use std::time::Duration;

use floe_env::Rng;
use turmoil::Sim;

use super::{FaultOutcome, Machines, Undo, sim_runs};
use crate::cluster::node_name;
use crate::plan::Fault;

/// Longer than any run.
const HANG: Duration = Duration::from_secs(1_000_000);

impl Machines {
    /// Breaks the disk of a node that runs.
    pub(super) fn land_on_disk(&self, sim: &mut Sim<'_>, fault: Fault) -> FaultOutcome {
        let (Fault::DiskFails { victim }
        | Fault::DiskFull { victim }
        | Fault::DiskStops { victim, .. }
        | Fault::DiskHangs { victim }
        | Fault::DiskSlow { victim, .. }
        | Fault::WritebackFails { victim, .. }
        | Fault::SyncFailsOnce { victim, .. }) = fault
        else {
            let target = "no disk".to_owned();
            return FaultOutcome::Missed { target };
        };
        let node = self.resolve(victim);
        let target = node_name(node);
        if !sim_runs(sim, node) {
            return FaultOutcome::Missed { target };
        }
        let server = self.server(node);
        let undo = match fault {
            Fault::DiskFull { .. } => {
                server.fill_disk(true);
                Undo::MakeRoom { node }
            }
            Fault::DiskStops {
                operations, torn, ..
            } => {
                server.stop_disk_after(operations);
                Undo::PowerCycle { node, torn }
            }
            Fault::DiskHangs { .. } => {
                server.slow_disk(HANG);
                Undo::ResetDisk { node }
            }
            Fault::DiskSlow { stall_ms, .. } => {
                server.slow_disk(Duration::from_millis(stall_ms));
                Undo::SpeedUpDisk { node }
            }
            Fault::WritebackFails { choice, .. } => {
                if !server.fail_writeback(&Rng::from_seed(choice)) {
                    return FaultOutcome::Missed { target };
                }
                Undo::RepairDisk { node }
            }
            Fault::SyncFailsOnce { syncs, .. } => {
                server.fail_syncs(syncs);
                Undo::RepairDisk { node }
            }
            _ => {
                server.fail_disk();
                Undo::RepairDisk { node }
            }
        };
        FaultOutcome::on(target, undo)
    }
}
