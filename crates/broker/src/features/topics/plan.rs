//! The steps that all changes of topics share: proposals and dry runs.
//!
//! Invariant: a dry run applies the real command to a copy of confirmed metadata, so it fails exactly when the
//! command would.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, State, apply};
use floe_model::TopicId;
use futures::future::BoxFuture;

use super::TopicCatalog;
use crate::error::Error;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

/// The lower and upper limits on the timeout of a metadata change, whatever the client requests.
pub(crate) const LIMIT_MIN: Duration = Duration::from_secs(2);
pub(crate) const LIMIT_MAX: Duration = Duration::from_secs(120);

/// Whether a change is applied or only validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Apply the change.
    CarryOut {
        /// The client's timeout.
        limit: Duration,
    },
    /// Only validate the change.
    Check,
}

pub(crate) const REMOTE_STORAGE: &str = "remote.storage.enable";

impl TopicCatalog {
    /// Refuses `remote.storage.enable=true` if this node has no bucket. Local retention would silently have no effect.
    pub(super) fn check_bucket(
        &self,
        remote_storage: Option<&String>,
    ) -> Result<(), ProposalError> {
        let turns_on =
            remote_storage.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        match turns_on && self.core.config.remote.bucket.is_none() {
            true => Err(floe_metadata::MetadataRefusal::from(
                floe_metadata::ConfigError::WithoutBucket,
            )
            .into()),
            false => Ok(()),
        }
    }

    /// Proposes `command` and returns the resulting metadata. In a dry run, the command is applied to a copy of the
    /// metadata instead.
    pub(super) fn carry_out<'a>(
        &'a self,
        command: &'a Command,
        intent: Intent,
    ) -> BoxFuture<'a, Result<Arc<State>, ProposalError>> {
        Box::pin(async move {
            match intent {
                Intent::Check => {
                    let confirmed = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
                    let mut copy = State::clone(&confirmed);
                    apply(&mut copy, command.clone())?;
                    let admission = &self.core.controller.admission;
                    // Other requests that are in progress do not fail a dry run.
                    if let Err(refusal @ Error::OverBudget(_)) =
                        admission.admit_change(&confirmed, &copy)
                    {
                        return Err(refusal.into());
                    }
                    Ok(Arc::new(copy))
                }
                Intent::CarryOut { limit } => {
                    let limit = limit.clamp(LIMIT_MIN, LIMIT_MAX);
                    let proposed = self.core.propose_once(command, limit);
                    let applied = proposed.await?;
                    if let MetadataEffect::TopicCreated { topic_id, .. } = applied {
                        self.wait_for_leaders(topic_id, limit).await;
                    }
                    Ok(self.core.metadata.state())
                }
            }
        })
    }

    /// Waits up to `limit` for the partitions' first leaders, so that the client can produce to a new topic
    /// immediately.
    async fn wait_for_leaders(&self, topic_id: TopicId, limit: Duration) {
        let led = |state: &State| {
            state.topic(&topic_id).is_none_or(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|partition| partition.replica_set.leader.is_some())
            })
        };
        let metadata = self.core.metadata.clone();
        let all_led = metadata.wait_for(|view| led(&view.state));
        if tokio::time::timeout(limit, all_led).await.is_err() {
            tracing::info!(%topic_id, "created the topic, but some partitions have no leader yet");
        }
    }
}
