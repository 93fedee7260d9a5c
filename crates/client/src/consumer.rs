//! The consumer, which reads records as a member of a group or from specific partitions.
//!
//! Two background tasks serve a consumer. The fetcher prefetches records, and the membership task
//! sends heartbeats and commits. The `Consumer` itself only returns prefetched records.
//!
//! Invariant: between its assignment and a revocation, loss or seek, a partition's messages are
//! returned in offset order, each exactly once.

mod assignment;
mod builder;
mod current_batch;
mod events;
mod fetcher;
mod membership;
mod offset_store;
mod partition;
mod pattern;
mod processing;
mod revocation;
mod shared;
mod transactional;
mod unfinished;

pub use builder::{ConsumerBuilder, OutOfRange, ReaderBuilder, Start};
pub(crate) use current_batch::records_of;
pub use events::{RebalanceEvent, RebalanceEvents};
pub use offset_store::OffsetStore;
pub use revocation::Revocation;
pub(crate) use transactional::TransactionalOffsets;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use floe_model::ordering::CollectMap as _;
use floe_model::{Offset, PartitionIndex, TopicName, TopicPartition};
use floe_rpc::PartitionKey;
use futures::Stream;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::current_batch::CurrentBatch;
use self::fetcher::Fetcher;
use self::membership::Membership;
use self::partition::StartPosition;
use self::pattern::TopicPatterns;
use self::shared::{ConsumerCore, MembershipSettings};
use crate::error::Cause;
use crate::routing::{Coordinator, group_name, topic_name};
use crate::{Error, Message};

/// How long `build` may take to find the topics and the coordinator.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of calls such as `commit` and `assign`, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// An endless stream of messages, built with [`Client::consumer`](crate::Client::consumer) or
/// [`Client::reader`](crate::Client::reader).
///
/// Records of a transaction are returned only after it has committed, as with Kafka's `read_committed`. The end of a
/// partition, here called its high watermark, is therefore the first offset of its oldest open transaction, if any.
///
/// An error in the stream does not end it. The affected partition keeps its position, and the other
/// partitions continue.
///
/// Polling the stream marks the previous message as processed, so combinators such as `for_each_concurrent` would
/// commit unfinished work. Use [`process`](Self::process) or an [`offset_store`](Self::offset_store) for that.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # // Runs where a cluster does; scripts/test starts one for it.
/// # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let client = floe_client::Client::connect(&server).await?;
/// # client.admin().create_topic("menu").if_not_exists().send().await?;
/// # client.producer("menu").build().await?.send(floe_client::Record::new("flat white")).await?;
/// use floe_client::Start;
///
/// let mut reader = client.reader().topic("menu", Start::Start).build().await?;
/// while let Some(message) = reader.next().await {
///     let message = message?;
///     println!("{}/{}: {:?}", message.partition, message.offset, message.value);
/// #     break;
/// }
/// # Ok(())
/// # })
/// # }
/// ```
pub struct Consumer {
    shared: Arc<ConsumerCore>,
    /// The batch whose messages are being returned.
    current: Option<CurrentBatch>,
    fetcher: Option<JoinHandle<()>>,
    membership: Option<JoinHandle<Result<(), Error>>>,
}

impl Consumer {
    pub(crate) fn join(builder: ConsumerBuilder) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let client = builder.client;
            let coordinator = Coordinator::new(group_name(builder.group)?);
            let patterns = TopicPatterns::new(&builder.patterns, builder.pattern_refresh)?;
            if builder.topics.is_empty() && patterns.is_none() {
                return Err(Cause::Option {
                    option: "topics",
                    range: "a list of at least one topic",
                }
                .into());
            }

            let mut topics = Vec::with_capacity(builder.topics.len());
            let mut partition_counts = BTreeMap::new();
            for topic in builder.topics {
                let topic = topic_name(topic)?;
                let layout = client.fresh_layout_of(&topic, false, BUILD_TIMEOUT).await?;
                partition_counts.insert(layout.topic_id, layout.partition_count());
                topics.push(topic);
            }
            if let Some(patterns) = &patterns {
                for topic in patterns
                    .list(&client, &coordinator, BUILD_TIMEOUT)
                    .await?
                    .topics
                {
                    let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
                    partition_counts.insert(topic.topic_id, count);
                }
            }

            let group = MembershipSettings {
                coordinator,
                topics,
                patterns,
                before_revoke: builder.before_revoke,
                instance_id: builder.instance_id,
                start: builder.start,
                partition_counts,
                auto_commit: builder.auto_commit,
                session_timeout: builder.session_timeout,
                rebalance_timeout: builder.rebalance_timeout,
                assignor: builder.assignor,
            };
            let shared = Arc::new(ConsumerCore::new(client, builder.fetch, Some(group)));
            Self::start(shared).joined().await
        })
    }

    /// The membership task joins, so that it also leaves the group if this future is dropped.
    async fn joined(mut self) -> Result<Self, Error> {
        let (respond, response) = oneshot::channel();
        let membership = Membership::new(Arc::clone(&self.shared));
        let spawn = &self.shared.client.core.env.spawn;
        self.membership = Some(spawn.task(membership.run(BUILD_TIMEOUT, respond)));

        response.await.map_err(|_| Cause::Closed)??;
        Ok(self)
    }

    pub(crate) fn read(builder: ReaderBuilder) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let shared = Arc::new(ConsumerCore::new(builder.client, builder.fetch, None));
            for (topic, partition, start) in builder.choices {
                choose(&shared, topic, partition, start, BUILD_TIMEOUT).await?;
            }
            Ok(Self::start(shared))
        })
    }

    fn start(shared: Arc<ConsumerCore>) -> Self {
        let fetcher = Fetcher::new(Arc::clone(&shared));
        let fetcher = shared.client.core.env.spawn.task(fetcher.run());
        Self {
            shared,
            current: None,
            fetcher: Some(fetcher),
            membership: None,
        }
    }

    /// Waits for the next message, and marks the previous message as processed unless the consumer has an
    /// [`offset_store`](Self::offset_store). This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Message, Error>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the currently assigned partitions, in ascending order.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        let holding = self.shared.holding.lock();
        let readable = holding
            .partitions
            .values()
            .filter(|partition| !partition.is_revoked);
        let mut names: Vec<_> = readable.map(|partition| partition.name()).collect();
        names.sort();
        names
    }

    /// Like [`assignment`](Self::assignment), but a group member waits until it has a partition. If the group has more
    /// members than partitions, that can take forever. This method is cancel safe.
    pub async fn wait_for_assignment(&mut self) -> Vec<TopicPartition> {
        self.shared.client.yield_if_busy().await;

        std::future::poll_fn(|cx| {
            // Every heartbeat response wakes the task, and one follows each new assignment at once.
            self.shared.holding.lock().wait(cx.waker());

            let partitions = self.assignment();
            if partitions.is_empty() && self.shared.group.is_some() {
                return Poll::Pending;
            }
            Poll::Ready(partitions)
        })
        .await
    }

    /// Returns the offset of the next message of a partition, or `None` if the partition is not
    /// assigned or its start offset is still being looked up.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.shared.holding.lock().get(partition)?.position
    }

    /// Returns the number of records between the position and the last known last stable offset.
    #[must_use]
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        let holding = self.shared.holding.lock();
        let partition = holding.get(partition)?;
        let lag = partition.high_watermark? - partition.position?;
        Some(u64::try_from(lag).unwrap_or(0))
    }

    /// Starts reading another partition from `start`, for example one that was just added to its
    /// topic. A partition that is already assigned keeps its position. This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` if the name is invalid, or if this consumer belongs to a group, because the
    /// group assigns its partitions; `NotFound` if the topic or partition does not exist;
    /// `Unavailable`.
    pub async fn assign(
        &mut self,
        topic: impl Into<String>,
        partition: u32,
        start: Start,
    ) -> Result<(), Error> {
        if self.shared.group.is_some() {
            let (option, range) = ("the consumer", "built without a group to use assign");
            return Err(Cause::Option { option, range }.into());
        }
        choose(
            &self.shared,
            topic.into(),
            Some(partition),
            start,
            CALL_TIMEOUT,
        )
        .await?;
        self.shared.fetch_wake.notify_one();
        Ok(())
    }

    /// Continues reading a partition at `offset`, as in `seek(&TopicPartition::new("orders", 0)?,
    /// Offset(42))`. With an [`offset_store`](Self::offset_store), the earlier messages below `offset` must still be stored.
    ///
    /// # Errors
    /// `InvalidInput` when the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, offset: Offset) -> Result<(), Error> {
        let mut holding = self.shared.holding.lock();
        let Some(key) = holding.key_of(partition) else {
            let error = Error::from(Cause::NotAssigned);
            return Err(error.in_partition(&partition.topic, partition.partition));
        };
        holding.seek(key, offset);
        drop(holding);
        self.shared.fetch_wake.notify_one();
        Ok(())
    }

    /// Continues reading these partitions at a time, at their start or at their end, as in
    /// `seek_to(&partitions, Start::Timestamp(noon_ms))`. A partition without a record at or after that
    /// time continues at its end. A new group member must first [wait for its partitions](Self::wait_for_assignment).
    /// This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` if the list is empty or a partition is not assigned, `Unavailable`. No partition has moved then.
    pub async fn seek_to(
        &mut self,
        partitions: &[TopicPartition],
        start: Start,
    ) -> Result<(), Error> {
        if partitions.is_empty() {
            return Err(Error::from(Cause::Option {
                option: "partitions",
                range: "a list of at least one partition; see wait_for_assignment",
            }));
        }

        let not_assigned = |name: &TopicPartition| {
            Error::from(Cause::NotAssigned).in_partition(&name.topic, name.partition)
        };

        let mut starts: BTreeMap<&TopicName, Vec<(PartitionKey, Start)>> = BTreeMap::new();
        for name in partitions {
            let key = self.shared.holding.lock().key_of(name);
            let key = key.ok_or_else(|| not_assigned(name))?;
            starts.entry(&name.topic).or_default().push((key, start));
        }

        let mut offsets = BTreeMap::new();
        for (topic, starts) in starts {
            offsets.extend(
                self.shared
                    .client
                    .begin_offsets(topic, &starts, CALL_TIMEOUT)
                    .await?,
            );
        }

        // The assignment may have changed during the lookups.
        let mut holding = self.shared.holding.lock();
        for name in partitions {
            if holding
                .key_of(name)
                .is_none_or(|key| !offsets.contains_key(&key))
            {
                return Err(not_assigned(name));
            }
        }

        for (key, offset) in offsets {
            holding.seek(key, offset);
        }
        self.shared.fetch_wake.notify_one();
        Ok(())
    }

    /// Stops returning messages from these partitions until [`resume`](Self::resume) is called.
    /// Partitions that are not assigned are ignored. A partition that is revoked and assigned again
    /// is no longer paused.
    pub fn pause(&mut self, partitions: &[TopicPartition]) {
        let mut holding = self.shared.holding.lock();
        for name in partitions {
            if let Some(key) = holding.key_of(name) {
                holding.suspend(key, |partition| partition.is_paused = true);
            }
        }
        drop(holding);
        // Pausing dropped the prefetched batches of these partitions, so the fetcher has memory for other
        // partitions.
        self.shared.fetch_wake.notify_one();
    }

    /// Resumes partitions that were stopped with [`pause`](Self::pause).
    pub fn resume(&mut self, partitions: &[TopicPartition]) {
        let mut holding = self.shared.holding.lock();
        for name in partitions {
            if let Some(key) = holding.key_of(name)
                && let Some(partition) = holding.partitions.get_mut(&key)
            {
                partition.is_paused = false;
            }
        }
        drop(holding);
        self.shared.fetch_wake.notify_one();
    }

    /// Commits the position of every partition. All messages returned so far count as processed, unless the consumer
    /// has an [`offset_store`](Self::offset_store).
    ///
    /// If this future is dropped, the commit may still take effect, but never after a later one.
    ///
    /// # Errors
    /// `Fenced` if a partition was reassigned before its returned messages were committed; the
    /// other partitions are still committed. `InvalidInput` if this consumer has no group;
    /// `Unavailable`, `TimedOut`.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let commit = self.shared.holding.lock().commit_positions();
        self.shared.commit_each(commit, CALL_TIMEOUT).await?;
        self.shared.holding.lock().report_lost()
    }

    /// Commits these offsets atomically. Each offset is that of the next message to read.
    ///
    /// If this future is dropped, the commit may still take effect, but never after a later one.
    ///
    /// # Errors
    /// The same as [`Consumer::commit`]. `Fenced` also if the offset dates from an earlier
    /// assignment of the partition to this consumer. `InvalidInput` if a partition is not assigned.
    pub async fn commit_offsets(
        &mut self,
        offsets: &[(TopicPartition, Offset)],
    ) -> Result<(), Error> {
        let commit = {
            let mut holding = self.shared.holding.lock();
            let progress = offsets.iter().map(|(name, offset)| {
                let progress = holding.progress(name, *offset);
                progress
                    .map_err(|cause| Error::from(cause).in_partition(&name.topic, name.partition))
            });
            let progress = progress.collect::<Result<Vec<_>, Error>>()?;
            holding.note_lowering(&progress);
            holding.commit(progress)
        };
        self.shared.commit(&commit, CALL_TIMEOUT).await
    }

    /// Fetches the group's committed offsets for the assigned partitions from the coordinator.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` without a group, `Unavailable`.
    pub async fn committed(&self) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let Some(group) = &self.shared.group else {
            return Err(Cause::NoGroup.into());
        };
        let names = self.keys();
        let keys = Some(names.keys().copied().collect());
        let client = &self.shared.client;
        let stored = client
            .committed_offsets(&group.coordinator, keys, CALL_TIMEOUT)
            .await?;
        let stored = stored
            .into_iter()
            .filter_map(|stored| Some((names.get(&stored.key)?.clone(), stored.offset)));
        Ok(stored.collect_map())
    }

    /// Fetches the last stable offsets of the assigned partitions from their leaders. This method is cancel safe.
    ///
    /// # Errors
    /// `Unavailable` when a leader cannot be reached in time.
    pub async fn end_offsets(&self) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let names = self.keys();
        let mut starts: BTreeMap<&TopicName, Vec<(PartitionKey, Start)>> = BTreeMap::new();
        for (key, name) in &names {
            starts
                .entry(&name.topic)
                .or_default()
                .push((*key, Start::End));
        }
        let mut ends = BTreeMap::new();
        for (topic, starts) in starts {
            let client = &self.shared.client;
            for (key, offset) in client.list_offsets(topic, &starts, CALL_TIMEOUT).await? {
                if let (Some(name), Some(offset)) = (names.get(&key), offset) {
                    ends.insert(name.clone(), offset);
                }
            }
        }
        Ok(ends)
    }

    /// Subscribes to the rebalance events that occur after this call.
    #[must_use]
    pub fn rebalance_events(&self) -> RebalanceEvents {
        RebalanceEvents {
            events: self.shared.events.subscribe(),
        }
    }

    /// Runs the [revocation hook](ConsumerBuilder::before_revoke), commits the returned messages if auto-commit is
    /// enabled, and leaves the group. With an [`offset_store`](Self::offset_store), it commits those stored so far.
    ///
    /// If this future is dropped, the hook is cancelled, and the consumer commits and leaves in the background.
    ///
    /// # Errors
    /// The errors of the final commit.
    ///
    /// `Fenced` if this consumer lost a partition earlier while messages from that partition were uncommitted.
    /// There is no such error if the consumer has since regained the partition and those messages are committed.
    ///
    /// `Unavailable` if the request to leave the group fails. In that case, the group removes the member when its
    /// session times out.
    pub async fn close(mut self) -> Result<(), Error> {
        self.current = None;
        self.shared.holding.lock().finish();
        self.shared.run_hook_before_close().await;

        self.shared.stop.cancel();
        if let Some(fetcher) = self.fetcher.take() {
            // The task was told to stop, so a join error changes nothing.
            drop(fetcher.await);
        }
        match self.membership.take() {
            Some(membership) => membership
                .await
                .unwrap_or_else(|_| Err(Cause::Closed.into())),
            None => Ok(()),
        }
    }

    fn keys(&self) -> BTreeMap<PartitionKey, TopicPartition> {
        let holding = self.shared.holding.lock();
        let keys = holding.partitions.iter();
        keys.map(|(key, partition)| (*key, partition.name()))
            .collect()
    }

    /// Returns the next prefetched message. If there is none, registers `waker`.
    fn take(&mut self, now: Duration, waker: &Waker) -> Option<Result<Message, Error>> {
        let shared = Arc::clone(&self.shared);
        loop {
            let mut holding = shared.holding.lock();
            if holding.finish().is_some_and(|key| {
                holding
                    .partitions
                    .get(&key)
                    .is_some_and(|partition| partition.is_revoked)
            }) {
                shared.member_wake.notify_one();
            }
            if let Some(error) = holding.next_error() {
                return Some(Err(error));
            }
            if now >= holding.lease_until {
                holding.wait(waker);
                return None;
            }
            if let Some(current) = &mut self.current {
                if let Some(message) = current.next(&mut holding) {
                    return Some(Ok(message));
                }
                self.current = None;
            }
            let Some(ready) = holding.next_ready() else {
                holding.wait(waker);
                return None;
            };
            let has_room = holding.partitions[&ready.key].check_unfinished();
            drop(holding);
            shared.fetch_wake.notify_one();

            let (key, version) = (ready.key, ready.version);
            match has_room.and_then(|()| CurrentBatch::decode(ready)) {
                Ok(current) => self.current = Some(current),
                Err(error) => {
                    let mut holding = shared.holding.lock();
                    if holding.readable(key, version).is_some() {
                        holding.suspend(key, |partition| partition.is_stuck = true);
                        shared.fetch_wake.notify_one();
                    }
                    return Some(Err(error));
                }
            }
        }
    }
}

/// Assigns one partition, or all current partitions of a topic, to a consumer without a group.
async fn choose(
    shared: &ConsumerCore,
    topic: String,
    partition: Option<u32>,
    start: Start,
    timeout: Duration,
) -> Result<(), Error> {
    let topic = topic_name(topic)?;
    let layout = shared
        .client
        .fresh_layout_of(&topic, false, timeout)
        .await?;
    let keys: Vec<PartitionKey> = match partition {
        Some(partition) => vec![layout.key(PartitionIndex(partition))?],
        None => layout.keys().collect(),
    };
    let topic = Arc::new(topic);
    let mut holding = shared.holding.lock();
    for key in keys {
        if !holding.partitions.contains_key(&key) {
            holding.add(key, Arc::clone(&topic), None, StartPosition::of(start));
        }
    }
    Ok(())
}

impl Stream for Consumer {
    type Item = Result<Message, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let core = &self.shared.client.core;
        let now = core.env.clock.now();
        ready!(core.time_slice.poll_proceed(now, cx));

        match self.get_mut().take(now, cx.waker()) {
            Some(message) => Poll::Ready(Some(message)),
            None => Poll::Pending,
        }
    }
}

impl Drop for Consumer {
    /// Stops the tasks. The membership task leaves the group in the background.
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer")
            .field("assignment", &self.assignment())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
