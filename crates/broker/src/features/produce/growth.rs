//! Limits the memory that batches gain when a topic's `compression.type` makes them larger.
//!
//! A request is admitted with the size at which it arrived, but a batch of 100 bytes can grow to `max.message.bytes`. The
//! growth is known only during validation, so it has a budget of its own. Requests that each hold a part of that budget
//! could wait for each other forever. One request at a time may therefore overdraw it.
//!
//! Invariants:
//! - A batch is kept only if its growth is reserved, and the reservation lasts as long as the request's memory.
//! - The request that has the overdraft never waits for memory.

use std::sync::Arc;

use floe_model::limits::BATCH_BYTES_MAX;
use tokio::sync::Semaphore;

use crate::core::byte_budget::ByteBudget;
use crate::partition::ProduceMemory;

const OVERDRAFT_BYTES: usize = 2 * BATCH_BYTES_MAX;

/// The growth that a node allows.
pub(super) struct GrowthBudget {
    bytes: ByteBudget,
    overdraft: Arc<Semaphore>,
}

impl GrowthBudget {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes: ByteBudget::new(bytes_max),
            overdraft: Arc::new(Semaphore::new(1)),
        }
    }
}

/// The memory of one request.
pub(super) struct RequestMemory {
    pub(super) admitted: Arc<ProduceMemory>,
    /// What is reserved for growth and not used yet.
    spare_bytes: usize,
    /// The growth of the batch at which the validation has stopped, or zero.
    wanted_bytes: usize,
    has_overdraft: bool,
}

impl RequestMemory {
    pub(super) fn new(admitted: ProduceMemory) -> Self {
        Self {
            admitted: Arc::new(admitted),
            spare_bytes: 0,
            wanted_bytes: 0,
            has_overdraft: false,
        }
    }

    /// Reserves the growth of a batch. If that fails, the caller must drop the batch and [wait](Self::wait).
    pub(super) fn grow(&mut self, budget: &GrowthBudget, bytes: usize) -> bool {
        if bytes <= self.spare_bytes {
            self.spare_bytes -= bytes;
            return true;
        }

        let Some(permit) = budget.bytes.take(bytes) else {
            self.wanted_bytes = bytes;
            return false;
        };
        self.admitted.hold(permit);
        true
    }

    pub(super) fn is_lacking(&self) -> bool {
        self.wanted_bytes > 0
    }

    /// Waits for the memory that was lacking. Returns false at once if the request has used up the overdraft.
    pub(super) async fn wait(&mut self, budget: &GrowthBudget) -> bool {
        let bytes = std::mem::take(&mut self.wanted_bytes);
        if self.has_overdraft {
            return false;
        }

        tokio::select! {
            biased;
            permit = budget.bytes.wait(bytes) => {
                self.admitted.hold(permit);
                self.spare_bytes += bytes;
            }
            Ok(permit) = Arc::clone(&budget.overdraft).acquire_owned() => {
                self.admitted.hold(permit);
                self.spare_bytes += OVERDRAFT_BYTES;
                self.has_overdraft = true;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::partition::{JournalProgress, NodeLoad, ProducerAccount};

    const MIB: usize = 1 << 20;

    fn request() -> RequestMemory {
        let permit = ByteBudget::new(1).take(1).unwrap();
        let load = NodeLoad::new(JournalProgress::default);
        RequestMemory::new(Arc::<ProducerAccount>::default().charge(permit, 1, load))
    }

    #[test]
    fn requests_that_have_used_up_the_budget_finish_one_at_a_time() {
        let budget = GrowthBudget::new(2 * MIB);
        let (mut first, mut second) = (request(), request());
        for memory in [&mut first, &mut second] {
            assert!(memory.grow(&budget, MIB));
        }
        assert!(request().grow(&budget, 0));

        assert!(!first.grow(&budget, MIB) && first.is_lacking());
        assert_eq!(first.wait(&budget).now_or_never(), Some(true));
        assert!(!second.grow(&budget, MIB));
        let mut waiting = Box::pin(second.wait(&budget));
        assert_eq!(waiting.as_mut().now_or_never(), None);

        let grown = (0..100).take_while(|_| first.grow(&budget, MIB)).count();
        assert_eq!(grown * MIB, OVERDRAFT_BYTES);
        assert_eq!(first.wait(&budget).now_or_never(), Some(false));

        drop(first);
        assert_eq!(waiting.now_or_never(), Some(true));
        assert!(second.grow(&budget, MIB));
        drop(second);
        assert_eq!(budget.bytes.bytes_in_use(), 0);
        assert_eq!(budget.overdraft.available_permits(), 1);
    }
}
