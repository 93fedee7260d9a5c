//! Builds one page of the response to `latest`, within limits of size, time and memory.
//!
//! Invariants:
//! - A page that ends early says where to continue, and has examined at least one key.
//! - A large page holds memory of the node's fetch budget until it has been sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_rpc::{Latest, LatestPage, LatestRecord, Payload};
use tokio::sync::OwnedSemaphorePermit;

use super::records::{CopiedRecord, RecordReader};
use super::{committed, expired};
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::features::tables::Tables;
use crate::features::tables::replica::IndexedReplica;

/// A page ends after its records were read for this long, because each of them can need a disk read.
const READ_LIMIT: Duration = Duration::from_millis(500);
/// Smaller pages need no reservation in the fetch budget.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;

pub(super) async fn read(
    tables: &Tables,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<LatestPage, Error> {
    let core = &tables.core;
    let mut found = committed::find(tables, replica, request).await?;
    let mut reader = RecordReader::new(core, replica, request, &mut found);
    let mut page = PageBuilder::new(core, request);

    let mut resume_after = found.resume_after;
    let mut last_key = None;
    for (key, offset) in found.keys {
        let record = reader.newest(&key, offset).await?;
        let is_first = last_key.is_none();
        let is_added = match page.push(record, is_first) {
            Ok(is_added) => is_added,
            // A client fetches an oversized record as a consumer would, which it can do only once the record is stable.
            Err(error)
                if offset >= found.end && error != Error::Retry(RetryCause::FetchMemoryFull) =>
            {
                return Err(Error::BehindTransaction(found.end));
            }
            Err(error) => return Err(error),
        };

        if !is_added {
            resume_after = last_key;
            break;
        }
        last_key = Some(key);
    }

    // Check last, because a tombstone can be removed while the page is being read.
    let partition = &replica.partition;
    let known_from = partition
        .log_start_offset()
        .max(partition.tombstones_before());
    if request.from.is_some_and(|from| from < known_from) {
        return Ok(expired());
    }

    Ok(LatestPage {
        records: page.finish(),
        next_offset: found.end.max(request.from.unwrap_or_default()),
        resume_after: resume_after.map(Payload),
        is_expired: false,
    })
}

struct PageBuilder<'a> {
    core: &'a Core,
    request: &'a Latest,
    deadline: Duration,
    records: Vec<LatestRecord>,
    size_bytes: usize,
    memory: Option<OwnedSemaphorePermit>,
}

impl<'a> PageBuilder<'a> {
    fn new(core: &'a Core, request: &'a Latest) -> Self {
        Self {
            core,
            request,
            deadline: core.env.clock.now() + READ_LIMIT,
            records: Vec::new(),
            size_bytes: 0,
            memory: None,
        }
    }

    /// Adds the record of the next key, if the key has one. Returns false if the page must end before that key.
    fn push(&mut self, record: Option<CopiedRecord>, is_first: bool) -> Result<bool, Error> {
        let record = match record.transpose() {
            Ok(record) => record,
            Err(oversized) if is_first => {
                return Err(Error::invalid_request(oversized.to_string()));
            }
            Err(_) => return Ok(false),
        };

        let bytes_max = self.request.bytes_max as usize;
        let size_bytes = self.size_bytes + record.as_ref().map_or(0, LatestRecord::size_bytes);
        let is_full = size_bytes > bytes_max
            || self.records.len() >= self.request.records_max as usize
            || self.core.env.clock.now() > self.deadline;
        if is_full && !is_first {
            return Ok(false);
        }

        let Some(record) = record else {
            return Ok(true);
        };

        if size_bytes > UNRESERVED_BYTES_MAX && self.memory.is_none() {
            self.memory = self.core.fetch_budget.take(None, size_bytes.max(bytes_max));
            if self.memory.is_none() {
                return if is_first {
                    Err(Error::Retry(RetryCause::FetchMemoryFull))
                } else {
                    Ok(false)
                };
            }
        }

        self.size_bytes = size_bytes;
        self.records.push(record);
        Ok(true)
    }

    fn finish(mut self) -> Vec<LatestRecord> {
        // The last key owns the reservation, which therefore lasts until the response is dropped.
        if let Some(memory) = self.memory
            && let Some(last) = self.records.last_mut()
        {
            let key = ReservedBytes {
                bytes: std::mem::take(&mut last.key.0),
                _memory: memory,
            };
            last.key.0 = Bytes::from_owner(key);
        }

        self.records
    }
}

/// Bytes that release a reservation when they are dropped.
struct ReservedBytes {
    bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
