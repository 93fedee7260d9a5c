//! Carries the running jobs of native consumers across a leader change (ADR 89).
//!
//! Invariant: a transfer proceeds even if its hold cannot be committed. The jobs may then run twice, as after a crash.

use std::sync::Arc;

use floe_model::{Level, RaftGroupId};
use floe_queue::{Claim, NotLocked};
use floe_rpc::PartitionKey;
use futures::future::{BoxFuture, join_all};

use super::Queues;
use super::fetch::Source;
use super::sessions::ShareSession;
use crate::error::{Error, ShareError};

impl Queues {
    /// Holds the locked records of a partition for their consumers. The future resolves when that is committed.
    pub(super) fn hold_records(
        self: &Arc<Self>,
        group: RaftGroupId,
    ) -> Option<BoxFuture<'static, ()>> {
        let led = self.led.lock().get(&group).cloned()?;
        if self.core.metadata.state().level() < Level::CONSISTENT_BACKUPS || !led.is_current() {
            return None;
        }

        let mut commits = Vec::new();
        for (id, ..) in led.shares() {
            let decided = led.decide(self, id, |it, _, now| ((), it.hand_over(now)));
            commits.extend(decided.map(|((), commit)| commit.wait()));
        }
        Some(Box::pin(async move { drop(join_all(commits).await) }))
    }

    /// Locks a record that an earlier leader has delivered to the session's member.
    pub(crate) async fn claim(
        self: &Arc<Self>,
        session: &ShareSession,
        key: PartitionKey,
        claim: Claim,
    ) -> Result<(), Error> {
        let member = &session.member;
        let source = self.source(&member.group, key).await?;
        let Source { led, id, .. } = source.ok_or(ShareError::NotLocked)?;
        let end = led.partition.last_stable_offset();

        let decided = led.decide(self, id, |it, rules, now| {
            if it.is_handing_over() {
                return (Err(Error::Busy), Vec::new());
            }
            let claimed = it.claim(member.holder, claim, end, rules, now);
            (
                claimed.map_err(|NotLocked| ShareError::NotLocked.into()),
                Vec::new(),
            )
        });
        let (claimed, _) = decided.ok_or(ShareError::NotLocked)?;

        member.partitions.lock().insert(led.partition.group());
        claimed
    }
}
