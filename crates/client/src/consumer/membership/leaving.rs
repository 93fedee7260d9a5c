//! Commits for the last time, and leaves the group.
//!
//! Invariant: messages that remain uncommitted cause an error, unless their topics were deleted.

use std::time::Duration;

use floe_rpc::LeaveGroup;
use futures::future::join_all;

use super::{Membership, is_not_member};
use crate::routing::Call;
use crate::{Error, ErrorKind};

/// The timeout of each of the last requests.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

impl Membership {
    /// Commits the processed offsets if auto-commit is enabled, and leaves the group.
    pub(super) async fn leave(mut self) -> Result<(), Error> {
        let mut outcome = Ok(());
        if self.group().auto_commit.is_some() {
            outcome = self.commit_last().await;
        }

        if !self.is_member {
            // A join request may still be in flight, so send a leave request anyway. If the leave request fails,
            // the group removes the member when its session times out.
            let mut ids = Vec::from_iter(self.former_id.take());
            if self.has_sent_join {
                ids.push(self.shared.holding.lock().member_id.clone());
            }

            let requests = ids
                .into_iter()
                .map(|id| self.leave_group_as(id, LEAVE_TIMEOUT));
            join_all(requests).await;
            return outcome;
        }

        let member_id = self.shared.holding.lock().member_id.clone();
        outcome.and(self.leave_group_as(member_id, LEAVE_TIMEOUT).await)
    }

    /// Sends a leave request for this consumer's previous member id, so that the group immediately reassigns the
    /// partitions that it reserves for that id.
    pub(super) async fn leave_under_former_id(&mut self, timeout: Duration) -> Result<(), Error> {
        if let Some(former_id) = self.former_id.clone() {
            self.leave_group_as(former_id, timeout).await?;
            self.former_id = None;
        }
        Ok(())
    }

    /// Sends a leave request for `member_id`. Does nothing for a static member, which must keep its partitions
    /// across a restart.
    async fn leave_group_as(&self, member_id: String, timeout: Duration) -> Result<(), Error> {
        if self.group().instance_id.is_some() {
            return Ok(());
        }

        let coordinator = &self.group().coordinator;
        let ask = |call: Call| {
            let request = LeaveGroup {
                group: coordinator.group.clone(),
                member_id: member_id.clone(),
            };
            async move { call.api.leave_group(call.context, request).await }
        };

        let client = &self.shared.client;
        match client.ask_coordinator(coordinator, timeout, ask).await {
            Ok(()) => Ok(()),
            // The member has already left, which counts as success.
            Err(error) if is_not_member(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn commit_last(&self) -> Result<(), Error> {
        // If the membership has ended, no partitions are held and this commit is empty.
        let commit = self.shared.holding.lock().commit_processed(|_| true);
        let committed = self.shared.commit_each(commit, LEAVE_TIMEOUT).await;
        self.shared.holding.lock().clear_committed_losses();

        let has_lost_partitions = match &committed {
            Ok(()) => self.shared.holding.lock().has_losses(),
            Err(error) => error.kind() == ErrorKind::Fenced,
        };
        if has_lost_partitions && self.are_uncommitted_topics_deleted().await {
            return Ok(());
        }

        committed?;
        self.shared.holding.lock().report_lost()
    }

    /// The group takes the partitions of a deleted topic away in the same way as those that it reassigns.
    async fn are_uncommitted_topics_deleted(&self) -> bool {
        let topics = self.shared.holding.lock().uncommitted_topics();
        let names = Vec::from_iter(topics.values().cloned());
        let client = &self.shared.client;
        let Ok(answer) = client.refresh(&names, false, LEAVE_TIMEOUT).await else {
            return false;
        };

        let is_stale = |name| client.core.layouts.is_stale(name, answer.metadata_version);
        let mut found = answer.topics.iter();
        !names.iter().any(is_stale) && !found.any(|info| topics.contains_key(&info.topic_id))
    }
}
