//! Checks election safety.
//!
//! Invariants:
//! - A Raft group has at most one leader per epoch.
//! - Two leaders serve at the same time only briefly, until the older one learns of its successor or fences
//!   itself. The older one cannot commit anything meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_raft::RoleState;

use super::ObservedNode;
use crate::book::Book;

/// The longest time that a deposed leader may continue to serve.
const OVERLAP_MAX: Duration = Duration::from_secs(2);

/// Who was seen to lead.
#[derive(Default)]
pub struct Leaders {
    first: BTreeMap<(RaftGroupId, LeaderEpoch), NodeId>,
    /// Since when two serve a group.
    overlaps: BTreeMap<RaftGroupId, Duration>,
    /// When the latest new leader of any group was first seen.
    last_election_at: Duration,
}

impl Leaders {
    pub(super) fn last_election_at(&self) -> Duration {
        self.last_election_at
    }

    pub(super) fn compare(
        &mut self,
        now: Duration,
        nodes: &BTreeMap<u32, ObservedNode>,
        book: &Book,
    ) {
        let mut overlaps = BTreeMap::new();
        let mut serving: BTreeMap<RaftGroupId, (NodeId, LeaderEpoch)> = BTreeMap::new();
        // A paused node serves nobody, and learns that it was replaced when it resumes.
        let up = nodes
            .values()
            .filter(|observed| observed.is_up && !observed.is_paused);
        let replicas = up.flat_map(|host| host.replicas.iter().map(move |replica| (host, replica)));
        for (host, (&group, observed)) in replicas {
            // Only a node's claim about itself counts, because its view of other nodes may be stale.
            let RoleState::Leader { .. } = observed.role.state else {
                continue;
            };
            let (node, epoch) = (observed.node, observed.role.epoch);
            let first = *self.first.entry((group, epoch)).or_insert_with(|| {
                self.last_election_at = now;
                node
            });
            if first != node {
                book.trouble(format!(
                    "{group} has two leaders in epoch {epoch}: {first} and {node}"
                ));
            }
            // A stopping node keeps its roles for as long as a hanging disk keeps its replicas from closing.
            if observed.role.serving_epoch().is_none() || !host.accepts_requests {
                continue;
            }
            if let Some((other, other_epoch)) = serving.insert(group, (node, epoch)) {
                let since = self.overlaps.get(&group).copied().unwrap_or(now);
                overlaps.insert(group, since);
                if now - since > OVERLAP_MAX {
                    book.trouble(format!(
                        "{group} is served by two since {since:?}: {other} in epoch {other_epoch} \
                         and {node} in epoch {epoch}"
                    ));
                }
            }
        }
        self.overlaps = overlaps;
    }
}
