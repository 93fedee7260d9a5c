//! Audited changes of mirrors.

use floe_access::AclEdit;
use floe_model::{MirrorName, TopicName};
use floe_rpc::{AccessComparison, MirrorAction, MirrorOutcome};

use super::Admin;
use crate::error::Error;
use crate::features::mirror::AccessPlan;

/// With this many ACLs, a command fits into a control message.
const REMOVALS_PER_COMMAND: usize = 1_000;

impl Admin<'_> {
    /// Creates, changes or deletes a mirror.
    pub async fn change_mirror(
        self,
        name: MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Error> {
        let begin = |action| self.audit(action, format!("mirror {name}"));
        let names = |topics: &[TopicName]| Vec::from_iter(topics.iter().map(TopicName::to_string));
        let change = match &action {
            MirrorAction::Add {
                topics,
                groups,
                rate,
                replace,
            } => begin("add_mirror")
                .with("topics", topics)
                .with("groups", groups)
                .with("rate", rate)
                .with("replace", names(replace)),
            MirrorAction::Promote { topics, .. } => {
                begin("promote_topics").with("topics", names(topics))
            }
            MirrorAction::FailOver(topics) => {
                begin("fail_over_topics").with("topics", names(topics))
            }
            MirrorAction::Verify { .. } | MirrorAction::Refresh => {
                begin("verify_mirror").unless(true)
            }
            MirrorAction::CopyGroup(group) => begin("copy_offsets").with("group", group.as_str()),
            MirrorAction::Delete => begin("delete_mirror"),
        };
        change.record(self.broker.features.mirroring.change(name, action).await)
    }

    /// Compares access control with a source. With `copies_acls`, it then adds and removes ACLs, each of which is audited.
    pub async fn mirror_access(
        self,
        name: &MirrorName,
        copies_acls: bool,
    ) -> Result<AccessComparison, Error> {
        let mirroring = &self.broker.features.mirroring;
        let plan = mirroring.compare_access(name, false).await?;

        if copies_acls {
            return self.copy_acls(plan).await;
        }
        Ok(plan.comparison)
    }

    /// Copies a source's ACLs, and also removes the allow ACLs that only this cluster has.
    pub async fn reconcile_acls(self, name: &MirrorName) -> Result<AccessComparison, Error> {
        let mirroring = &self.broker.features.mirroring;
        let plan = mirroring.compare_access(name, true).await?;

        self.copy_acls(plan).await
    }

    async fn copy_acls(self, plan: AccessPlan) -> Result<AccessComparison, Error> {
        let security = &self.broker.features.security;
        security
            .copy_acls(self.principal, &plan.source_cluster, &plan.edits)
            .await?;

        for part in plan.removals.chunks(REMOVALS_PER_COMMAND) {
            let edits = part.iter().cloned().map(AclEdit::Remove).collect();
            security.alter_acls(self.principal, edits).await?;
        }
        Ok(plan.comparison)
    }
}
