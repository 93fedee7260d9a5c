//! Applies what consumers have decided about their records, and reopens records for a redrive.
//!
//! Invariant: a decision takes effect in the order of the requests, before its commit is awaited.

use std::sync::Arc;

use floe_model::{GroupName, Offset};
use floe_queue::{Acknowledgement, NotLocked, Outcome};
use floe_rpc::PartitionKey;

use super::fetch::Source;
use super::sessions::ShareSession;
use super::{Queues, reading};
use crate::error::{Error, ShareError};
use crate::features::fetch::Isolation;

/// The most records that one request reopens.
const REOPENED_MAX: usize = 1_000;

impl Queues {
    /// Finds a share partition whose steps can be stored.
    async fn writable(
        self: &Arc<Self>,
        group: &GroupName,
        key: PartitionKey,
    ) -> Result<Option<Source>, Error> {
        let source = self.source(group, key).await?;
        match self.core.has_full_disk(self.core.config.node_id) {
            true => Err(Error::DiskFull),
            false => Ok(source),
        }
    }

    /// Applies all of a partition's acknowledgements or none. They must be ascending and must not overlap. The returned
    /// future resolves when they are committed.
    pub(crate) async fn acknowledge(
        self: &Arc<Self>,
        session: &ShareSession,
        key: PartitionKey,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), Error>> + Send + use<>, Error> {
        let member = &session.member;
        let Source { led, id, .. } = self
            .writable(&member.group, key)
            .await?
            .ok_or(ShareError::NotLocked)?;
        let has = |outcome| acknowledgements.iter().any(|it| it.outcome == outcome);
        if has(Outcome::Renew)
            && !self
                .core
                .metadata
                .state()
                .shares()
                .settings(&member.group)
                .allows_renewal
        {
            return Err(ShareError::RenewalDisabled.into());
        }
        let decided = led.decide(self, id, |it, rules, now| {
            match it.acknowledge(member.holder, acknowledgements, rules, now) {
                Ok(steps) => (true, steps),
                Err(NotLocked) => (false, Vec::new()),
            }
        });
        let Some((true, commit)) = decided else {
            return Err(ShareError::NotLocked.into());
        };
        if has(Outcome::Return) {
            led.changed.announce();
        }
        Ok(commit.wait())
    }

    /// Makes the group receive finished records again. Returns the offsets whose records no longer exist. After an error,
    /// some of the records may have been reopened.
    pub(crate) async fn reopen(
        self: &Arc<Self>,
        group: &GroupName,
        key: PartitionKey,
        offsets: &[Offset],
    ) -> Result<Vec<Offset>, Error> {
        if offsets.len() > REOPENED_MAX {
            return Err(Error::invalid_request(format!(
                "one request reopens at most {REOPENED_MAX} records"
            )));
        }
        let source = self.writable(group, key).await?;
        let source =
            source.ok_or_else(|| Error::invalid_request("the queue does not read this topic"))?;
        let (existing, gone) = self.existing(&source, offsets).await?;
        let decided = source.led.decide(self, source.id, |it, rules, _| {
            let mut steps = Vec::new();
            let outcome = existing
                .iter()
                .try_for_each(|&offset| it.reopen(offset, rules).map(|step| steps.extend(step)));
            (outcome, steps)
        });
        let (outcome, commit) = decided.ok_or(Error::Busy)?;
        commit.wait().await?;
        outcome.map(|()| gone).map_err(|_| Error::Busy)
    }

    /// Divides offsets into those that have a record and those that do not.
    async fn existing(
        &self,
        source: &Source,
        offsets: &[Offset],
    ) -> Result<(Vec<Offset>, Vec<Offset>), Error> {
        let partition = &source.led.partition;
        let log = partition.log_start_offset()..partition.log().high_watermark();
        let (mut existing, mut gone, mut last) = (Vec::new(), Vec::new(), None::<floe_queue::Read>);
        // Only compaction and repairs remove records from the middle of a log.
        let may_be_absent = |offset| {
            offset < partition.compaction_marks().before || partition.history(source.led.epoch) > 0
        };
        for &offset in offsets {
            let needs_read = log.contains(&offset) && may_be_absent(offset);
            while needs_read && last.as_ref().is_none_or(|it| !it.covered.contains(&offset)) {
                match self
                    .fetching
                    .read_range(partition, offset..offset + 1, 1, Isolation::ReadUncommitted)
                    .await?
                {
                    Ok(batches) => {
                        last = Some(reading::describe(&self.core, offset, batches).await?.0)
                    }
                    Err(_) => return Err(Error::Busy),
                }
            }
            let is_present = || {
                last.iter()
                    .flat_map(|it| &it.present)
                    .any(|it| it.contains(&offset))
            };
            match log.contains(&offset) && (!needs_read || is_present()) {
                true => existing.push(offset),
                false => gone.push(offset),
            }
        }
        Ok((existing, gone))
    }
}
