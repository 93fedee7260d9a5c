//! Keeps tiering off until the leaders of a topic have given up their objects.
//!
//! Leaders see only the current settings of a topic. If tiering were turned off and on between two of their visits, they
//! would keep objects that the operator has given up, and would not upload their local records to a new bucket.
//!
//! Invariant: a request ends the discarding of remote records only after every leader has reported an empty manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::{ConfigEdit, TopicConfig};
use floe_model::{RaftGroupId, TopicName};
use floe_rpc::WaitTarget;

use super::Backups;
use super::collection::positions;
use super::coverage::groups_of;
use super::protocol::Request;
use crate::error::{Error, timed_out};
use crate::metadata::METADATA_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Backups {
    /// Waits until `edits` can no longer hide from a leader that tiering was turned off. With `replace`, they apply to the
    /// default settings. An invalid request passes, so that the controller refuses it.
    pub(crate) async fn await_untiering(
        &self,
        name: &TopicName,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
    ) -> Result<(), Error> {
        if self.store().is_none() {
            return Ok(());
        }

        self.core.check_serving_metadata()?;
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let Some(topic) = state.topic_named(name) else {
            return Ok(());
        };
        if !topic.config.discards_remote_records() || state.bucket_marker().is_none() {
            return Ok(());
        }

        let defaults = TopicConfig::default();
        let former = if replace { &defaults } else { &topic.config };
        let edited = former.edited(edits, topic.replicas_min(), state.level());
        let ends_discarding = edited.is_ok_and(|config| !config.discards_remote_records());
        if !ends_discarding {
            return Ok(());
        }

        let groups = groups_of(topic).collect();
        tokio::time::timeout(METADATA_TIMEOUT, self.await_empty_manifests(groups))
            .await
            .map_err(|_| timed_out(WaitTarget::Leaders, METADATA_TIMEOUT))
    }

    async fn await_empty_manifests(&self, mut groups: BTreeSet<RaftGroupId>) {
        loop {
            let reports = Box::pin(positions(self, &groups, Request::Status)).await;
            groups.retain(|group| {
                reports
                    .get(group)
                    .is_none_or(|report| report.manifest.is_some())
            });
            if groups.is_empty() {
                return;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
