//! Metadata lookups that several APIs share: topics, broker endpoints and partition leaders.

pub(crate) mod endpoints;
pub(crate) mod kafka_ids;
pub(crate) mod leader_hints;
pub(crate) mod missing_topics;
pub(crate) mod topic_lookup;
pub(crate) mod transactional_producer;
