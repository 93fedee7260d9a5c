//! Reopens finished records for a redrive.
//!
//! Invariant: a request reopens all of its records or none. Only after a timeout or a leader change is it unknown which.

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::{GroupName, Level, Offset};
use floe_queue::{Delivery, Read, RedrivePosition, ReopenRefusal, Rules, Step};
use floe_rpc::{PartitionKey, QueueRedrive, QueueRedriven};

use super::Queues;
use super::fetch::Source;
use crate::error::{Error, RetryCause, ShareError};
use crate::features::fetch::Isolation;

/// The most records that one request reopens.
const REOPENED_MAX: usize = 1_000;

/// The records that a request names.
struct Located {
    source: Source,
    existing: BTreeSet<Offset>,
    gone: Vec<Offset>,
}

impl Queues {
    /// Makes the group receive finished records again. Returns the offsets whose records no longer exist.
    pub(crate) async fn reopen(
        self: &Arc<Self>,
        group: &GroupName,
        key: PartitionKey,
        offsets: &[Offset],
    ) -> Result<Vec<Offset>, Error> {
        let records = self.locate(group, key, offsets).await?;

        self.commit_reopening(&records.source, |delivery, rules| {
            delivery.reopen(&records.existing, rules)
        })
        .await?;
        Ok(records.gone)
    }

    /// Like [`Self::reopen`], but ignores the dead letters that an earlier request has covered.
    pub(crate) async fn redrive(
        self: &Arc<Self>,
        request: &QueueRedrive,
    ) -> Result<QueueRedriven, Error> {
        if self.core.metadata.state().level() < Level::REDRIVE_POSITIONS {
            return Err(ShareError::RedriveBelowLevel.into());
        }

        let last_letter = request
            .letters
            .iter()
            .map(|letter| letter.letter_offset)
            .max()
            .ok_or_else(|| Error::invalid_request("the redrive has no dead letters"))?;
        let position = RedrivePosition {
            letters: request.letters_key,
            pass: request.pass,
            last_letter,
        };

        let offsets: Vec<_> = request
            .letters
            .iter()
            .map(|letter| letter.record_offset)
            .collect();
        let records = self.locate(&request.group, request.key, &offsets).await?;

        let mut repeated = 0;
        let redrive = |delivery: &mut Delivery, rules: &Rules| {
            let mut offsets = BTreeSet::new();
            for letter in &request.letters {
                if !records.existing.contains(&letter.record_offset) {
                    continue;
                }
                if delivery.is_redriven(position.letters, position.pass, letter.letter_offset) {
                    repeated += 1;
                } else {
                    offsets.insert(letter.record_offset);
                }
            }
            delivery.redrive(&offsets, position, rules)
        };
        self.commit_reopening(&records.source, redrive).await?;

        Ok(QueueRedriven::Done {
            gone: records.gone,
            repeated,
        })
    }

    async fn commit_reopening(
        self: &Arc<Self>,
        source: &Source,
        reopen: impl FnOnce(&mut Delivery, &Rules) -> Result<Vec<Step>, ReopenRefusal>,
    ) -> Result<(), Error> {
        // A reset that is about to begin would undo the reopening.
        if source.leader.read_lock(source.id, source.number).is_none() {
            return Err(Error::Retry(RetryCause::QueueStarting));
        }

        let decided = source.leader.decide(self, source.id, |delivery, rules, _| {
            match reopen(delivery, rules) {
                Ok(steps) => (Ok(()), steps),
                Err(refusal) => (Err(refusal), Vec::new()),
            }
        });
        let (reopened, commit) = decided.ok_or(Error::Retry(RetryCause::QueueStarting))?;

        match reopened {
            Ok(()) => commit.wait().await,
            Err(ReopenRefusal::Full) => Err(Error::Retry(RetryCause::TooManyOpenRecords)),
            Err(ReopenRefusal::Settling) => Err(Error::Retry(RetryCause::RedriveSettling)),
        }
    }

    /// Finds the share partition, and sorts the offsets by whether their records still exist.
    async fn locate(
        self: &Arc<Self>,
        group: &GroupName,
        key: PartitionKey,
        offsets: &[Offset],
    ) -> Result<Located, Error> {
        if offsets.len() > REOPENED_MAX {
            return Err(Error::invalid_request(format!(
                "one request reopens at most {REOPENED_MAX} records"
            )));
        }

        let source = self.writable(group, key).await?;
        let source =
            source.ok_or_else(|| Error::invalid_request("the queue does not read this topic"))?;

        let mut existing = BTreeSet::new();
        let mut gone = Vec::new();
        let mut last_read = None;
        for &offset in offsets {
            if self.has_record(&source, offset, &mut last_read).await? {
                existing.insert(offset);
            } else {
                gone.push(offset);
            }
        }

        Ok(Located {
            source,
            existing,
            gone,
        })
    }

    /// Whether the log still has a record at `offset`. `last_read` saves a read if the previous call has covered it.
    async fn has_record(
        &self,
        source: &Source,
        offset: Offset,
        last_read: &mut Option<Read>,
    ) -> Result<bool, Error> {
        let partition = &source.leader.partition;
        if !(partition.log_start_offset()..partition.log().high_watermark()).contains(&offset) {
            return Ok(false);
        }

        // Only compaction and repairs remove records from the middle of a log.
        if offset >= partition.compaction_marks().before
            && partition.history(source.leader.epoch) == 0
        {
            return Ok(true);
        }

        let is_covered = last_read
            .as_ref()
            .is_some_and(|read| read.covered.contains(&offset));
        if !is_covered {
            let read = self.fetching.read_range(
                partition,
                offset..offset + 1,
                1,
                Isolation::ReadUncommitted,
            );
            let batches = read
                .await?
                .map_err(|_load| Error::Retry(RetryCause::RemoteRecordsLoading))?;
            *last_read = Some(
                self.describe_read(partition.group(), offset, &batches)
                    .await?,
            );
        }

        let mut present = last_read.iter().flat_map(|read| &read.present);
        Ok(present.any(|offsets| offsets.contains(&offset)))
    }
}
