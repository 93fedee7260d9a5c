//! Remembers the latest rebalances of groups, for the advice about clients (ADR 71).
//!
//! Invariant: the table has at most [`ENTRIES_MAX`] groups, and reports nothing older than [`WINDOW`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use floe_model::GroupName;

const ENTRIES_MAX: usize = 1024;
const WINDOW: Duration = Duration::from_secs(15 * 60);
/// A group rebalances constantly if it does so this often within the window.
pub(crate) const REBALANCES: usize = 6;

/// New generations within this time count as one rebalance, because an incremental rebalance takes several.
const SAME_REBALANCE: Duration = Duration::from_secs(5);

/// The times of the last [`REBALANCES`] rebalances of the groups that rebalanced most recently.
#[derive(Default)]
pub(crate) struct Rebalances(BTreeMap<GroupName, VecDeque<Duration>>);

impl Rebalances {
    pub(crate) fn note(&mut self, group: &GroupName, now: Duration) {
        let times = self.0.entry(group.clone()).or_default();
        if times
            .back()
            .is_none_or(|&last| now >= last + SAME_REBALANCE)
        {
            times.push_back(now);
        }
        if times.len() > REBALANCES {
            times.pop_front();
        }
        if self.0.len() > ENTRIES_MAX {
            let oldest = self.0.iter().min_by_key(|(_, times)| times.back());
            if let Some(group) = oldest.map(|(group, _)| group.clone()) {
                self.0.remove(&group);
            }
        }
    }

    /// If the group rebalances constantly, returns the time since the first of its last [`REBALANCES`] rebalances.
    pub(crate) fn constant_for(&self, group: &GroupName, now: Duration) -> Option<Duration> {
        let times = self
            .0
            .get(group)
            .filter(|times| times.len() == REBALANCES)?;
        Some(now.saturating_sub(*times.front()?)).filter(|&period| period <= WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

    #[test]
    fn only_separate_and_recent_rebalances_are_constant() {
        let (mut rebalances, group) = (Rebalances::default(), GroupName::new("g").unwrap());
        let minute = Duration::from_secs(60);
        for round in 0..6 {
            assert_eq!(rebalances.constant_for(&group, round * minute), None);
            (0..10).for_each(|_| rebalances.note(&group, round * minute));
        }
        assert_eq!(
            rebalances.constant_for(&group, 6 * minute),
            Some(6 * minute)
        );
        assert_eq!(rebalances.constant_for(&group, WEEK), None);
        for number in 0..ENTRIES_MAX {
            rebalances.note(&GroupName::new(number.to_string()).unwrap(), WEEK);
        }
        assert!(rebalances.0.len() == ENTRIES_MAX && !rebalances.0.contains_key(&group));
    }
}
