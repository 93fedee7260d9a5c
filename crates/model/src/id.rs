//! Identifier types for nodes, replicas, Raft groups, topics, producers and requests.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{from_hex, to_hex};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number!(
    /// A node's configured id, in `1..=i32::MAX`. It is also the Kafka broker id.
    NodeId(u32)
);
number!(
    /// Identifies the subscription of one share group to one topic. The metadata never reuses an id.
    SubscriptionId(u64)
);
number!(
    /// Identifies one run of a node process. It increases with each restart on the same data
    /// directory.
    Incarnation(u64)
);
number!(
    /// Identifies one Raft voter or learner. The cluster metadata allocates each replica id, and maps the id to a
    /// node and a data directory.
    ReplicaId(u64)
);
number!(
    /// Identifies one Raft group. The groups that store the cluster metadata and the committed offsets have fixed
    /// ids. The ids of all other groups are allocated by the cluster metadata.
    RaftGroupId(u64)
);
number!(
    /// The zero-based index of a partition within its topic.
    PartitionIndex(u32)
);
number!(
    /// The id of an idempotent producer, allocated in blocks by the cluster metadata. A negative
    /// value means that the producer is not idempotent.
    ProducerId(i64)
);
number!(
    /// The epoch of a producer id. A newer epoch fences the older ones.
    ProducerEpoch(i16)
);
number!(
    /// Sequence number of a producer's first record in a batch; wraps at `i32::MAX` to 0.
    Sequence(i32)
);
number!(
    /// The generation of a consumer group. It never decreases, even if the group becomes empty or
    /// is deleted and recreated.
    Generation(i32)
);
number!(
    /// A number that proves that a member of a consumer group owns a partition. Each new owner gets a higher
    /// number. Only consumer groups that use Floe's own protocol, rather than Kafka's, have these tokens.
    FencingToken(u64)
);
number!(
    /// The sequence number of a transaction among those of its transactional id. The first transaction has number 1,
    /// so 0 means that there has been none.
    TransactionNumber(u64)
);

impl RaftGroupId {
    /// The metadata group.
    pub const METADATA: Self = Self(1);
    /// The id of the first of the Raft groups that store committed consumer offsets. The remaining such groups have
    /// consecutive ids.
    pub const OFFSETS_FIRST: Self = Self(16);
    /// The lowest Raft group id that the cluster metadata allocates for a topic partition.
    pub const PARTITIONS_FIRST: Self = Self(1000);

    /// The group that keeps offsets partition `index`.
    #[must_use]
    pub fn offsets(index: u32) -> Self {
        Self(Self::OFFSETS_FIRST.0 + u64::from(index))
    }
}

impl ProducerId {
    /// A batch without idempotence.
    pub const NONE: Self = Self(-1);
}

macro_rules! uuid {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub [u8; 16]);

        impl $name {
            /// Reads the form that `Display` writes: 32 hexadecimal characters.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                from_hex(text).map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&to_hex(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }
    };
}

uuid!(
    /// The cluster's id, generated when the cluster is formed.
    ClusterId
);
uuid!(
    /// A data directory's id, generated when the directory is created. A wiped node gets a new one.
    NodeUuid
);
uuid!(
    /// A topic's id. A topic that is deleted and recreated with the same name gets a new id.
    TopicId
);
uuid!(
    /// Identifies a request that changes the cluster. The sender chooses it at random and reuses it
    /// for retries.
    RequestId
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_text_round_trips_and_refuses_other_lengths() {
        let id = TopicId([0xab; 16]);
        assert_eq!(TopicId::parse(&id.to_string()), Some(id));
        assert_eq!(TopicId::parse("ab"), None);
        assert_eq!(TopicId::parse(&"zz".repeat(16)), None);
    }
}
