//! The names of tables, and the patterns that select topics.

use std::collections::BTreeMap;

use floe_model::TopicName;

/// The table of a topic. SQL ignores the case of names, and needs quotes around dots and hyphens.
#[must_use]
pub fn table_name(topic: &str) -> String {
    topic.to_ascii_lowercase().replace(['.', '-'], "_")
}

/// Whether some topic could have this table.
pub(crate) fn is_table_name(name: &str) -> bool {
    TopicName::new(name).is_ok() && table_name(name) == name
}

/// Whether a topic matches a pattern, in which `*` stands for any characters.
#[must_use]
pub fn matches_pattern(pattern: &str, topic: &str) -> bool {
    let Some((prefix, later)) = pattern.split_once('*') else {
        return pattern == topic;
    };
    let (inner, suffix) = later.rsplit_once('*').unwrap_or(("", later));

    let between = topic.strip_prefix(prefix);
    let between = between.and_then(|rest| rest.strip_suffix(suffix));
    let rest = between.and_then(|between| {
        let mut parts = inner.split('*');
        parts.try_fold(between, |rest, part| Some(rest.split_once(part)?.1))
    });
    rest.is_some()
}

/// Two topics that would have the same table, if there are any.
#[must_use]
pub fn find_collision(topics: &[TopicName]) -> Option<[&TopicName; 2]> {
    let mut owners = BTreeMap::new();

    topics.iter().find_map(|topic| {
        let owner = owners.insert(table_name(topic.as_str()), topic)?;
        Some([owner, topic])
    })
}
