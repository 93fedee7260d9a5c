//! Refuses the names of Kafka's internal topics. Floe stores groups and metadata elsewhere, and clients would
//! misinterpret an ordinary topic with such a name.

use floe_model::{TopicId, TopicName};

use crate::error::Error;

/// The id of the view `__consumer_offsets`, which no topic may have.
pub const OFFSETS_VIEW_ID: TopicId = TopicId(*b"consumer_offsets");

const NAMES: [&str; 4] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

pub(crate) fn is_reserved(name: &TopicName) -> bool {
    NAMES.contains(&name.as_str())
}

/// Fails if the name is reserved.
pub(crate) fn refuse_reserved(name: &TopicName) -> Result<(), Error> {
    if !is_reserved(name) {
        return Ok(());
    }
    let text = "the name is reserved for one of Kafka's internal topics";
    Err(Error::InvalidTopicName(text))
}
