//! [`QueueConsumer`]: receives the records of a queue, which Kafka calls a share group, as jobs.

mod calls;
mod driver;
mod fetches;
mod isolation;
mod job;
mod listing;
mod locks;
mod routes;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use floe_rpc::QueueMember;
use futures::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use self::driver::{Command, Driver};
pub use self::job::Job;
use self::job::Offer;
use crate::error::Cause;
use crate::routing::{group_name, topic_name};
use crate::{Client, Error};

const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
const IN_FLIGHT_MAX: usize = 10_000;

/// Configures a [`QueueConsumer`]. Returned by [`Client::queue`].
#[derive(Debug)]
#[must_use]
pub struct QueueBuilder {
    client: Client,
    group: String,
    topics: Vec<String>,
    options: Options,
}

#[derive(Clone, Copy, Debug)]
struct Options {
    in_flight: usize,
    renew_for: Duration,
    isolate_for: Duration,
}

impl Client {
    /// Returns a builder for a consumer of the queue `group`. Each record goes to one of the queue's consumers at a
    /// time, until one accepts it. A queue that does not exist is created, and starts at the first record.
    pub fn queue(&self, group: impl Into<String>) -> QueueBuilder {
        QueueBuilder {
            client: self.clone(),
            group: group.into(),
            topics: Vec::new(),
            options: Options {
                in_flight: 8,
                renew_for: Duration::from_secs(3600),
                isolate_for: Duration::ZERO,
            },
        }
    }
}

impl QueueBuilder {
    /// Sets the topics to read. The default is all topics to which the queue is already subscribed.
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// Sets how many records the consumer holds at most, from 1 to 10,000. The default is 8. While the application
    /// has that many unfinished jobs, [`QueueConsumer::try_next`] waits.
    pub fn in_flight(mut self, records: usize) -> Self {
        self.options.in_flight = records;
        self
    }

    /// Sets for how long the lock of a job is renewed. The default is one hour, after which a job that hangs is retried.
    pub fn renew_for(mut self, duration: Duration) -> Self {
        self.options.renew_for = duration;
        self
    }

    /// Sets for how long the last delivery of a record runs alone, so that a crash makes no other record a dead letter.
    /// Meanwhile, [`QueueConsumer::try_next`] waits. The job itself waits as long for the running ones, but at most 30
    /// seconds. The default is zero, because this would stall an application that collects several jobs before it finishes them.
    pub fn isolate_for(mut self, duration: Duration) -> Self {
        self.options.isolate_for = duration;
        self
    }

    /// Joins the queue.
    ///
    /// If this future is dropped, the queue may list the member until its session expires. It holds no records.
    ///
    /// # Errors
    /// `NotFound` for an unknown topic. `InvalidInput` if there is no topic to read, access is denied, or the name
    /// belongs to a consumer group. `Incompatible` if the cluster does not support queues yet. `Unavailable`.
    pub async fn build(self) -> Result<QueueConsumer, Error> {
        let Self {
            client,
            group,
            topics,
            options,
        } = self;
        if !(1..=IN_FLIGHT_MAX).contains(&options.in_flight) {
            return Err(Cause::Option {
                option: "in_flight",
                range: "from 1 to 10,000",
            }
            .into());
        }

        let group = group_name(group)?;
        let mut topics = topics
            .into_iter()
            .map(topic_name)
            .collect::<Result<Vec<_>, _>>()?;

        // A consumer that names no topics follows those of the queue.
        let mut topics_due_at = None;
        if topics.is_empty() {
            topics_due_at = Some(client.core.env.clock.now());
            topics = driver::topics_of(&client, group.clone()).await?;
        }
        if topics.is_empty() {
            return Err(Cause::Option {
                option: "topics",
                range: "given, because the queue has none that this client may describe",
            }
            .into());
        }

        for topic in &topics {
            client.fresh_layout_of(topic, false, BUILD_TIMEOUT).await?;
        }

        let member = QueueMember {
            group,
            member_id: client.new_member_id(),
        };

        // Each job sends one command, and the consumer a request for a job and one to close.
        let (commands, received) = mpsc::channel(options.in_flight + 2);
        let mut driver =
            Driver::join(client.clone(), member, topics, options, BUILD_TIMEOUT).await?;
        driver.topics_due_at = topics_due_at;

        let offer = Arc::clone(&driver.offer);
        let task = AbortOnDropHandle::new(client.core.env.spawn.task(driver.run(received)));
        Ok(QueueConsumer {
            client,
            offer,
            commands,
            requested: None,
            task,
        })
    }
}

/// One of the consumers of a queue. Delivery is at least once and in no particular order.
///
/// It is a [`Stream`] of jobs, which an error does not end. Each job has its own acknowledgement, so combinators such as
/// `for_each_concurrent` are safe.
///
/// Call [`close`](Self::close) when done. Dropping the consumer counts as a failed delivery of the records that it holds.
#[derive(Debug)]
pub struct QueueConsumer {
    client: Client,
    commands: mpsc::Sender<Command>,
    /// The request for a job, whose reply says that `offer` was filled. It outlives a call that is cancelled.
    requested: Option<oneshot::Receiver<Result<(), Error>>>,
    offer: Offer,
    task: AbortOnDropHandle<()>,
}

impl QueueConsumer {
    /// Waits for the next job, also through leader changes and outages. It returns `None` only if the runtime is
    /// shutting down. This method is cancel safe: a record that no call takes within a second goes back to the queue.
    ///
    /// # Errors
    /// `NotFound` if a topic was deleted, `InvalidInput` if access is denied, `Corrupt`. The consumer remains usable.
    pub async fn try_next(&mut self) -> Result<Option<Job>, Error> {
        self.next().await.transpose()
    }

    /// Like [`try_next`](Self::try_next), in the form of a stream's item. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Job, Error>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the records that the application has not seen, waits for the acknowledgements in progress, and leaves
    /// the queue. Unfinished jobs count as failed deliveries. Dropping this future drops the consumer.
    pub async fn close(mut self) {
        self.requested = None;
        drop(self.commands.try_send(Command::Close));
        drop(self.task.await);
    }
}

impl Stream for QueueConsumer {
    type Item = Result<Job, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let consumer = self.get_mut();
        ready!(consumer.client.poll_proceed(cx));

        loop {
            let requested = consumer.requested.get_or_insert_with(|| {
                let (reply, requested) = oneshot::channel();
                drop(consumer.commands.try_send(Command::Next(reply)));
                requested
            });
            let reply = ready!(Pin::new(requested).poll(cx));
            consumer.requested = None;

            let Ok(offered) = reply else {
                // The consumer's task has ended.
                return Poll::Ready(None);
            };
            offered?;

            // If the last call was cancelled, the record may have gone back to the queue since.
            if let Some(record) = consumer.offer.lock().take() {
                return Poll::Ready(Some(Ok(Job::new(record, consumer.commands.clone()))));
            }
        }
    }
}
