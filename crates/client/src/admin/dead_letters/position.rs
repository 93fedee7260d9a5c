//! Stores the position of a redrive in one partition of the dead-letter topic.
//!
//! Invariant: a span with a pass begins at the position that was stored with that pass, so the leaders miss no letter.

use floe_model::Offset;
use floe_rpc::{MarkRedrive, RedriveMark};

use super::{Span, position_group};
use crate::error::Cause;
use crate::routing::{Call, Coordinator, group_name};
use crate::{Admin, Error};

impl Span {
    /// Joins the current pass, or begins one. An older coordinator knows no passes.
    pub(super) async fn join_pass(&mut self, admin: &Admin, queue: &str) -> Result<(), Error> {
        let mark = match self.mark(admin, queue, None).await {
            Err(error) if error.is_unsupported() => return Ok(()),
            mark => mark?,
        };

        self.pass = Some(mark.pass);
        self.offsets.start = mark.offset.max(self.log_start);
        Ok(())
    }

    pub(super) async fn advance(
        &mut self,
        admin: &Admin,
        queue: &str,
        offset: Offset,
    ) -> Result<(), Error> {
        if offset <= self.offsets.start {
            return Ok(());
        }

        if let Some(pass) = self.pass {
            let stored = self
                .mark(admin, queue, Some(RedriveMark { pass, offset }))
                .await?;
            if stored.pass != pass {
                return Err(Cause::RedriveMoved.into());
            }
        } else {
            let offsets = [(self.target.clone(), offset)];
            admin.seek_group(position_group(queue), &offsets).await?;
        }

        self.offsets.start = offset;
        Ok(())
    }

    async fn mark(
        &self,
        admin: &Admin,
        queue: &str,
        reached: Option<RedriveMark>,
    ) -> Result<RedriveMark, Error> {
        let coordinator = Coordinator::new(group_name(position_group(queue))?);
        let ask = |call: Call| {
            let request = MarkRedrive {
                group: coordinator.group.clone(),
                key: self.key,
                reached,
            };
            async move { call.api.mark_redrive(call.context, request).await }
        };

        admin
            .client
            .ask_coordinator(&coordinator, admin.timeout, ask)
            .await
    }
}
