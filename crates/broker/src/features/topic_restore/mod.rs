//! Restores a deleted topic into the running cluster, or copies a topic from a backup (ADR 80).
//!
//! The node that receives the request stores a plan in the bucket, and records the restore in the metadata. Every node
//! then does its part and reports it, so the restore depends neither on that node nor on one controller.
//!
//! Invariants:
//! - Clients and backups see the topic only when it is complete.
//! - Every part can be repeated.

mod choice;
mod copying;
mod deletion_losses;
mod group_backups;
mod lineage;
mod loading;
mod offsets;
pub(crate) mod plan;
mod planning;
mod progress;
mod readers;
mod replacement;
mod requests;
mod stalls;

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, RestoreStep, RunningRestore};

use crate::core::remote::restore::LoadError;
use crate::core::remote::store::BackupStore;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::features::groups::Groups;
use crate::features::remote::Remote;
use crate::features::replicas::Replicas;
use crate::metadata::METADATA_TIMEOUT;

/// How often a node looks for work while a restore is running.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A node's part in the restores of topics.
pub(crate) struct TopicRestores {
    core: Arc<Core>,
    groups: Arc<Groups>,
    remote: Arc<Remote>,
    replicas: Arc<Replicas>,
    /// Held while a plan is made, so that only one backup is in memory.
    planning: tokio::sync::Mutex<()>,
}

impl TopicRestores {
    pub(crate) fn new(
        core: &Arc<Core>,
        groups: &Arc<Groups>,
        remote: &Arc<Remote>,
        replicas: &Arc<Replicas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            groups: Arc::clone(groups),
            remote: Arc::clone(remote),
            replicas: Arc::clone(replicas),
            planning: tokio::sync::Mutex::default(),
        })
    }

    fn store(&self) -> Result<BackupStore<'_>, Error> {
        let Some(bucket) = self.core.config.remote.bucket.as_deref() else {
            return Err(Error::invalid_request(
                "the node has no bucket with backups, because remote.url is not set",
            ));
        };

        let state = self.core.metadata.state();
        let cluster = state
            .formation()
            .ok_or(Error::NotController(None))?
            .cluster_id;
        Ok(BackupStore { bucket, cluster })
    }

    /// Waits for the next check, and returns the running restores. Without any, the node has no timer.
    async fn next_check(&self) -> Vec<Arc<RunningRestore>> {
        let metadata = &self.core.metadata;
        metadata
            .wait_for(|view| view.state.restores().all_running().next().is_some())
            .await;
        tokio::time::sleep(CHECK_INTERVAL).await;

        metadata.state().restores().all_running().cloned().collect()
    }

    /// Records the outcome of this node's part. After a transient error, the next check repeats the part.
    async fn report(&self, restore: &RunningRestore, outcome: Result<RestoreStep, Error>) {
        let topic = &restore.topic.name;
        let step = match outcome {
            Ok(step) => step,
            Err(error) if error.is_retriable() || self.core.check_serving().is_err() => {
                tracing::debug!(%topic, %error, "could not advance the restore of a topic; retrying");
                return;
            }
            Err(error) => {
                let reason = match error {
                    Error::InvalidRequest(Some(reason)) => reason,
                    other => other.to_string(),
                };
                tracing::warn!(%topic, reason, "could not restore a topic");
                RestoreStep::Fail(format!("on node {}, {reason}", self.core.config.node_id))
            }
        };

        let command = Command::RestoreTopic {
            topic_id: restore.topic.topic_id,
            step,
            at_ms: self.core.clock.wall_ms(),
        };
        let controller = &self.core.controller;
        if let Err(error) = controller.propose(&command, METADATA_TIMEOUT).await {
            tracing::info!(%topic, %error, "could not report on the restore of a topic; retrying");
        }
    }
}

/// Requests to the bucket have their own retries, so their errors are final.
fn final_error(error: impl Into<LoadError>) -> Error {
    Error::invalid_request(error.into().to_string())
}

impl Feature for TopicRestores {
    fn on_joined(self: Arc<Self>) {
        self.core.spawn_until_stop(copying::run(Arc::clone(&self)));
        self.core.spawn_until_stop(loading::run(Arc::clone(&self)));
        self.core.spawn_until_stop(offsets::run(Arc::clone(&self)));
        self.core.spawn_until_stop(stalls::run(Arc::clone(&self)));
    }
}
