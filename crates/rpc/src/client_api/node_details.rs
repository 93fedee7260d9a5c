//! Messages for the details of one node: its effective settings and its recent traffic.

use serde::{Deserialize, Serialize};

/// One setting of a node, with the value that applies. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSetting {
    /// The name of the setting, such as `storage.data_dir`.
    pub name: String,
    /// The value that applies to the node.
    pub value: String,
    /// Whether the value is the built-in default.
    pub is_default: bool,
    /// Where the value is from, as text for people.
    pub source: String,
    /// What the setting does.
    pub description: String,
}

/// The traffic counters of a node at one moment. They count from the start of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The time on the node's monotonic clock. It is comparable only with other samples of the same response.
    pub at_ms: u64,
    /// The bytes of the record batches that producers sent to the node.
    pub produced_bytes: u64,
    /// The bytes of the record batches that clients fetched from the node.
    pub fetched_bytes: u64,
    /// The number of Raft entries with records that the node committed as their leader.
    pub commits: u64,
    /// The sum of the commit latencies of these entries.
    pub commit_us: u64,
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::wire::append;

    fn encoded(value: &impl Serialize) -> BytesMut {
        let mut out = BytesMut::new();
        append(value, &mut out, 1 << 10).unwrap();
        out
    }

    #[test]
    fn the_fields_keep_their_order_on_the_wire() {
        let setting = NodeSetting {
            name: "a".to_owned(),
            value: "b".to_owned(),
            is_default: true,
            source: "c".to_owned(),
            description: "d".to_owned(),
        };
        assert_eq!(encoded(&setting), encoded(&("a", "b", true, "c", "d")));
        let sample = TrafficSample {
            at_ms: 1,
            produced_bytes: 2,
            fetched_bytes: 3,
            commits: 4,
            commit_us: 5,
        };
        assert_eq!(encoded(&sample), encoded(&[1_u64, 2, 3, 4, 5]));
    }
}
