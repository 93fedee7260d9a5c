//! Raises the cluster's level by itself, once going back is no longer to be expected.
//!
//! A cluster that was just founded has nowhere to go back to: it rises at once. Otherwise every node has
//! run for a day with a build that reads the next level. A node silent for as long does not count: it
//! could be gone for ever, and its disk will not let it disturb anybody.

use std::collections::BTreeSet;

use floe_metadata::State;
use floe_model::{Level, NodeId};

use crate::core::Core;
use crate::operations::upgrade;

/// What the steward remembers between two looks.
#[derive(Default)]
pub(super) struct Rise {
    /// The obstacles that were reported last, so that they are not reported again.
    told: upgrade::Obstacles,
}

impl Rise {
    pub(super) async fn step(&mut self, core: &Core, state: &State) {
        let next = Level(state.level().0 + 1);
        if next > core.config.level_newest || !is_time(core, state) {
            return;
        }
        let Err(obstacles) = upgrade::raise(core, next, &gone(core, state)).await else {
            return;
        };
        if obstacles != self.told {
            tracing::info!(cluster_level = %next, %obstacles, "the cluster's level does not rise yet");
            self.told = obstacles;
        }
    }
}

/// Nodes that have been silent for longer than anybody waits.
fn gone(core: &Core, state: &State) -> BTreeSet<NodeId> {
    let (now, limit) = (core.env.clock.now(), core.config.steward.upgrade_after);
    let nodes = state.nodes().map(|node| node.registration.node_id);
    nodes
        .filter(|&node| core.cluster.peer_facts.silence(node, now) >= limit)
        .collect()
}

fn is_time(core: &Core, state: &State) -> bool {
    let upgrade_after = core.config.steward.upgrade_after;
    if core.has_just_founded() {
        return !core.config.is_upgrade_manual;
    }
    let own = crate::cluster::node_facts::own(core);
    let said = core.cluster.peer_facts.all();
    let others = state.nodes().map(|node| node.registration.node_id);
    let others = others.filter_map(|node| said.get(&node).map(|said| &said.facts));
    std::iter::once(&own).chain(others).all(|facts| {
        let has_stayed = u128::from(facts.running_ms) >= upgrade_after.as_millis();
        has_stayed && !facts.is_upgrade_manual
    })
}
