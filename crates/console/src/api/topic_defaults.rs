//! Lists, previews and changes the cluster-wide topic defaults.

use floe_admin::queues::TopicsChange;
use floe_admin::topics::DefaultsChange;
use floe_client::{Admin, TopicDefaultEdits};
use floe_model::units::setting_value;
use floe_web::Document;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Api;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewDefaults {
    /// A `null` value removes a default.
    configs: TopicDefaultEdits,
    #[serde(default)]
    preview: bool,
}

impl Api {
    pub(super) async fn topic_defaults(&self) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let defaults = self.admin().await?.topic_defaults().await?;
        Ok(self.document(&snapshot, json!({ "defaults": defaults })))
    }
}

pub(crate) async fn alter(
    api: &Api,
    admin: &Admin,
    mut new: NewDefaults,
) -> Result<Value, ApiError> {
    for (key, value) in &mut new.configs {
        if let Some(value) = value {
            *value = setting_value(key, value).map_err(ApiError::invalid)?;
        }
    }

    let preview = admin.preview_topic_defaults(&new.configs).await?;
    let planned = TopicsChange::defaults(new.configs.clone(), &preview);
    let impact = api.queue_impact(admin, planned).await;

    let affected = Vec::from_iter(preview.topics.iter().map(|it| it.cleanup.topic.clone()));
    let undo = api.undo(admin, None, &new.configs).await;

    let mut change = DefaultsChange::new(&preview);
    let mut unsaved = Vec::new();
    if !new.preview {
        unsaved = Box::pin(undo.save_all(admin, &affected)).await;
        change = change.applied(admin.alter_topic_defaults(&new.configs).await?);
    }

    let mut document = json!(impact.beside(change));
    document["undo_by_topics"] = json!(undo.before_defaults(&affected));
    document["unsaved"] = json!(unsaved);
    document["ends_backups"] = json!(undo.change_warning());
    Ok(document)
}
