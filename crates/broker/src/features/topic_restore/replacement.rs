//! Lets a restore take the place of an existing topic, such as one that running clients have created again.
//!
//! The existing topic is closed and counted as for a deletion (ADR 76). One command then deletes it and reserves its name.
//!
//! Invariants:
//! - The existing topic is closed only after every other check of the restore has passed.
//! - Unless the request accepts a loss, the topic is deleted only if it was empty after it had been closed.
//! - A restored topic is replaced only by a request that names a backup, and another one than that of its own restore.

use std::sync::Arc;

use floe_metadata::{
    ClosingPurpose, ClosingStep, Command, MetadataRefusal, RestoreStep, State, Topic, apply,
};
use floe_model::Level;
use floe_rpc::{ReplacedTopic, RestoreTopicWith, TopicRestore};

use super::plan::Plan;
use super::{TopicRestores, final_error};
use crate::error::Error;
use crate::features::topics::deletion::{close_for_replacement, closing_command};
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

impl TopicRestores {
    /// The confirmed metadata as the restore will find it, which lacks a topic that it replaces. Fails if that topic
    /// cannot be deleted.
    pub(super) async fn metadata_for(
        &self,
        request: &RestoreTopicWith,
    ) -> Result<Arc<State>, Error> {
        let mut state = self.core.confirmed_metadata().await?;
        if !request.replaces {
            return Ok(state);
        }

        if request.new_name.is_some() {
            return Err(Error::invalid_request(
                "a copy under another name cannot replace a topic",
            ));
        }
        if state.level() < Level::LIVE_RESTORES {
            return Err(Error::invalid_request(
                "replacing a topic requires feature level 18; upgrade all nodes, and run floe cluster upgrade",
            ));
        }

        if let Some(topic_id) = replaced_in(&state, request).map(|topic| topic.topic_id) {
            let deletion = Command::DeleteTopic { topic_id, at_ms: 0 };
            apply(Arc::make_mut(&mut state), deletion)?;
        }
        Ok(state)
    }

    /// Refuses a replacement that may repeat the request which has restored the existing topic. Its sender may not know that
    /// the first attempt has succeeded, and would drop the records that were written since.
    pub(super) async fn check_not_repeated(&self, request: &RestoreTopicWith) -> Result<(), Error> {
        let state = self.core.metadata.state();
        let restores = state.restores();
        let existing = replaced_in(&state, request).filter(|it| restores.is_restored(&it.topic_id));
        let Some(existing) = existing else {
            return Ok(());
        };

        let mut is_repeated = request.at_ms.is_none() && request.source_id.is_none();
        let plan = restores.plans().find(|(id, _)| *id == existing.topic_id);
        if let Some((_, location)) = plan.filter(|_| !is_repeated) {
            let plan = Plan::read(self.store()?, location)
                .await
                .map_err(final_error)?;
            let source_id = plan.origin.map(|origin| origin.topic_id);
            let has_same_source = request.source_id.is_none() || request.source_id == source_id;
            is_repeated = has_same_source && plan.requested_at_ms == request.at_ms;
        }

        if is_repeated {
            return Err(Error::invalid_request(
                "the topic is restored already, and was not changed again; to rewind it, name another backup with --at or --topic-id",
            ));
        }
        Ok(())
    }

    /// Proposes the `first` step of a restore, and returns the topic that this has replaced.
    pub(super) async fn propose_beginning(
        &self,
        request: &RestoreTopicWith,
        first: RestoreStep,
    ) -> Result<Option<ReplacedTopic>, Error> {
        let core = &*self.core;
        if let Some(existing) = replaced_in(&core.metadata.state(), request) {
            return self.replace(request, existing, first).await.map(Some);
        }

        let command = Command::RestoreTopic {
            topic_id: request.topic_id,
            step: first.clone(),
            at_ms: core.clock.wall_ms(),
        };
        let Err(refusal) = core.propose_once(&command, METADATA_TIMEOUT).await else {
            return Ok(None);
        };

        // A client may just have created the topic.
        let is_taken = matches!(
            refusal,
            ProposalError::Refused(MetadataRefusal::TopicExists { .. })
        );
        let state = core.metadata.state();
        match replaced_in(&state, request).filter(|_| is_taken) {
            Some(existing) => self.replace(request, existing, first).await.map(Some),
            None => Err(refusal.into()),
        }
    }

    async fn replace(
        &self,
        request: &RestoreTopicWith,
        existing: &Topic,
        first: RestoreStep,
    ) -> Result<ReplacedTopic, Error> {
        // Another attempt may have been completed while this one read the backup.
        Box::pin(self.check_not_repeated(request)).await?;

        let core = &*self.core;
        let topic_id = existing.topic_id;
        let purpose = if request.accepts_loss {
            ClosingPurpose::Replacement
        } else {
            ClosingPurpose::ReplacementIfEmpty
        };

        let closing = Box::pin(close_for_replacement(core, topic_id, purpose)).await?;
        let settled = closing.and_then(|closing| Some((closing.version, closing.settled?.offsets)));
        let Some((version, offsets)) = settled else {
            return Err(self.reopened(request, existing));
        };

        // The topic may have got further partitions before it was closed.
        let state = core.metadata.state();
        let records = offsets.count_in(state.topic(&topic_id).unwrap_or(existing));

        let step = ClosingStep::Replace {
            version,
            restored_id: request.topic_id,
            restore: Box::new(first),
        };
        let command = closing_command(core, topic_id, step);
        core.propose_once(&command, METADATA_TIMEOUT).await?;

        Ok(ReplacedTopic {
            topic_id,
            records,
            is_backed_up: offsets.is_backed_up,
        })
    }

    /// The error for a closing that has ended before the replacement.
    fn reopened(&self, request: &RestoreTopicWith, existing: &Topic) -> Error {
        let name = &existing.name;
        let is_deleted = self
            .core
            .metadata
            .state()
            .topic(&existing.topic_id)
            .is_none();

        if is_deleted || request.accepts_loss {
            return Error::invalid_request(format!(
                "the existing topic '{name}' has changed during its replacement; try again"
            ));
        }
        Error::invalid_request(format!(
            "the existing topic '{name}' has just received records, or a partition has no leader; to replace it anyway, add --accept-loss"
        ))
    }
}

/// The topic that the request replaces, which is never the one that an earlier attempt of it has restored.
fn replaced_in<'a>(state: &'a State, request: &RestoreTopicWith) -> Option<&'a Topic> {
    let existing = state.topic_named(&request.name)?;
    (request.replaces && existing.topic_id != request.topic_id).then_some(existing)
}

/// Refuses a replacement that is known to drop records, so that the producers are not interrupted in vain.
pub(super) fn check_dropped(
    request: &RestoreTopicWith,
    existing: Option<&ReplacedTopic>,
    report: &TopicRestore,
) -> Result<(), Error> {
    let count = existing.and_then(|topic| topic.records).unwrap_or(0);
    if count == 0 || request.accepts_loss {
        return Ok(());
    }

    let further = if report.losses.is_empty() {
        ""
    } else {
        ", which also accepts the losses of the backup that --dry-run lists"
    };
    Err(Error::invalid_request(format!(
        "the existing topic '{}' has {count} records; to drop them, add --accept-loss{further}",
        request.name
    )))
}
