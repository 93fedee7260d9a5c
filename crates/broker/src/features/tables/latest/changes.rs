//! Finds the keys of one page, with the offsets of their newest records.
//!
//! Named keys are looked up in the index, and a prefix is scanned in the index. If the client is only a little behind
//! and the prefix has many keys, reading the end of the log is cheaper, and gives the same result.
//!
//! Invariant: a result reflects the log at one offset, which is not below the last stable offset at the call.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_key_index::{IndexError, Scan, ScanPage};
use floe_model::Offset;
use floe_rpc::{KeySelection, Latest, LatestRecord, Payload};

use super::{behind, catch_up, records};
use crate::core::Core;
use crate::error::Error;
use crate::features::tables::decoding::KeyedRecord;
use crate::features::tables::replica::IndexedReplica;

/// The changes of a prefix are read from the log if they span at most this many offsets and bytes.
const RECENT_OFFSETS_MAX: i64 = 4096;
const RECENT_BYTES_MAX: usize = 1 << 20;
/// How often a query is attempted. It fails if a merge replaces one of its files, or if a file is damaged.
const ATTEMPTS: usize = 3;
/// The pause after a failed query, in which the indexer discards a damaged file.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(5);

/// The keys of a page, before their records are read.
#[derive(Default)]
pub(super) struct Found {
    /// In key order.
    pub(super) keys: Vec<(Bytes, Offset)>,
    /// The records that had to be read to find the keys.
    pub(super) records: BTreeMap<Offset, LatestRecord>,
    pub(super) resume_after: Option<Bytes>,
    /// The first offset that was not looked at.
    pub(super) end: Offset,
}

impl Found {
    /// Replaces the keys with those of two sources. The page ends where the first of the sources has stopped.
    pub(super) fn with_keys(
        mut self,
        mut keys: BTreeMap<Bytes, Offset>,
        resume_after: Option<Bytes>,
    ) -> Self {
        self.resume_after = self.resume_after.into_iter().chain(resume_after).min();
        if let Some(last) = &self.resume_after {
            keys.retain(|key, _| key <= last);
        }

        self.keys = keys.into_iter().collect();
        self
    }
}

impl From<ScanPage> for Found {
    fn from(page: ScanPage) -> Self {
        let keys = page.entries.into_iter();
        Self {
            keys: keys.map(|(key, at)| (key.into(), at.offset)).collect(),
            records: BTreeMap::new(),
            resume_after: page.resume_after.map(Bytes::from),
            end: page.end,
        }
    }
}

/// Whether one of the selected keys may have a record at or after `from`. Does no I/O.
pub(super) fn may_have_changed(
    replica: &IndexedReplica,
    selection: &KeySelection,
    from: Offset,
) -> bool {
    match selection {
        KeySelection::Keys(keys) => {
            let lookup = replica.index.lookup(&bytes_of(keys), from);
            if lookup.needs_files() {
                return true;
            }

            match lookup.finish() {
                Ok(found) => !found.is_empty(),
                Err(_) => true,
            }
        }
        KeySelection::Prefix(prefix) => {
            if replica.index.end() <= from {
                return false;
            }

            match replica.index.scan_map(prefix, from) {
                Some(page) => !page.entries.is_empty(),
                None => true,
            }
        }
    }
}

fn bytes_of(keys: &[Payload]) -> Vec<&[u8]> {
    keys.iter().map(|key| &key[..]).collect()
}

/// Finds the keys of one page below the last stable offset.
pub(super) async fn find(
    core: &Core,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<Found, Error> {
    // The index moves back when it discards a damaged file.
    let is_complete =
        |end: Offset, needed: Offset| end >= needed.max(replica.progress.borrow().complete_at);

    // The recent changes of a prefix can often be found without the index's files.
    if let (KeySelection::Prefix(prefix), Some(from)) = (&request.selection, request.from) {
        let end = catch_up(replica).await?;
        if let Some(mut page) = replica.index.scan_map(prefix, from)
            && is_complete(page.end, end)
        {
            let after = request.after.as_deref();
            page.entries.retain(|(key, _)| Some(&key[..]) > after);
            return Ok(page.into());
        }

        if let Some(found) = in_recent_log(core, replica, prefix, request, from..end).await? {
            return Ok(found);
        }
    }

    for _ in 0..ATTEMPTS {
        let complete_end = catch_up(replica).await?;
        match in_index(core, replica, request).await? {
            Ok(found) if !is_complete(found.end, complete_end) => {}
            Ok(found) => return Ok(found),
            Err(error) => {
                tracing::debug!(%error, "could not read the key index");
                replica.damaged.notify_one();
                tokio::time::sleep(ATTEMPT_PAUSE).await;
            }
        }
    }

    Err(behind(replica))
}

/// Queries the index, on the blocking pool if that reads files. The inner error is worth another attempt.
async fn in_index(
    core: &Core,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<Result<Found, IndexError>, Error> {
    let log_start = replica.partition.log_start_offset();
    let from = request.from.unwrap_or_default().max(log_start);

    let found = match &request.selection {
        KeySelection::Keys(keys) => {
            let keys: Vec<_> = keys.iter().map(|key| key.0.clone()).collect();
            let lookup = replica.index.lookup(&keys, from);
            let end = lookup.end;
            let needs_files = lookup.needs_files();

            let finish = move || {
                let keys = lookup.finish()?.into_iter();
                Ok(Found {
                    keys: keys.map(|(key, position)| (key, position.offset)).collect(),
                    end,
                    ..Found::default()
                })
            };
            if needs_files {
                core.env.spawn.blocking(finish).await
            } else {
                Ok(finish())
            }
        }
        KeySelection::Prefix(prefix) => {
            let replica = Arc::clone(replica);
            let prefix = prefix.clone();
            let request = request.clone();

            let scanning = move || scan(&replica, &prefix, &request, from);
            core.env.spawn.blocking(scanning).await
        }
    };

    found.map_err(|_| Error::ShuttingDown)
}

fn scan(
    replica: &IndexedReplica,
    prefix: &[u8],
    request: &Latest,
    from: Offset,
) -> Result<Found, IndexError> {
    let page = replica.index.scan(&Scan {
        prefix,
        after: request.after.as_deref(),
        from,
        includes_tombstones: request.from.is_some(),
        entries_max: request.records_max as usize,
    })?;
    Ok(page.into())
}

/// The newest record of each key among those that were read from the log.
#[derive(Default)]
struct RecentRecords {
    newest: BTreeMap<Bytes, LatestRecord>,
    copied_bytes: usize,
    is_incomplete: bool,
}

impl RecentRecords {
    fn add(&mut self, record: &KeyedRecord) -> ControlFlow<()> {
        if self.copied_bytes <= RECENT_BYTES_MAX
            && let Ok(copy) = record.copy()
        {
            self.copied_bytes += copy.size_bytes();
            self.newest.insert(copy.key.0.clone(), copy);
            return ControlFlow::Continue(());
        }

        self.is_incomplete = true;
        ControlFlow::Break(())
    }
}

/// Finds the changes of a prefix in the log. Returns `None` if there is too much to read, or if compaction has
/// removed some of the records.
async fn in_recent_log(
    core: &Core,
    replica: &IndexedReplica,
    prefix: &Payload,
    request: &Latest,
    offsets: Range<Offset>,
) -> Result<Option<Found>, Error> {
    let Range { start: from, end } = offsets;
    if end - from > RECENT_OFFSETS_MAX {
        return Ok(None);
    }

    let mut recent = RecentRecords::default();
    let mut next = from;
    let mut read_bytes = 0;
    while next < end {
        let read = replica
            .partition
            .read_committed(next, RECENT_BYTES_MAX, end);
        // If the read fails, the caller uses the index, and reports the error when it reads a record.
        let batches = read.await.unwrap_or_default();
        if batches.is_empty() {
            return Ok(None);
        }

        for batch in batches {
            read_bytes += batch.size_bytes();
            let has_gap = batch.base_offset() > next
                || i64::from(batch.header().record_count) != i64::from(batch.offset_count());
            if has_gap || read_bytes > RECENT_BYTES_MAX {
                return Ok(None);
            }
            next = batch.next_offset();

            let prefix = prefix.clone();
            let after = request.after.clone();
            let is_on_page =
                move |_, key: &[u8]| key.starts_with(&prefix) && Some(key) > after.as_deref();
            let add = RecentRecords::add;
            recent = records::fold(core, batch, from..end, is_on_page, recent, add).await?;
            if recent.is_incomplete {
                return Ok(None);
            }
        }
    }

    let newest = recent.newest;
    let keys = newest
        .iter()
        .map(|(key, record)| (key.clone(), record.offset));
    Ok(Some(Found {
        keys: keys.collect(),
        records: newest
            .into_values()
            .map(|record| (record.offset, record))
            .collect(),
        resume_after: None,
        end,
    }))
}
