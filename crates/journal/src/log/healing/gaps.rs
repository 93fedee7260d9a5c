//! Narrows the gaps of a repair to the entries that no peer has.
//!
//! The entries of a run of gaps do not have the lost entries' offsets, so those that remain are fitted between the
//! fetched ones, and get the [`Remains`] of all replicas.
//!
//! Invariant: a run is narrowed only while the repaired replica settles its loss, and only if every peer has replied.

use floe_model::{LogIndex, NodeId};

use crate::CompactionError;
use crate::log::healing::entries::{Lack, decode_entries};
use crate::log::healing::healer::Healer;
use crate::log::healing::protocol::{PART_BYTES, Want};
use crate::log::healing::remains::Remains;
use crate::log::healing::rewrite::{NewSegment, WRITE_BYTES, after};
use crate::log::healing::suspects::GroupFile;
use crate::segment::survey::Hole;

impl Healer<'_> {
    /// Whether the peers have all entries of `run`, or some of them while it may be narrowed.
    pub(super) async fn can_fill(&mut self, first_index: LogIndex, run: &Hole) -> bool {
        let mut rest = run.clone();
        while !rest.indexes.is_empty()
            && let Some(entries) = self.fetch_entries(first_index, &rest, Lack::Gaps).await
        {
            rest = after(&rest, &entries);
        }
        if rest.indexes.is_empty() {
            return true;
        }

        if !self.may_narrow(first_index) {
            return false;
        }

        let has_first_entries = rest != *run;
        has_first_entries
            || self
                .fetchable_part(first_index, run, Lack::Gaps)
                .await
                .is_some()
            || self.can_improve(run).await
    }

    /// Whether the replica has stayed closed since its repair, and waits for the gaps of this segment.
    pub(super) fn is_settling(&self, first_index: LogIndex) -> bool {
        let file = GroupFile::Segment(first_index);
        self.repair_mark.is_some() && self.group.lock().suspects.unsettled.contains_key(&file)
    }

    fn may_narrow(&self, first_index: LogIndex) -> bool {
        self.has_heard_all && self.is_settling(first_index)
    }

    /// Whether a peer has more left of `run` than this replica.
    async fn can_improve(&mut self, run: &Hole) -> bool {
        let Some(own) = self.own_remains(run).await else {
            return false;
        };

        let all = self.with_remains_of_peers(own.clone(), run).await;
        own.entries(run).ne(all.entries(run))
    }

    /// Adds gaps for the first entries of `run`, which no peer has. Returns the rest of the run.
    pub(super) async fn keep_gaps(
        &mut self,
        copy: &mut NewSegment,
        mut run: Hole,
    ) -> Result<Hole, CompactionError> {
        let first_index = copy.contents.meta.first.next_index();
        let later = self.fetchable_part(first_index, &run, Lack::Gaps).await;
        if let Some(later) = &later {
            run.indexes.end = later.indexes.start;
            run.offsets.end = later.offsets.start;
        }

        let own = self
            .own_remains(&run)
            .await
            .ok_or(CompactionError::Superseded)?;
        let remains = self.with_remains_of_peers(own, &run).await;
        if !self.may_narrow(first_index) {
            return Err(CompactionError::Superseded);
        }
        self.write_gaps(copy, &run, &remains).await?;

        // If the peers have no later entry either, the rest is empty.
        run.indexes.start = run.indexes.end;
        Ok(later.unwrap_or(run))
    }

    /// Adds the entries that take the place of `lost`.
    pub(super) async fn write_gaps(
        &self,
        copy: &mut NewSegment,
        lost: &Hole,
        remains: &Remains,
    ) -> Result<(), CompactionError> {
        let previous = copy.contents.meta.end;
        let start = self.group.lock().start.id;
        let term_min = previous.id.max(start).unwrap_or_default().term;

        for mut entry in remains.entries(lost) {
            entry.term = entry.term.max(term_min);
            entry.appended_at_ms = entry.appended_at_ms.max(previous.appended_at_ms);
            entry.stamp_offsets(entry.base_offset);
            copy.push(&entry);
            self.write(copy, WRITE_BYTES).await?;
        }
        Ok(())
    }

    /// What this replica has left of `lost`, or `None` if that cannot be read.
    async fn own_remains(&mut self, lost: &Hole) -> Option<Remains> {
        let mut remains = Remains::default();
        self.collect(&mut remains, None, lost).await?;
        Some(remains)
    }

    /// Adds what each peer has left of `lost` to `remains`.
    async fn with_remains_of_peers(&mut self, mut remains: Remains, lost: &Hole) -> Remains {
        for peer in self.holders.clone() {
            self.collect(&mut remains, Some(peer), lost).await;
        }
        remains
    }

    /// Adds the entries that `peer`, or else this replica, has for `lost`. Returns `None` if some are missing.
    async fn collect(
        &mut self,
        remains: &mut Remains,
        peer: Option<NodeId>,
        lost: &Hole,
    ) -> Option<()> {
        let mut from = lost.indexes.start;
        loop {
            // A longer run has its gap batch in a later entry.
            let before = if from < lost.indexes.end {
                lost.indexes.end
            } else {
                self.group.lock().tail.end().next_index()
            };

            let entries = if let Some(peer) = peer {
                let fetched = self.fetch(peer, Want::EntriesOrGaps { from, before }).await;
                decode_entries(fetched?)?
            } else {
                let read = self.group.read_entries(from..before, PART_BYTES).await;
                read.ok()?
            };
            from = entries.last()?.index.next();

            for entry in &entries {
                remains.add(entry);
                if entry.index.next() >= lost.indexes.end && entry.next_offset() >= lost.offsets.end
                {
                    return Some(());
                }
            }
        }
    }
}
