//! Audited changes of mirrors.

use floe_model::{MirrorName, TopicName};
use floe_rpc::{MirrorAction, MirrorOutcome};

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
}
