//! Serves the members of a KIP-848 group that use the classic protocol (ADR 15).
//!
//! Their generation is their member epoch, and they have no leader. JoinGroup does the work of a full heartbeat, SyncGroup
//! returns the assignment, and Heartbeat tells a member when to rejoin.
//!
//! Invariant: a member's partitions and its epoch change only in its own JoinGroup, which reports what it still holds.

use std::collections::BTreeSet;

use floe_model::{Generation, MemberId, PartitionIndex, TopicIdPartition, TopicName};

use super::group::ConsumerGroup;
use super::member::Member;
use crate::classic::{
    Join, JoinReply, NamedPartitions, Protocol, Subscription, Sync, SyncReply, encode_assignment,
};
use crate::{Answer, CONSUMER, Claim, Client, MemberRefusal, Obstacle, Topics, client};

/// The assignors whose user data only makes them sticky, so that the broker's assignors can replace them.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// What the coordinator keeps about a classic member. Only the protocols are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClassicState {
    /// The names of the member's assignors, in order of preference.
    pub(super) protocols: Vec<String>,
    pub(super) stage: Stage,
    /// Since when a JoinGroup or SyncGroup request of the member has been due.
    pub(super) owing_since_ms: Option<u64>,
    /// Whether the member must get a new epoch even if its partitions stay.
    pub(super) is_outdated: bool,
}

/// The last step of the classic protocol that this state machine has seen a member take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Unknown,
    Joined,
    Synced,
}

/// The content of the protocols in a JoinGroup request.
pub(super) struct ClassicProfile {
    names: Vec<String>,
    /// The subscription for the first protocol, with the owned partitions of all.
    pub(super) subscription: Subscription,
}

/// The outcome of a JoinGroup request that was not refused.
pub(super) enum ClassicAdmission {
    IdRequired(MemberId),
    Member(Joiner),
}

/// An admitted member that awaits its JoinGroup response.
pub(super) struct Joiner {
    pub(super) member_id: MemberId,
    /// `None` if the member may hold any of its partitions.
    owned: Option<BTreeSet<TopicIdPartition>>,
    must_advance: bool,
}

/// The partitions that a classic member names.
#[derive(Default)]
pub(super) struct Resolved {
    pub(super) existing: BTreeSet<TopicIdPartition>,
    pub(super) has_unknown: bool,
}

impl ClassicState {
    pub(super) fn new(protocols: Vec<String>) -> Self {
        Self {
            protocols,
            stage: Stage::Unknown,
            owing_since_ms: None,
            is_outdated: false,
        }
    }
}

impl ClassicProfile {
    pub(super) fn parse(protocols: &[Protocol]) -> Result<Self, Obstacle> {
        let mut parsed = protocols
            .iter()
            .map(|one| Subscription::parse(&one.metadata));
        let mut subscription = parsed.next().flatten().ok_or(Obstacle::Unreadable)?;

        // A client may report its partitions only for a cooperative assignor, which need not be its first.
        for (topic, indexes) in parsed.flatten().flat_map(|other| other.owned) {
            subscription.owned.entry(topic).or_default().extend(indexes);
        }

        Ok(Self {
            names: protocols.iter().map(|one| one.name.clone()).collect(),
            subscription,
        })
    }

    /// Checks the assignor that the JoinGroup responses of a KIP-848 group name for this member.
    pub(super) fn check_preferred(&self) -> Result<(), Obstacle> {
        let preferred = self.names.first().map_or("", String::as_str);
        check_assignor(preferred, self.subscription.has_user_data)
    }
}

pub(super) fn check_assignor(name: &str, has_user_data: bool) -> Result<(), Obstacle> {
    if has_user_data && !STANDARD_ASSIGNORS.contains(&name) {
        return Err(Obstacle::UserData);
    }
    Ok(())
}

pub(super) fn resolve(topics: &Topics, named: &NamedPartitions) -> Resolved {
    let mut resolved = Resolved::default();
    for (name, indexes) in named {
        let name = TopicName::new(name.as_str()).ok();
        let shape = name.and_then(|name| topics.get(&name));
        for &index in indexes {
            match shape.filter(|shape| index < shape.partitions) {
                Some(shape) => {
                    resolved.existing.insert(TopicIdPartition {
                        topic_id: shape.topic_id,
                        partition: PartitionIndex(index),
                    });
                }
                None => resolved.has_unknown = true,
            }
        }
    }
    resolved
}

impl Member {
    /// Replaces the member's details with those of a JoinGroup request.
    pub(super) fn become_classic(&mut self, client: &Client, profile: &ClassicProfile) {
        self.forget_subscription();
        self.client = client.clone();
        self.classic = Some(ClassicState::new(profile.names.clone()));
        self.rack.clone_from(&profile.subscription.rack);

        let names = profile.subscription.topics.iter();
        let valid = names.filter_map(|name| TopicName::new(name.as_str()).ok());
        self.topics.extend(valid);
    }

    /// The assigned partitions by name. Those of a deleted topic have none, so the member releases them.
    fn named_assignment(&self, topics: &Topics) -> NamedPartitions {
        let mut named = NamedPartitions::new();
        for name in &self.topics {
            let Some(shape) = topics.get(name) else {
                continue;
            };
            let at = |index| TopicIdPartition {
                topic_id: shape.topic_id,
                partition: PartitionIndex(index),
            };
            let assigned = self.assigned.range(at(0)..=at(u32::MAX));
            let indexes: Vec<u32> = assigned.map(|id| id.partition.0).collect();
            if !indexes.is_empty() {
                named.insert(name.to_string(), indexes);
            }
        }
        named
    }
}

impl ConsumerGroup {
    /// Applies a JoinGroup request to the group's members and their subscriptions.
    pub(super) fn admit_classic(
        &mut self,
        now_ms: u64,
        join: &Join,
    ) -> Result<ClassicAdmission, MemberRefusal> {
        let member_id = join.member_id.as_ref().unwrap_or(&join.new_member_id);
        let known_id = self.known_joiner(join)?;
        let profile = self.check_classic(join, known_id.as_ref());
        let profile = profile.map_err(MemberRefusal::CannotMix)?;

        let known = known_id.as_ref().and_then(|id| self.members.get(id));
        let mut member = known.cloned().unwrap_or_else(|| Member::new(now_ms));
        member.become_classic(&join.client, &profile);
        member.last_seen_ms = now_ms;
        self.check_limits(known_id.as_ref().unwrap_or(member_id), member_id, &member)?;

        if join.is_id_required && join.member_id.is_none() && join.client.instance_id.is_none() {
            let until_ms = now_ms.saturating_add(join.client.session_timeout_ms.into());
            self.promised.insert(member_id.clone(), until_ms);
            self.census.note_deadline(until_ms);
            return Ok(ClassicAdmission::IdRequired(member_id.clone()));
        }

        let owned = if known_id.as_ref() == Some(member_id) {
            // A name that the member was not given can mean its partition of a deleted topic, which may have been re-created.
            let claimed = resolve(&self.topics, &profile.subscription.owned);
            let is_given = |id: &TopicIdPartition| {
                member.assigned.contains(id) || member.revoking.contains(id)
            };
            let is_clear = !claimed.has_unknown && claimed.existing.iter().all(is_given);
            is_clear.then_some(claimed.existing)
        } else {
            member.start_over();
            Some(BTreeSet::new())
        };

        let is_resubscribed = known.is_none_or(|known| !known.subscribes_like(&member));
        let is_outdated =
            known.is_some_and(|known| known.classic.as_ref().is_some_and(|it| it.is_outdated));
        self.is_stale |= is_resubscribed;
        self.is_changed |= known.is_none_or(|known| known.record(0) != member.record(0));

        if let Some(known_id) = &known_id {
            self.remove_member(known_id);
        }
        self.promised.remove(member_id);
        self.put_member(member_id.clone(), member);
        Ok(ClassicAdmission::Member(Joiner {
            member_id: member_id.clone(),
            owned,
            must_advance: is_resubscribed || is_outdated,
        }))
    }

    /// The member that sent a JoinGroup request, or that its sender replaces. `None` means a new member.
    fn known_joiner(&self, join: &Join) -> Result<Option<MemberId>, MemberRefusal> {
        let instance_id = join.client.instance_id.as_deref();
        match &join.member_id {
            None => Ok(instance_id.and_then(|one| client::instance(&self.members, one).cloned())),
            Some(id) if instance_id.is_none() && self.promised.contains_key(id) => Ok(None),
            Some(id) => self
                .classic_member(id, instance_id)
                .map(|_| Some(id.clone())),
        }
    }

    fn check_classic(
        &self,
        join: &Join,
        known_id: Option<&MemberId>,
    ) -> Result<ClassicProfile, Obstacle> {
        if join.protocol_type != CONSUMER {
            return Err(Obstacle::ProtocolType);
        }

        // A running member is not stopped if its assignor begins to send user data.
        let profile = ClassicProfile::parse(&join.protocols)?;
        if known_id.is_none() || join.member_id.is_none() {
            profile.check_preferred()?;
        }

        let mut common: Vec<&String> = profile.names.iter().collect();
        let others = self.members.iter().filter(|(id, _)| Some(*id) != known_id);
        for other in others.filter_map(|(_, other)| other.classic.as_ref()) {
            common.retain(|name| other.protocols.contains(name));
        }
        if common.is_empty() {
            return Err(Obstacle::NoCommonProtocol);
        }
        Ok(profile)
    }

    /// Moves an admitted member one step toward its target assignment, and builds the JoinGroup response.
    pub(super) fn answer_join(
        &mut self,
        now_ms: u64,
        joiner: Joiner,
    ) -> Result<Answer, MemberRefusal> {
        let must_advance = joiner.must_advance || self.is_downgrading();
        self.reconcile(
            now_ms,
            &joiner.member_id,
            joiner.owned.as_ref(),
            must_advance,
        );
        self.note_stage(&joiner.member_id, Stage::Joined, Some(now_ms));

        // Another request in the same batch may have removed the member.
        let (member, classic) = self.classic_member(&joiner.member_id, None)?;
        Ok(Answer::Join(JoinReply {
            generation: Generation(member.epoch),
            protocol_type: CONSUMER.to_owned(),
            protocol: classic.protocols.first().cloned().unwrap_or_default(),
            leader: None,
            member_id: joiner.member_id,
            members: Vec::new(),
            skips_assignment: false,
        }))
    }

    pub(super) fn answer_sync(&mut self, sync: Sync) -> Result<Answer, MemberRefusal> {
        let claim = &sync.claim;
        let (member, classic) =
            self.classic_member(&claim.member_id, claim.instance_id.as_deref())?;
        if claim.generation.0 != member.epoch {
            return Err(MemberRefusal::IllegalGeneration);
        }

        // A member that joined before the upgrade names the protocol that the classic group had chosen.
        let protocol = sync.protocol.or_else(|| classic.protocols.first().cloned());
        let protocol = protocol.filter(|name| classic.protocols.contains(name));
        let is_consumer = sync.protocol_type.is_none_or(|given| given == CONSUMER);
        let Some(protocol) = protocol.filter(|_| is_consumer) else {
            return Err(MemberRefusal::InconsistentProtocol);
        };

        let assignment = encode_assignment(&member.named_assignment(&self.topics));
        self.note_stage(&claim.member_id, Stage::Synced, None);
        Ok(Answer::Sync(SyncReply {
            protocol_type: CONSUMER.to_owned(),
            protocol,
            assignment,
        }))
    }

    /// Serves a classic heartbeat, which changes nothing that is stored, and so does not wait for replication.
    pub(super) fn classic_heartbeat(
        &mut self,
        now_ms: u64,
        claim: &Claim,
    ) -> Result<Answer, MemberRefusal> {
        self.check_serving()?;
        let member_id = &claim.member_id;
        let (member, classic) = self.classic_member(member_id, claim.instance_id.as_deref())?;
        if claim.generation.0 != member.epoch {
            let is_joining = self.replication.epoch_of(member_id) == Some(claim.generation.0);
            return Err(match is_joining {
                true => MemberRefusal::RebalanceInProgress,
                false => MemberRefusal::IllegalGeneration,
            });
        }

        let must_rejoin = self.must_rejoin(member, classic);
        let stage = classic.stage;
        let is_owing = must_rejoin || stage == Stage::Joined;
        let owing_since_ms = is_owing.then(|| classic.owing_since_ms.unwrap_or(now_ms));
        self.note_stage(member_id, stage, owing_since_ms);
        self.refresh_classic(now_ms, member_id);

        if must_rejoin {
            return Err(MemberRefusal::RebalanceInProgress);
        }
        Ok(Answer::Done)
    }

    /// Whether a JoinGroup request would change the member, or a downgrade waits for one.
    fn must_rejoin(&self, member: &Member, classic: &ClassicState) -> bool {
        let must_release =
            !member.revoking.is_empty() || !member.assigned.is_subset(&member.target);
        let may_gain = self.gains_max() > 0 && member.free_targets(&self.census).next().is_some();
        let is_aligned = member.epoch == self.epoch && classic.stage != Stage::Unknown;
        must_release || may_gain || classic.is_outdated || (self.is_downgrading() && !is_aligned)
    }

    /// Makes the classic members with this epoch rejoin and get a new one (ADR 68).
    pub(super) fn outdate_epoch(&mut self, epoch: Generation) {
        let members = self
            .members
            .values_mut()
            .filter(|member| member.epoch == epoch.0);
        for classic in members.filter_map(|member| member.classic.as_mut()) {
            self.is_stale |= !classic.is_outdated;
            classic.is_outdated = true;
        }
    }

    /// Extends the session of a member if it uses the classic protocol, in which heartbeats and commits do so.
    pub(super) fn refresh_classic(&mut self, now_ms: u64, member_id: &MemberId) {
        if let Some(member) = self.members.get_mut(member_id)
            && member.classic.is_some()
        {
            member.last_seen_ms = now_ms;
        }
    }

    fn note_stage(&mut self, member_id: &MemberId, stage: Stage, owing_since_ms: Option<u64>) {
        if let Some(member) = self.members.get_mut(member_id)
            && let Some(classic) = &mut member.classic
        {
            classic.stage = stage;
            classic.owing_since_ms = owing_since_ms;
            self.census.note_deadline(member.deadline_ms());
        }
    }

    fn classic_member(
        &self,
        member_id: &MemberId,
        instance_id: Option<&str>,
    ) -> Result<(&Member, &ClassicState), MemberRefusal> {
        client::check_instance(&self.members, Some(member_id), instance_id)?;
        let member = self.members.get(member_id);
        let found = member.and_then(|member| Some((member, member.classic.as_ref()?)));
        found.ok_or(MemberRefusal::UnknownMember)
    }
}
