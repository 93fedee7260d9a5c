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
use crate::error::{Error, ShareError};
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
        self.commit_reopening(&records.source, |it, rules| {
            it.reopen(&records.existing, rules)
        })
        .await?;
        Ok(records.gone)
    }

    /// Like [`Self::reopen`], but ignores the dead letters that an earlier request has covered.
    pub(crate) async fn redrive(
        self: &Arc<Self>,
        request: &QueueRedrive,
    ) -> Result<QueueRedriven, Error> {
        if self.core.metadata.state().level() < Level::CONSISTENT_BACKUPS {
            return Err(ShareError::RedriveBelowLevel.into());
        }
        let last_letter = request.letters.iter().map(|it| it.letter_offset).max();
        let position = RedrivePosition {
            letters: request.letters_key,
            pass: request.pass,
            last_letter: last_letter
                .ok_or_else(|| Error::invalid_request("the redrive has no dead letters"))?,
        };

        let offsets: Vec<_> = request.letters.iter().map(|it| it.record_offset).collect();
        let records = self.locate(&request.group, request.key, &offsets).await?;

        let mut repeated = 0;
        let redrive = |delivery: &mut Delivery, rules: &Rules| {
            let mut offsets = BTreeSet::new();
            let letters = request.letters.iter();
            for letter in letters.filter(|it| records.existing.contains(&it.record_offset)) {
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
        if source.led.reading(source.id, source.number).is_none() {
            return Err(Error::Busy);
        }

        let decided = source
            .led
            .decide(self, source.id, |it, rules, _| match reopen(it, rules) {
                Ok(steps) => (None, steps),
                Err(refusal) => (Some(refusal), Vec::new()),
            });

        match decided {
            Some((None, commit)) => commit.wait().await,
            Some((Some(ReopenRefusal::Full), _)) => Err(ShareError::Full.into()),
            Some((Some(ReopenRefusal::Settling), _)) | None => Err(Error::Busy),
        }
    }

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

    async fn has_record(
        &self,
        source: &Source,
        offset: Offset,
        last_read: &mut Option<Read>,
    ) -> Result<bool, Error> {
        let partition = &source.led.partition;
        if !(partition.log_start_offset()..partition.log().high_watermark()).contains(&offset) {
            return Ok(false);
        }
        // Only compaction and repairs remove records from the middle of a log.
        if offset >= partition.compaction_marks().before && partition.history(source.led.epoch) == 0
        {
            return Ok(true);
        }

        if last_read
            .as_ref()
            .is_none_or(|it| !it.covered.contains(&offset))
        {
            let read = self.fetching.read_range(
                partition,
                offset..offset + 1,
                1,
                Isolation::ReadUncommitted,
            );
            let batches = read.await?.map_err(|_load| Error::Busy)?;
            *last_read = Some(
                self.describe_read(partition.group(), offset, &batches)
                    .await?,
            );
        }

        let mut present = last_read.iter().flat_map(|it| &it.present);
        Ok(present.any(|it| it.contains(&offset)))
    }
}
