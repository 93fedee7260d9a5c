//! Reports the outcome of each record to the application.
//!
//! All records of a batch share one result slot, so a record costs one reference instead of a
//! channel.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use floe_model::{Offset, PartitionIndex};
use parking_lot::Mutex;

use crate::Error;

/// The acknowledgement of a record: the partition and offset at which it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The partition.
    pub partition: PartitionIndex,
    /// The record's offset. It is -1 with `Acks::None`, because the node reports no offsets in that mode.
    pub offset: Offset,
}

/// A future that resolves when a record is acknowledged or has failed. Dropping it does not cancel
/// the send.
#[derive(Debug)]
#[must_use = "the record is sent in any case; await the delivery to get its outcome"]
pub struct Delivery {
    slot: Arc<BatchSlot>,
    /// The record's index in its batch.
    index: u32,
}

/// The outcome of one batch, and the tasks that wait for it.
#[derive(Debug)]
pub(super) struct BatchSlot {
    partition: PartitionIndex,
    /// Locked only to read or set the outcome, or to register a waker.
    state: Mutex<SlotState>,
}

#[derive(Debug, Default)]
struct SlotState {
    outcome: Option<Result<Offset, Error>>,
    wakers: BTreeMap<u32, Waker>,
    /// Records whose failure was reported.
    reported: BTreeSet<u32>,
}

impl BatchSlot {
    pub(super) fn new(partition: PartitionIndex) -> Arc<Self> {
        Arc::new(Self {
            partition,
            state: Mutex::default(),
        })
    }

    pub(super) fn partition(&self) -> PartitionIndex {
        self.partition
    }

    /// The delivery of the record at `index`.
    pub(super) fn delivery(self: &Arc<Self>, index: u32) -> Delivery {
        Delivery {
            slot: Arc::clone(self),
            index,
        }
    }

    /// Sets the outcome, and returns the waiters, which the caller must wake. Later outcomes are ignored.
    pub(super) fn settle(
        &self,
        outcome: Result<Offset, Error>,
    ) -> impl Iterator<Item = Waker> + use<> {
        let mut state = self.state.lock();
        state.outcome.get_or_insert(outcome);
        std::mem::take(&mut state.wakers).into_values()
    }

    /// Whether the application has seen the failure of the record at `index` through its
    /// `Delivery`.
    pub(super) fn was_reported(&self, index: u32) -> bool {
        self.state.lock().reported.contains(&index)
    }
}

impl Future for Delivery {
    type Output = Result<Ack, Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.slot.state.lock();
        match &state.outcome {
            Some(Ok(base_offset)) => {
                let is_known = *base_offset >= Offset::ZERO;
                let delta = if is_known { i64::from(self.index) } else { 0 };
                Poll::Ready(Ok(Ack {
                    partition: self.slot.partition,
                    offset: *base_offset + delta,
                }))
            }
            Some(Err(error)) => {
                let error = error.clone();
                state.reported.insert(self.index);
                Poll::Ready(Err(error))
            }
            None => {
                state.wakers.insert(self.index, cx.waker().clone());
                Poll::Pending
            }
        }
    }
}
