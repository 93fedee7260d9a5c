//! What commands must know about `deletion.protection`. The nodes enforce it.

use floe_client::{Admin, CreateTopicRequest, TopicInfo};
use floe_metadata::{MetadataRefusal, PROTECTION, ProtectedChange};
use floe_process::failure::CommandError;

/// Fails as the partitions' leaders would, so that a dry run fails too and nobody is asked for confirmation.
pub(super) fn refuse_record_deletion(topic: &TopicInfo) -> Result<(), CommandError> {
    refuse(topic, ProtectedChange::RecordDeletion)
}

/// Fails as the controller would.
pub(super) fn refuse_deletion(topic: &TopicInfo) -> Result<(), CommandError> {
    refuse(topic, ProtectedChange::Deletion)
}

fn refuse(topic: &TopicInfo, change: ProtectedChange) -> Result<(), CommandError> {
    if topic.configs.get(PROTECTION).is_none_or(|it| it != "true") {
        return Ok(());
    }

    let refusal = MetadataRefusal::TopicProtected {
        topic: topic.name.clone(),
        change,
    };
    Err(CommandError::usage(refusal.to_string()))
}

/// Exempts a temporary topic from the cluster's default protection, so that the command can delete it again.
///
/// An older cluster would refuse the setting, so it is sent only if that default is known to exist.
pub(crate) async fn exempt(admin: &Admin, creation: CreateTopicRequest) -> CreateTopicRequest {
    let defaults = admin.topic_defaults().await.unwrap_or_default();
    let protects = defaults
        .iter()
        .any(|it| it.name == PROTECTION && it.value == "true");

    if protects {
        return creation.config(PROTECTION, "false");
    }
    creation
}
