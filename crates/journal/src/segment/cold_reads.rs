//! Runs the reads of segments, and limits their number and their rate while producers need the disk (ADR 47).
//!
//! A read first tries the page cache, and takes a turn at the disk only for what is missing there. Without a limit on those
//! turns, lagging consumers would fill the disk's queue and delay journal writes.
//!
//! Invariants:
//! - A read that the page cache can serve waits neither for a turn nor for a thread that waits for the disk.
//! - Readers get their turns in FIFO order.
//! - The blocking task holds the turn, so a cancelled reader does not release it until the disk read has finished.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Spawn;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::metrics::Counters;
use crate::segment::file_access::FileAccess;
use crate::shared::Node;

/// The number of concurrent reads from the disk. Cloud volumes and SSDs need about this many to reach their throughput.
const DISK_TURNS: usize = 32;
/// While the journal needs the disk, a read takes this many turns. More than four reads would delay its writes.
const TURNS_PER_READ_MAX: usize = DISK_TURNS / 4;
/// A read takes one turn for each part of its buffer of this size, so that large entries do not multiply the memory.
const TURN_BYTES: usize = 512 << 10;
/// The number of threads in a pool that allocates buffers for records. The allocator keeps several MiB for each, and four
/// of them read 8 GB/s from the page cache.
const ALLOCATING_THREADS: usize = 4;
/// Appends that have waited this long show that the disk's queue is too long, even if they are few.
const SLOW_APPEND: Duration = Duration::from_millis(20);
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

/// The outcome of one step of a read.
enum Progress<T, F> {
    Done(T),
    Interrupted { step: F, buffer_bytes: usize },
}

fn run_step<T, F>(mut step: F, mut access: FileAccess) -> Progress<T, F>
where
    F: FnMut(&mut FileAccess) -> T,
{
    let outcome = step(&mut access);
    match access.wanted_bytes() {
        Some(buffer_bytes) => Progress::Interrupted { step, buffer_bytes },
        None => Progress::Done(outcome),
    }
}

impl Node {
    /// Calls `step` on blocking threads until its [`FileAccess`] does not interrupt it, and returns that call's result. The
    /// first call uses only the page cache. Each later one can make one large read, so `step` must keep its progress.
    ///
    /// # Errors
    /// The process is shutting down.
    pub(crate) async fn read_in_steps<T, F>(&self, step: F) -> io::Result<T>
    where
        F: FnMut(&mut FileAccess) -> T + Send + 'static,
        T: Send + 'static,
    {
        let pool = &self.cold_reads.cache;
        let thread = pool.take(1).await;
        let first = pool.threads.unboxed_blocking(move || {
            let _thread = thread;
            run_step(step, FileAccess::cache_only())
        });

        match first.await? {
            Progress::Done(outcome) => Ok(outcome),
            Progress::Interrupted { step, buffer_bytes } => {
                Box::pin(self.continue_on_disk(step, buffer_bytes)).await
            }
        }
    }

    async fn continue_on_disk<T, F>(&self, mut step: F, mut buffer_bytes: usize) -> io::Result<T>
    where
        F: FnMut(&mut FileAccess) -> T + Send + 'static,
        T: Send + 'static,
    {
        let mut turn = self.disk_turn(buffer_bytes).await;
        loop {
            let access = FileAccess::disk(buffer_bytes);
            let threads = &self.cold_reads.disk.threads;
            let running = threads.blocking(move || (run_step(step, access), turn));

            let progress;
            (progress, turn) = running.await?;
            (step, buffer_bytes) = match progress {
                Progress::Done(outcome) => return Ok(outcome),
                Progress::Interrupted { step, buffer_bytes } => (step, buffer_bytes),
            };

            // Keeping the turn limits the reads that hold partial results. Waiting for more while holding it could deadlock.
            if turn.num_permits() < self.turns_for(buffer_bytes) {
                drop(turn);
                turn = self.disk_turn(buffer_bytes).await;
            }
        }
    }

    /// Runs a read that cannot be interrupted, such as a step of the scrub or of compaction, in a turn at the disk.
    ///
    /// # Errors
    /// The process is shutting down.
    pub(crate) async fn read_in_background<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let pool = &self.cold_reads.background;
        let thread = pool.take(1).await;
        let turn = self.disk_turn(0).await;

        let running = pool.threads.blocking(move || {
            let _held = (thread, turn);
            read()
        });
        running.await
    }

    /// Whether reads must leave most of the disk to the journal.
    pub(crate) fn is_disk_congested(&self) -> bool {
        self.saturation.is_saturated(self.clock.now()) || self.queue.busy_for() >= SLOW_APPEND
    }

    fn turns_for(&self, buffer_bytes: usize) -> usize {
        if self.is_disk_congested() {
            return TURNS_PER_READ_MAX;
        }
        (buffer_bytes / TURN_BYTES).clamp(1, TURNS_PER_READ_MAX)
    }

    async fn disk_turn(&self, buffer_bytes: usize) -> OwnedSemaphorePermit {
        let _first = self.cold_reads.line.lock().await;
        let count = self.turns_for(buffer_bytes);
        self.cold_reads.disk.take(count).await
    }

    /// Counts a read that has just ended. The reading threads take both times, so that waiting for the first does not count.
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

/// Blocking threads, and one permit for each.
struct Pool {
    permits: Arc<Semaphore>,
    threads: Spawn,
}

impl Pool {
    fn new(spawn: &Spawn, name: &str, count: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(count)),
            threads: spawn.clone().with_blocking_threads(name, count),
        }
    }

    async fn take(&self, count: usize) -> OwnedSemaphorePermit {
        let count = u32::try_from(count).expect("a pool has few threads");
        let taken = self.permits.clone().acquire_many_owned(count).await;
        taken.expect("the semaphore is never closed")
    }
}

/// The reading threads of one store. They start on demand.
pub(crate) struct ColdReads {
    cache: Pool,
    /// Its permits are the turns at the disk.
    disk: Pool,
    background: Pool,
    /// Readers wait here for the disk, so that each counts its turns only when it is next.
    line: tokio::sync::Mutex<()>,
    /// When the slow reads so far will have used up their share.
    even_at: Mutex<Duration>,
}

impl ColdReads {
    pub(crate) fn new(spawn: &Spawn) -> Self {
        Self {
            cache: Pool::new(spawn, "floe-read", ALLOCATING_THREADS),
            disk: Pool::new(spawn, "floe-read-disk", DISK_TURNS),
            background: Pool::new(spawn, "floe-scan", ALLOCATING_THREADS),
            line: tokio::sync::Mutex::default(),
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reads_together_get_a_part_of_the_journals_speed_and_never_pause_for_long() {
        let (reads, ms) = (ColdReads::new(&Spawn::real()), Duration::from_millis);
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
}
