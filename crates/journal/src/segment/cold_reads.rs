//! Limits the number of concurrent partition segment reads, and their rate while producers saturate the disk.
//!
//! Without a limit, lagging consumers would fill the disk's queue and delay journal writes.
//!
//! Invariants:
//! - Readers acquire permits in FIFO order.
//! - The blocking task holds the permit, so a cancelled reader does not release it until the disk
//!   read has finished.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Spawn;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::metrics::Counters;
use crate::shared::Node;

/// The maximum number of concurrent reads. More would add little throughput and would delay journal
/// writes.
const AT_ONCE_MAX: usize = 4;
/// This is below 1, because the kernel reads ahead, and reads of those bytes seem to come from the page cache.
const JOURNAL_SHARE: f64 = 0.5;
/// The longest pause after one read.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A read that takes this long has waited for the disk.
const SLOW_READ: Duration = Duration::from_millis(20);

/// A read that has waited for the disk.
pub(crate) struct SlowRead {
    size_bytes: u64,
    during: Range<Duration>,
}

impl Node {
    /// Counts a read that has just ended. The reading thread calls this, so that waiting for a thread does not count.
    pub(crate) fn note_read(&self, size_bytes: u64, began: Duration) -> Option<SlowRead> {
        let during = began..self.clock.now();
        (during.end >= began + SLOW_READ).then(|| {
            Counters::add(&self.counters.slow_read_bytes, size_bytes);
            SlowRead { size_bytes, during }
        })
    }

    /// Pauses after a slow read, if producers saturate the disk.
    pub(crate) async fn yield_to_producers(&self, read: Option<SlowRead>) {
        if let Some(SlowRead { size_bytes, during }) = read
            && let Some(rate) = self.saturation.lasting.bytes_per_s(during.end)
            && let resume_at = self.cold_reads.resume_at(size_bytes, during, rate)
            && let Some(pause) = resume_at.checked_sub(self.clock.now())
        {
            tokio::time::sleep(pause).await;
        }
    }
}

/// The turns of one store.
pub(crate) struct ColdReads {
    turns: Arc<Semaphore>,
    /// Runs the reads. The allocator keeps several MiB for every thread that has read records, and on a busy machine
    /// the shared blocking pool spreads even four concurrent reads over dozens of threads.
    threads: Spawn,
    /// When the slow reads so far will have used up their share.
    even_at: Mutex<Duration>,
}

impl ColdReads {
    pub(crate) fn new(spawn: Spawn) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(AT_ONCE_MAX)),
            threads: spawn.with_blocking_threads("floe-read", AT_ONCE_MAX),
            even_at: Mutex::default(),
        }
    }

    /// The time until which a reader must pause after it has read `size_bytes` from a saturated disk. Reads then get
    /// [`JOURNAL_SHARE`] of the journal's speed, which rises as they yield.
    fn resume_at(
        &self,
        size_bytes: u64,
        during: Range<Duration>,
        journal_bytes_per_s: f64,
    ) -> Duration {
        let cost =
            Duration::try_from_secs_f64(size_bytes as f64 / (JOURNAL_SHARE * journal_bytes_per_s));
        let mut even_at = self.even_at.lock();
        let next = even_at
            .max(during.start)
            .saturating_add(cost.unwrap_or(Duration::MAX));
        *even_at = next.min(during.end + PAUSE_MAX);
        *even_at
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
    fn slow_reads_together_get_a_part_of_the_journals_speed_and_never_pause_for_long() {
        let (reads, ms) = (ColdReads::new(Spawn::real()), Duration::from_millis);
        let resume_at = |size_bytes, began_ms| {
            reads.resume_at(size_bytes, ms(began_ms)..ms(began_ms + 50), 8e6)
        };
        assert_eq!(
            [resume_at(1_000_000, 0), resume_at(1_000_000, 0)],
            [ms(250), ms(500)]
        );
        assert_eq!(resume_at(1_000_000, 9000), ms(9250));
        assert_eq!(resume_at(u64::MAX, 9000), ms(9050) + PAUSE_MAX);
    }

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
