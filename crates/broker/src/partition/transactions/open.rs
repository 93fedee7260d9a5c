//! The open transactions of a replica, for readers that look beyond the last stable offset.
//!
//! Invariant: the high watermark is read before the state, which therefore knows every transaction below it.

use std::collections::BTreeMap;

use floe_model::{Offset, ProducerId};

use crate::partition::{Partition, StableView};

impl Partition {
    /// Like [`Partition::stable_view`], with the first offset of each transaction that is open at the same moment.
    pub(crate) fn view_with_open(&self) -> (StableView, BTreeMap<ProducerId, Offset>) {
        let high_watermark = self.log().high_watermark();
        let state = self.state.lock();
        let view = StableView::of(&state, high_watermark);
        let open = state.transactions.open();
        (
            view,
            open.map(|(id, opening)| (id, opening.first_offset))
                .collect(),
        )
    }

    /// The first offset of the producer's open transaction.
    pub(crate) fn open_since(&self, id: ProducerId) -> Option<Offset> {
        Some(self.state.lock().transactions.opening_of(id)?.first_offset)
    }
}
