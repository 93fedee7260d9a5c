//! Heals a segment of the Raft log: checks it, decides whether a new copy would be better, and restores its index.
//!
//! Invariant: a segment counts as healed only after its new file has been read back.

use std::ops::Range;
use std::sync::Arc;

use floe_model::{LogIndex, Offset};

use crate::background::queue::FileWork;
use crate::log::healing::check::{Check, SegmentReport};
use crate::log::healing::entries::Lack;
use crate::log::healing::healer::{Healer, Outcome};
use crate::log::healing::rewrite::remove;
use crate::log::healing::suspects::GroupFile;
use crate::node_meta::replace_file;
use crate::segment::format::{FileKind, file_name};
use crate::segment::index_file::{self, SegmentSummary};
use crate::segment::survey::Hole;
use crate::{CompactionError, Damage};

/// A disk that cannot read back this many new copies of a segment is failing, so the replica is marked as damaged.
const FAILED_REWRITES_MAX: u32 = 3;

impl Healer<'_> {
    pub(super) async fn heal_segment(
        &mut self,
        first_index: LogIndex,
    ) -> Result<Outcome, CompactionError> {
        let Some(mut report) = self.report_of(first_index).await? else {
            return Ok(Outcome::Sound);
        };

        let can_fill_holes = self
            .can_fill_any_hole(first_index, &report.contents.holes)
            .await;
        let gaps = self.fillable_gaps(first_index, &report.contents.gaps).await;
        // A new copy of a file with holes would be no better, and the bad blocks may become readable again.
        let is_fixed_by_copy =
            (report.has_read_errors || report.is_malformed) && !self.needs(&report.contents.holes);

        let is_rewritten = can_fill_holes || is_fixed_by_copy || !gaps.is_empty();
        if is_rewritten {
            self.rewrite(first_index, &gaps).await?;
            let Some(new) = self.report_of(first_index).await? else {
                return Ok(Outcome::Sound);
            };
            report = new;
        }
        if report.has_read_errors && is_rewritten {
            self.note_failed_rewrite(first_index);
        }

        // A peer that has purged the entries provides its compacted segments with its snapshot.
        if self.ahead.is_empty() {
            let lost = self.lost_offsets(first_index, &report);
            self.cover_lost_entries(&lost).await?;
        }

        if report.has_read_errors || report.is_malformed || self.needs(&report.contents.holes) {
            return Ok(Outcome::Unhealed);
        }

        let has_gaps = self.needs(&report.contents.gaps);
        self.finish(first_index, &report, has_gaps).await?;

        if has_gaps {
            Ok(Outcome::HasGaps)
        } else if is_rewritten || report.is_index_bad {
            Ok(Outcome::Healed)
        } else {
            Ok(Outcome::Sound)
        }
    }

    /// Whether a peer has any entry of `holes` that this log has not purged.
    async fn can_fill_any_hole(&mut self, first_index: LogIndex, holes: &[Hole]) -> bool {
        for hole in holes {
            let Some(needed) = self.needed_part(hole) else {
                continue;
            };

            let first_entries = self.fetch_entries(first_index, &needed, Lack::Unreadable);
            if first_entries.await.is_some() {
                return true;
            }

            let later_part = self.fetchable_part(first_index, &needed, Lack::Unreadable);
            if later_part.await.is_some() {
                return true;
            }
        }
        false
    }

    /// The runs of gaps that the peers can fill or narrow.
    async fn fillable_gaps(&mut self, first_index: LogIndex, runs: &[Hole]) -> Vec<Hole> {
        let mut fillable = Vec::new();
        for run in runs {
            // A peer's snapshot can end within a run, and then replaces only its first entries.
            if let Some(needed) = self.needed_part(run)
                && self.can_fill(first_index, &needed).await
            {
                fillable.push(run.clone());
            }
        }
        fillable
    }

    /// Checks the segment unless its last check still holds, and tells readers about its holes.
    async fn report_of(
        &self,
        first_index: LogIndex,
    ) -> Result<Option<Arc<SegmentReport>>, CompactionError> {
        let file = GroupFile::Segment(first_index);
        let known = {
            let state = self.group.lock();
            state
                .suspects
                .files
                .get(&file)
                .and_then(|suspect| suspect.report.clone())
        };
        if known.is_some() && self.group.segment_at(first_index).is_some() {
            return Ok(known);
        }

        let Some(Check::Segment(check)) = self.group.check(file).await? else {
            return Ok(None);
        };
        let report = Arc::new(check.report);

        let suspects = &mut self.group.lock().suspects;
        let holes = &report.contents.holes;
        if holes.is_empty() {
            suspects.holes.remove(&first_index);
        } else {
            suspects.holes.insert(first_index, holes.clone());
        }
        suspects.files.entry(file).or_default().report = Some(report.clone());

        // The failed read may have used a stale descriptor.
        self.node.cache.forget((self.group.id, first_index));
        Ok(Some(report))
    }

    /// The part of `hole` that has not been purged, if there is one.
    pub(super) fn needed_part(&self, hole: &Hole) -> Option<Hole> {
        let start = self.group.lock().start;
        if hole.indexes.start >= start.next_index() {
            return Some(hole.clone());
        }
        if hole.indexes.end <= start.next_index() {
            return None;
        }

        Some(Hole {
            indexes: start.next_index()..hole.indexes.end,
            offsets: start.next_offset..hole.offsets.end,
            bytes: hole.bytes.end..hole.bytes.end,
        })
    }

    /// The offsets of the holes, and of the gaps that the key index has not passed yet, in ascending order.
    fn lost_offsets(&self, first_index: LogIndex, report: &SegmentReport) -> Vec<Range<Offset>> {
        let mut lost: Vec<&Hole> = report.contents.holes.iter().collect();
        if self.is_settling(first_index) {
            lost.extend(&report.contents.gaps);
        }

        let needed = lost.into_iter().filter_map(|hole| self.needed_part(hole));
        let mut offsets: Vec<_> = needed.map(|hole| hole.offsets).collect();
        offsets.sort_by_key(|range| range.start);
        offsets
    }

    /// Whether any of `holes` has entries that are not purged.
    fn needs(&self, holes: &[Hole]) -> bool {
        holes.iter().any(|hole| self.needed_part(hole).is_some())
    }

    fn note_failed_rewrite(&self, first_index: LogIndex) {
        let mut state = self.group.lock();
        let suspect = state.suspects.files.entry(GroupFile::Segment(first_index));
        let suspect = suspect.or_default();
        suspect.failed_rewrites += 1;
        let is_failing = suspect.failed_rewrites >= FAILED_REWRITES_MAX;
        drop(state);

        if is_failing {
            self.group.set_damage(Damage::Unreadable);
        }
    }

    /// Completes the description of a segment whose entries are all readable, in memory and in its index file.
    async fn finish(
        &self,
        first_index: LogIndex,
        report: &Arc<SegmentReport>,
        has_gaps: bool,
    ) -> Result<(), CompactionError> {
        let report = report.clone();
        let finished = self.group.change_directory(move |group, node, dir| {
            let found = &report.contents;
            let mut guard = group.lock();
            let state = &mut *guard;
            let Some(segment) = state.segments.starting_at(first_index) else {
                return Ok(());
            };

            let indexes = first_index..found.meta.end.next_index();
            state.terms.replace(indexes, &found.terms);
            segment.max_timestamp_ms = segment.max_timestamp_ms.max(found.meta.max_timestamp_ms);
            segment.control_bytes = segment.control_bytes.max(found.meta.control_bytes);

            let summary = SegmentSummary {
                first_index,
                log_len: segment.len_bytes,
                control_bytes: segment.control_bytes,
                end: segment.end,
                max_timestamp_ms: segment.max_timestamp_ms,
                terms: found.terms.clone(),
            };
            let is_sealed = segment.sealed;
            drop(guard);

            if report.is_index_bad
                && let Some(index) = &found.meta.index
            {
                let name = file_name(first_index, FileKind::Index);
                let bytes = index_file::encode(group.id, &summary, index);
                replace_file(&*node.vfs, dir, &name, &bytes)?;

                group.lock().suspects.add(GroupFile::Segment(first_index));
                node.work.push_files(FileWork::Clean(group.clone()));
            }

            // The index of a closed segment is loaded from its file.
            if is_sealed && let Some(segment) = group.lock().segments.starting_at(first_index) {
                segment.index = None;
            }
            node.cache.forget((group.id, first_index));

            if !has_gaps {
                remove(node, &dir.join(file_name(first_index, FileKind::Gaps)))?;
            }
            Ok(())
        });
        finished.await
    }
}
