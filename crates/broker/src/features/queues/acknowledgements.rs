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

        if self.core.has_full_disk(self.core.config.node_id) {
            return Err(Error::DiskFull);
        }
        Ok(source)
    }

    fn allows_renewal(&self, group: &GroupName) -> bool {
        let state = self.core.metadata.state();
        state.shares().settings(group).allows_renewal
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
        let Source { leader, id, .. } = self
            .writable(&member.group, key)
            .await?
            .ok_or(ShareError::NotLocked)?;

        let has_outcome = |outcome| acknowledgements.iter().any(|ack| ack.outcome == outcome);
        if has_outcome(Outcome::Renew) && !self.allows_renewal(&member.group) {
            return Err(ShareError::RenewalDisabled.into());
        }

        let acknowledge = match below_start {
            BelowStart::Ignored => Delivery::acknowledge_from_start,
            BelowStart::Refused => Delivery::acknowledge,
        };
        let decided = leader.decide(self, id, |delivery, rules, now| {
            match acknowledge(delivery, member.holder, acknowledgements, rules, now) {
                Ok(steps) => (Ok(()), steps),
                Err(NotLocked) => (Err(NotLocked), Vec::new()),
            }
        });
        let Some((Ok(()), commit)) = decided else {
            return Err(ShareError::NotLocked.into());
        };

        // Returned records have no step whose commit would wake the waiting fetches.
        if has_outcome(Outcome::Return) {
            leader.changed.announce();
        }
        Ok(commit.wait())
    }
}
