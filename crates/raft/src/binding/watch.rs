//! A lightweight watch channel for the tasks of one replica.
//!
//! Openraft publishes about twenty values per entry, most of which have no waiting receiver. Tokio's watch channel is
//! designed for thousands of receivers and takes eight locks to wake them. This channel takes only one lock.
//!
//! Invariant: a receiver registers for a wake-up before it reads the version, so it misses no
//! change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// Creates the watch channels.
pub(crate) struct ReplicaWatch;

struct Channel<T> {
    value: RwLock<T>,
    /// The number of changes. It is incremented only while `value` is locked for writing.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    change: Notify,
}

pub(crate) struct Sender<T>(Arc<Channel<T>>);

pub(crate) struct Receiver<T> {
    channel: Arc<Channel<T>>,
    seen_version: u64,
}

impl Watch for ReplicaWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let channel = Arc::new(Channel {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            change: Notify::new(),
        });
        let receiver = Receiver::new(&channel, 0);
        (Sender(channel), receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<ReplicaWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(SeqCst) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, SeqCst);
        drop(value);
        self.0.change.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(SeqCst))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            self.0.change.notify_waiters();
        }
    }
}

impl<T> Receiver<T> {
    fn new(channel: &Arc<Channel<T>>, seen_version: u64) -> Self {
        channel.receivers.fetch_add(1, SeqCst);
        Self {
            channel: Arc::clone(channel),
            seen_version,
        }
    }

    async fn next_change(&mut self) -> Result<(), RecvError> {
        loop {
            let change = self.channel.change.notified();
            // Read `senders` before `version`, so that a value sent just before the channel closed
            // is seen.
            let is_closed = self.channel.senders.load(SeqCst) == 0;
            let version = self.channel.version.load(SeqCst);
            if std::mem::replace(&mut self.seen_version, version) != version {
                return Ok(());
            }
            if is_closed {
                return Err(RecvError(()));
            }
            change.await;
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<ReplicaWatch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        // Yield cooperatively, so that a caller that loops on a closed channel does not starve
        // other tasks.
        tokio::task::coop::cooperative(self.next_change())
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen_version = self.channel.version.load(SeqCst);
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.channel, self.seen_version)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.receivers.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binding::runtime::RaftGroupRuntime;

    type Suite = openraft::testing::runtime::Suite<RaftGroupRuntime>;

    #[tokio::test]
    async fn it_does_what_openraft_expects_of_a_watch_channel() {
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_change_is_missed_nor_the_last_one_before_the_end() {
        const CHANGES: u32 = 20_000;
        let (ping, mut pings) = ReplicaWatch::channel(0);
        let (pong, mut pongs) = ReplicaWatch::channel(0);
        let echo = crate::binding::group_tasks::spawn(async move {
            while pings.changed().await.is_ok() {
                pong.send(*pings.borrow_and_update()).unwrap();
            }
        });
        for number in 1..CHANGES {
            ping.send(number).unwrap();
            pongs.changed().await.unwrap();
            assert_eq!(*pongs.borrow_watched(), number);
        }
        ping.send(CHANGES).unwrap();
        drop(ping);
        echo.await.unwrap();
        assert_eq!(*pongs.borrow_watched(), CHANGES);
    }
}
