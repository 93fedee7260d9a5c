//! What the controller does for the cluster as a whole: its level, who votes on metadata, where replicas
//! go.
//!
//! Each is a step from the metadata and what nodes say of themselves to the next command. Wishes are in
//! the metadata, plans are not: the next controller computes the same, so that the death of one costs
//! only time. Invariant: only the controller steps, and whatever it proposes compares before it sets.

mod auto_upgrade;
mod rebalance;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;

/// Between two steps: at least, and at most while nothing changes.
const STEP_MIN: Duration = Duration::from_millis(100);
const STEP_MAX: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        while !core.controller.is_here() {
            // The wait has a timeout because it would miss a role change just before it began.
            drop(tokio::time::timeout(STEP_MAX, core.controller.role_changed()).await);
        }
        let mut rise = auto_upgrade::Rise::default();
        let mut copies_at = core.env.clock.now();
        while core.controller.is_here() {
            let seen = core.metadata.state().layout_version();
            tokio::time::sleep(STEP_MIN).await;
            let changed = core
                .metadata
                .wait_for(|view| view.state.layout_version() != seen);
            // Running out is the ordinary case.
            drop(tokio::time::timeout(STEP_MAX - STEP_MIN, changed).await);
            let state = core.metadata.state();
            if state.formation().is_none() {
                continue;
            }
            rise.step(&core, &state).await;
            voters::step(&core, &state).await;
            // A plan looks at every replica: once in a while is enough.
            let now = core.env.clock.now();
            if now >= copies_at {
                copies_at = now + STEP_MAX;
                rebalance::step(&core).await;
            }
        }
    }
}
