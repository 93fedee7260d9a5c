//! The backups in the cluster's bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{RequestId, TopicName, timeouts};
use floe_rpc::tagged::{self, Tagged};
use floe_rpc::{
    BackupSummary, DeletedTopicInfo, DeletedTopics, PartitionRange, RemoteStatus, SaveRecords,
    SavedRecords, SettingChange, UndoOutlook, UndoQuery,
};

use super::Admin;
use crate::Error;
use crate::routing::Call;

/// The node waits for its peers and for the bucket.
const ATTEMPT_TIMEOUT: Duration = timeouts::CLIENT_LONG_ATTEMPT;
/// How often the client asks whether a requested backup is stored.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Each new controller begins its own wait for a save, so the client needs a limit too.
const SAVE_WAIT_MAX: Duration = Duration::from_secs(60);

impl Admin {
    /// Returns what a restore from the newest backup would bring back, and what it would lose.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports backups; `Unavailable`, `TimedOut`.
    pub async fn remote_status(&self) -> Result<RemoteStatus, Error> {
        let ask = |call: Call| async move { call.api.remote_status(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Has the cluster write a backup now, and returns what that backup lacks. This requires `Alter` on the cluster.
    ///
    /// The timeout applies to each request. The cluster limits its own wait for uploads, to a few minutes by default.
    ///
    /// # Errors
    /// `InvalidInput` without a working bucket or below feature level 17; `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn write_backup(&self) -> Result<BackupSummary, Error> {
        let id = RequestId(self.client.core.env.rng.bytes16());
        let ask = move |call: Call| async move { call.api.write_backup(call.context, id).await };

        loop {
            match self
                .client
                .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
                .await?
            {
                Some(summary) => return Ok(summary),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Says whether backups can undo the removal of records from `topic`, and whether they would still cover it after
    /// `changes` of its settings. Without a topic, it concerns all topics and the cluster-wide defaults, and requires
    /// `Describe` on the cluster.
    ///
    /// # Errors
    /// `NotFound`; `Incompatible` if the nodes run an older release; `Unavailable`, `TimedOut`.
    pub async fn undo_outlook(
        &self,
        topic: Option<&TopicName>,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<UndoOutlook, Error> {
        let mut query = UndoQuery::default();
        query.topic = topic.cloned();
        for (name, value) in changes {
            let mut change = SettingChange::default();
            change.name.clone_from(name);
            change.value.clone_from(value);
            query.changes.push(change);
        }

        let ask = |call: Call| {
            let query = Tagged::new(&query);
            async move {
                call.api
                    .describe_undo(call.context, query)
                    .await
                    .map(tagged::read_reply)
            }
        };
        self.client.ask_any(self.timeout, ask).await
    }

    /// Has the cluster back up these records of a covered topic, or all its records if `ranges` is empty, and returns what
    /// it could not save. A trim or a shorter retention does this too, but waits less and reports only to the log. This
    /// requires `Delete` or `AlterConfigs` on the topic.
    ///
    /// The timeout applies to each request. The cluster waits for uploads that keep advancing, for at most a minute.
    ///
    /// # Errors
    /// `InvalidInput` if backups do not cover the topic, or below feature level 19; otherwise as for [`Self::undo_outlook`].
    pub async fn save_records(
        &self,
        topic: &TopicName,
        ranges: Vec<PartitionRange>,
    ) -> Result<SavedRecords, Error> {
        let mut request = SaveRecords::default();
        request.topic = Some(topic.clone());
        request.ranges = ranges;

        let clock = &self.client.core.env.clock;
        let deadline = clock.now() + SAVE_WAIT_MAX;
        let mut unknown_partitions = 0;
        loop {
            let ask = |call: Call| {
                let request = Tagged::new(&request);
                async move {
                    call.api
                        .save_records(call.context, request)
                        .await
                        .map(tagged::read_reply)
                }
            };
            let timeout = self.timeout.max(ATTEMPT_TIMEOUT);
            let mut saved: SavedRecords = self
                .client
                .ask_any_within(timeout, ATTEMPT_TIMEOUT, ask)
                .await?;

            unknown_partitions = saved.unknown_partitions.max(unknown_partitions);
            if !saved.is_pending || clock.now() >= deadline {
                saved.unknown_partitions = unknown_partitions;
                return Ok(saved);
            }
            request.ranges = saved.ranges;
            request.is_repeated = true;
        }
    }

    /// Lists the deleted topics that backups have covered and may still have, oldest first. It leaves out those that the
    /// client may not describe.
    ///
    /// # Errors
    /// `Incompatible` if the nodes run an older release; `Unavailable`, `TimedOut`.
    pub async fn deleted_topics(&self) -> Result<Vec<DeletedTopicInfo>, Error> {
        let ask = |call: Call| async move {
            let reply = call
                .api
                .deleted_topics(call.context, Tagged::new(&()))
                .await;
            reply.map(tagged::read_reply)
        };

        let deleted: DeletedTopics = self.client.ask_any(self.timeout, ask).await?;
        Ok(deleted.topics)
    }

    /// Describes the cluster's newest `limit` backups, newest first.
    ///
    /// # Errors
    /// `InvalidInput` without a working bucket; `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn backups(&self, limit: usize) -> Result<Vec<BackupSummary>, Error> {
        let mut backups = Vec::<BackupSummary>::new();

        while backups.len() < limit {
            let before_ms = backups.last().map_or(i64::MAX, |backup| backup.at_ms);
            let ask = move |call: Call| async move {
                call.api.describe_backup(call.context, before_ms).await
            };

            match self
                .client
                .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
                .await?
            {
                Some(backup) => backups.push(backup),
                None => break,
            }
        }

        Ok(backups)
    }

    /// Lets the cluster delete what it does not need in its folder of the bucket, and in those of the clusters from which
    /// it was restored. The backups of those clusters are deleted after `remote.delete_delay`. This requires a superuser.
    ///
    /// # Errors
    /// `InvalidInput` if another cluster has recently written a backup there, or if the bucket fails.
    pub async fn take_over_bucket(&self) -> Result<(), Error> {
        let ask = |call: Call| async move { call.api.take_over_bucket(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }
}
