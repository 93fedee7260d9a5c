//! Mirrors, which copy topics from another cluster with identical offsets.

use floe_model::MirrorName;
use floe_rpc::{MirrorAction, MirrorOutcome, MirrorStatus, SourceReport};

use super::Admin;
use crate::Error;
use crate::routing::Call;

/// The node waits for its peers and for the source.
const ATTEMPT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

impl Admin {
    /// Describes all mirrors.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports mirrors; `Unavailable`, `TimedOut`.
    pub async fn mirrors(&self) -> Result<Vec<MirrorStatus>, Error> {
        let ask = |call: Call| async move { call.api.mirrors(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT / 10, ask)
            .await
    }

    /// Reports what mirroring the topics and groups with these patterns would break, and changes nothing. This requires a
    /// superuser.
    ///
    /// # Errors
    /// `InvalidInput` if the source is not configured or cannot be read.
    pub async fn check_source(
        &self,
        name: &MirrorName,
        topics: &[String],
        groups: &[String],
    ) -> Result<SourceReport, Error> {
        let ask = |call: Call| {
            let (name, topics, groups) = (name.clone(), topics.to_vec(), groups.to_vec());
            async move {
                call.api
                    .check_source(call.context, name, topics, groups)
                    .await
            }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Creates, changes or deletes a mirror. This requires a superuser.
    ///
    /// # Errors
    /// `InvalidInput` if the action is not possible, with the reason.
    pub async fn change_mirror(
        &self,
        name: &MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Error> {
        let ask = |call: Call| {
            let (name, action) = (name.clone(), action.clone());
            async move { call.api.change_mirror(call.context, name, action).await }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }
}
