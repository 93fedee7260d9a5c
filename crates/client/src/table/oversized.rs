//! Reads a record that is too large for a page, by fetching its batch as a consumer would.
//!
//! A node refuses a page only if such a record is its first one, so that record alone is a valid page.
//!
//! Invariant: the page's `next_offset` is read before the record is chosen, so a watch misses no later change.

use floe_model::{Offset, TopicPartition};
use floe_rpc::{KeySelection, Latest, LatestPage, LatestRecord, OversizedRecord, Payload};

use super::{Table, key_of};
use crate::routing::RetryState;
use crate::{Error, ErrorKind};

/// The offset of the record, if `error` says that a record is too large for a page.
pub(super) fn oversized_at(error: &Error) -> Option<Offset> {
    OversizedRecord::offset_in(&error.detail()?.to_string())
}

impl Table {
    /// Repeats a request that has failed because of an oversized record.
    pub(super) async fn ask_oversized(
        &self,
        request: &Latest,
        history: Option<u32>,
    ) -> Result<(LatestPage, u32), Error> {
        let request = Latest {
            wait_ms_max: 0,
            ..request.clone()
        };
        let no_keys = Latest {
            selection: KeySelection::Keys(Vec::new()),
            ..request.clone()
        };
        let mut retry = RetryState::new(&self.client, self.timeout);
        loop {
            let (mut page, current) = Box::pin(self.ask_with_retries(&no_keys, history)).await?;
            if page.is_expired {
                return Ok((page, current));
            }
            let error = match Box::pin(self.ask_with_retries(&request, history)).await {
                Err(error) => error,
                served => return served,
            };
            let Some(offset) = oversized_at(&error) else {
                return Err(error);
            };
            if let Some(record) = Box::pin(self.fetch_record(&request, offset)).await? {
                page.resume_after = Some(record.key.clone());
                page.records = vec![record];
                return Ok((page, current));
            }
            retry.pause(error).await?;
        }
    }

    /// Returns `None` if the record has been removed.
    async fn fetch_record(
        &self,
        request: &Latest,
        offset: Offset,
    ) -> Result<Option<LatestRecord>, Error> {
        let target = TopicPartition {
            topic: (*self.topic).clone(),
            partition: request.key.partition,
        };
        let piece = match self
            .client
            .pieces()
            .read(&target, offset, 1, self.timeout)
            .await
        {
            Err(error) if error.kind() == ErrorKind::OutOfRange => return Ok(None),
            read => read?,
        };
        let message = piece.messages.into_iter().find(|one| one.offset == offset);
        Ok(message.map(|message| LatestRecord {
            offset,
            leader_epoch: message.leader_epoch,
            timestamp_ms: message.timestamp_ms,
            // A copy, because a stored key would otherwise keep the whole batch in memory.
            key: key_of(&message).to_vec().into(),
            value: message.value.map(Payload),
            headers: message
                .headers
                .into_iter()
                .map(|one| (Payload(one.key), one.value.map(Payload)))
                .collect(),
        }))
    }
}
