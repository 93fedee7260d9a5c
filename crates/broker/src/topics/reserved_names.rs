//! Names that no topic gets. A Kafka broker keeps groups, transactions and metadata in topics of
//! these names, and clients take what they find there for that; here it is kept elsewhere.

use floe_model::TopicName;

use crate::error::Error;

const NAMES: [&str; 4] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

pub(crate) fn is_reserved(name: &TopicName) -> bool {
    NAMES.contains(&name.as_str())
}

/// Refuses to make a topic of a reserved name.
pub(crate) fn refuse_reserved(name: &TopicName) -> Result<(), Error> {
    if !is_reserved(name) {
        return Ok(());
    }
    let text =
        "the name is reserved for a Kafka broker's own state, which is not kept in topics here";
    Err(Error::InvalidTopicName(text))
}
