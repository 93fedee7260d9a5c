//! Applies what consumers have decided about their records.
//!
//! Invariant: a decision takes effect in the order of the requests, before its commit is awaited.

use std::sync::Arc;

use floe_model::GroupName;
use floe_queue::{Acknowledgement, Delivery, NotLocked, Outcome};
use floe_rpc::PartitionKey;

use super::Queues;
use super::fetch::Source;
use super::sessions::ShareSession;
use crate::error::{Error, ShareError};

/// What becomes of acknowledged offsets below the first unfinished one.
#[derive(Clone, Copy)]
pub(crate) enum BelowStart {
    Ignored,
    Refused,
}

impl Queues {
    /// Finds a share partition whose steps can be stored.
    pub(super) async fn writable(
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
        below_start: BelowStart,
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

        let acknowledge = match below_start {
            BelowStart::Ignored => Delivery::acknowledge_from_start,
            BelowStart::Refused => Delivery::acknowledge,
        };
        let decided = led.decide(self, id, |it, rules, now| {
            match acknowledge(it, member.holder, acknowledgements, rules, now) {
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
}
