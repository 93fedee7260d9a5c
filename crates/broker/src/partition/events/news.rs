//! Tells readers which of their partitions have changed, so that they need not read the others.
//!
//! A reader numbers its partitions (*slots*), and watches each one before it reads it. The next change of the partition
//! marks the slot in the reader's [`News`] and ends the watch.
//!
//! Invariants:
//! - Every change after a watch has begun marks its slot, in the task that makes the change. A mark can be spurious.
//! - A watch fires once, so a reader that has gone idle costs the producers nothing.
//! - A watch does not keep its replica open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::partition::Partition;

/// The slots of one reader that have changed.
#[derive(Debug, Default)]
pub(crate) struct News {
    slots: Mutex<BTreeSet<usize>>,
    marked: Notify,
}

impl News {
    pub(crate) fn mark(&self, slot: usize) {
        self.slots.lock().insert(slot);
        self.marked.notify_waiters();
    }

    /// Returns the marked slots, and clears the marks.
    pub(crate) fn take(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.slots.lock())
    }

    /// Waits until a slot is marked. It clears nothing, so it can be cancelled.
    pub(crate) async fn wait(&self) {
        let marked = self.marked.notified();
        let is_empty = self.slots.lock().is_empty();
        if is_empty {
            marked.await;
        }
    }
}

/// The readers that wait for the next change of one thing.
#[derive(Debug, Default)]
pub(crate) struct Watchers(Mutex<WatcherList>);

#[derive(Debug, Default)]
struct WatcherList {
    by_id: BTreeMap<u64, Watcher>,
    last_id: u64,
    announcements: u64,
}

#[derive(Debug)]
struct Watcher {
    news: Arc<News>,
    slot: usize,
}

impl Watchers {
    /// Marks `slot` at the next announcement, unless the result is dropped first.
    pub(crate) fn watch(self: &Arc<Self>, news: &Arc<News>, slot: usize) -> Watch {
        let news = Arc::clone(news);

        let mut list = self.0.lock();
        list.last_id += 1;
        let id = list.last_id;
        list.by_id.insert(id, Watcher { news, slot });

        let watchers = Arc::clone(self);
        Watch { watchers, id }
    }

    /// Fires all watches. The change must already be visible.
    pub(crate) fn announce(&self) {
        let mut list = self.0.lock();
        list.announcements += 1;
        while let Some((_, watcher)) = list.by_id.pop_first() {
            watcher.news.mark(watcher.slot);
        }
    }
}

impl Wake for Watchers {
    fn wake(self: Arc<Self>) {
        self.announce();
    }
}

/// A reader's place among [`Watchers`], which it gives up when this is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Watch {
    watchers: Arc<Watchers>,
    id: u64,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.watchers.0.lock().by_id.remove(&self.id);
    }
}

/// Connects a partition's watchers to the channels of its high watermark and its role.
#[derive(Default)]
pub(crate) struct Announcer {
    watchers: Arc<Watchers>,
    subscription: Mutex<Option<Subscription>>,
}

/// One wait on the channels, which all watchers share. They are its waker, so it needs no task.
struct Subscription {
    /// The number of announcements before it began. A later one may have used it up.
    announcements: u64,
    _change: BoxFuture<'static, ()>,
}

impl Announcer {
    /// `next_change` must resolve at the first change after it was called.
    fn watch<F>(&self, news: &Arc<News>, slot: usize, next_change: impl FnOnce() -> F) -> Watch
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let watch = self.watchers.watch(news, slot);

        let mut subscription = self.subscription.lock();
        let announcements = self.watchers.0.lock().announcements;
        if let Some(current) = &*subscription
            && current.announcements == announcements
        {
            return watch;
        }

        // A task that has used up its cooperative budget would not register the waker with the channels.
        let mut change = tokio::task::unconstrained(next_change()).boxed();
        let waker = Waker::from(Arc::clone(&self.watchers));
        let polled = change.poll_unpin(&mut Context::from_waker(&waker));
        if polled.is_ready() {
            self.watchers.announce();
        }

        *subscription = Some(Subscription {
            announcements,
            _change: change,
        });
        watch
    }
}

impl Partition {
    /// Marks `slot` at the next change of the high watermark or the role, or at the next [`announce`](Self::announce).
    pub(crate) fn watch(&self, news: &Arc<News>, slot: usize) -> Watch {
        self.announcer.watch(news, slot, || {
            let mut high_watermark = self.log().watch_high_watermark();
            let mut role = self.raft.watch_role();
            async move {
                tokio::select! {
                    biased;
                    _ = high_watermark.changed() => {}
                    _ = role.changed() => {}
                }
            }
        })
    }

    /// Tells the readers of a change that moves neither the high watermark nor the role, such as a trim.
    pub(crate) fn announce(&self) {
        self.announcer.watchers.announce();
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.watchers.announce();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[derive(Default)]
    struct Fixture {
        announcer: Announcer,
        channel: watch::Sender<()>,
        news: Arc<News>,
    }

    impl Fixture {
        fn watch(&self, slot: usize) -> Watch {
            self.announcer.watch(&self.news, slot, || {
                let mut receiver = self.channel.subscribe();
                async move { receiver.changed().await.unwrap() }
            })
        }

        fn marks_of_a_change(&self) -> Vec<usize> {
            self.channel.send_replace(());
            self.news.take().into_iter().collect()
        }
    }

    #[test]
    fn watches_share_one_subscription_and_fire_once() {
        let fixture = Fixture::default();
        let _watches = [fixture.watch(1), fixture.watch(2)];
        assert_eq!(fixture.channel.receiver_count(), 1);
        assert_eq!(fixture.marks_of_a_change(), [1, 2]);
        assert!(fixture.marks_of_a_change().is_empty());

        let _again = fixture.watch(2);
        assert_eq!(fixture.marks_of_a_change(), [2]);
    }

    #[test]
    fn a_dropped_watch_leaves_nothing_behind() {
        let fixture = Fixture::default();
        drop(fixture.watch(1));
        assert_eq!(Arc::strong_count(&fixture.news), 1);

        let _watch = fixture.watch(2);
        assert_eq!(fixture.marks_of_a_change(), [2]);
    }

    #[tokio::test]
    async fn a_task_without_cooperative_budget_misses_no_change() {
        let fixture = Fixture::default();
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }

        let _watch = fixture.watch(1);
        assert_eq!(fixture.marks_of_a_change(), [1]);
    }

    #[test]
    fn a_wait_ends_at_a_mark_before_it_or_during_it() {
        let news = News::default();
        let mut early = Box::pin(news.wait());
        assert!(early.as_mut().now_or_never().is_none());

        news.mark(7);
        assert!(early.now_or_never().is_some());
        assert!(news.wait().now_or_never().is_some());
    }
}
