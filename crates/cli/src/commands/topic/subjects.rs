//! Warns of a topic that requires a schema although it has no subject, because it then refuses every record.

use std::collections::BTreeMap;

use floe_client::Admin;
use floe_client::schema::{Liveness, SchemaQuery, SchemaReply};
use floe_metadata::{SubjectStrategy, TopicConfig};
use floe_model::Level;

/// Whether a setting decides which schemas a topic accepts.
pub(crate) fn concerns_schemas(key: &str) -> bool {
    key.starts_with("confluent.")
}

/// Returns a warning for the keys and for the values, if they need a subject that neither the registry nor `planned` has.
/// A registry that cannot be read causes no warning.
pub(crate) async fn warnings(
    admin: &Admin,
    topic: &str,
    settings: &BTreeMap<String, String>,
    planned: &[&str],
) -> Vec<String> {
    let Ok(config) = TopicConfig::new(settings.clone(), u32::MAX, Level::NEWEST) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    for (part, strategy) in [
        ("key", config.key_subjects()),
        ("value", config.value_subjects()),
    ] {
        let Some(strategy) = strategy else {
            continue;
        };
        let admits = |subject: &str| strategy.admits(topic, part, subject);
        if planned.iter().copied().any(admits) {
            continue;
        }

        let (prefix, wanted) = match strategy {
            SubjectStrategy::Topic => (format!("{topic}-"), format!("'{topic}-{part}'")),
            SubjectStrategy::TopicAndRecord => (format!("{topic}-"), format!("'{topic}-TYPE'")),
            SubjectStrategy::Record => (String::new(), "of the record's type".to_owned()),
        };
        let reply = admin.schema_registry(SchemaQuery::Subjects(prefix, Liveness::Live));
        let reply = reply.await.ok().and_then(Result::ok);
        let Some(subjects) = reply.and_then(SchemaReply::into_subjects) else {
            continue;
        };

        if !subjects.iter().any(|subject| admits(subject.as_str())) {
            warnings.push(format!(
                "topic '{topic}' refuses every {part} until a schema is registered in the subject {wanted}"
            ));
        }
    }
    warnings
}
