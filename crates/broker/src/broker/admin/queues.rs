//! Audited changes of share groups.

use floe_access::{Operation, Phase, Resource, StoredPrincipal};
use floe_metadata::{DEAD_LETTER_TOPIC, ShareEdit, ShareSetting};
use floe_model::{GroupName, Offset};
use floe_rpc::{PartitionKey, QueueRedrive, QueueRedriven};

use super::Admin;
use crate::error::Error;
use crate::features::topics::plan::Intent;

impl Admin<'_> {
    /// Changes a share group atomically. A request that creates the group must be sent to its coordinator.
    pub async fn edit_share_group(
        self,
        group: GroupName,
        mut edits: Vec<ShareEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        if self.authorize_dead_letters(&group, &edits).await? {
            let state = self.broker.core().confirmed_metadata().await?;
            let is_limited = state.access().phase() == Phase::Closed
                && !state.access().is_superuser(self.principal);
            let names_topic = |edit: &ShareEdit| matches!(edit, ShareEdit::Configure { values, .. } if values.contains_key(DEAD_LETTER_TOPIC));
            // Changing another setting does not approve a topic that someone else has chosen.
            if edits.iter().any(names_topic) || !state.shares().has_dead_letter_owner(&group) {
                edits.push(ShareEdit::SetDeadLetterOwner(
                    StoredPrincipal::of(self.principal).filter(|_| is_limited),
                ));
            }
        }
        let action = match edits.last() {
            Some(ShareEdit::Reset(_)) => "reset_offsets",
            Some(ShareEdit::Unsubscribe(_) | ShareEdit::ForgetTopic(_)) => "delete_offsets",
            Some(ShareEdit::Configure { values, .. })
                if values.keys().any(|name| name.starts_with("consumer.")) =>
            {
                "alter_config"
            }
            _ => "alter_queue",
        };
        let mut change = self
            .audit(action, Resource::Group(group.as_str()))
            .unless(intent == Intent::Check);
        for edit in &edits {
            change = match edit {
                // The value of an unknown setting could be a password.
                ShareEdit::Configure { values, .. } => {
                    values.iter().fold(change, |change, (name, value)| {
                        match ShareSetting::named(name).or(ShareSetting::of_consumers(name)) {
                            Some(_) => change.with(name, value),
                            None => change.with("unknown_setting", name),
                        }
                    })
                }
                ShareEdit::Reset(offsets) => {
                    let new = offsets.iter().map(|(key, to)| (*key, *to)).collect();
                    self.with_reset(change, &group, &new).await
                }
                ShareEdit::Subscribe { topic_id, .. } => {
                    change.with("topic", self.topic_resource(*topic_id))
                }
                ShareEdit::Unsubscribe(topic_id) => {
                    let change = change.with("topic", self.topic_resource(*topic_id));
                    let is_removed = |key: &PartitionKey| key.topic_id == *topic_id;
                    self.with_replaced(change, &group, &is_removed).await
                }
                ShareEdit::ForgetTopic(name) => change.with("topic", name.as_str()),
                ShareEdit::Create
                | ShareEdit::RequireMembers
                | ShareEdit::Follow { .. }
                | ShareEdit::SetDeadLetterOwner(_) => change,
            };
        }
        change.record(self.broker.features.queues.edit(group, edits, intent).await)
    }

    /// The cluster copies records into the dead-letter topic, so whoever arranges that must be allowed to do the same.
    /// Returns whether the edits do that.
    async fn authorize_dead_letters(
        self,
        group: &GroupName,
        edits: &[ShareEdit],
    ) -> Result<bool, Error> {
        let (state, mut is_arranged) = (self.broker.metadata_state(), false);
        let current = state
            .shares()
            .settings(group)
            .overrides()
            .get(DEAD_LETTER_TOPIC);
        for edit in edits {
            let ShareEdit::Configure { values, .. } = edit else {
                continue;
            };
            let is_touched = values.iter().any(|(name, value)| {
                name.starts_with("errors.deadletterqueue.") && value.is_some()
            });
            let target = values
                .get(DEAD_LETTER_TOPIC)
                .map_or(current, Option::as_ref);
            let Some(target) = target
                .map(|it| it.trim())
                .filter(|it| is_touched && !it.is_empty())
            else {
                continue;
            };
            is_arranged = true;
            self.broker
                .authorize(self.principal, Operation::Write, Resource::Topic(target))
                .await?;
            for topic in state
                .shares()
                .topics_of(group)
                .filter_map(|id| state.topic(&id))
            {
                self.broker
                    .authorize(
                        self.principal,
                        Operation::Read,
                        Resource::Topic(topic.name.as_str()),
                    )
                    .await?;
            }
        }
        Ok(is_arranged)
    }

    /// Like [`Self::reopen_records`], but each dead letter has an effect only once.
    pub async fn redrive_letters(self, request: &QueueRedrive) -> Result<QueueRedriven, Error> {
        let key = request.key;
        let partition = format!("{}/{}", self.topic_resource(key.topic_id), key.partition);
        let change = self.audit("redrive", Resource::Group(request.group.as_str()));
        let change = change.with(&partition, request.letters.len());

        change.record(self.broker.features.queues.redrive(request).await)
    }

    /// Makes a share group receive finished records again. Returns the offsets whose records no longer exist.
    pub async fn reopen_records(
        self,
        group: GroupName,
        key: PartitionKey,
        offsets: Vec<Offset>,
    ) -> Result<Vec<Offset>, Error> {
        let change = self.audit("redrive", Resource::Group(group.as_str()));
        let change = change.with(
            &format!("{}/{}", self.topic_resource(key.topic_id), key.partition),
            offsets.len(),
        );
        change.record(
            self.broker
                .features
                .queues
                .reopen(&group, key, &offsets)
                .await,
        )
    }

    /// Finishes a share group's backlog in one partition. Returns the number of its offsets.
    pub(crate) async fn purge_queue(self, request: &floe_rpc::QueuePurge) -> Result<u64, Error> {
        let key = request.key;
        let partition = format!("{}/{}", self.topic_resource(key.topic_id), key.partition);
        let change = self
            .audit("purge_queue", Resource::Group(request.group.as_str()))
            .with(&partition, request.before.0);
        let is_purged = |other: &PartitionKey| *other == key;
        let change = self.with_replaced(change, &request.group, &is_purged).await;

        change.record(self.broker.features.queues.purge(request).await)
    }
}
