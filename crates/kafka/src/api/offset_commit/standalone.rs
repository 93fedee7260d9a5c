//! Distinguishes offset resets from the periodic commits of a standalone consumer, for the audit log.
//!
//! Admin clients and consumers that assign their own partitions send the same request: a commit without a
//! generation. Auditing every such commit would flood the audit log, so a commit is not audited if it continues
//! a steady series of commits on its connection. A commit continues the series if it is for the same group,
//! arrives soon after the previous commit, and moves no offset backwards.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{GroupName, Offset, TopicIdPartition};
use parking_lot::Mutex;

/// The longest pause between two offset commits of the same series. A commit after a longer pause starts a new series.
/// Consumers commit every five seconds by default, so a running one stays well within it.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The maximum number of partitions that are tracked for one series of offset commits. Beyond this number a new
/// series starts, which bounds the memory used per connection.
const PARTITIONS_MAX: usize = 10_000;

/// Tracks the consecutive offset commits that a client sends on one connection without being a group member, to
/// tell a standalone consumer's periodic commits from offset resets.
#[derive(Debug, Default)]
pub(crate) struct StandaloneCommits {
    series: Mutex<Option<Series>>,
}

#[derive(Debug)]
struct Series {
    group: GroupName,
    last_at: Duration,
    offsets: BTreeMap<TopicIdPartition, Offset>,
}

impl StandaloneCommits {
    /// Notes a commit, and returns whether it must be audited as a reset.
    pub(crate) fn is_reset(
        &self,
        group: &GroupName,
        offsets: impl Iterator<Item = (TopicIdPartition, Offset)>,
        now: Duration,
    ) -> bool {
        let mut current = self.series.lock();
        current.take_if(|series| {
            series.group != *group
                || now > series.last_at + PAUSE_MAX
                || series.offsets.len() > PARTITIONS_MAX
        });
        let series = current.get_or_insert_with(|| Series {
            group: group.clone(),
            last_at: now,
            offsets: BTreeMap::new(),
        });
        series.last_at = now;

        let mut is_reset = false;
        for (partition, offset) in offsets {
            let before = series.offsets.insert(partition, offset);
            is_reset |= before.is_none_or(|before| offset < before);
        }
        is_reset
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn only_steady_forward_commits_are_exempt() {
        let commits = StandaloneCommits::default();
        let partition = TopicIdPartition {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let is_reset = |group: &str, offset, at_s| {
            let offsets = std::iter::once((partition, Offset(offset)));
            let group = GroupName::new(group).unwrap();
            commits.is_reset(&group, offsets, Duration::from_secs(at_s))
        };
        assert!(is_reset("g", 5, 0), "the first commit");
        assert!(!is_reset("g", 5, 50) && !is_reset("g", 9, 100));
        assert!(is_reset("g", 2, 101), "a rewind");
        assert!(is_reset("g", 7, 200), "a commit after a pause");
        assert!(is_reset("h", 8, 201), "another group");
    }
}
