//! The result of applying a command.
//!
//! Outcomes are sent to the proposer over the network, so new variants may only be appended.

use std::collections::BTreeMap;

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    FencingToken, Generation, ProducerId, RaftGroupId, ReplicaId, TopicId, TopicIdPartition,
};
use serde::{Deserialize, Serialize};

use crate::MetadataRefusal;
use crate::versioned::{self, DecodeError};

/// The result of one applied command; a refused command changed nothing.
pub type Outcome = Result<MetadataEffect, MetadataRefusal>;

/// What an accepted command did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataEffect {
    /// Nothing to report beyond success.
    Done,
    /// The node is registered.
    NodeRegistered {
        /// Its replica of the metadata group.
        metadata_replica: ReplicaId,
        /// Whether the node, or its disk, is new to the cluster.
        new_disk: bool,
    },
    /// The topic exists.
    TopicCreated {
        /// The topic's id. If the topic already existed, this differs from the proposed id.
        topic_id: TopicId,
        /// `false` if it existed.
        created: bool,
    },
    /// The topic was deleted.
    TopicDeleted {
        /// Its Raft groups.
        raft_groups: Vec<RaftGroupId>,
    },
    /// A half-open range of producer ids.
    ProducerIds {
        /// The first.
        first: ProducerId,
        /// How many.
        count: u32,
    },
    /// The group has a new generation.
    Rebalanced {
        /// The generation.
        generation: Generation,
        /// For a consumer group that uses Floe's own protocol, the fencing token of each partition that a member owns.
        /// The token increases with every change of owner. Partitions of deleted topics are omitted.
        tokens: BTreeMap<TopicIdPartition, FencingToken>,
    },
    /// The subject has a version with the schema.
    SchemaRegistered {
        /// The version.
        version: u32,
        /// The id of the schema.
        id: floe_model::schema::SchemaId,
    },
}

/// The bytes of an outcome.
#[must_use]
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    versioned::encode(outcome)
}

/// Decodes the output of [`encode_outcome`].
///
/// # Errors
/// The bytes have an unknown version, are too long, or are malformed.
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, DecodeError> {
    versioned::decode::<Outcome, ENTRY_BYTES_MAX>(bytes)
}
