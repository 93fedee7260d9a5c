//! The end of a log from its first unreadable entry on, while that entry is [fetched](crate::log::healing) from the peers.
//!
//! The journal has only a reference to an entry that was written through. The replica may have acknowledged the entry, so it
//! must neither vote nor append without it. The reference identifies it exactly, so any peer's copy can take its place.
//!
//! Invariants, while the end of a log is *suspended*:
//! - The replica stays closed, and its segments are not changed.
//! - The suspended entries directly follow the tail, and have consecutive indexes.
//! - The journal keeps a frame of each of them, so a restart finds the same end again.

use std::sync::Arc;

use floe_model::{LogId, LogIndex};
use floe_record::Entry;

use crate::crash_recovery::group::continues;
use crate::log::core::{RaftGroupCore, frame_bytes};
use crate::log::state::LogState;
use crate::log::tail::TailSlot;
use crate::repair::RepairMark;
use crate::shared::Node;
use crate::wal::frame::{REFERENCE_BYTES, Reference};
use crate::wal::position::JournalPosition;
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::write_through::state::Journaled;
use crate::{Damage, RaftGroupLog};

/// The entries that follow the tail.
pub(crate) struct SuspendedEnd {
    pub(crate) entries: Vec<SuspendedEntry>,
    /// Whether the journal shows the first of them to be committed.
    pub(crate) is_committed: bool,
    /// The attempts that have left an entry unreadable.
    pub(crate) failures: u32,
    /// Those of them in which every peer replied.
    pub(crate) refusals: u32,
}

/// One entry after the tail.
pub(crate) struct SuspendedEntry {
    pub(crate) id: LogId,
    pub(crate) content: Content,
    /// The position of its newest durable frame.
    pub(crate) frame_at: JournalPosition,
    pub(crate) journaled: Journaled,
}

/// What this replica has of an entry.
pub(crate) enum Content {
    Intact(Arc<Entry>),
    Unreadable(Reference),
}

impl SuspendedEnd {
    pub(crate) fn get_mut(&mut self, index: LogIndex) -> Option<&mut SuspendedEntry> {
        let nth = index.0.checked_sub(self.entries.first()?.id.index.0)?;
        self.entries.get_mut(usize::try_from(nth).ok()?)
    }

    /// The entry `id`, if it is readable.
    pub(crate) fn intact(&self, id: LogId) -> Option<Arc<Entry>> {
        match &self.entries.iter().find(|one| one.id == id)?.content {
            Content::Intact(entry) => Some(entry.clone()),
            Content::Unreadable(_) => None,
        }
    }

    /// The entries that have to be fetched.
    pub(crate) fn unreadable(&self) -> Vec<(LogId, Reference)> {
        let reference = |one: &SuspendedEntry| match one.content {
            Content::Intact(_) => None,
            Content::Unreadable(reference) => Some((one.id, reference)),
        };
        self.entries.iter().filter_map(reference).collect()
    }
}

impl SuspendedEntry {
    /// A frame that repeats what this replica has of the entry.
    pub(crate) fn frame(&self, group: &Arc<RaftGroupCore>, state: &LogState) -> QueuedFrame {
        let (body, payload_bytes) = match &self.content {
            Content::Intact(entry) => {
                let body = FrameBody::Append {
                    entry: entry.clone(),
                    generation: state.generation,
                    reappend: true,
                    stored_at: None,
                };
                (body, entry.encoded_len())
            }
            Content::Unreadable(reference) => {
                (FrameBody::Reference(self.id, *reference), REFERENCE_BYTES)
            }
        };

        QueuedFrame {
            group: group.clone(),
            body,
            applied: state.applied.next_index().0,
            size_bytes: frame_bytes(payload_bytes),
            done: None,
        }
    }
}

impl LogState {
    pub(crate) fn suspended_entries(&self) -> &[SuspendedEntry] {
        self.suspects.end.as_ref().map_or(&[], |end| &end.entries)
    }

    /// Notes that the journal has a new frame of the entry at `index`, if that is suspended.
    pub(crate) fn note_suspended_frame(
        &mut self,
        index: LogIndex,
        at: JournalPosition,
        form: Journaled,
    ) {
        if let Some(entry) = self
            .suspects
            .end
            .as_mut()
            .and_then(|end| end.get_mut(index))
        {
            entry.frame_at = at;
            entry.journaled = form;
        }
    }

    /// The slots for the suspended entries, if all of them are readable and continue the log.
    fn resumable_slots(&self) -> Option<Vec<TailSlot>> {
        let mut end = self.tail.end();
        let mut slots = Vec::new();

        for suspended in self.suspended_entries() {
            let Content::Intact(entry) = &suspended.content else {
                return None;
            };
            if !continues(&end, entry) {
                return None;
            }
            end.id = Some(entry.log_id());
            end.next_offset = entry.next_offset();

            let mut slot = TailSlot::new(entry.clone(), self.generation);
            slot.frame_at = Some(suspended.frame_at);
            slot.journaled = suspended.journaled;
            slots.push(slot);
        }
        Some(slots)
    }
}

impl RaftGroupCore {
    /// Moves the suspended entries to the tail. Returns `false` if one of them is still missing.
    pub(crate) fn resume_end(self: &Arc<Self>, node: &Node) -> bool {
        let mut state = self.lock();
        let Some(slots) = state.resumable_slots() else {
            return false;
        };
        if state.check_writable().is_err() {
            return false;
        }

        let size_bytes = slots.iter().map(|slot| slot.charge_bytes).sum();
        for slot in slots {
            state.terms.push(slot.entry.index, slot.entry.term);
            state.tail.push(slot);
        }
        state.durable = state.tail.end().id;
        state.uncommitted_bytes += size_bytes;
        state.suspects.end = None;
        node.budget.appended(size_bytes);
        state.check_invariants();

        // The worker trims the damaged part of the segment as soon as the journal has these copies.
        self.return_to_journal(node, &mut state, LogIndex(0));
        let must_queue = state.enter_write_queue();
        drop(state);

        if must_queue {
            node.work.push_dirty(self.clone(), node.clock.now());
        }
        true
    }

    /// Gives up a suspended end that cannot be fetched. The log is damaged, unless a repair has accepted that loss.
    pub(crate) fn give_up_end(self: &Arc<Self>, node: &Node, mark: Option<RepairMark>) {
        let state = self.lock();
        let Some(end) = &state.suspects.end else {
            return;
        };

        // A mark can outlast its repair, and says nothing about later entries. A repair also removes the frames that show
        // the entry to be committed, which would otherwise vouch for its replacement.
        let last = end.entries.last().map(|last| last.id);
        let covers = |mark: RepairMark| mark.former_end.is_none() || mark.former_end >= last;
        let is_accepted = mark.is_some_and(covers) && !end.is_committed;
        let index = state.tail.end().next_index();
        drop(state);

        if is_accepted {
            return self.discard_end();
        }

        // The entries stay suspended, and can be served, until they are in the rescue file.
        self.set_damage(Damage::LogGap { index });
        self.lock().is_stranded = true;
        node.healing.stranded.notify_one();
    }

    /// Truncates the log before its suspended end, if it has one.
    pub(crate) fn discard_end(self: &Arc<Self>) {
        let first = self
            .lock()
            .suspended_entries()
            .first()
            .map(|first| first.id);
        if let Some(first) = first {
            tracing::warn!(group = %self.id, index = %first.index, "discarding the end of a repaired log");
            // This fails only if the log or the store has stopped.
            drop(self.truncate_from(first.index));
        }
    }
}

impl RaftGroupLog {
    /// Whether the log continues after [`last_log_id`](Self::last_log_id) with entries that are being fetched.
    #[must_use]
    pub fn awaits_its_end(&self) -> bool {
        let state = self.core().lock();
        state.damage.is_none() && state.suspects.end.is_some()
    }
}
