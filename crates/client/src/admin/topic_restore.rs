//! Restores a deleted topic from the cluster's backups.

use std::time::Duration;

use floe_model::{TopicId, TopicName, timeouts};
use floe_rpc::{RestoreTopic, TopicRestore};

use super::Admin;
use crate::Error;
use crate::error::Cause;
use crate::routing::Call;

/// A node responds within a few seconds, even if the restore is still running.
const WAIT_ATTEMPT_TIMEOUT: Duration = timeouts::CLIENT_RESTORE_ATTEMPT;
/// The pause before the next request, in case a node responds without waiting.
const WAIT_PAUSE: Duration = Duration::from_millis(50);

impl Admin {
    /// Prepares the restore of a deleted topic from the newest backup that has it, with its settings, its records and
    /// the positions of its groups and queues. This requires a superuser and feature level 17.
    pub fn restore_topic(&self, name: impl Into<String>) -> RestoreTopicRequest {
        RestoreTopicRequest {
            admin: self.clone(),
            name: name.into(),
            at_ms: None,
            is_dry_run: false,
            accepts_loss: false,
            verifies_records: true,
        }
    }
}

/// A request to restore a deleted topic, returned by [`Admin::restore_topic`].
#[derive(Clone, Debug)]
#[must_use = "the request does nothing until send() is called"]
pub struct RestoreTopicRequest {
    admin: Admin,
    name: String,
    at_ms: Option<i64>,
    is_dry_run: bool,
    accepts_loss: bool,
    verifies_records: bool,
}

impl RestoreTopicRequest {
    /// Ignores the backups after this time, in milliseconds since the Unix epoch.
    pub fn at_ms(mut self, at_ms: i64) -> Self {
        self.at_ms = Some(at_ms);
        self
    }

    /// Only checks the backup, and reports what it would bring back and lose.
    pub fn validate_only(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Restores the topic even if the report has [`losses`](TopicRestore::losses).
    pub fn accept_loss(mut self) -> Self {
        self.accepts_loss = true;
        self
    }

    /// Only checks that the objects of a tiered topic exist, instead of reading them. This is much faster for a large
    /// topic, but the report then lacks damaged and archived objects.
    pub fn skip_verification(mut self) -> Self {
        self.verifies_records = false;
        self
    }

    /// Restores the topic, and returns once all its partitions have leaders.
    ///
    /// The timeout of the [`Admin`] limits finding and checking the backup, but not the download. A restore that has
    /// begun continues if this future is dropped, and an equal request then waits for it.
    ///
    /// # Errors
    /// `AlreadyExists`; `InvalidInput` if no backup has the topic, a loss was not accepted, or the restore has failed;
    /// `Incompatible` if the nodes run an older release; `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<TopicRestore, Error> {
        let client = &self.admin.client;
        let timeout = self.admin.timeout;
        let name = TopicName::new(self.name.as_str()).map_err(|source| Cause::Name {
            name: self.name.clone(),
            source,
        })?;
        let request = RestoreTopic {
            name,
            topic_id: TopicId(client.core.env.rng.bytes16()),
            at_ms: self.at_ms,
            is_dry_run: self.is_dry_run,
            accepts_loss: self.accepts_loss,
            verifies_records: self.verifies_records,
        };

        let begin = |call: Call| {
            let request = request.clone();
            async move { call.api.restore_topic(call.context, request).await }
        };
        let begun = client.ask_any_within(timeout, timeout, begin).await;
        let report = begun.map_err(|error| error.in_topic(&request.name))?;
        if self.is_dry_run {
            return Ok(report);
        }

        let topic_id = report.topic_id;
        let wait =
            |call: Call| async move { call.api.await_topic_restore(call.context, topic_id).await };
        while !client
            .ask_any_within(timeout, WAIT_ATTEMPT_TIMEOUT, wait)
            .await?
        {
            tokio::time::sleep(WAIT_PAUSE).await;
        }
        Ok(report)
    }
}
