//! A small bounded channel for the tasks of one replica.
//!
//! Openraft has four channels per replica, and they rarely hold more than one message. Tokio's channel allocates 32
//! slots at a time and uses them in turn, which costs tens of KB per replica and a cache miss per message. This
//! channel grows on demand and reuses its first slot.
//!
//! Invariant: messages are received in the order in which their `send` futures were first polled, even if the channel
//! was full.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use openraft::OptionalSend;
use openraft::async_runtime::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::coop;

/// An empty channel keeps at most this many slots. A channel rarely holds more than one message, so the memory of a
/// burst is given back.
const KEPT_SLOTS: usize = 16;

/// Creates the channels.
pub(crate) struct ReplicaChannel;

struct Channel<T> {
    capacity: usize,
    state: Mutex<State<T>>,
    /// Orders the senders that found the channel full.
    turn: tokio::sync::Mutex<()>,
}

struct State<T> {
    messages: VecDeque<T>,
    receiver: Option<Waker>,
    senders: usize,
    is_closed: bool,
    /// The number of senders that wait for space, and the waker of the first one.
    waiting: usize,
    first_waiting: Option<Waker>,
}

pub(crate) struct Sender<T>(Arc<Channel<T>>);
pub(crate) struct WeakSender<T>(Arc<Channel<T>>);
pub(crate) struct Receiver<T>(Arc<Channel<T>>);

impl Mpsc for ReplicaChannel {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let channel = Arc::new(Channel {
            capacity,
            state: Mutex::new(State {
                messages: VecDeque::new(),
                receiver: None,
                senders: 1,
                is_closed: false,
                waiting: 0,
                first_waiting: None,
            }),
            turn: tokio::sync::Mutex::new(()),
        });
        (Sender(Arc::clone(&channel)), Receiver(channel))
    }
}

/// Queues a message, and wakes the receiver after releasing the lock.
fn push<T>(mut state: MutexGuard<'_, State<T>>, message: T) -> Result<(), SendError<T>> {
    if state.is_closed {
        return Err(SendError(message));
    }
    state.messages.push_back(message);
    let receiver = state.receiver.take();
    drop(state);
    receiver.into_iter().for_each(Waker::wake);
    Ok(())
}

/// Counts one sender as waiting for space.
struct Waiting<'a, T>(&'a Channel<T>);

impl<T> Drop for Waiting<'_, T> {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

impl<T> Waiting<'_, T> {
    async fn send(self, message: T) -> Result<(), SendError<T>> {
        let channel = self.0;
        let _turn = coop::unconstrained(channel.turn.lock()).await;
        poll_fn(|context| {
            let mut state = channel.state.lock();
            if state.messages.len() < channel.capacity {
                return Poll::Ready(());
            }
            state.first_waiting = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
        push(channel.state.lock(), message)
    }
}

impl<T: OptionalSend> MpscSender<ReplicaChannel, T> for Sender<T> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        let waiting = {
            let mut state = self.0.state.lock();
            if state.waiting == 0 && state.messages.len() < self.0.capacity {
                return push(state, message);
            }
            state.waiting += 1;
            // Boxed, so that this rare case does not enlarge every future that sends.
            Box::pin(Waiting(&self.0).send(message))
        };
        waiting.await
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T: OptionalSend> MpscWeakSender<ReplicaChannel, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.state.lock();
        (state.senders > 0).then(|| {
            state.senders += 1;
            Sender(Arc::clone(&self.0))
        })
    }
}

impl<T> Receiver<T> {
    /// Takes the next message. If there is none, registers the waker of `context`.
    fn take(&self, context: Option<&Context<'_>>) -> Result<T, TryRecvError> {
        let mut state = self.0.state.lock();
        let Some(message) = state.messages.pop_front() else {
            if state.senders == 0 {
                return Err(TryRecvError::Disconnected);
            }
            if let Some(waker) = context.map(Context::waker) {
                match &mut state.receiver {
                    Some(known) => known.clone_from(waker),
                    none => *none = Some(waker.clone()),
                }
            }
            return Err(TryRecvError::Empty);
        };
        if state.messages.is_empty() {
            // Clearing moves the ring buffer's head back to the first slot.
            state.messages.clear();
            state.messages.shrink_to(KEPT_SLOTS);
        }
        let first_waiting = state.first_waiting.take();
        drop(state);
        first_waiting.into_iter().for_each(Waker::wake);
        Ok(message)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            // A replica that always has messages must still yield to other tasks.
            let budget = ready!(coop::poll_proceed(context));
            match self.take(Some(context)) {
                Err(TryRecvError::Empty) => Poll::Pending,
                taken => {
                    budget.made_progress();
                    Poll::Ready(taken.ok())
                }
            }
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.take(None)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.senders -= 1;
        let is_last = state.senders == 0;
        let receiver = state.receiver.take_if(|_| is_last);
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        // A message can hold a sender, so drop the messages without the lock.
        let unread = (std::mem::take(&mut state.messages), state.receiver.take());
        let first_waiting = state.first_waiting.take();
        drop(state);
        drop(unread);
        first_waiting.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn senders_that_wait_for_space_are_not_overtaken() {
        let (sender, mut receiver) = ReplicaChannel::channel(2);
        sender.send(1).await.unwrap();
        sender.send(2).await.unwrap();
        let (mut third, mut abandoned) = (Box::pin(sender.send(3)), Box::pin(sender.send(0)));
        assert!((&mut third).now_or_never().is_none());
        assert!((&mut abandoned).now_or_never().is_none());
        assert_eq!(receiver.recv().await, Some(1));
        assert_eq!(receiver.recv().await, Some(2));

        let mut fourth = Box::pin(sender.send(4));
        assert!((&mut fourth).now_or_never().is_none());
        drop(abandoned);
        tokio::try_join!(fourth, third).unwrap();
        assert_eq!(receiver.recv().await, Some(3));
        assert_eq!(receiver.recv().await, Some(4));
        assert!(sender.send(5).now_or_never().is_some());
    }

    #[tokio::test]
    async fn closing_either_end_wakes_the_other() {
        let (sender, mut receiver) = ReplicaChannel::channel(1);
        let weak = sender.downgrade();
        sender.send(1).await.unwrap();
        let reading = floe_env::Spawn::real()
            .task(async move { (receiver.recv().await, receiver.recv().await) });
        tokio::task::yield_now().await;
        drop(weak.upgrade().unwrap());
        drop(sender);
        assert_eq!(reading.await.unwrap(), (Some(1), None));
        assert!(weak.upgrade().is_none());

        let (sender, receiver) = ReplicaChannel::channel(1);
        sender.send(1).await.unwrap();
        let sending = floe_env::Spawn::real().task(async move { sender.send(2).await.is_err() });
        tokio::task::yield_now().await;
        drop(receiver);
        assert!(sending.await.unwrap());
    }
}
