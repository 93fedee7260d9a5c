//! A backup in the making: the consumers' progress at one time, and the records that have been stored since.
//!
//! *Progress* is whatever says that input has been processed: committed offsets, the start offsets of queues, and the trims
//! of clients. A draft is complete once every covered partition is stored up to an end that was read after its progress.
//!
//! Invariants:
//! - A draft's progress never changes.
//! - A partition that a client has trimmed since then keeps its older entry, which still has the trimmed records.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{Offset, RaftGroupId};
use floe_remote::{Backup, Cut, GroupBackup};

use super::collection::Reports;
use super::protocol::Report;
use crate::features::queues::ShareStarts;

#[derive(Clone, Default)]
pub(super) struct Draft {
    pub(super) offsets: BTreeMap<RaftGroupId, GroupBackup>,
    pub(super) shares: ShareStarts,
    pub(super) partitions: BTreeMap<RaftGroupId, GroupBackup>,
    /// `None` if the progress was read below feature level 17.
    pub(super) cut: Option<Cut>,
    /// The log start offsets that belong to the progress.
    starts: BTreeMap<RaftGroupId, Offset>,
    /// The partitions whose entry is newer than the draft. An older one may be from a history that a recovery has abandoned.
    renewed: BTreeSet<RaftGroupId>,
    /// The partitions whose entry cannot grow any more, because a client has trimmed them.
    trimmed: BTreeSet<RaftGroupId>,
}

impl Draft {
    /// A draft that keeps the progress of a stored backup.
    pub(super) fn continuing(backup: &Backup, shares: ShareStarts) -> Self {
        let reported = backup
            .partitions
            .iter()
            .filter(|(_, saved)| saved.reported_at_ms().is_some());

        Self {
            offsets: backup.offsets.clone(),
            shares,
            partitions: backup.partitions.clone(),
            cut: backup.cut().cloned(),
            starts: reported
                .map(|(group, saved)| (*group, saved.log_start_offset))
                .collect(),
            ..Self::default()
        }
    }

    /// A draft with newer progress. Where a leader has not reported any, the older one stays, so work is only repeated.
    pub(super) fn advanced(&self, progress: ConsumerProgress, next_group: RaftGroupId) -> Self {
        let mut draft = self.clone();
        draft.offsets.extend(progress.offsets);
        draft.shares.extend(progress.shares);

        for (group, start) in progress.starts {
            let kept = draft.starts.entry(group).or_default();
            *kept = start.unwrap_or(*kept);
        }

        draft.cut = Some(Cut {
            next_group,
            ..Cut::default()
        });
        draft
    }

    /// Adds what the leaders have stored. They must have been asked after the draft's progress was read.
    pub(super) fn absorb(&mut self, reports: &Reports, covered: &BTreeSet<RaftGroupId>) {
        for (&group, report) in reports {
            if let Some(cut) = &mut self.cut
                && let Some(end) = report.end
            {
                cut.note_end(group, end);
            }
            self.renew(group, report, covered.contains(&group));

            // The loss is counted from the current end, also if the entry is an older one.
            if let Some(entry) = self.partitions.get_mut(&group)
                && let Some(end) = report.end
            {
                entry.high_watermark = end.max(entry.saved_offset);
            }
        }
    }

    /// Replaces the partition's entry with the reported one, unless that lacks records which a client has trimmed.
    fn renew(&mut self, group: RaftGroupId, report: &Report, is_covered: bool) {
        let Some(saved) = &report.saved else {
            return;
        };

        // A partition that is newer than the progress has lost all records before its first reported start.
        let earlier_start = self.starts.get(&group).copied().unwrap_or(Offset::ZERO);
        let start = self.starts.entry(group).or_insert(saved.log_start_offset);
        if is_covered && saved.log_start_offset > report.expired_before.max(*start) {
            self.trimmed.insert(group);
            return;
        }

        if let Some(cut) = &mut self.cut
            && saved.log_start_offset > earlier_start
        {
            cut.expired.insert(group);
        }

        *start = saved.log_start_offset.max(*start);
        self.partitions.insert(group, saved.clone());
        self.renewed.insert(group);
    }

    /// The covered partitions that keep the draft from being complete.
    pub(super) fn lacking(&self, covered: &BTreeSet<RaftGroupId>) -> Vec<RaftGroupId> {
        let is_lacking = |group: &RaftGroupId| {
            let saved = if self.renewed.contains(group) {
                self.partitions.get(group)
            } else {
                None
            };
            self.cut
                .as_ref()
                .is_none_or(|cut| !cut.is_reached_by(*group, saved))
        };

        covered.iter().copied().filter(is_lacking).collect()
    }

    /// Whether later reports may complete the draft.
    pub(super) fn can_complete(&self, covered: &BTreeSet<RaftGroupId>) -> bool {
        self.lacking(covered)
            .iter()
            .all(|group| !self.trimmed.contains(group))
    }
}

/// What the leaders have reported of the consumers' progress.
#[derive(Default)]
pub(super) struct ConsumerProgress {
    pub(super) offsets: BTreeMap<RaftGroupId, GroupBackup>,
    pub(super) shares: ShareStarts,
    /// The log start offset of each covered partition, if its leader has responded.
    pub(super) starts: BTreeMap<RaftGroupId, Option<Offset>>,
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(5);

    fn covered() -> BTreeSet<RaftGroupId> {
        [GROUP].into()
    }

    fn draft_after(earlier: &Draft, start: i64) -> Draft {
        let progress = ConsumerProgress {
            starts: [(GROUP, Some(Offset(start)))].into(),
            ..ConsumerProgress::default()
        };
        earlier.advanced(progress, RaftGroupId(6))
    }

    fn reports(stored: Range<i64>, end: i64, expired_before: i64) -> Reports {
        let saved = GroupBackup {
            at_ms: 1,
            log_start_offset: Offset(stored.start),
            saved_offset: Offset(stored.end),
            ..GroupBackup::default()
        };
        let report = Report {
            end: Some(Offset(end)),
            saved: Some(saved),
            expired_before: Offset(expired_before),
            is_in_progress: false,
        };
        [(GROUP, report)].into()
    }

    #[test]
    fn a_draft_completes_at_its_first_end_although_the_uploads_never_catch_up() {
        let mut draft = draft_after(&Draft::default(), 0);

        draft.absorb(&reports(0..5, 10, 0), &covered());
        assert_eq!(draft.lacking(&covered()), [GROUP]);

        draft.absorb(&reports(0..10, 20, 0), &covered());
        assert!(draft.lacking(&covered()).is_empty());
        assert_eq!(draft.partitions[&GROUP].high_watermark, Offset(20));
    }

    #[test]
    fn retention_moves_the_start_of_a_draft_but_a_later_trim_does_not() {
        let mut draft = draft_after(&Draft::default(), 2);

        draft.absorb(&reports(4..8, 10, 4), &covered());
        assert!(draft.can_complete(&covered()));
        assert_eq!(draft.cut.as_ref().unwrap().expired, covered());
        assert!(draft_after(&draft, 4).cut.unwrap().expired.is_empty());

        draft.absorb(&reports(6..10, 10, 4), &covered());
        assert_eq!(draft.partitions[&GROUP].log_start_offset, Offset(4));
        assert!(!draft.can_complete(&covered()));
    }

    #[test]
    fn a_partition_that_is_created_and_expires_between_two_backups_counts_as_expired() {
        let mut draft = Draft::default().advanced(ConsumerProgress::default(), GROUP);

        draft.absorb(&reports(4..4, 4, 4), &covered());

        assert_eq!(draft.cut.unwrap().expired, covered());
    }

    #[test]
    fn an_entry_from_before_a_recovery_completes_no_draft() {
        let abandoned = GroupBackup {
            at_ms: 1,
            saved_offset: Offset(50),
            ..GroupBackup::default()
        };
        let backup = Backup {
            partitions: [(GROUP, abandoned)].into(),
            ..Backup::default()
        };
        let mut draft = draft_after(&Draft::continuing(&backup, ShareStarts::new()), 0);

        let unsaved = Report {
            end: Some(Offset(10)),
            ..Report::default()
        };
        draft.absorb(&[(GROUP, unsaved)].into(), &covered());

        assert_eq!(draft.lacking(&covered()), [GROUP]);
    }
}
