//! Messages for the details of topics that ordinary metadata responses leave out: sizes and effective settings.

use floe_model::TopicName;
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// The size of one replica on the node that responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSize {
    /// The partition.
    pub key: PartitionKey,
    /// The size of the replica's segment files, including the entries that are about to be copied to them.
    pub size_bytes: u64,
}

/// A request for the effective settings of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettingsRequest {
    /// The topic.
    pub topic: TopicName,
    /// The response reflects at least this version of the metadata.
    pub metadata_version: u64,
}

/// One setting of a topic, with the value that applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSetting {
    /// The Kafka name of the setting, such as `retention.ms`.
    pub name: String,
    /// The value that applies to the topic.
    pub value: String,
    /// The value that applies if the topic does not set one. A few defaults come from the configuration of the node
    /// that responds.
    pub default: String,
    /// Whether the topic does not set a value of its own.
    pub is_default: bool,
    /// Whether Floe acts on the setting. The other settings are accepted only for compatibility with Kafka's tools.
    pub has_effect: bool,
    /// What the setting does.
    pub description: String,
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use floe_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::wire::append;

    fn encoded(value: &impl Serialize) -> BytesMut {
        let mut out = BytesMut::new();
        append(value, &mut out, 1 << 10).unwrap();
        out
    }

    #[test]
    fn the_fields_keep_their_order_on_the_wire() {
        let key = PartitionKey {
            topic_id: TopicId([7; 16]),
            partition: PartitionIndex(2),
        };
        let size = ReplicaSize {
            key,
            size_bytes: 300,
        };
        assert_eq!(encoded(&size), encoded(&([7_u8; 16], 2_u32, 300_u64)));
        let request = TopicSettingsRequest {
            topic: TopicName::new("t").unwrap(),
            metadata_version: 9,
        };
        assert_eq!(encoded(&request), encoded(&("t", 9_u64)));
        let setting = TopicSetting {
            name: "a".to_owned(),
            value: "b".to_owned(),
            default: "c".to_owned(),
            is_default: false,
            has_effect: true,
            description: "d".to_owned(),
        };
        assert_eq!(
            encoded(&setting),
            encoded(&("a", "b", "c", false, true, "d"))
        );
    }
}
