//! Changes share groups in the metadata, and lets their members join.

use floe_group::consumer::HeartbeatReply;
use floe_group::share::Heartbeat;
use floe_metadata::{Command, MetadataRefusal, ShareEdit, ShareStart, State};
use floe_model::{GroupName, Level, TopicId};

use super::Queues;
use crate::error::Error;
use crate::features::topics::plan::Intent;
use crate::metadata::METADATA_TIMEOUT;

impl Queues {
    /// Serves a member's heartbeat on the group's coordinator. Also returns the heartbeat interval in milliseconds.
    pub(crate) async fn heartbeat(
        &self,
        group: GroupName,
        mut heartbeat: Heartbeat,
    ) -> Result<(HeartbeatReply, u32), Error> {
        self.check_level()?;

        let state = self.core.metadata.state();
        let settings = state.shares().settings(&group);
        heartbeat.client.session_timeout_ms = settings.session_timeout_ms;
        // An older coordinator cannot read a stored assignment.
        heartbeat.is_assignable &= state.level() >= Level::SHARE_ASSIGNMENTS;
        let interval_ms = settings.heartbeat_interval_ms;
        drop(state);

        let reply = self.groups.share_heartbeat(group, heartbeat).await?;
        Ok((reply, interval_ms))
    }

    /// Applies edits atomically. Only the group's coordinator can create it.
    pub(crate) async fn edit(
        &self,
        group: GroupName,
        edits: Vec<ShareEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        self.core.check_serving_metadata()?;
        self.check_level()?;

        if edits.contains(&ShareEdit::Create) {
            self.groups.check_share_name(&group)?;
        }

        let command = Command::EditShareGroup {
            group: group.clone(),
            edits,
            at_ms: self.core.clock.wall_ms(),
        };

        // A consumer repeats a refused subscription with every fetch, which must not fill the log.
        let confirmed = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let mut next = State::clone(&confirmed);
        floe_metadata::apply(&mut next, command.clone())?;
        self.groups.check_consumer_timeouts(
            confirmed.shares().settings(&group),
            next.shares().settings(&group),
        )?;

        if intent == Intent::Check {
            return Ok(());
        }

        let has_effect =
            next.shares() != confirmed.shares() || next.group(&group) != confirmed.group(&group);
        if has_effect {
            self.core.propose_once(&command, METADATA_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Subscribes a group to a topic for one of its consumers. A group without members is left as it is, so that a late fetch
    /// does not undo a deletion.
    pub(super) async fn subscribe(
        &self,
        group: &GroupName,
        topic_id: TopicId,
        default_start: ShareStart,
    ) -> Result<(), Error> {
        let edits = vec![
            ShareEdit::RequireMembers,
            ShareEdit::Subscribe {
                topic_id,
                default_start,
            },
        ];
        let intent = Intent::CarryOut {
            limit: METADATA_TIMEOUT,
        };

        match self.edit(group.clone(), edits, intent).await {
            Err(Error::Metadata(refusal))
                if matches!(*refusal, MetadataRefusal::UnknownGroup { .. }) =>
            {
                Ok(())
            }
            outcome => outcome,
        }
    }
}
