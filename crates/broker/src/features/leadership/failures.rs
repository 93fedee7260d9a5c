//! Remembers to which nodes a leadership could not be transferred, so that the next attempt tries another one.
//!
//! Invariant: a group's counts are dropped as soon as this node no longer tries to give it up.

use std::collections::BTreeMap;

use floe_model::{NodeId, RaftGroupId};
use parking_lot::Mutex;

/// The number of failed transfers for each Raft group and target.
#[derive(Default)]
pub(super) struct FailedTransfers(Mutex<BTreeMap<(RaftGroupId, NodeId), u32>>);

impl FailedTransfers {
    pub(super) fn note(&self, group: RaftGroupId, target: NodeId) {
        let mut counts = self.0.lock();
        let count = counts.entry((group, target)).or_default();
        *count = count.saturating_add(1);
    }

    pub(super) fn count(&self, group: RaftGroupId, target: NodeId) -> u32 {
        let counts = self.0.lock();
        counts.get(&(group, target)).copied().unwrap_or_default()
    }

    /// Forgets the groups for which `is_pending` is false.
    pub(super) fn retain(&self, is_pending: impl Fn(RaftGroupId) -> bool) {
        self.0.lock().retain(|&(group, _), _| is_pending(group));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_take_turns_until_the_group_has_been_given_up() {
        let (failures, group) = (FailedTransfers::default(), RaftGroupId(1000));
        let attempt = |_| {
            let nodes = [NodeId(2), NodeId(3)].into_iter();
            let target = nodes.min_by_key(|&node| failures.count(group, node))?;
            failures.note(group, target);
            Some(target.0)
        };
        assert_eq!([(); 3].map(attempt), [Some(2), Some(3), Some(2)]);
        failures.retain(|_| false);
        assert!(failures.0.lock().is_empty());
    }
}
