//! Purges a share partition on its leader (ADR 106).
//!
//! Invariant: the client chooses the last offset, so a repeated request takes no record that has arrived since.

use std::sync::Arc;

use floe_rpc::QueuePurge;

use super::Queues;
use super::fetch::Source;
use crate::error::{Error, RetryCause};

impl Queues {
    /// Returns the number of offsets that were finished.
    pub(crate) async fn purge(self: &Arc<Self>, request: &QueuePurge) -> Result<u64, Error> {
        // A subscription or a reset that this node had not seen yet would undo the purge.
        let state = self.core.confirmed_metadata().await?;
        if !state.is_share_group(&request.group) {
            return Err(Error::UnknownGroup);
        }

        let Some(Source { leader, id, number }) =
            self.writable(&request.group, request.key).await?
        else {
            return Err(Error::invalid_request("the queue does not read this topic"));
        };
        if leader.load(self, id, &request.group) < Some(number) {
            return Err(Error::Retry(RetryCause::QueueStarting));
        }

        let before = request.before.min(leader.partition.log().high_watermark());
        let decided = leader.decide(self, id, |delivery, _, _| delivery.purge(before));
        let (count, commit) = decided.ok_or(Error::Retry(RetryCause::QueueStarting))?;

        commit.wait().await?;
        count.ok_or(Error::Retry(RetryCause::QueueAwaitingClaims))
    }
}
