//! Lists the keys of a table that have a value, one page at a time.
//!
//! A key that moves to a partition that was already read would be missed. A second pass therefore reads what has changed
//! since the listing began, and returns the current record of each changed key that is in several partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use floe_model::{Offset, PartitionIndex};
use floe_rpc::{KeySelection, Latest, Payload};
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

use super::resolver::find_winners;
use super::{CONCURRENT_PARTITIONS, ListCursor, Table, key_of, rank};
use crate::client::warn_limited;
use crate::{Client, Error, Message};

/// Selects what a [`Listing`] returns. Returned by [`Table::list`].
#[derive(Debug)]
#[must_use = "call start() to read the records"]
pub struct ListBuilder {
    table: Table,
    prefix: Payload,
    cursor: ListCursor,
    includes_moved: bool,
    remaining: usize,
    has_limit: bool,
    /// Whether a key was found in several partitions.
    has_hidden: bool,
    /// The partitions that could not be searched, shared with the [`Listing`].
    skipped: Arc<Mutex<BTreeSet<u32>>>,
}

impl ListBuilder {
    pub(super) fn new(table: Table) -> Self {
        Self {
            table,
            prefix: Payload::default(),
            cursor: ListCursor::default(),
            includes_moved: false,
            has_hidden: false,
            skipped: Arc::default(),
            remaining: usize::MAX,
            has_limit: false,
        }
    }

    /// Lists only the keys that start with `prefix`. The default is all keys.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.prefix = prefix.as_ref().to_vec().into();
        self
    }

    /// Continues an earlier listing whose last record had this partition and key. Unlike [`resume`](Self::resume), it
    /// misses a key that has moved to an earlier partition since.
    pub fn after(mut self, partition: PartitionIndex, key: impl AsRef<[u8]>) -> Self {
        self.cursor.step = partition.0;
        self.cursor.after = Some(key.as_ref().to_vec().into());
        self
    }

    /// Continues an earlier listing of the same prefix from its [`cursor`](Listing::cursor).
    pub fn resume(mut self, cursor: ListCursor) -> Self {
        self.cursor = cursor;
        self
    }

    /// Ends with the keys that have moved between partitions, as a listing without a limit always does. Continue such
    /// a listing with [`resume`](Self::resume), because those keys are out of order.
    pub fn include_moved_keys(mut self) -> Self {
        self.includes_moved = true;
        self
    }

    /// Ends the listing after this many records.
    pub fn limit(mut self, records: usize) -> Self {
        self.remaining = records;
        self.has_limit = records != usize::MAX;
        self
    }

    /// Returns the stream of records. Nothing is read until the stream is polled.
    pub fn start(mut self) -> Listing {
        self.includes_moved |= !self.has_limit;
        let (cursor, skipped) = (self.cursor.clone(), Arc::clone(&self.skipped));
        let client = self.table.client.clone();
        let pages = stream::try_unfold(self, Self::next_page);
        let messages = pages.map_ok(|page| stream::iter(page.into_iter().map(Ok::<_, Error>)));
        Listing {
            client,
            records: messages.try_flatten().fuse().boxed(),
            skipped,
            cursor,
        }
    }

    async fn next_page(mut self) -> Result<Option<(Vec<(Message, ListCursor)>, Self)>, Error> {
        if self.remaining == 0 {
            return Ok(None);
        }
        if self.includes_moved && self.cursor.starts.is_empty() && self.table.searches_partitions()
        {
            self.cursor.starts = self.table.starts().await?.into();
        }
        let (step, count) = (self.cursor.step, self.table.partition_count);
        let partition = step % count;
        let (mut messages, resume_after) = match (step / count, self.cursor.start_of(partition)) {
            (0, _) => Box::pin(self.current_keys(partition)).await?,
            (1, Some(start)) => Box::pin(self.moved_keys(partition, start)).await?,
            _ => return Ok(None),
        };
        messages.truncate(self.remaining);
        self.remaining -= messages.len();
        let with_cursor = |message: Message| {
            let after = Some(Payload(key_of(&message)));
            (
                message,
                ListCursor {
                    after,
                    ..self.cursor.clone()
                },
            )
        };
        let page = messages.into_iter().map(with_cursor).collect();
        self.cursor.step += u32::from(resume_after.is_none());
        self.cursor.after = resume_after;
        Ok(Some((page, self)))
    }

    /// One page of the keys that have changed in this partition since `start`, and that are in another one too.
    async fn moved_keys(
        &self,
        partition: u32,
        start: Offset,
    ) -> Result<(Vec<Message>, Option<Payload>), Error> {
        let table = &self.table;
        let mut request = Latest {
            from: Some(start),
            after: self.cursor.after.clone(),
            is_linearizable: true,
            ..table.request(partition, KeySelection::Prefix(self.prefix.clone()))
        };
        let mut page = table.ask(&request).await?;
        if page.is_expired {
            request.from = None;
            page = table.ask(&request).await?;
        }
        page.records.retain(|one| one.offset >= start);
        let changed = page
            .records
            .into_iter()
            .map(|one| (partition, one.key.0))
            .collect();
        let winners = find_winners(table.clone(), changed).await?;
        Ok((winners.into_values().flatten().collect(), page.resume_after))
    }

    /// The records of these keys in other partitions. It does without unavailable partitions if the rest have none.
    /// A listing without a limit needs those partitions later anyway, so it waits for them at any sign of a second partitioner.
    async fn reachable_rivals(
        &self,
        messages: &[Message],
    ) -> Result<BTreeMap<Bytes, Message>, Error> {
        let (table, mut skipped) = (&self.table, BTreeSet::new());
        let placed: Vec<_> = messages
            .iter()
            .map(|one| (one.partition.0, key_of(one)))
            .collect();
        let rivals = table.search_elsewhere(&placed, Some(&mut skipped)).await?;
        if !skipped.is_empty()
            && (!rivals.is_empty() || (!self.has_limit && table.has_misplaced_keys().await))
        {
            return table.rivals_of(messages).await;
        }
        for partition in skipped {
            if self.skipped.lock().insert(partition) {
                warn_limited!(
                    table.client,
                    "an unavailable partition was not searched for newer records",
                    topic = %table.topic, partition
                );
            }
        }
        Ok(rivals)
    }

    /// One page of the keys whose newest record is in this partition.
    async fn current_keys(
        &mut self,
        partition: u32,
    ) -> Result<(Vec<Message>, Option<Payload>), Error> {
        let table = &self.table;
        let request = Latest {
            after: self.cursor.after.clone(),
            records_max: match self.has_hidden {
                true => Latest::KEYS_MAX as u32,
                false => self.remaining.min(Latest::KEYS_MAX) as u32,
            },
            ..table.request(partition, KeySelection::Prefix(self.prefix.clone()))
        };
        let page = table.ask(&request).await?;
        let live = page.records.into_iter().filter(|one| one.value.is_some());
        let mut messages: Vec<_> = live.map(|one| table.message(partition, one)).collect();
        // A key is listed only in the partition that has its newest record.
        let mut rivals = Box::pin(self.reachable_rivals(&messages)).await?;
        if self.cursor.starts.is_empty() && !rivals.is_empty() {
            // This listing must stay in order, so it keeps the last stable record instead of one that no page has.
            for key in table.unlisted(&rivals).await? {
                rivals.remove(&key);
            }
        }
        let is_recent = |rival: &Message| {
            self.cursor
                .start_of(rival.partition.0)
                .is_some_and(|start| rival.offset >= start)
        };
        let has_recent = rivals.values().any(is_recent);
        let stable_ends = match has_recent {
            true => table.ends().await?,
            false => Vec::new(),
        };
        messages.retain_mut(|one| {
            let Some(rival) = rivals
                .get(&key_of(one))
                .filter(|rival| rank(rival) > rank(one))
            else {
                return true;
            };
            // The pages of the other partition omit a record that is far behind an open transaction.
            let stable_end = stable_ends.get(rival.partition.0 as usize);
            one.clone_from(rival);
            rival.value.is_some() && stable_end.is_some_and(|end| rival.offset >= *end)
        });
        // A page can have more records than are wanted, so that a run of hidden ones does not take a request each.
        self.has_hidden |= !rivals.is_empty();
        Ok((messages, page.resume_after))
    }
}

impl Table {
    /// The keys whose records are too far behind an open transaction to be in the pages of their partitions.
    async fn unlisted(&self, records: &BTreeMap<Bytes, Message>) -> Result<Vec<Bytes>, Error> {
        let (ends, mut unlisted) = (self.ends().await?, Vec::new());
        for (key, record) in records {
            let partition = record.partition.0;
            if record.value.is_none() || Some(&record.offset) < ends.get(partition as usize) {
                continue;
            }
            let request = Latest {
                records_max: 1,
                ..self.request(partition, KeySelection::Prefix(Payload(key.clone())))
            };
            let first = self.ask(&request).await?.records.into_iter().next();
            if first.is_none_or(|one| one.key.0 != key || one.value.is_none()) {
                unlisted.push(key.clone());
            }
        }
        Ok(unlisted)
    }

    /// For each partition, an offset that no later change lies below.
    async fn ends(&self) -> Result<Vec<Offset>, Error> {
        let ends = stream::iter(0..self.partition_count).map(|partition| self.end_of(partition));
        ends.buffered(CONCURRENT_PARTITIONS)
            .boxed()
            .try_collect()
            .await
    }

    /// Like [`Table::ends`], but with 0 for an unavailable partition, so that all its keys count as changed.
    async fn starts(&self) -> Result<Vec<Offset>, Error> {
        let hasty = &self.clone().timeout(self.outage_after());
        let starts = stream::iter(0..self.partition_count).map(|partition| async move {
            match hasty.end_of(partition).await {
                Err(error) if error.is_retriable() => Ok(Offset::ZERO),
                end => end,
            }
        });
        starts
            .buffered(CONCURRENT_PARTITIONS)
            .boxed()
            .try_collect()
            .await
    }

    pub(super) async fn end_of(&self, partition: u32) -> Result<Offset, Error> {
        let request = Latest {
            is_linearizable: false,
            ..self.request(partition, KeySelection::Keys(Vec::new()))
        };
        Ok(self.ask(&request).await?.next_offset)
    }
}

/// The newest record of each key that has a value, ordered by partition and then by key. The stream ends after an
/// error. A key that is in several partitions and changes during the listing follows at the end, and can be repeated.
///
/// Each page of up to 1,000 records is linearizable, but the whole listing is not a snapshot. Use a
/// [`Watch`](super::Watch) to get the current records and then all changes. A page reflects only the last stable
/// offset if more than 50,000 offsets follow the start of an open transaction.
#[must_use = "streams do nothing unless polled"]
pub struct Listing {
    client: Client,
    records: BoxStream<'static, Result<(Message, ListCursor), Error>>,
    skipped: Arc<Mutex<BTreeSet<u32>>>,
    cursor: ListCursor,
}

impl Listing {
    /// Returns the next record, or `None` at the end. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Message, Error>> {
        std::future::poll_fn(|context| self.poll_next_unpin(context)).await
    }

    /// The partitions that could not be searched for newer records of the keys that were returned so far.
    #[must_use]
    pub fn unavailable_partitions(&self) -> Vec<PartitionIndex> {
        self.skipped
            .lock()
            .iter()
            .copied()
            .map(PartitionIndex)
            .collect()
    }

    /// The position after the records that were returned so far, for [`ListBuilder::resume`].
    #[must_use]
    pub fn cursor(&self) -> &ListCursor {
        &self.cursor
    }
}

impl Stream for Listing {
    type Item = Result<Message, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        ready!(self.client.poll_proceed(context));

        let Some((message, cursor)) = ready!(self.records.poll_next_unpin(context)?) else {
            return Poll::Ready(None);
        };
        self.cursor = cursor;
        Poll::Ready(Some(Ok(message)))
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing").finish_non_exhaustive()
    }
}
