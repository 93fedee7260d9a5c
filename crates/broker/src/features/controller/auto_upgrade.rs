//! Raises the cluster's feature level automatically once a rollback is unlikely.
//!
//! Every node must have run for a day with a build that supports a higher level. A node that has been unreachable for
//! that long is ignored: it may never return, and its peers refuse it if it returns with an older build.
//! `operations/rollback.rs` predicts the time from the same rules.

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
}

impl AutoUpgrade {
    /// Raises the level to the highest that all nodes support, if it is time.
    pub(super) async fn step(&mut self, core: &Core, state: &State) {
        let next = Level(state.level().0 + 1);
        if next > core.config.level_newest || !is_due(core, state) {
            return;
        }

        let gone = gone(core, state);
        let nodes = state.nodes().map(|node| node.registration.node_id);
        let supported = upgrade::supported_by_all(core, nodes.filter(|node| !gone.contains(node)));
        let level = supported.map_or(next, |supported| supported.max(next));

        if let Err(obstacles) = upgrade::raise(core, level, &gone).await
            && obstacles != self.logged
        {
            tracing::info!(cluster_level = %level, %obstacles, "the feature level cannot be raised yet");
            self.logged = obstacles;
        }
    }
}

fn is_due(core: &Core, state: &State) -> bool {
    // An older release can leave a new cluster below the level that its first user needs. Nobody could authenticate
    // for a day.
    let awaits_first_user =
        core.config.starts_closed && state.level() < Level::ACCESS && !state.had_topics();

    core.metadata.is_founded()
        && !core.config.is_upgrade_manual
        && (awaits_first_user || has_waited(core, state))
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
