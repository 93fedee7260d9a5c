//! [`Table`]: a topic read as a map from each key to its newest record.

mod calls;
mod confirmations;
mod cursor;
mod duplicates;
mod get;
mod list;
mod list_cursor;
mod locate;
mod outages;
mod oversized;
mod placement;
mod resolver;
mod tracker;
mod unchecked;
mod watch;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{PartitionIndex, TopicId, TopicName};
use floe_record::Header;
use floe_rpc::{KeySelection, Latest, LatestRecord, PartitionKey, Payload};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

pub(crate) use self::calls::TableConnections;
pub use self::cursor::{InvalidCursor, WatchCursor};
pub use self::get::Lookup;
pub use self::list::{ListBuilder, Listing};
pub use self::list_cursor::ListCursor;
use self::placement::Placement;
pub use self::watch::{Change, Watch, WatchBuilder};
use crate::error::Cause;
use crate::routing::topic_name;
use crate::{Client, Error, Message};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// How many partitions one `get` asks at the same time.
const CONCURRENT_PARTITIONS: usize = 64;

/// Reads and writes the newest record of each key of a topic that has `key.index.enable=true`. Returned by [`Client::table`].
///
/// If a key has records in several partitions, the last record of each partition is a candidate, and the one with the
/// latest timestamp wins. Among equal timestamps, the highest partition wins.
///
/// Cloning is cheap. A table refers to the topic that had the name when the table was opened. If that topic is
/// deleted, all operations fail with `NotFound`, even if another topic is created under the same name.
#[derive(Clone, Debug)]
pub struct Table {
    client: Client,
    topic: Arc<TopicName>,
    topic_id: TopicId,
    partition_count: u32,
    is_linearizable: bool,
    has_default_partitioner: bool,
    timeout: Duration,
    placement: Arc<Placement>,
}

impl Client {
    /// Opens `topic` as a table. Whether the topic has a key index is checked by the first read.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` for an invalid name, `NotFound`, `Unavailable`.
    pub async fn table(&self, topic: impl Into<String>) -> Result<Table, Error> {
        let topic = topic_name(topic)?;
        let layout = self.fresh_layout_of(&topic, false, TIMEOUT_DEFAULT).await?;

        Ok(Table {
            client: self.clone(),
            topic: Arc::new(topic),
            topic_id: layout.topic_id,
            partition_count: layout.partition_count().max(1),
            is_linearizable: true,
            has_default_partitioner: false,
            timeout: TIMEOUT_DEFAULT,
            placement: Arc::default(),
        })
    }
}

impl Table {
    /// The maximum number of keys of one [`get_many`](Self::get_many) or one watch.
    pub const KEYS_MAX: usize = Latest::KEYS_MAX;

    /// Makes `get` and `list` return what the partition's leader knows to be committed, without confirming its
    /// leadership with a majority. This saves a round trip between nodes. A leader that has just been cut off from
    /// the cluster can then return outdated records until it stops serving, which takes 600 ms by default.
    #[must_use]
    pub fn committed(mut self) -> Self {
        self.is_linearizable = false;
        self
    }

    /// Looks for a key only in the partition that [`crate::partition_for_key`] selects, as this client's producer and
    /// Kafka's Java client do. By default, all partitions are searched.
    #[must_use]
    pub fn assume_default_partitioner(mut self) -> Self {
        self.has_default_partitioner = true;
        self
    }

    /// Sets how long a request to one partition is retried. The default is 30 seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Returns the newest record of `key`, or `None` if the key has no record or was deleted. The read is
    /// linearizable: it reflects every write of the key that was acknowledged before the call.
    ///
    /// If another partition stays unavailable, the record is returned only if all keys that this table has read, and a
    /// sample of further ones, are in their default partitions. The sample can miss a producer that rarely places keys
    /// elsewhere. [`get_checked`](Self::get_checked) names the unavailable partitions instead.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` if the topic has no key index or access is denied. `NotFound` if the topic was deleted.
    /// `Unavailable` or `TimedOut` if a partition has no leader or its index is still being built.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Message>, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        Ok(self.get_records(vec![key]).await?.pop().flatten())
    }

    /// Like [`get`](Self::get) for up to [`KEYS_MAX`](Self::KEYS_MAX) keys. The results are in the order of `keys`.
    /// Each of them is linearizable, but together they are not a snapshot of one moment. This method is cancel safe.
    ///
    /// # Errors
    /// The same as [`get`](Self::get), and `InvalidInput` for too many keys.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Message>>, Error> {
        self.get_records(copied(keys)).await
    }

    /// Returns a builder for a listing of the keys that currently have a value.
    pub fn list(&self) -> ListBuilder {
        ListBuilder::new(self.clone())
    }

    /// Returns a builder for a stream of the current records and their changes.
    pub fn watch(&self) -> WatchBuilder {
        WatchBuilder::new(self.clone())
    }

    /// Whether a key can be in more than one partition.
    fn searches_partitions(&self) -> bool {
        self.partition_count > 1 && !self.has_default_partitioner
    }

    /// Asks partitions for keys. If several partitions have a key, keeps the record with the latest timestamp.
    /// Returns those of the `optional` partitions that are unavailable. Any other one causes an error.
    async fn look_up(
        &self,
        questions: impl Iterator<Item = (u32, Vec<Payload>)> + Send,
        newest: &mut BTreeMap<Bytes, Message>,
        optional: BTreeSet<u32>,
    ) -> Result<Vec<u32>, Error> {
        let asked = stream::iter(questions).map(|(partition, keys)| {
            self.read_or_skip(partition, keys, optional.contains(&partition))
        });
        let mut answers = asked.buffer_unordered(CONCURRENT_PARTITIONS).boxed();

        let mut skipped = Vec::new();
        while let Some((partition, messages)) = answers.try_next().await? {
            let Some(messages) = messages else {
                skipped.push(partition);
                continue;
            };

            for message in messages {
                keep_newest(newest, message);
            }
        }
        Ok(skipped)
    }

    async fn all_pages(&self, partition: u32, keys: Vec<Payload>) -> Result<Vec<Message>, Error> {
        let mut messages = Vec::new();
        if keys.is_empty() {
            return Ok(messages);
        }

        let mut request = self.request(partition, KeySelection::Keys(keys));
        loop {
            let page = self.ask(&request).await?;
            let records = page.records.into_iter();
            messages.extend(records.map(|record| self.message(partition, record)));

            request.after = page.resume_after;
            if request.after.is_none() {
                return Ok(messages);
            }
        }
    }

    fn request(&self, partition: u32, selection: KeySelection) -> Latest {
        let key = PartitionKey {
            topic_id: self.topic_id,
            partition: PartitionIndex(partition),
        };

        Latest {
            partition_count: self.partition_count,
            is_linearizable: self.is_linearizable,
            ..Latest::new(key, selection)
        }
    }

    fn message(&self, partition: u32, record: LatestRecord) -> Message {
        self.note_placement(partition, &record.key);

        let header = |(Payload(key), value): (Payload, Option<Payload>)| Header {
            key,
            value: value.map(|Payload(bytes)| bytes),
        };
        Message {
            topic: Arc::clone(&self.topic),
            partition: PartitionIndex(partition),
            offset: record.offset,
            leader_epoch: record.leader_epoch,
            timestamp_ms: record.timestamp_ms,
            key: Some(record.key.0),
            value: record.value.map(|value| value.0),
            headers: record.headers.into_iter().map(header).collect(),
        }
    }
}

/// Orders the records that one key has in different partitions. The highest rank wins.
fn rank(message: &Message) -> (i64, PartitionIndex) {
    (message.timestamp_ms, message.partition)
}

fn key_of(message: &Message) -> Bytes {
    message.key.clone().unwrap_or_default()
}

fn keep_newest(newest: &mut BTreeMap<Bytes, Message>, message: Message) {
    let key = key_of(&message);
    let is_newest = match newest.get(&key) {
        None => true,
        Some(known) if known.partition == message.partition => known.offset < message.offset,
        Some(known) => rank(known) < rank(&message),
    };

    if is_newest {
        newest.insert(key, message);
    }
}

fn copied<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>) -> Vec<Bytes> {
    keys.into_iter()
        .map(|key| Bytes::copy_from_slice(key.as_ref()))
        .collect()
}

fn check_key_count(count: usize) -> Result<(), Error> {
    match count {
        1..=Table::KEYS_MAX => Ok(()),
        _ => Err(Error::from(Cause::Option {
            option: "the number of keys",
            range: "between 1 and 1000",
        })),
    }
}
