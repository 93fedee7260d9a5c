//! Builders for consumers, with and without a consumer group.

use std::sync::Arc;
use std::time::Duration;

use floe_rpc::Assignor;
use futures::FutureExt as _;

use super::Consumer;
use super::revocation::{Hook, Revocation};
use crate::{Client, Error, Offset};

pub(super) const REBALANCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// A position in a partition: where to start reading if there is no committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The first record that the partition still holds (Kafka's `earliest`).
    #[default]
    Start,
    /// The end of the partition, so that only new records are read (Kafka's `latest`).
    End,
    /// This offset.
    Offset(Offset),
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
}

/// What a consumer does when retention has deleted the records that it would read next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutOfRange {
    /// Continue at the first record that the partition still holds.
    #[default]
    Start,
    /// Continue at the end of the partition.
    End,
    /// Return an error, and stop reading the partition until [`Consumer::seek`] is called.
    Fail,
}

/// The settings that apply with and without a group.
#[derive(Clone, Debug)]
pub(crate) struct FetchSettings {
    pub(crate) prefetch_bytes: usize,
    pub(crate) wait: Duration,
    pub(crate) out_of_range: OutOfRange,
    pub(crate) handler_timeout: Option<Duration>,
}

impl Default for FetchSettings {
    fn default() -> Self {
        Self {
            prefetch_bytes: 32 << 20,
            wait: Duration::from_millis(500),
            out_of_range: OutOfRange::Start,
            handler_timeout: None,
        }
    }
}

/// Builds a [`Consumer`] that shares the partitions of its topics with the other members of its
/// group. Returned by [`Client::consumer`].
#[derive(Clone, Debug)]
#[must_use = "a consumer exists only after build()"]
pub struct ConsumerBuilder {
    pub(super) client: Client,
    pub(super) group: String,
    pub(super) topics: Vec<String>,
    pub(super) patterns: Vec<String>,
    pub(super) pattern_refresh: Duration,
    pub(super) before_revoke: Option<Hook>,
    pub(super) start: Start,
    pub(super) auto_commit: Option<Duration>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) assignor: Assignor,
    pub(super) instance_id: Option<String>,
    pub(super) fetch: FetchSettings,
}

impl ConsumerBuilder {
    pub(crate) fn new(client: Client, group: String) -> Self {
        Self {
            client,
            group,
            topics: Vec::new(),
            patterns: Vec::new(),
            pattern_refresh: Duration::from_secs(10),
            before_revoke: None,
            start: Start::Start,
            auto_commit: Some(Duration::from_secs(1)),
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: REBALANCE_TIMEOUT_DEFAULT,
            assignor: Assignor::default(),
            instance_id: None,
            fetch: FetchSettings::default(),
        }
    }

    /// Subscribes to these topics. At least one topic or pattern is required.
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Also subscribes to every topic whose whole name matches this regular expression, such as `orders-.*`, and that
    /// the client may describe. A topic that appears while this consumer runs is read from its beginning.
    pub fn topic_pattern(mut self, pattern: impl Into<String>) -> Self {
        self.patterns.push(pattern.into());
        self
    }

    /// Sets how often a consumer with a pattern lists the cluster's topics. The default is 10 seconds.
    pub fn pattern_refresh(mut self, interval: Duration) -> Self {
        self.pattern_refresh = interval;
        self
    }

    /// Runs `hook` before the consumer gives up partitions, in a rebalance or in [`Consumer::close`]. Use it to flush
    /// buffered work, and to store or commit its offsets.
    ///
    /// The hook runs in its own task. It starts when the application has asked for another message after the last one
    /// of these partitions, or when their handlers in [`Consumer::process`] have ended. That wait and the hook together
    /// may take half of the [rebalance timeout](Self::rebalance_timeout); then the hook is cancelled or omitted.
    /// It does not run for [lost](crate::RebalanceEvent::Lost) partitions, or when the consumer is dropped.
    pub fn before_revoke<F>(
        mut self,
        hook: impl Fn(Revocation) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.before_revoke = Some(Hook(Arc::new(move |revocation| hook(revocation).boxed())));
        self
    }

    /// Sets where to start in a partition that has no committed offset. The default is
    /// [`Start::Start`]. A partition that is added while this consumer runs is always read from its
    /// beginning.
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Commits processed messages at this interval. Auto-commit is enabled by default, with an
    /// interval of one second. A message counts as processed when the next one is requested, except with
    /// [`Consumer::process`] or [`Consumer::offset_store`].
    pub fn auto_commit(mut self, interval: Duration) -> Self {
        self.auto_commit = Some(interval);
        self
    }

    /// Disables auto-commit. Call [`Consumer::commit`] or [`Consumer::commit_offsets`] instead.
    pub fn manual_commit(mut self) -> Self {
        self.auto_commit = None;
        self
    }

    /// Sets how long the group waits for a heartbeat before it reassigns this member's partitions.
    /// The default is 10 seconds.
    pub fn session_timeout(mut self, session_timeout: Duration) -> Self {
        self.session_timeout = session_timeout;
        self
    }

    /// Sets how long this member may take to release revoked partitions. The default is 10 seconds.
    /// A member that cannot reach its coordinator for this long may have been expelled, so it
    /// returns no messages until it reaches the coordinator again.
    pub fn rebalance_timeout(mut self, rebalance_timeout: Duration) -> Self {
        self.rebalance_timeout = rebalance_timeout;
        self
    }

    /// Sets how partitions are assigned to members. The default is [`Assignor::StickyCooperative`].
    pub fn assignor(mut self, assignor: Assignor) -> Self {
        self.assignor = assignor;
        self
    }

    /// Enables static membership, like Kafka's `group.instance.id`. When this member closes or
    /// restarts, the group reserves its partitions for up to one session timeout.
    pub fn instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    /// Sets the memory limit for prefetched records. The default is 32 MiB.
    pub fn prefetch_bytes(mut self, prefetch_bytes: usize) -> Self {
        self.fetch.prefetch_bytes = prefetch_bytes;
        self
    }

    /// Sets how long a node waits for new records before it returns an empty fetch response. The
    /// default is 500 ms.
    pub fn fetch_wait(mut self, wait: Duration) -> Self {
        self.fetch.wait = wait;
        self
    }

    /// Sets what happens when retention has deleted the next records to read. The default is
    /// [`OutOfRange::Start`].
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.fetch.out_of_range = policy;
        self
    }

    /// Cancels a handler of [`Consumer::process`] that takes longer than `timeout`, and ends the call with `TimedOut`.
    /// Its message is not committed. A warning is logged after half of the time. By default, there is no timeout.
    pub fn handler_timeout(mut self, timeout: Duration) -> Self {
        self.fetch.handler_timeout = Some(timeout);
        self
    }

    /// Joins the group. Partitions are assigned later, by the first rebalance.
    ///
    /// If this future is dropped, the member leaves the group again in the background.
    ///
    /// # Errors
    /// `InvalidInput` for invalid names or settings, `NotFound` if a topic does not exist,
    /// `Unavailable` if the group's coordinator cannot be reached.
    pub async fn build(self) -> Result<Consumer, Error> {
        Consumer::join(self).await
    }
}

/// Builds a [`Consumer`] that reads specific partitions without a consumer group. Returned by
/// [`Client::reader`].
#[derive(Clone, Debug)]
#[must_use = "a reader exists only after build()"]
pub struct ReaderBuilder {
    pub(super) client: Client,
    /// The topic, the partition (`None` for all partitions) and the start position.
    pub(super) choices: Vec<(String, Option<u32>, Start)>,
    pub(super) fetch: FetchSettings,
}

impl ReaderBuilder {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            choices: Vec::new(),
            fetch: FetchSettings::default(),
        }
    }

    /// Reads one partition from `start`.
    pub fn assign(mut self, topic: impl Into<String>, partition: u32, start: Start) -> Self {
        self.choices.push((topic.into(), Some(partition), start));
        self
    }

    /// Reads all current partitions of the topic from `start`. Partitions added later are not read.
    pub fn topic(mut self, topic: impl Into<String>, start: Start) -> Self {
        self.choices.push((topic.into(), None, start));
        self
    }

    /// Sets the memory limit for prefetched records. The default is 32 MiB.
    pub fn prefetch_bytes(mut self, prefetch_bytes: usize) -> Self {
        self.fetch.prefetch_bytes = prefetch_bytes;
        self
    }

    /// Sets how long a node waits for new records before it returns an empty fetch response. The
    /// default is 500 ms.
    pub fn fetch_wait(mut self, wait: Duration) -> Self {
        self.fetch.wait = wait;
        self
    }

    /// Sets what happens when retention has deleted the next records to read. The default is
    /// [`OutOfRange::Start`].
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.fetch.out_of_range = policy;
        self
    }

    /// See [`ConsumerBuilder::handler_timeout`].
    pub fn handler_timeout(mut self, timeout: Duration) -> Self {
        self.fetch.handler_timeout = Some(timeout);
        self
    }

    /// Looks up the partitions and starts fetching. This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` for invalid names or settings, `NotFound` if a topic or partition does not
    /// exist, `Unavailable` if no node responds.
    pub async fn build(self) -> Result<Consumer, Error> {
        Consumer::read(self).await
    }
}
