//! Keeps the Raft groups whose replica sets meet a condition, at a cost in proportion to the changes of the layout.
//!
//! Invariant: a selection holds only groups that existed at its last update, and never the metadata group.

use std::collections::BTreeSet;

use floe_metadata::{LayoutChanges, LayoutCursor, ReplicaSet, State};
use floe_model::RaftGroupId;

use super::Core;

#[derive(Default)]
pub(crate) struct Selection {
    cursor: LayoutCursor,
    groups: BTreeSet<RaftGroupId>,
}

impl Selection {
    /// Returns the groups of `state` that meet the condition. Every call must pass the same condition, which may depend
    /// only on the group's replicas, their damage and its membership.
    pub(crate) fn update(
        &mut self,
        core: &Core,
        state: &State,
        is_selected: impl Fn(&ReplicaSet) -> bool,
    ) -> &BTreeSet<RaftGroupId> {
        let mut changed = match self.cursor.advance(state) {
            LayoutChanges::Only { groups, .. } => groups,
            LayoutChanges::Unknown => {
                self.groups.clear();
                let selected = state.replica_sets().filter(|&set| {
                    core.count_examined(1);
                    is_selected(set)
                });
                self.groups.extend(selected.map(|set| set.raft_group));
                return &self.groups;
            }
        };

        changed.remove(&RaftGroupId::METADATA);
        core.count_examined(changed.len());
        for group in changed {
            if state.replica_set(group).is_some_and(&is_selected) {
                self.groups.insert(group);
            } else {
                self.groups.remove(&group);
            }
        }
        &self.groups
    }
}
