//! Writes entries to the journal a second time, so that the place that holds them now can be given up.
//!
//! Invariant: the copies are queued under the group's lock, so none follows a frame that removes its entry.

use std::sync::Arc;

use floe_model::LogIndex;

use crate::log::core::{RaftGroupCore, frame_bytes, refuse};
use crate::log::state::LogState;
use crate::log::tail::TailSlot;
use crate::shared::Node;
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::write_through::state::Journaled;

impl RaftGroupCore {
    /// Appends the unapplied entries held by journal segments up to `seg_seq` to the journal again,
    /// so that those segments can be freed. Returns the number of frames queued.
    pub(crate) fn reappend(
        self: &Arc<Self>,
        node: &Node,
        seg_seq: u64,
        in_flight: &Arc<()>,
    ) -> u64 {
        let state = self.lock();
        if state.deleted {
            // This deleted Raft group may have been replaced by a new group with the same id. No entry of the old
            // group may be written to the journal after the record of that replacement (the RENEW frame).
            return 0;
        }
        let applied = state.applied.next_index();
        // A log whose end is suspended does not write its applied entries either.
        let is_suspended = state.suspects.end.is_some();
        let from = if is_suspended {
            state.written.next_index()
        } else {
            applied
        };
        let stuck = state
            .tail
            .from(from)
            .filter(|slot| slot.frame_at.is_some_and(|at| at.seg_seq <= seg_seq));
        let mut frames: Vec<QueuedFrame> = stuck.map(|slot| self.copy_of(slot, applied)).collect();

        let suspended = state.suspended_entries().iter();
        let suspended = suspended.filter(|entry| entry.frame_at.seg_seq <= seg_seq);
        frames.extend(suspended.map(|entry| entry.frame(self, &state)));

        if let Some(last) = frames.last_mut() {
            let in_flight = Arc::clone(in_flight);
            last.done = Some(Box::new(move |_| drop(in_flight)));
        }
        let count = frames.len() as u64;
        let refused = node.queue.push(frames);
        drop(state);
        refuse(node, refused);
        count
    }

    /// Gives the journal a complete copy of each entry from `from` on that it holds only as a reference.
    pub(crate) fn return_to_journal(
        self: &Arc<Self>,
        node: &Node,
        state: &mut LogState,
        from: LogIndex,
    ) {
        let (applied, mut frames) = (state.applied.next_index(), Vec::new());
        for slot in state.tail.slots_mut(from) {
            if slot.journaled == Journaled::Referenced {
                slot.journaled = Journaled::Returning;
                frames.push(self.copy_of(slot, applied));
            }
        }
        // If the writer has stopped, the references stay valid, and the next start returns the entries.
        drop(node.queue.push(frames));
    }

    fn copy_of(self: &Arc<Self>, slot: &TailSlot, applied: LogIndex) -> QueuedFrame {
        QueuedFrame {
            group: self.clone(),
            size_bytes: frame_bytes(slot.entry.encoded_len()),
            body: FrameBody::Append {
                entry: slot.entry.clone(),
                generation: slot.generation,
                reappend: true,
                stored_at: None,
            },
            applied: applied.0,
            done: None,
        }
    }
}
