//! Shares the ReadIndex rounds of one partition among concurrent linearizable reads.
//!
//! There is no task: one of the waiting callers runs the round for all of them. If that caller is cancelled, the
//! next one starts a new round.
//!
//! Invariant: a caller receives only the result of a round that began after its call.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct SharedReadIndex {
    /// The number of rounds that have begun.
    begun: AtomicU64,
    /// The number and the result of the last finished round. The lock is held during a round, and is fair.
    finished: Mutex<(u64, bool)>,
}

impl SharedReadIndex {
    /// Returns the result of a round that began after this call. Runs `round` if no other caller has done so.
    pub(crate) async fn confirm(&self, round: impl Future<Output = bool>) -> bool {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut finished = self.finished.lock().await;
        if finished.0 <= begun_before {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *finished = (number, round.await);
        }
        finished.1
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use futures::poll;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_round_share_the_next_one() {
        let shared = SharedReadIndex::default();
        let (finish, finished) = oneshot::channel();
        let mut first = pin!(shared.confirm(async { finished.await.unwrap() }));
        let mut second = pin!(shared.confirm(async { false }));
        let mut third = pin!(shared.confirm(async { unreachable!("the round is shared") }));
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut second).is_pending());
        assert!(poll!(&mut third).is_pending());
        finish.send(true).unwrap();
        assert_eq!(poll!(&mut first), Poll::Ready(true));
        assert_eq!(poll!(&mut second), Poll::Ready(false));
        assert_eq!(poll!(&mut third), Poll::Ready(false));
    }

    #[tokio::test]
    async fn a_cancelled_round_is_repeated() {
        let shared = SharedReadIndex::default();
        let mut first = Box::pin(shared.confirm(std::future::pending()));
        let mut second = pin!(shared.confirm(async { true }));
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut second).is_pending());
        drop(first);
        assert!(second.await);
    }
}
