//! The classic side of a change of protocol: hands a stable group over for its upgrade, and takes over a downgraded one.
//!
//! Invariant: a downgraded group stays in `Preparing` until its first generation is stored. Until then, the KIP-848 fence is
//! in force, and the members use the epoch that it lists as their generation.

use std::collections::BTreeMap;

use floe_model::{Generation, MemberId};

use super::Protocol;
use super::group::{ClassicGroup, Phase};
use super::member::Member;
use crate::{CONSUMER, Client, MemberRefusal, Obstacle, Replication};

/// A classic group in which every member has an assignment.
pub(crate) struct StableGroup<'a> {
    pub(crate) replication: &'a Replication,
    /// The assignor that the members have chosen.
    pub(crate) protocol: &'a str,
    pub(crate) promised: &'a BTreeMap<MemberId, u64>,
    pub(crate) members: Vec<StableMember<'a>>,
}

pub(crate) struct StableMember<'a> {
    pub(crate) id: &'a MemberId,
    pub(crate) client: &'a Client,
    pub(crate) protocols: &'a [Protocol],
    pub(crate) assignment: &'a [u8],
    pub(crate) last_seen_ms: u64,
}

/// A KIP-848 group with only classic members, all of which have received their assignment for the same epoch.
pub(crate) struct AlignedGroup {
    pub(crate) replication: Replication,
    pub(crate) epoch: Generation,
    pub(crate) promised: BTreeMap<MemberId, u64>,
    pub(crate) members: Vec<AlignedMember>,
}

pub(crate) struct AlignedMember {
    pub(crate) id: MemberId,
    pub(crate) client: Client,
    pub(crate) protocols: Vec<String>,
    pub(crate) last_seen_ms: u64,
}

impl ClassicGroup {
    /// Returns `Loading` during a rebalance, in which the coordinator does not know who holds a partition.
    pub(crate) fn as_stable(&self) -> Result<StableGroup<'_>, MemberRefusal> {
        if !self.members.is_empty() && self.protocol_type != CONSUMER {
            return Err(MemberRefusal::CannotUpgrade(Obstacle::ProtocolType));
        }
        if self.phase != Phase::Stable || !self.replication.is_idle() {
            return Err(MemberRefusal::Loading);
        }

        let members = self.members.iter().map(|(id, member)| StableMember {
            id,
            client: &member.client,
            protocols: &member.protocols,
            assignment: &member.assignment,
            last_seen_ms: member.last_seen_ms,
        });
        Ok(StableGroup {
            replication: &self.replication,
            protocol: &self.protocol,
            promised: &self.promised,
            members: members.collect(),
        })
    }

    /// Fills an empty group with the members of a KIP-848 group, and has them rejoin, which supplies their metadata.
    pub(crate) fn adopt(&mut self, now_ms: u64, aligned: AlignedGroup) {
        let without_metadata = |name| Protocol {
            name,
            metadata: Vec::new(),
        };
        for one in aligned.members {
            let protocols = one.protocols.into_iter().map(without_metadata).collect();
            let member = Member::new(one.client, protocols, one.last_seen_ms);
            self.members.insert(one.id, member);
        }

        self.replication = aligned.replication;
        self.inherited_epoch = Some(aligned.epoch);
        self.promised = aligned.promised;
        CONSUMER.clone_into(&mut self.protocol_type);

        self.phase = Phase::Preparing;
        self.deadline_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
        self.find_expiry();
    }

    /// The generation that the members send.
    pub(super) fn generation(&self) -> Generation {
        self.inherited_epoch
            .unwrap_or(self.replication.generation())
    }
}
