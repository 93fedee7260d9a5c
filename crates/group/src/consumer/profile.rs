//! The details of a KIP-848 member that are stored in the `subscription` bytes of its metadata
//! record.
//!
//! These details include the member's current and target partitions, so that a new coordinator does not assign
//! a partition that another member still holds.
//!
//! Invariant: these details are persisted, so their encoding may be extended only at the end.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{MemberRecord, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use serde::{Deserialize, Serialize};

use crate::Assignor;
use crate::versioned::{self, DecodeError};

/// A member's subscription and assignment state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rack: Option<String>,
    pub(super) topics: BTreeSet<TopicName>,
    pub(super) pattern: Option<String>,
    pub(super) assignor: Option<Assignor>,
    pub(super) previous_epoch: i32,
    /// The group epoch in which the target assignment was computed. From feature level 18 on, only the first member
    /// stores it, and the others store 0.
    pub(super) target_epoch: i32,
    pub(super) assigned: ByTopic,
    pub(super) revoking: ByTopic,
    pub(super) target: ByTopic,
    /// The protocol names of a classic member. From feature level 18 on, they follow the other fields as a value of their own.
    #[serde(skip)]
    pub(super) classic_protocols: Option<Vec<String>>,
}

/// A set of partitions, grouped by topic for a compact encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ByTopic(BTreeMap<TopicId, BTreeSet<PartitionIndex>>);

impl From<&BTreeSet<TopicIdPartition>> for ByTopic {
    fn from(partitions: &BTreeSet<TopicIdPartition>) -> Self {
        let mut by_topic: BTreeMap<TopicId, BTreeSet<PartitionIndex>> = BTreeMap::new();
        for id in partitions {
            by_topic
                .entry(id.topic_id)
                .or_default()
                .insert(id.partition);
        }
        Self(by_topic)
    }
}

impl ByTopic {
    pub(super) fn partitions(&self) -> BTreeSet<TopicIdPartition> {
        let of_topic = |(&topic_id, indexes): (&TopicId, &BTreeSet<PartitionIndex>)| {
            let identity = move |&partition| TopicIdPartition {
                topic_id,
                partition,
            };
            indexes.iter().map(identity).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of_topic).collect()
    }
}

impl Profile {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = versioned::encode(self);
        if let Some(names) = &self.classic_protocols {
            bytes.extend(versioned::encode(names));
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut profile, tail) = versioned::decode_start::<Self>(bytes)?;
        if !tail.is_empty() {
            profile.classic_protocols = Some(versioned::decode_any_size(tail)?);
        }
        Ok(profile)
    }
}

/// Whether this member of a KIP-848 group uses the classic protocol, and so has chosen its own session timeout.
#[must_use]
pub fn is_classic(record: &MemberRecord) -> bool {
    Profile::decode(&record.subscription).is_ok_and(|profile| profile.classic_protocols.is_some())
}

/// The partitions that a KIP-848 member holds, according to the `subscription` of its record.
#[must_use]
pub fn held_partitions(subscription: &[u8]) -> BTreeSet<TopicIdPartition> {
    let held = |profile: Profile| &profile.assigned.partitions() | &profile.revoking.partitions();
    Profile::decode(subscription).map(held).unwrap_or_default()
}

/// The pattern in a member's record, if it has one, and the topics that the record names.
#[must_use]
pub fn stored_pattern(record: &MemberRecord) -> Option<(String, BTreeSet<TopicName>)> {
    let profile = Profile::decode(&record.subscription).ok()?;
    Some((profile.pattern?, profile.topics))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn golden_bytes_of_a_profile() {
        let at = |partition| TopicIdPartition {
            topic_id: TopicId([9; 16]),
            partition: PartitionIndex(partition),
        };
        let (assigned, target) = (BTreeSet::from([at(0), at(2)]), BTreeSet::from([at(0)]));
        let profile = Profile {
            client_id: "c".to_owned(),
            client_host: "h".to_owned(),
            rack: Some("r".to_owned()),
            topics: BTreeSet::from([TopicName::new("t").unwrap()]),
            pattern: Some("x*".to_owned()),
            assignor: Some(Assignor::Range),
            previous_epoch: 3,
            target_epoch: 4,
            assigned: (&assigned).into(),
            revoking: ByTopic::default(),
            target: (&target).into(),
            classic_protocols: None,
        };
        let topic = "09".repeat(16);
        let golden = format!(
            "01 0163 0168 010172 010174 0102782a 0100 06 08 01{topic}020002 00 01{topic}0100"
        );
        assert_eq!(
            floe_model::to_hex(&profile.encode()),
            golden.replace(' ', "")
        );
        let decoded = Profile::decode(&profile.encode()).unwrap();
        assert_eq!(decoded, profile);
        assert_eq!(decoded.assigned.partitions(), assigned);
        assert!(Profile::decode(&[1, 2, 3]).is_err());

        let classic = Profile {
            classic_protocols: Some(vec!["p".to_owned()]),
            ..profile
        };
        let golden = format!("{golden} 01 01 0170").replace(' ', "");
        assert_eq!(floe_model::to_hex(&classic.encode()), golden);
        assert_eq!(Profile::decode(&classic.encode()).unwrap(), classic);

        let record = |profile: &Profile| crate::Client::default().record(profile.encode(), 1);
        assert!(is_classic(&record(&classic)));
        assert!(!is_classic(&record(&decoded)));
        assert_eq!(held_partitions(&classic.encode()), assigned);
    }
}
