//! Works out what the gaps in a partition's log mean for its transactions.
//!
//! A gap first says that its markers are unknown. A saved state from after the gap knows them, and a restart uses that
//! state. A new replica applies the gap itself, so the gap must be told what the state knows.
//!
//! Invariant: a gap after the last saved state stays unknown. A replay sees only the transactions that earlier gaps have
//! left open, and a peer may fill those gaps.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_journal::RaftGroupLog;
use floe_model::{Offset, ProducerId};
use floe_raft::{CorruptState, StateMachine, UnreadableEntry, survivor};
use floe_record::{Entry, LostMarkers, read_gap};
use parking_lot::Mutex;

use crate::metadata::MetadataWatch;
use crate::partition::{PartitionMachine, PartitionState};

/// A transaction that counts as aborted in one partition, although it may have been committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenTransaction {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The transactional records of that producer within these offsets are hidden.
    pub offsets: Range<Offset>,
}

/// The result of applying a log from its last saved state on.
pub(super) struct Replayed {
    pub(super) state: PartitionState,
    /// The transactions that were aborted by gaps on the way.
    pub(super) hidden: Vec<HiddenTransaction>,
    /// The first offset after the saved state.
    pub(super) from: Offset,
}

pub(super) async fn replay(log: &RaftGroupLog, metadata: &MetadataWatch) -> io::Result<Replayed> {
    let state = Arc::new(Mutex::default());
    let machine = PartitionMachine::new(log.id(), Arc::clone(&state), metadata.clone());
    let mut observer = GapObserver {
        machine,
        state,
        hidden: Vec::new(),
        from: None,
    };
    survivor::replay(log, &mut observer).await?;
    let state = std::mem::take(&mut *observer.state.lock());
    Ok(Replayed {
        from: observer.from.unwrap_or(state.next_offset),
        hidden: observer.hidden,
        state,
    })
}

/// The open transactions, as they would be hidden by an abort at `end`.
pub(super) fn all_open(state: &PartitionState, end: Offset) -> Vec<HiddenTransaction> {
    let open = state.transactions.open();
    open.map(|(producer_id, opening)| HiddenTransaction {
        producer_id,
        offsets: opening.first_offset..end,
    })
    .collect()
}

/// For each gap batch within `gaps` and before `saved_at` whose markers are unknown, what `state` says about them.
pub(super) async fn known_markers(
    log: &RaftGroupLog,
    state: &PartitionState,
    gaps: &[Range<Offset>],
    saved_at: Offset,
) -> io::Result<BTreeMap<Offset, LostMarkers>> {
    let mut markers = BTreeMap::new();
    for gap in gaps {
        let mut next = gap.start.max(log.first_offset());
        while next < gap.end.min(saved_at)
            && let Some(batch) = log.batch_at(next).await.map_err(io::Error::other)?
        {
            next = batch.next_offset();
            if read_gap(&batch) == Some(LostMarkers::Unknown) {
                let uncommitted = state.transactions.uncommitted_in(batch.base_offset()..next);
                markers.insert(batch.base_offset(), LostMarkers::Known(uncommitted));
            }
        }
    }
    Ok(markers)
}

struct GapObserver {
    machine: PartitionMachine,
    state: Arc<Mutex<PartitionState>>,
    hidden: Vec<HiddenTransaction>,
    from: Option<Offset>,
}

impl StateMachine for GapObserver {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        self.from.get_or_insert(entry.base_offset);
        let outcome = self.machine.apply(entry)?;
        let batches = entry.batches().iter();
        for gap in batches.filter(|batch| read_gap(batch) == Some(LostMarkers::Unknown)) {
            let aborted = self
                .state
                .lock()
                .transactions
                .uncommitted_in(gap.base_offset()..gap.next_offset());
            let aborted = aborted
                .iter()
                .filter(|one| one.marker_offset < gap.next_offset());
            self.hidden.extend(aborted.map(|one| HiddenTransaction {
                producer_id: one.producer_id,
                offsets: one.first_offset..gap.base_offset(),
            }));
        }
        Ok(outcome)
    }

    fn snapshot(&mut self) -> Bytes {
        self.machine.snapshot()
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        self.machine.restore(state)
    }

    fn omitted_before(&self) -> Option<Offset> {
        self.machine.omitted_before()
    }

    fn restore_omitted(&mut self, earlier: &[u8]) -> Result<(), CorruptState> {
        self.machine.restore_omitted(earlier)
    }
}
