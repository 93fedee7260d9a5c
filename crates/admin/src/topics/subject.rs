//! Subjects of the schema registry.

use floe_client::schema::SubjectSummary;
use serde::Serialize;

/// A subject with its latest version.
#[derive(Clone, Debug, Serialize)]
pub struct SubjectRow {
    /// The name.
    pub subject: String,
    /// The latest version.
    pub version: u32,
    /// The id of that version's schema.
    pub id: u32,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    #[serde(rename = "type")]
    pub schema_type: String,
    /// The compatibility level that applies.
    pub compatibility: String,
    /// Whether all versions are soft-deleted.
    pub deleted: bool,
}

impl From<&SubjectSummary> for SubjectRow {
    fn from(summary: &SubjectSummary) -> Self {
        Self {
            subject: summary.subject.to_string(),
            version: summary.version,
            id: summary.id.0,
            schema_type: summary.schema_type.to_string(),
            compatibility: summary.compatibility.to_string(),
            deleted: summary.is_deleted,
        }
    }
}
