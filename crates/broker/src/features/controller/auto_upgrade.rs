//! Raises the cluster's feature level automatically once a rollback is unlikely.
//!
//! A new cluster has no earlier version to roll back to, so its level is raised immediately. Otherwise every node
//! must have run for a day with a build that supports the next level. A node that has been unreachable for that
//! long is ignored: it may never return, and its peers refuse it if it returns with an older build.

use std::collections::BTreeSet;

use floe_metadata::State;
use floe_model::{Level, NodeId};

use crate::core::Core;
use crate::features::operations::upgrade;

/// The state that is kept between steps.
#[derive(Default)]
pub(super) struct AutoUpgrade {
    /// The reasons preventing an upgrade that were logged most recently. They are kept so that the same reasons are not
    /// logged again.
    logged: upgrade::Obstacles,
    /// Whether this process has seen the cluster wait for its initial setup, without which nobody can log in.
    has_seen_setup: bool,
}

impl AutoUpgrade {
    /// Raises the level by one if it is time. A new cluster goes on to the newest level, because clients may be waiting.
    pub(super) async fn step(&mut self, core: &Core, state: &State) {
        let mut level = state.level();
        self.has_seen_setup |=
            core.config.starts_closed && state.access().version() == 0 && !state.had_topics();
        self.raise_by_one(core, state).await;
        while self.is_new(core) && core.metadata.state().level() > level {
            let state = core.metadata.state();
            level = state.level();
            self.raise_by_one(core, &state).await;
        }
    }

    fn is_new(&self, core: &Core) -> bool {
        self.has_seen_setup || core.has_just_founded()
    }

    async fn raise_by_one(&mut self, core: &Core, state: &State) {
        let next = Level(state.level().0 + 1);
        let is_due = || match self.is_new(core) {
            true => !core.config.is_upgrade_manual,
            false => has_waited(core, state),
        };
        if next > core.config.level_newest || !is_due() {
            return;
        }
        let Err(obstacles) = upgrade::raise(core, next, &gone(core, state)).await else {
            return;
        };
        if obstacles != self.logged {
            tracing::info!(cluster_level = %next, %obstacles, "the feature level cannot be raised yet");
            self.logged = obstacles;
        }
    }
}

/// The nodes that have been unreachable for so long that the upgrade no longer waits for them.
fn gone(core: &Core, state: &State) -> BTreeSet<NodeId> {
    let (now, limit) = (core.env.clock.now(), core.config.controller.upgrade_after);
    let nodes = state.nodes().map(|node| node.registration.node_id);
    nodes
        .filter(|&node| core.cluster.peer_facts.silence(node, now) >= limit)
        .collect()
}

fn has_waited(core: &Core, state: &State) -> bool {
    let upgrade_after = core.config.controller.upgrade_after;
    let own = crate::core::cluster::node_facts::own(core);
    let reports = core.cluster.peer_facts.all();
    let others = state.nodes().map(|node| node.registration.node_id);
    let others = others.filter_map(|node| reports.get(&node).map(|report| &report.facts));
    std::iter::once(&own).chain(others).all(|facts| {
        let has_stayed = u128::from(facts.running_ms) >= upgrade_after.as_millis();
        has_stayed && !facts.is_upgrade_manual
    })
}
