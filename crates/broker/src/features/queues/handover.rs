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
use crate::error::{Error, RetryCause, ShareError};

impl Queues {
    /// Holds the locked records of a partition for their consumers. The future resolves when that is committed.
    pub(super) fn hold_records(
        self: &Arc<Self>,
        group: RaftGroupId,
    ) -> Option<BoxFuture<'static, ()>> {
        let leader = self.find_leader_state(group)?;
        if self.core.metadata.state().level() < Level::QUEUE_HANDOVERS || !leader.is_current() {
            return None;
        }

        let mut commits = Vec::new();
        for summary in leader.share_partitions() {
            let commit =
                leader.change(self, summary.id, |delivery, _, now| delivery.hand_over(now));
            if let Some(commit) = commit {
                commits.push(commit.wait());
            }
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
        let Source { leader, id, .. } = source.ok_or(ShareError::NotLocked)?;
        let end = leader.partition.last_stable_offset();

        let claimed = leader
            .with_delivery(self, id, |delivery, rules, now| {
                if delivery.is_handing_over() {
                    return Err(Error::Retry(RetryCause::QueueHandingOver));
                }
                delivery
                    .claim(member.holder, claim, end, rules, now)
                    .map_err(|NotLocked| ShareError::NotLocked.into())
            })
            .ok_or(ShareError::NotLocked)?;

        member.partitions.lock().insert(leader.partition.group());
        claimed
    }
}
