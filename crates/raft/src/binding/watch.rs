//! A lightweight watch channel for the tasks of one replica.
//!
//! Openraft publishes about twenty values per entry, most of which have no waiting receiver. Tokio's watch channel is
//! designed for thousands of receivers and takes eight locks to wake them. This channel takes only one lock.
//!
//! A replication stream waits on five channels, and is polled several times per entry. A receiver therefore stays
//! registered until the next change, even if its future is dropped, and polling it again takes no lock.
//!
//! Invariant: the version changes only under the lock of the waiters, and all of them are then woken. On an open channel,
//! a registration thus exists exactly as long as the version at which it was made is current.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

/// Creates the watch channels.
pub(crate) struct ReplicaWatch;

struct Channel<T> {
    value: RwLock<T>,
    /// The number of changes. It is incremented only while `value` is locked for writing.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    waiters: Mutex<Waiters>,
}

/// One slot for each receiver that waits. Wakers are woken and dropped only without the lock.
#[derive(Default)]
struct Waiters {
    /// A leader usually has two replication streams, which need no allocation.
    first: [Option<Waker>; 2],
    more: Vec<Option<Waker>>,
}

impl Waiters {
    fn slots(&mut self) -> impl Iterator<Item = &mut Option<Waker>> {
        self.first.iter_mut().chain(&mut self.more)
    }

    /// Puts `waker` into a free slot, and returns the slot's number.
    fn insert(&mut self, waker: Waker) -> usize {
        if let Some((number, slot)) = self.slots().enumerate().find(|(_, slot)| slot.is_none()) {
            *slot = Some(waker);
            return number;
        }
        self.more.push(Some(waker));
        self.first.len() + self.more.len() - 1
    }

    fn wake(mut self) {
        self.slots().filter_map(Option::take).for_each(Waker::wake);
    }
}

/// A receiver's record of its slot in [`Waiters`].
struct Registration {
    version: u64,
    slot: usize,
    waker: Waker,
}

pub(crate) struct Sender<T>(Arc<Channel<T>>);

pub(crate) struct Receiver<T> {
    channel: Arc<Channel<T>>,
    seen_version: u64,
    registration: Option<Registration>,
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
            waiters: Mutex::default(),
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
        let waiters = {
            let mut waiters = self.0.waiters.lock();
            self.0.version.fetch_add(1, SeqCst);
            std::mem::take(&mut *waiters)
        };
        drop(value);
        waiters.wake();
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
            let waiters = std::mem::take(&mut *self.0.waiters.lock());
            waiters.wake();
        }
    }
}

impl<T> Receiver<T> {
    fn new(channel: &Arc<Channel<T>>, seen_version: u64) -> Self {
        channel.receivers.fetch_add(1, SeqCst);
        Self {
            channel: Arc::clone(channel),
            seen_version,
            registration: None,
        }
    }

    fn poll_change(&mut self, context: &Context<'_>) -> Poll<Result<(), RecvError>> {
        loop {
            // Read `senders` before `version`, so that a value sent just before the channel closed
            // is seen.
            let is_closed = self.channel.senders.load(SeqCst) == 0;
            let version = self.channel.version.load(SeqCst);
            if std::mem::replace(&mut self.seen_version, version) != version {
                return Poll::Ready(Ok(()));
            }
            if is_closed {
                return Poll::Ready(Err(RecvError(())));
            }
            if self.register(version, context.waker()) {
                return Poll::Pending;
            }
        }
    }

    /// Ensures that the change after `version`, or the channel's end, wakes `waker`. Returns `false` if it is too late.
    fn register(&mut self, version: u64, waker: &Waker) -> bool {
        let known = self.registration.as_ref();
        if known.is_some_and(|known| known.version == version && known.waker.will_wake(waker)) {
            return true;
        }
        let kept = self.unregister().filter(|kept| kept.will_wake(waker));
        let mut waiters = self.channel.waiters.lock();
        if self.channel.version.load(SeqCst) != version || self.channel.senders.load(SeqCst) == 0 {
            return false;
        }
        self.registration = Some(Registration {
            version,
            slot: waiters.insert(waker.clone()),
            waker: kept.unwrap_or_else(|| waker.clone()),
        });
        true
    }

    /// Frees the receiver's slot if it still has one, and returns the waker that it last registered.
    fn unregister(&mut self) -> Option<Waker> {
        let known = self.registration.take()?;
        let is_current = || self.channel.version.load(SeqCst) == known.version;
        if is_current() {
            let mut waiters = self.channel.waiters.lock();
            // After a change, the slot may belong to another receiver.
            let slot = waiters.slots().nth(known.slot).filter(|_| is_current());
            let removed = slot.and_then(Option::take);
            drop(waiters);
            drop(removed);
        }
        Some(known.waker)
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<ReplicaWatch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        // Yield cooperatively, so that a caller that loops on a closed channel does not starve
        // other tasks.
        tokio::task::coop::cooperative(poll_fn(|context| self.poll_change(context)))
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
        self.unregister();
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

    /// Counts how often it is woken.
    #[derive(Default)]
    struct Task(AtomicUsize);

    impl std::task::Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    fn wait(receiver: &mut Receiver<u32>) -> Arc<Task> {
        let task = Arc::<Task>::default();
        let waker = Waker::from(Arc::clone(&task));
        assert!(
            receiver
                .poll_change(&Context::from_waker(&waker))
                .is_pending()
        );
        task
    }

    #[test]
    fn a_change_wakes_the_latest_task_of_every_receiver() {
        let (sender, receiver) = ReplicaWatch::channel(0);
        let mut receivers = vec![receiver; 5];
        let earlier: Vec<_> = receivers.iter_mut().map(wait).collect();
        let latest: Vec<_> = receivers.iter_mut().map(wait).collect();
        sender.send(1).unwrap();
        assert!(earlier.iter().all(|task| task.0.load(SeqCst) == 0));
        assert!(latest.iter().all(|task| task.0.load(SeqCst) == 1));
    }

    #[test]
    fn a_dropped_receiver_frees_only_its_own_slot() {
        let (sender, mut outdated) = ReplicaWatch::channel(0);
        wait(&mut outdated);
        sender.send(1).unwrap();
        let mut current = sender.subscribe();
        let task = wait(&mut current);
        drop(outdated);
        for _ in 0..10 {
            wait(&mut sender.subscribe());
        }
        assert!(sender.0.waiters.lock().more.is_empty());
        drop(sender);
        assert_eq!(task.0.load(SeqCst), 1);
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
