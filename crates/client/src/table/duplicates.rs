//! Samples a table for a key that has an outdated value in another partition, which compaction can never remove.

use floe_model::Offset;
use floe_rpc::{KeySelection, Latest, Payload};

use super::{Table, key_of, rank};
use crate::{Error, Message};

/// How many of the first keys, and of the last offsets, of each partition are examined.
const SAMPLE: u32 = 200;

impl Table {
    /// Looks for a value that is hidden by a newer record of its key in another partition. Such a value returns when
    /// the newer record is removed, for example when a tombstone expires.
    ///
    /// Only the first 200 keys and the last 200 records of each partition are examined. This method is cancel safe.
    ///
    /// # Errors
    /// The same as [`get`](Self::get).
    pub async fn find_hidden_value(&self) -> Result<Option<Message>, Error> {
        if !self.searches_partitions() {
            return Ok(None);
        }
        for partition in 0..self.partition_count {
            let sample = self.sample(partition, Latest::BYTES_MAX as u32).await?;
            let rivals = self.rivals_of(&sample).await?;
            let hidden = sample.iter().find_map(|one| {
                let older = std::cmp::min_by_key(one, rivals.get(&key_of(one))?, |it| rank(it));
                older.value.is_some().then(|| older.clone())
            });
            if hidden.is_some() {
                return Ok(hidden);
            }
        }
        Ok(None)
    }

    /// Reads a page of a partition's first keys and a page of its latest changes.
    pub(super) async fn sample(
        &self,
        partition: u32,
        bytes_max: u32,
    ) -> Result<Vec<Message>, Error> {
        let mut request = Latest {
            records_max: SAMPLE,
            bytes_max,
            ..self.request(partition, KeySelection::Prefix(Payload::default()))
        };
        let first = self.ask(&request).await?;
        request.from = Some(Offset(first.next_offset.0 - i64::from(SAMPLE)).max(Offset::ZERO));
        let recent = self.ask(&request).await?;
        let records = first.records.into_iter().chain(recent.records);
        Ok(records.map(|one| self.message(partition, one)).collect())
    }
}
