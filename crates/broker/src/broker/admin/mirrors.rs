//! Audited changes of mirrors.

use floe_model::{MirrorName, TopicName};
use floe_rpc::{AccessComparison, MirrorAction, MirrorOutcome};

use super::Admin;
use crate::error::Error;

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
        let features = &self.broker.features;
        let plan = features.mirroring.compare_access(name).await?;

        if copies_acls {
            features
                .security
                .copy_acls(self.principal, &plan.source_cluster, &plan.edits)
                .await?;
        }
        Ok(plan.comparison)
    }
}
