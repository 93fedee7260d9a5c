//! Restores a topic from the cluster's backups.

use std::time::Duration;

use floe_model::{TopicId, TopicName, timeouts};
use floe_rpc::{RestoreTopicWith, TopicRestore, TopicRestoreDetails};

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
            source_id: None,
            new_name: None,
            replaces: false,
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
    source_id: Option<TopicId>,
    new_name: Option<String>,
    replaces: bool,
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

    /// Chooses one of the topics that have had the name, as [`TopicRestoreDetails::history`] lists them.
    pub fn topic_id(mut self, topic_id: TopicId) -> Self {
        self.source_id = Some(topic_id);
        self
    }

    /// Copies the records into a new topic with unlimited retention, whether or not the original still exists. No
    /// group or queue changes. This requires feature level 18.
    pub fn new_name(mut self, name: impl Into<String>) -> Self {
        self.new_name = Some(name.into());
        self
    }

    /// Replaces the topic that has the name now. If that topic has records, this also needs
    /// [`accept_loss`](Self::accept_loss). This requires feature level 18.
    pub fn replace(mut self) -> Self {
        self.replaces = true;
        self
    }

    /// Restores the topic, and returns once all its partitions have leaders.
    ///
    /// The timeout of the [`Admin`] limits finding and checking the backup, but not the download. A restore that has
    /// begun continues if this future is dropped, and an equal request then waits for it.
    ///
    /// # Errors
    /// `AlreadyExists`; `InvalidInput` if no backup has the topic, the name is
    /// [ambiguous](TopicRestoreDetails::is_ambiguous), a loss was not accepted, or the restore has failed;
    /// `Incompatible` if the nodes run an older release; `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<TopicRestore, Error> {
        Ok(self.send_detailed().await?.restore)
    }

    /// Like [`send`](Self::send), but also reports what the restore replaces, and what else the backups have.
    ///
    /// # Errors
    /// The same as for `send`.
    pub async fn send_detailed(self) -> Result<TopicRestoreDetails, Error> {
        let client = &self.admin.client;
        let timeout = self.admin.timeout;
        let request = RestoreTopicWith {
            name: parse_name(&self.name)?,
            topic_id: TopicId(client.core.env.rng.bytes16()),
            at_ms: self.at_ms,
            is_dry_run: self.is_dry_run,
            accepts_loss: self.accepts_loss,
            verifies_records: self.verifies_records,
            source_id: self.source_id,
            new_name: self.new_name.as_deref().map(parse_name).transpose()?,
            replaces: self.replaces,
        };

        let begun = Box::pin(self.begin(&request)).await;
        let details = begun.map_err(|error| error.in_topic(request.target_name()))?;
        if self.is_dry_run {
            return Ok(details);
        }

        let topic_id = details.restore.topic_id;
        let wait =
            |call: Call| async move { call.api.await_topic_restore(call.context, topic_id).await };
        while !client
            .ask_any_within(timeout, WAIT_ATTEMPT_TIMEOUT, wait)
            .await?
        {
            tokio::time::sleep(WAIT_PAUSE).await;
        }
        Ok(details)
    }

    async fn begin(&self, request: &RestoreTopicWith) -> Result<TopicRestoreDetails, Error> {
        let client = &self.admin.client;
        let timeout = self.admin.timeout;

        let begin = |call: Call| {
            let request = request.clone();
            async move { call.api.restore_topic_with(call.context, request).await }
        };
        let begun = client.ask_any_within(timeout, timeout, begin).await;
        let is_unsupported = begun.as_ref().is_err_and(Error::is_unsupported);
        let Some(older) = request.for_older_node().filter(|_| is_unsupported) else {
            return begun;
        };

        let begin = |call: Call| {
            let request = older.clone();
            async move { call.api.restore_topic(call.context, request).await }
        };
        let report = client.ask_any_within(timeout, timeout, begin).await?;
        Ok(report.into())
    }
}

fn parse_name(name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|source| {
        let name = name.to_owned();
        Cause::Name { name, source }.into()
    })
}
