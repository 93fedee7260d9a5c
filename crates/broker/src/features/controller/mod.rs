//! The controller loop, which maintains the feature level, the metadata voters and the placement of replicas.
//!
//! The metadata stores only the desired state. In each step the controller computes the next command from that
//! state and from the nodes' reports. A new controller computes the same, so a failover loses only time.
//!
//! Invariants:
//! - Only the leader of the metadata group runs the steps.
//! - Commands are conditional or idempotent, so a late command from a former controller does no harm.

mod auto_upgrade;
mod rebalance;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use crate::core::{Core, Feature};
use crate::features::cluster::Cluster;

/// The minimum interval between two steps of the controller loop. `STEP_MAX` is the maximum interval, which applies
/// while the metadata does not change.
const STEP_MIN: Duration = Duration::from_millis(100);
const STEP_MAX: Duration = Duration::from_secs(1);

/// What the controller's background loop works with.
pub(crate) struct Controller {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
}

impl Controller {
    pub(crate) fn new(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
        })
    }
}

impl Feature for Controller {
    fn on_joined(self: Arc<Self>) {
        self.core.spawn_until_stop(run(Arc::clone(&self)));
    }
}

/// Runs until it is dropped.
async fn run(controller: Arc<Controller>) {
    let core = &controller.core;
    loop {
        while !core.controller.is_local() {
            // Wait for this node's role in the metadata Raft group to change. The timeout is needed because a role
            // change that happened just before this call would be missed.
            drop(tokio::time::timeout(STEP_MAX, core.controller.role_changed()).await);
        }
        let mut upgrade = auto_upgrade::AutoUpgrade::default();
        let mut rebalancer = rebalance::Rebalancer::default();
        let mut has_started_moves = false;
        while core.controller.is_local() {
            let seen = core.metadata.state().layout_version();
            tokio::time::sleep(STEP_MIN).await;
            // Moves that have just started may have ended before `seen` was read.
            if !has_started_moves {
                let changed = core
                    .metadata
                    .wait_for(|view| view.state.layout_version() != seen);
                // A timeout is expected here.
                drop(tokio::time::timeout(STEP_MAX - STEP_MIN, changed).await);
            }

            let state = core.metadata.state();
            if state.formation().is_none() {
                continue;
            }
            upgrade.step(core, &state).await;
            voters::step(core, &state).await;
            has_started_moves = rebalancer.step(&controller).await;
        }
    }
}
