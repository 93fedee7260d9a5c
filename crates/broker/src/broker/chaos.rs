//! Injects faults into this node on request (`floe chaos`), if its configuration allows that.
//!
//! Invariants:
//! - Every fault has a deadline that the node or its supervisor enforces, even if the requesting client disappears.
//! - A node that does not allow fault injection refuses the request and changes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_env::{DiskFault, Faults, SupervisorRequest};
use floe_model::NodeId;
use floe_rpc::{ChaosFault, ChaosHits, ChaosRequest, ChaosState};

use crate::broker::Broker;
use crate::error::Error;

/// The delay before the process is killed or paused, so that the response is sent first.
const ANSWER_TIME: Duration = Duration::from_millis(30);

impl Broker {
    /// Injects, ends or describes faults of this node.
    ///
    /// # Errors
    /// `InvalidRequest` if fault injection is disabled or the fault is not possible on this node.
    pub fn chaos(&self, request: ChaosRequest) -> Result<ChaosState, Error> {
        match request {
            ChaosRequest::Describe => {}
            ChaosRequest::Heal => self.faults()?.heal(),
            ChaosRequest::Inject { fault, length_ms } => {
                let length = Duration::from_millis(u64::from(length_ms)).min(Faults::LENGTH_MAX);
                tracing::warn!(?fault, ?length, "fault injected");
                self.inject(fault, length)?;
            }
        }
        Ok(self.chaos_state())
    }

    fn inject(&self, fault: ChaosFault, length: Duration) -> Result<(), Error> {
        let faults = self.faults()?;
        match fault {
            ChaosFault::Kill => self.ask_supervisor(SupervisorRequest::Kill { down: length })?,
            ChaosFault::Pause => self.ask_supervisor(SupervisorRequest::Pause { length })?,
            ChaosFault::Cut { from } => faults.cut(self.addresses_of(&from), length),
            ChaosFault::DiskSyncFails => {
                if let Some(supervisor) = faults.supervisor() {
                    let told = supervisor.ask(SupervisorRequest::MayFail);
                    told.map_err(|_| refused("the supervisor of this node is not responding"))?;
                }
                faults.break_disk(DiskFault::SyncFails, length);
            }
            ChaosFault::DiskFull => faults.break_disk(DiskFault::Full, length),
            ChaosFault::DiskSlow { delay_ms } => {
                let delay = Duration::from_millis(u64::from(delay_ms)).min(length);
                faults.break_disk(DiskFault::Slow(delay), length);
            }
            ChaosFault::ClockOffset { offset_ms } => faults.shift_wall_clock(offset_ms, length),
        }
        Ok(())
    }

    fn faults(&self) -> Result<&Faults, Error> {
        let faults = self.core().config.faults.as_ref();
        faults.ok_or_else(|| refused("faults are not allowed: chaos = false on this node"))
    }

    fn ask_supervisor(&self, request: SupervisorRequest) -> Result<(), Error> {
        let faults = self.faults()?.clone();
        if faults.supervisor().is_none() {
            return Err(refused("this node runs without a supervisor"));
        }
        self.core().spawn_until_stop(async move {
            tokio::time::sleep(ANSWER_TIME).await;
            let asked = faults.supervisor().map(|parent| parent.ask(request));
            if let Some(Err(error)) = asked {
                tracing::warn!(%error, "the supervisor is not responding");
            }
        });
        Ok(())
    }

    /// The known peer addresses of `nodes`.
    fn addresses_of(&self, nodes: &[NodeId]) -> BTreeSet<String> {
        let state = self.core().metadata.state();
        let registered = nodes.iter().filter_map(|node| state.node(*node));
        let seeds = self.core().process.seeds.iter();
        registered
            .map(|node| node.registration.peer_addr.clone())
            .chain(
                seeds
                    .filter(|(node, _)| nodes.contains(node))
                    .map(|(_, addr)| addr.clone()),
            )
            .collect()
    }

    fn chaos_state(&self) -> ChaosState {
        let faults = self.core().config.faults.as_ref();
        let hits = faults.map(Faults::hits).unwrap_or_default();
        ChaosState {
            allowed: faults.is_some(),
            supervised: faults.is_some_and(|faults| faults.supervisor().is_some()),
            ready: self.readiness().is_empty(),
            broken: faults.is_some_and(Faults::is_broken),
            incarnation: self.core().process.registration.incarnation,
            hits: ChaosHits {
                cut: hits.cut,
                disk: hits.disk,
                clock: hits.clock,
            },
        }
    }
}

fn refused(why: &str) -> Error {
    Error::invalid_request(why)
}
