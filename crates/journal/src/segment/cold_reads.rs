//! Limits the number of concurrent partition segment reads.
//!
//! Without a limit, lagging consumers would fill the disk's queue and delay journal writes.
//!
//! Invariants:
//! - Readers acquire permits in FIFO order.
//! - The blocking task holds the permit, so a cancelled reader does not release it until the disk
//!   read has finished.

use std::io;
use std::sync::Arc;

use floe_env::Spawn;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of concurrent reads. More would add little throughput and would delay journal
/// writes.
const AT_ONCE_MAX: usize = 4;

/// The turns of one store.
pub(crate) struct ColdReads {
    turns: Arc<Semaphore>,
    /// Runs the reads. The allocator keeps several MiB for every thread that has read records, and on a busy machine
    /// the shared blocking pool spreads even four concurrent reads over dozens of threads.
    threads: Spawn,
}

impl ColdReads {
    pub(crate) fn new(spawn: Spawn) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(AT_ONCE_MAX)),
            threads: spawn.with_blocking_threads("floe-read", AT_ONCE_MAX),
        }
    }

    /// Waits for a read permit, which is released when it is dropped.
    pub(crate) async fn turn(&self) -> OwnedSemaphorePermit {
        let turn = self.turns.clone().acquire_owned().await;
        turn.expect("the semaphore is never closed")
    }

    /// Runs a read that holds a permit.
    ///
    /// # Errors
    /// The process is shutting down.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.threads.unboxed_blocking(read).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_reader_waits_while_all_turns_are_taken_and_gets_the_first_that_ends() {
        let reads = ColdReads::new(Spawn::real());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let mut taken = Vec::new();
            for _ in 0..AT_ONCE_MAX {
                taken.push(reads.turn().await);
            }
            let mut waiting = std::pin::pin!(reads.turn());
            assert!(futures::poll!(&mut waiting).is_pending());
            taken.pop();
            assert!(futures::poll!(&mut waiting).is_ready());
        });
    }
}
