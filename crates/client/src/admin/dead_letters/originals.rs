//! Finds out which dead letters still have their records.
//!
//! A topic id cannot tell. A restored or mirrored topic has the records under another id, and a restored cluster keeps
//! its ids but reuses the offsets of lost records. So each record is compared with its letter.
//!
//! Invariant: only a leader of an older release, which reports no fingerprints, is trusted on the topic id alone.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{Offset, TopicName};
use floe_rpc::{LookUpRecords, PartitionKey, RecordLookup};

use super::DeadLetter;
use crate::error::Cause;
use crate::routing::Call;
use crate::{Admin, Error};

/// Dead letters whose records may be in one partition.
pub(super) struct Candidates<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) key: PartitionKey,
    pub(super) letters: Vec<&'a DeadLetter>,
}

impl Candidates<'_> {
    /// The offsets of the letters whose records the partition has, or has had until compaction removed them.
    pub(super) async fn confirm(&self, admin: &Admin) -> Result<Vec<Offset>, Error> {
        let lookups = match self.look_up(admin).await {
            Err(error) if error.is_unsupported() => BTreeMap::new(),
            lookups => lookups?,
        };

        let topic_id = self.key.topic_id;
        let mut confirmed = Vec::new();
        for letter in &self.letters {
            let is_original = match lookups.get(&letter.offset) {
                Some(RecordLookup::Found(record)) => letter.describes(topic_id, record),
                Some(RecordLookup::OutOfRange) => false,
                Some(RecordLookup::Removed) | None => letter.topic_id == Some(topic_id),
            };
            if is_original {
                confirmed.push(letter.message.offset);
            }
        }
        Ok(confirmed)
    }

    async fn look_up(&self, admin: &Admin) -> Result<BTreeMap<Offset, RecordLookup>, Error> {
        let distinct: BTreeSet<_> = self.letters.iter().map(|it| it.offset).collect();
        let offsets = Vec::from_iter(distinct);

        let mut lookups = BTreeMap::new();
        while lookups.len() < offsets.len() {
            let remaining = &offsets[lookups.len()..];
            let ask = |call: Call| {
                let request = LookUpRecords {
                    key: self.key,
                    offsets: remaining.to_vec(),
                };
                async move { call.api.look_up_records(call.context, request).await }
            };

            let answered = admin
                .client
                .ask_leader(self.topic, self.key, admin.timeout, ask)
                .await?;
            if answered.is_empty() {
                return Err(Cause::Answer.into());
            }
            lookups.extend(remaining.iter().copied().zip(answered));
        }
        Ok(lookups)
    }
}
