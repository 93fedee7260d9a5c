//! What a backup knows about its own completeness.
//!
//! A *cut* ties a backup's committed offsets to its records: it has the end of each partition from just after the offsets
//! were read. If the backup has the records up to those ends, it has the output of all work that the offsets have passed.
//!
//! Invariant: what a backup does not know is `None`, never zero.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{GroupName, Offset, RaftGroupId};
use serde::{Deserialize, Serialize};

use crate::{Backup, GroupBackup, Stamp};

/// How far the clocks of a leader and the controller may differ. Two backups are at least twice as far apart.
const CLOCK_TOLERANCE_MS: i64 = 500;
const _: () =
    assert!(2 * CLOCK_TOLERANCE_MS <= floe_model::timeouts::BACKUP_INTERVAL_MIN.as_millis() as i64);

/// The part of a backup that exists from feature level 17 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDetails {
    /// Whether the committed offsets were collected for this backup, and not kept from an earlier one.
    pub is_current: bool,
    /// The partitions whose leaders did not report their end.
    pub unanswered: BTreeSet<RaftGroupId>,
    /// `None` while the backup keeps committed offsets from before that feature level.
    pub cut: Option<Cut>,
}

/// The records that a backup's committed offsets depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// Raft groups from this id on were created after the offsets were read.
    pub next_group: RaftGroupId,
    /// The ends of the earlier partitions, as far as their leaders have reported them.
    pub ends: BTreeMap<RaftGroupId, Offset>,
    /// The partitions of which retention has deleted records since the offsets were read.
    pub expired: BTreeSet<RaftGroupId>,
    /// Groups that have committed their first offset in such a partition since then.
    pub new_readers: BTreeSet<GroupName>,
}

impl Cut {
    /// Records an end that was read after the offsets. Any such end will do, so the lowest one counts.
    pub fn note_end(&mut self, group: RaftGroupId, end: Offset) {
        if group < self.next_group {
            let known = self.ends.entry(group).or_insert(end);
            *known = end.min(*known);
        }
    }

    /// Whether `saved` has all records of the partition that the offsets may depend on.
    #[must_use]
    pub fn is_reached_by(&self, group: RaftGroupId, saved: Option<&GroupBackup>) -> bool {
        if group >= self.next_group {
            return true;
        }

        match (self.ends.get(&group), saved) {
            (Some(end), Some(saved)) => saved.saved_offset >= *end,
            _ => false,
        }
    }
}

impl Backup {
    /// The backup's cut, if it has one.
    #[must_use]
    pub fn cut(&self) -> Option<&Cut> {
        self.details.as_ref()?.cut.as_ref()
    }

    /// The Raft groups of which the backup knows nothing.
    pub fn unreported(&self) -> impl Iterator<Item = RaftGroupId> {
        let entries = self.partitions.iter().chain(&self.offsets);

        entries
            .filter(|(_, saved)| saved.reported_at_ms().is_none())
            .map(|(group, _)| *group)
    }

    /// When the oldest committed offsets were read, or `None` if some are missing.
    #[must_use]
    pub fn offsets_at_ms(&self) -> Option<i64> {
        self.offsets
            .values()
            .map(GroupBackup::reported_at_ms)
            .min()
            .flatten()
    }

    /// How many offsets that a partition had when the backup `stamp` began are not restored, if the backup knows that.
    #[must_use]
    pub fn lost_offsets(&self, stamp: Stamp, group: RaftGroupId) -> Option<u64> {
        let saved = self.partitions.get(&group)?;
        let reported_at_ms = saved.reported_at_ms()?;

        let is_end_known = match &self.details {
            Some(details) => !details.unanswered.contains(&group),
            None => reported_at_ms.saturating_add(CLOCK_TOLERANCE_MS) >= stamp.at_ms,
        };
        if !is_end_known {
            return None;
        }

        let count = saved
            .high_watermark
            .0
            .saturating_sub(saved.log_start_offset.0);
        let count = u64::try_from(count).unwrap_or(0);
        Some(count.saturating_sub(saved.restored_count()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(7);

    fn lost(reported_at_ms: i64, details: Option<BackupDetails>) -> Option<u64> {
        let saved = GroupBackup {
            at_ms: reported_at_ms,
            high_watermark: Offset(3),
            ..GroupBackup::default()
        };
        let backup = Backup {
            partitions: [(GROUP, saved)].into(),
            details,
            ..Backup::default()
        };

        backup.lost_offsets(
            Stamp {
                at_ms: 9_000,
                random: 0,
            },
            GROUP,
        )
    }

    #[test]
    fn the_loss_is_known_only_if_the_leader_has_answered_for_this_backup() {
        let unanswered = BackupDetails {
            unanswered: [GROUP].into(),
            ..BackupDetails::default()
        };

        assert_eq!(lost(9_000, None), Some(3));
        assert_eq!(lost(8_000, None), None);
        assert_eq!(lost(8_000, Some(BackupDetails::default())), Some(3));
        assert_eq!(lost(9_000, Some(unanswered)), None);
        assert_eq!(lost(0, Some(BackupDetails::default())), None);
    }

    #[test]
    fn the_details_follow_the_backup_with_these_bytes() {
        let details = BackupDetails {
            is_current: true,
            unanswered: [RaftGroupId(6)].into(),
            cut: Some(Cut {
                next_group: RaftGroupId(8),
                ends: [(GROUP, Offset(2))].into(),
                expired: [RaftGroupId(5)].into(),
                new_readers: [GroupName::new("g").unwrap()].into(),
            }),
        };
        let backup = Backup {
            details: Some(details),
            ..Backup::default()
        };

        let bytes = backup.encode();

        assert_eq!(
            bytes[..bytes.len() - 4],
            [1, 0, 0, 0, 0, 1, 1, 1, 6, 1, 8, 1, 7, 4, 1, 5, 1, 1, b'g']
        );
        assert_eq!(Backup::decode(&bytes), Ok(backup));
    }
}
