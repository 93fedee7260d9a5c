//! Sends a member's subscription to its group, and keeps it current if it has patterns.
//!
//! Invariant: an update changes neither the member's lease nor its partitions. Only heartbeat responses do.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::TopicName;
use floe_rpc::{JoinGroup, JoinGroupReply};

use super::Membership;
use crate::Error;
use crate::client::warn_limited;
use crate::routing::Call;

/// The topics that matched the member's patterns in the newest metadata that it has seen.
#[derive(Default)]
pub(super) struct MatchedTopics {
    names: Vec<TopicName>,
    metadata_version: u64,
    refresh_due: Duration,
}

impl Membership {
    /// Joins the group, or replaces the subscription of a member.
    pub(super) async fn subscribe(&mut self, timeout: Duration) -> Result<JoinGroupReply, Error> {
        self.match_topics(timeout).await?;

        let group = self.group();
        let topics: BTreeSet<_> = group
            .topics
            .iter()
            .chain(&self.matched.names)
            .cloned()
            .collect();
        let request = JoinGroup {
            group: group.coordinator.group.clone(),
            member_id: self.shared.holding.lock().member_id.clone(),
            instance_id: group.instance_id.clone(),
            topics: topics.into_iter().collect(),
            session_timeout_ms: millis(group.session_timeout),
            rebalance_timeout_ms: millis(group.rebalance_timeout),
            assignor: group.assignor,
        };

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.join_group(call.context, request).await }
        };
        self.shared
            .client
            .ask_coordinator(&group.coordinator, timeout, ask)
            .await
    }

    /// Sends even an unchanged subscription, which causes no rebalance. A coordinator responds before it has
    /// replicated a change, so its successor may have the previous one.
    pub(super) async fn refresh_subscription(&mut self) {
        if self.group().patterns.is_none() || self.now() < self.matched.refresh_due {
            return;
        }

        // Both requests together delay the next heartbeat no longer than a commit does.
        if let Err(error) = self.subscribe(self.group().session_timeout / 6).await {
            warn_limited!(self.shared.client, "failed to update the topics of a pattern subscription", %error);
            if !error.is_retriable() {
                self.shared.holding.lock().report(error);
            }
        }
    }

    async fn match_topics(&mut self, timeout: Duration) -> Result<(), Error> {
        let group = self.group();
        let Some(patterns) = &group.patterns else {
            return Ok(());
        };

        let listed = patterns
            .list(&self.shared.client, &group.coordinator, timeout)
            .await;
        self.matched.refresh_due = self.now().saturating_add(patterns.refresh_interval);

        let listed = listed?;
        // A member that joins anew has no partitions to lose, and the version can be lower after a restore.
        if !self.is_member || listed.metadata_version >= self.matched.metadata_version {
            self.matched.metadata_version = listed.metadata_version;
            self.matched.names = listed.topics.into_iter().map(|topic| topic.name).collect();
        }
        Ok(())
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
