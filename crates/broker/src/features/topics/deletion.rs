//! Deletes a topic, or closes it for the command that replaces it (ADR 76).
//!
//! A topic that backups cover is only closed here. The controller then writes its final backup and deletes it, whether
//! or not this node still waits.
//!
//! Invariants:
//! - A deletion returns successfully only when the topic is gone.
//! - A topic whose replacement does not arrive reopens.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Closing, ClosingPurpose, ClosingStep, Command, MetadataRefusal, State};
use floe_model::{Level, TopicId, TopicName};
use floe_rpc::WaitTarget;
use futures::future::join_all;

use super::TopicCatalog;
use crate::core::Core;
use crate::error::{Error, timed_out};
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

/// How many deletions a node proposes at a time. Any number can wait for their final backup.
pub(super) const CONCURRENT_PROPOSALS: usize = 32;
/// How long a request waits for the controller to settle a closing. Kafka's admin clients wait for 30 seconds.
const SETTLEMENT_WAIT: Duration = Duration::from_secs(28);
/// How long a settled topic waits for its replacement, which is a single proposal.
const REPLACEMENT_WAIT: Duration = METADATA_TIMEOUT;
const REOPEN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl TopicCatalog {
    /// Deletes a topic and its records.
    ///
    /// # Errors
    /// The topic does not exist, or the controller did not respond.
    pub(crate) async fn delete_topic(&self, topic: TopicName) -> Result<TopicId, Error> {
        self.core.check_serving_metadata()?;
        let topic_id = self.core.current_topic(&topic).await?;

        self.delete(topic_id).await?;
        Ok(topic_id)
    }

    /// Deletes a topic and its records, and returns its name.
    ///
    /// # Errors
    /// The topic does not exist, or the controller did not respond.
    pub(crate) async fn delete_topic_with_id(&self, topic_id: TopicId) -> Result<TopicName, Error> {
        self.core.check_serving_metadata()?;
        let name = self.core.known_topic_name(&topic_id).await?;

        // Stale settings could deny the topic its final backup.
        self.core.confirmed_metadata().await?;
        self.delete(topic_id).await?;
        Ok(name)
    }

    async fn delete(&self, topic_id: TopicId) -> Result<(), Error> {
        let deletion = async {
            // A topic that has become protected meanwhile reopens, and the next proposal gets the refusal.
            while self.core.metadata.state().topic(&topic_id).is_some() {
                match self.propose_deletion(topic_id).await {
                    Ok(()) => {}
                    // The topic existed a moment ago, so an earlier attempt or a concurrent request has deleted it.
                    Err(ProposalError::Refused(MetadataRefusal::UnknownTopic { .. })) => break,
                    Err(rejected) => return Err(Error::from(rejected)),
                }

                let metadata = &self.core.metadata;
                let ended = metadata.wait_for(|view| closing_of(&view.state, topic_id).is_none());
                tokio::time::timeout(SETTLEMENT_WAIT, ended)
                    .await
                    .map_err(|_| timed_out(WaitTarget::Controller, SETTLEMENT_WAIT))?;
            }
            Ok(())
        };
        Box::pin(deletion).await
    }

    async fn propose_deletion(&self, topic_id: TopicId) -> Result<(), ProposalError> {
        let core = &*self.core;
        let _turn = self.deletions.acquire().await;

        let command = if needs_final_backup(core, topic_id) {
            let step = ClosingStep::Begin(ClosingPurpose::Deletion);
            closing_command(core, topic_id, step)
        } else {
            let at_ms = core.clock.wall_ms();
            Command::DeleteTopic { topic_id, at_ms }
        };
        core.controller.propose(&command, METADATA_TIMEOUT).await?;
        Ok(())
    }
}

/// Whether the topic's deletion must wait for a backup.
fn needs_final_backup(core: &Core, topic_id: TopicId) -> bool {
    let state = core.metadata.state();
    let has_bucket = core.config.remote.bucket.is_some() || state.bucket_marker().is_some();
    let topic = state.topic(&topic_id);

    has_bucket
        && state.level() >= Level::LIVE_RESTORES
        && topic.is_some_and(|topic| topic.config.is_covered_by_backups())
}

fn closing_of(state: &State, topic_id: TopicId) -> Option<&Closing> {
    state.deletions().closing(&topic_id)
}

pub(crate) fn closing_command(core: &Core, topic_id: TopicId, step: ClosingStep) -> Command {
    Command::CloseTopic {
        topic_id,
        step,
        at_ms: core.clock.wall_ms(),
    }
}

/// Closes a topic, and waits until it can be replaced. Returns `None` if it has reopened or is gone.
pub(crate) async fn close_for_replacement(
    core: &Core,
    topic_id: TopicId,
    purpose: ClosingPurpose,
) -> Result<Option<Closing>, Error> {
    debug_assert!(purpose != ClosingPurpose::Deletion);
    let command = closing_command(core, topic_id, ClosingStep::Begin(purpose));
    core.propose_once(&command, METADATA_TIMEOUT).await?;

    let settled = core.metadata.wait_for(|view| {
        closing_of(&view.state, topic_id).is_none_or(|closing| closing.settled.is_some())
    });
    let view = tokio::time::timeout(SETTLEMENT_WAIT, settled)
        .await
        .map_err(|_| timed_out(WaitTarget::Controller, SETTLEMENT_WAIT))?;

    // The closing of a concurrent request may allow a loss that this one does not.
    let closing = closing_of(&view.state, topic_id).filter(|closing| closing.purpose == purpose);
    Ok(closing.cloned())
}

/// Gives the covered topics their final backup, and leaves them closed for the commands that replace them.
pub(crate) async fn back_up_replaced(core: &Core, topic_ids: &[TopicId]) -> Result<(), Error> {
    let mut closings = Vec::new();
    for &topic_id in topic_ids {
        if needs_final_backup(core, topic_id) {
            let purpose = ClosingPurpose::Replacement;
            closings.push(Box::pin(close_for_replacement(core, topic_id, purpose)));
        }
    }

    for outcome in join_all(closings).await {
        outcome?;
    }
    Ok(())
}

/// Lets the controller reopen the topics whose replacement has not arrived. Runs until it is dropped.
pub(super) async fn reopen_abandoned(topics: Arc<TopicCatalog>) {
    let core = &*topics.core;
    let has_settled = |state: &State| {
        let mut closings = state.deletions().closings();
        closings.any(|(_, closing)| closing.settled.is_some())
    };

    loop {
        core.metadata
            .wait_for(|view| has_settled(&view.state))
            .await;
        tokio::time::sleep(REOPEN_CHECK_INTERVAL).await;
        if !core.controller.is_local() {
            continue;
        }

        for command in overdue_reopenings(core) {
            if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
                tracing::info!(%error, "could not reopen a topic; retrying");
            }
        }
    }
}

fn overdue_reopenings(core: &Core) -> Vec<Command> {
    let state = core.metadata.state();
    let now_ms = core.clock.wall_ms();

    let mut commands = Vec::new();
    for (&topic_id, closing) in state.deletions().closings() {
        let Some(settled) = &closing.settled else {
            continue;
        };
        if Duration::from_millis(settled.at_ms.abs_diff(now_ms)) >= REPLACEMENT_WAIT {
            let version = closing.version;
            commands.push(closing_command(
                core,
                topic_id,
                ClosingStep::Reopen { version },
            ));
        }
    }
    commands
}
