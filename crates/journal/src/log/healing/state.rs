//! Heals state files, and takes a peer's snapshot where the peers have purged what a replica lacks.
//!
//! Replicas save their states at different log indexes. A damaged state is therefore rebuilt from an earlier one, of
//! this replica or of a peer, by replaying the entries in between.
//!
//! Invariant: the log start moves to a peer's snapshot only after the compacted segments reach that snapshot.

use bytes::Bytes;
use floe_model::{LogId, LogIndex, NodeId};
use floe_record::Entry;

use crate::log::core::RaftGroupCore;
use crate::log::healing::entries::decode_entries;
use crate::log::healing::healer::{Healer, Outcome};
use crate::log::healing::protocol::{PART_BYTES, Want};
use crate::log::healing::suspects::GroupFile;
use crate::log::position::LogPosition;
use crate::log::start::newest_state;
use crate::segment::state_file;
use crate::{CompactionError, LogKind};

impl RaftGroupCore {
    /// The positions of the state files that the log needs, ascending.
    pub(crate) fn needed_states(&self) -> Vec<LogPosition> {
        let state = self.lock();
        let mut states = match self.kind {
            LogKind::State => return newest_state(&state).into_iter().collect(),
            LogKind::Data => state.segments.states.clone(),
        };

        let start = state.start.next_index();
        states.retain(|at| at.next_index() > start);
        if state.start.id.is_some() {
            states.insert(0, state.start);
        }
        states
    }

    /// The position of the state file before `index`, if the log needs that file.
    pub(crate) fn state_at(&self, index: LogIndex) -> Option<LogPosition> {
        let mut states = self.needed_states().into_iter();
        states.find(|at| at.next_index() == index)
    }
}

impl Healer<'_> {
    pub(super) async fn heal_state(&mut self, index: LogIndex) -> Result<Outcome, CompactionError> {
        if self.group.is_sound(GroupFile::State(index)).await? {
            return Ok(Outcome::Sound);
        }
        let Some(position) = self.group.state_at(index) else {
            return Ok(Outcome::Sound);
        };

        if self.rebuild_state(position).await? {
            Ok(Outcome::Healed)
        } else {
            Ok(Outcome::Unhealed)
        }
    }

    /// Writes the state at the end of a segment that healing has closed, so that retention can delete the segment.
    pub(super) async fn save_due_state(&mut self) {
        let due = {
            let suspects = &mut self.group.lock().suspects;
            // A state would preserve the effect of gaps that a peer may yet fill.
            if !suspects.unsettled.is_empty() {
                return;
            }
            suspects.state_due.take()
        };

        if let Some(position) = due
            && let Err(error) = self.rebuild_state(position).await
        {
            tracing::debug!(group = %self.group.id, %error, "a healed segment has no state; retention waits for the next one");
        }
    }

    /// Writes the state file of `position`. Returns `false` if no replica has what that takes.
    async fn rebuild_state(&mut self, position: LogPosition) -> Result<bool, CompactionError> {
        let resets = self.group.lock().resets;

        let mut state = match self.own_state_before(position.next_index()).await? {
            Some((from, base)) => self.replay(from, base.as_ref(), position).await,
            None => None,
        };
        if state.is_none() {
            state = self.replay_from_peer_state(position).await;
        }
        let Some(state) = state else {
            return Ok(false);
        };

        self.group.write_state(self.node, position, state).await?;

        // A snapshot installation or a purge may have made the file obsolete meanwhile.
        let mut log = self.group.lock();
        if log.resets == resets && log.start.next_index() <= position.next_index() {
            log.segments.add_state(position);
        }
        Ok(true)
    }

    /// Computes the state at `position` from an earlier state of any peer. Peers that have only later ones are `ahead`.
    async fn replay_from_peer_state(&mut self, position: LogPosition) -> Option<Bytes> {
        for peer in self.holders.clone() {
            let indexes = self.states_of(peer).await;
            let Some(&from) = indexes
                .iter()
                .rfind(|index| **index <= position.next_index())
            else {
                if !indexes.is_empty() {
                    self.ahead.insert(peer);
                }
                continue;
            };

            let state = if from == LogIndex(0) {
                self.replay(LogPosition::ORIGIN, None, position).await
            } else if let Some((at, base)) = self.fetch_state(peer, from).await {
                self.replay(at, Some(&base), position).await
            } else {
                None
            };
            if state.is_some() {
                return state;
            }
        }
        None
    }

    /// The newest readable state before the one at `index`. The state of a log's origin is `None`.
    async fn own_state_before(
        &self,
        index: LogIndex,
    ) -> Result<Option<(LogPosition, Option<Bytes>)>, CompactionError> {
        let states = self.group.needed_states().into_iter().rev();
        for at in states.filter(|at| at.next_index() < index) {
            let read = self.group.read_blocking(move |node, group| {
                let name = GroupFile::State(at.next_index()).name();
                let path = node.group_dir(group.id).join(name);
                Ok(state_file::read(&*node.vfs, &path, group.id).unwrap_or_default())
            });
            if let Some((found, state)) = read.await?
                && found.id == at.id
            {
                return Ok(Some((at, Some(state))));
            }
        }

        let starts_at_origin = self.group.lock().start.id.is_none();
        Ok(starts_at_origin.then_some((LogPosition::ORIGIN, None)))
    }

    /// Computes the state at `upto` from the state `base` at `from`.
    async fn replay(
        &mut self,
        from: LogPosition,
        base: Option<&Bytes>,
        upto: LogPosition,
    ) -> Option<Bytes> {
        if from.id == upto.id {
            return base.cloned();
        }

        let mut machine = self.peers.replay(self.group.id, base)?;
        let mut next = from.next_index();
        let mut last = from.id;
        while next < upto.next_index() {
            for entry in self.entries_of_any_replica(next, upto.next_index()).await? {
                let previous = last.map_or(entry.term, |id| id.term);
                if entry.index != next || !machine.apply(previous, &entry) {
                    return None;
                }
                next = next.next();
                last = Some(entry.log_id());
            }
        }

        if last != upto.id {
            return None;
        }
        Some(machine.state())
    }

    async fn entries_of_any_replica(
        &mut self,
        from: LogIndex,
        before: LogIndex,
    ) -> Option<Vec<Entry>> {
        if let Ok(entries) = self.group.read_entries(from..before, PART_BYTES).await {
            return Some(entries);
        }

        for peer in self.holders.clone() {
            let term = None;
            let fetched = self.fetch(peer, Want::Entries { from, before, term }).await;
            if let Some(entries) = fetched.and_then(decode_entries) {
                return Some(entries);
            }
        }
        None
    }

    /// The indexes of the usable state files of `peer`, ascending.
    async fn states_of(&mut self, peer: NodeId) -> Vec<LogIndex> {
        let listed = self.fetch(peer, Want::States).await.unwrap_or_default();
        let fields = listed.as_chunks().0.iter();
        fields
            .map(|index| LogIndex(u64::from_le_bytes(*index)))
            .collect()
    }

    async fn fetch_state(&mut self, peer: NodeId, index: LogIndex) -> Option<(LogPosition, Bytes)> {
        let file = self.fetch(peer, Want::StateFile(index)).await?;
        state_file::decode(self.group.id, &file).filter(|(at, _)| at.next_index() == index)
    }

    /// Makes the log start where that of `peer` does, which has purged what this replica lacks after `lacking`. Returns
    /// whether that has happened, or will once the running replica has purged its log.
    pub(super) async fn adopt_snapshot(
        &mut self,
        peer: NodeId,
        lacking: LogIndex,
    ) -> Result<bool, CompactionError> {
        let index = match self.states_of(peer).await.first() {
            Some(&index) if index > lacking => index,
            _ => return Ok(false),
        };
        let Some((position, state)) = self.fetch_state(peer, index).await else {
            return Ok(false);
        };
        let Some(id) = position.id else {
            return Ok(false);
        };

        let is_applied;
        let is_settling;
        {
            let log = self.group.lock();
            if index <= log.start.next_index() {
                return Ok(false);
            }
            is_applied = log
                .applied_floor()
                .is_some_and(|applied| applied.index.next() >= index);
            is_settling = self.repair_mark.is_some() && !log.suspects.unsettled.is_empty();
        }

        // A repaired replica stays closed until this task has settled its gaps.
        let is_closed = self.is_closed || is_settling;
        if !is_applied && !is_closed {
            return Ok(false);
        }

        let is_data = self.group.kind == LogKind::Data;
        if is_data
            && !self
                .cover_with_compacted(peer, position.next_offset)
                .await?
        {
            return Ok(false);
        }

        tracing::warn!(group = %self.group.id, %peer, ?id, "the other replicas have purged the damaged entries; purging them here too");
        if !is_applied {
            self.group.reset(id, position.next_offset, state).await?;
            return Ok(true);
        }

        if !self.match_snapshot_term(id, is_settling) {
            return Ok(false);
        }
        self.group.write_state(self.node, position, state).await?;
        {
            let mut log = self.group.lock();
            if log.start.next_index() < index {
                log.segments.add_state(position);
            }
            if is_data && log.wanted_start.next_index() < index {
                log.wanted_start = position;
            }
            log.check_invariants();
        }

        if !is_closed {
            self.peers.purge(self.group.id).await;
            return Ok(true);
        }
        Ok(self.group.purge(id).is_ok())
    }

    /// Returns whether the log has `id`, the last entry of a peer's snapshot. If the local term of that entry is
    /// unknown, or was guessed too low by a repair, it is first taken from the snapshot.
    fn match_snapshot_term(&self, id: LogId, is_settling: bool) -> bool {
        let mut log = self.group.lock();
        let segment = log.segments.by_index(id.index);
        let file = segment.map(|segment| GroupFile::Segment(segment.first.next_index()));
        let is_unknown = file.is_some_and(|file| log.suspects.essential.contains(&file));
        let is_guessed = is_settling && log.log_id_at(id.index) < Some(id);

        // The entries before the snapshot are about to be purged, so only the term of its own entry matters.
        if is_unknown || is_guessed {
            log.terms
                .replace(LogIndex(0)..id.index.next(), &[(id.index, id.term)]);
        }
        log.log_id_at(id.index) == Some(id)
    }
}
