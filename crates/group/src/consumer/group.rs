//! The state machine of one group with server-side assignment, which turns events into actions for
//! the coordinator.
//!
//! `admission` handles KIP-848 membership, `classic_members` the classic requests, and `native` Floe's own protocol. `targets`
//! computes the target assignment, and `reconciliation` moves KIP-848 members toward it.
//!
//! Invariants:
//! - Targets and assignments do not change while a proposal is being replicated. KIP-848 heartbeats
//!   that arrive during that time wait in `deferred`, in arrival order.
//! - Responses that depend on a proposal wait in `held` until it has been replicated.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use floe_model::ordering::CollectMap as _;
use floe_model::{Generation, GroupName, Level, MemberId, MembershipKind, TopicIdPartition};

use super::Heartbeat;
use super::admission::Stay;
use super::census::Census;
use super::classic_members::{ClassicAdmission, Joiner};
use super::member::Member;
use super::native::Handover;
use super::size::Room;
use crate::classic::{Join, Sync};
use crate::client::{self, Members};
use crate::offsets::Committer;
use crate::replication::Milestone;
use crate::{
    Action, Answer, Claim, Departure, Description, Event, GroupState, MemberDescription,
    MemberRefusal, MemberRequest, Membership, Proposal, Record, Replication, Ticket, Topics,
};

/// The maximum number of requests that may wait while a change to the group is being replicated: one for each member of
/// the largest group. Further requests are refused with `Loading`.
const DEFERRED_MAX: usize = 10_000;

/// The node's settings for KIP-848 consumer groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How often to heartbeat.
    pub heartbeat_interval_ms: u32,
    /// A member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: u32,
}

impl Default for Limits {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            heartbeat_interval_ms: 5_000,
            session_timeout_ms: 45_000,
        }
    }
}

/// A member's request that is queued until the group's current membership change has been replicated.
#[derive(Clone, Debug)]
pub(super) enum DeferredRequest {
    Heartbeat(Heartbeat),
    Join(Join),
    Sync(Sync),
    Leave(Vec<Departure>),
}

impl DeferredRequest {
    fn sender(&self) -> Option<&MemberId> {
        match self {
            Self::Heartbeat(beat) => Some(&beat.member_id),
            Self::Join(join) => join.member_id.as_ref(),
            Self::Sync(sync) => Some(&sync.claim.member_id),
            Self::Leave(_) => None,
        }
    }
}

/// A request that has had its effect on the members, and whose response may depend on the new target assignment.
enum Admitted {
    Heartbeat(Heartbeat, Stay),
    Join(Joiner),
    Sync(Sync),
    Answered(Answer),
}

/// One group on its coordinator.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    /// The settings for KIP-848 members. Members that use Floe's own (native) protocol choose their own
    /// timeouts.
    pub(super) limits: Limits,
    /// `Consumer` or `Native`. During an upgrade, the fence is still that of the classic group.
    kind: MembershipKind,
    pub(super) level: Level,
    pub(super) topics: Arc<Topics>,
    pub(super) replication: Replication,
    /// The epoch in which the current target assignment was computed.
    pub(super) epoch: i32,
    pub(super) members: Members<Member>,
    /// The member ids that were issued to new classic clients for their second JoinGroup, each with its expiry time.
    pub(super) promised: BTreeMap<MemberId, u64>,
    pub(super) census: Census,
    pub(super) deferred: VecDeque<(Ticket, DeferredRequest)>,
    /// Responses that are held back until the group's current membership change has been replicated. Each entry
    /// also names the member that will receive the response.
    pub(super) held: Vec<(Ticket, Option<MemberId>, Result<Answer, MemberRefusal>)>,
    /// Whether the members or their subscriptions have changed, so that the target assignment must be
    /// recomputed.
    pub(super) is_stale: bool,
    /// Whether the topics have changed, so that the target assignment may need to be recomputed.
    pub(super) is_unsure: bool,
    /// Whether the members have changes that have not been proposed to the cluster metadata yet.
    pub(super) is_changed: bool,
    /// State that only native groups use.
    pub(super) handover: Handover,
    pub(super) room: Room,
}

impl ConsumerGroup {
    /// Creates an empty group that uses either KIP-848 or Floe's own (native) protocol. `generation` is 0 for a
    /// new group, or the last generation of a deleted group with the same name.
    #[must_use]
    pub fn new(
        group: GroupName,
        kind: MembershipKind,
        generation: Generation,
        topics: Arc<Topics>,
        limits: Limits,
    ) -> Self {
        Self {
            limits,
            kind,
            level: Level::NEWEST,
            topics,
            replication: Replication::new(group, kind, generation),
            epoch: generation.0,
            members: BTreeMap::new(),
            promised: BTreeMap::new(),
            census: Census::default(),
            deferred: VecDeque::new(),
            held: Vec::new(),
            is_stale: false,
            is_unsure: false,
            is_changed: false,
            handover: Handover::default(),
            room: Room::UNLIMITED,
        }
    }

    pub(super) fn is_native(&self) -> bool {
        self.kind == MembershipKind::Native
    }

    /// Handles a request. Returns `None` if it was deferred and will be answered later.
    fn ask(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        request: MemberRequest,
        actions: &mut Vec<Action>,
    ) -> Option<Result<Answer, MemberRefusal>> {
        let deferred = match request {
            MemberRequest::ConsumerHeartbeat(beat) => DeferredRequest::Heartbeat(beat),
            MemberRequest::Leave(departures) => DeferredRequest::Leave(departures),
            MemberRequest::Join(join) if !self.is_native() => DeferredRequest::Join(join),
            MemberRequest::Sync(sync) if !self.is_native() => DeferredRequest::Sync(sync),
            MemberRequest::Heartbeat(claim) if !self.is_native() => {
                return Some(self.classic_heartbeat(now_ms, &claim));
            }
            MemberRequest::Commit(claim, partitions) => {
                return Some(self.commit(now_ms, claim, &partitions));
            }
            MemberRequest::ReadOffsets(claim) => {
                let checked = self.check_epoch(&claim.member_id, claim.generation.0);
                return Some(checked.map(|()| Answer::Done));
            }
            MemberRequest::NativeJoin(join) => {
                return Some(self.native_join(now_ms, join, actions));
            }
            MemberRequest::NativeHeartbeat(beat) => {
                return Some(self.native_heartbeat(now_ms, &beat, actions));
            }
            MemberRequest::NativeLeave(member_id) => {
                return Some(self.native_leave(now_ms, &member_id, actions));
            }
            MemberRequest::Join(_)
            | MemberRequest::Sync(_)
            | MemberRequest::Heartbeat(_)
            | MemberRequest::ShareHeartbeat(_) => {
                return Some(Err(MemberRefusal::Invalid));
            }
        };

        if self.replication.is_closed() {
            return Some(Err(MemberRefusal::NotCoordinator));
        }
        if self.deferred.len() >= DEFERRED_MAX {
            return Some(Err(MemberRefusal::Loading));
        }

        self.deferred.push_back((ticket, deferred));
        None
    }

    /// Processes all queued requests, and proposes their combined membership changes to the cluster metadata at
    /// once. Does nothing while an earlier proposal is being replicated.
    pub(super) fn advance(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if !self.replication.is_idle() {
            return;
        }

        for sender in self.deferred.iter().filter_map(|(_, one)| one.sender()) {
            if let Some(member) = self.members.get_mut(sender) {
                member.live(now_ms);
            }
        }
        self.expire(now_ms);

        let mut admitted = Vec::new();
        for (ticket, deferred) in std::mem::take(&mut self.deferred) {
            match self.admit_deferred(now_ms, deferred) {
                Ok(one) => admitted.push((ticket, one)),
                // A refused request does not change the group, so its response need not wait for replication.
                Err(refusal) => actions.push(Action::Answer(ticket, Err(refusal))),
            }
        }

        self.retarget(now_ms);
        for (ticket, one) in admitted {
            self.hold_answer(now_ms, ticket, one);
        }

        let must_fence_empty = self.members.is_empty() && self.replication.must_fence_empty();
        if must_fence_empty || (self.is_changed && !self.is_pausing(now_ms)) {
            self.propose(actions);
        } else {
            self.answer_held(now_ms, actions);
        }
    }

    fn admit_deferred(
        &mut self,
        now_ms: u64,
        deferred: DeferredRequest,
    ) -> Result<Admitted, MemberRefusal> {
        Ok(match deferred {
            DeferredRequest::Heartbeat(beat) => {
                let stay = self.admit(now_ms, &beat)?;
                Admitted::Heartbeat(beat, stay)
            }
            DeferredRequest::Join(join) => match self.admit_classic(now_ms, &join)? {
                ClassicAdmission::Member(joiner) => Admitted::Join(joiner),
                ClassicAdmission::IdRequired(id) => {
                    Admitted::Answered(Answer::MemberIdRequired(id))
                }
            },
            DeferredRequest::Sync(sync) => Admitted::Sync(sync),
            DeferredRequest::Leave(departures) => Admitted::Answered(self.dismiss(&departures)),
        })
    }

    fn hold_answer(&mut self, now_ms: u64, ticket: Ticket, admitted: Admitted) {
        let (recipient, answer) = match admitted {
            Admitted::Heartbeat(beat, stay) => {
                let reply = self.answer(now_ms, &beat, stay);
                (Some(beat.member_id), reply.map(Answer::ConsumerHeartbeat))
            }
            Admitted::Join(joiner) => (
                Some(joiner.member_id.clone()),
                self.answer_join(now_ms, joiner),
            ),
            Admitted::Sync(sync) => (Some(sync.claim.member_id.clone()), self.answer_sync(sync)),
            Admitted::Answered(answer) => (None, Ok(answer)),
        };
        self.held.push((ticket, recipient, answer));
    }

    /// Proposes the next generation with the current members.
    pub(super) fn propose(&mut self, actions: &mut Vec<Action>) {
        let is_native = self.is_native();
        let first_id = self.members.keys().next();
        let record = |(id, member): (&MemberId, &Member)| {
            // If every record had the group's epoch, each new epoch would change all of them.
            let stores_epoch = self.level < Level::LARGE_GROUPS || Some(id) == first_id;
            let record = if is_native {
                member.native_record()
            } else {
                member.record(if stores_epoch { self.epoch } else { 0 })
            };
            (id.clone(), record)
        };

        let proposal = Proposal::Rebalance {
            expected: self.replication.generation(),
            kind: self.kind,
            protocol: self.protocol().to_owned(),
            members: self.members.iter().map(record).collect_map(),
            owners: if is_native {
                self.next_owners()
            } else {
                BTreeMap::new()
            },
        };
        self.replication.propose(proposal, actions);

        self.handover.end_pauses();
        self.is_changed = false;
    }

    fn reach(&mut self, now_ms: u64, milestone: Milestone, actions: &mut Vec<Action>) {
        match milestone {
            Milestone::Loaded => {
                for member in self.members.values_mut() {
                    member.last_seen_ms = now_ms;
                    member.revoking_since_ms = now_ms;
                }
            }
            Milestone::Done(proposal) => {
                if let Proposal::Rebalance { owners, .. } = proposal
                    && self.is_native()
                {
                    self.own(owners);
                }
                self.answer_held(now_ms, actions);
            }
            Milestone::Closed => {
                let held = self.held.drain(..).map(|(ticket, ..)| ticket);
                let deferred = self.deferred.drain(..).map(|(ticket, _)| ticket);
                let refuse = |ticket| Action::Answer(ticket, Err(MemberRefusal::NotCoordinator));
                actions.extend(held.chain(deferred).map(refuse));
                actions.push(Action::Close);
            }
        }

        self.take_census();
    }

    /// Sends the responses that were held back during replication. Also refreshes the session of each
    /// recipient, because a member cannot send heartbeats while it waits for a response.
    fn answer_held(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        for (ticket, member_id, answer) in std::mem::take(&mut self.held) {
            if let Some(member) = member_id.and_then(|id| self.members.get_mut(&id)) {
                member.live(now_ms);
            }
            actions.push(Action::Answer(ticket, answer));
        }
    }

    /// Removes members whose session expired, or that did not release revoked partitions within
    /// their rebalance timeout.
    fn expire(&mut self, now_ms: u64) {
        if self.census.deadline_ms.is_none_or(|at_ms| at_ms > now_ms) {
            return;
        }

        self.promised.retain(|_, until_ms| *until_ms > now_ms);
        let count = self.members.len();
        self.members
            .retain(|_, member| member.deadline_ms() > now_ms);
        self.is_stale |= self.members.len() < count;
        self.take_census();
    }

    /// Serves LeaveGroup, with which a classic member leaves or an administrator removes members.
    fn dismiss(&mut self, departures: &[Departure]) -> Answer {
        let outcomes = departures.iter().map(|one| {
            let member_id = client::departing(&self.members, one)?;
            if self.promised.remove(&member_id).is_some() {
                return Ok(());
            }
            let member = self.remove_member(&member_id);
            member.ok_or(MemberRefusal::UnknownMember)?;
            self.is_stale = true;
            Ok(())
        });
        Answer::Leave(outcomes.collect())
    }

    pub(super) fn check_serving(&self) -> Result<(), MemberRefusal> {
        if self.replication.is_closed() {
            return Err(MemberRefusal::NotCoordinator);
        }
        if self.replication.is_loading() {
            return Err(MemberRefusal::Loading);
        }
        Ok(())
    }

    /// Checks whether a member may commit and read offsets with the member epoch `epoch`.
    ///
    /// While the member's next epoch is being replicated, its previous epoch is still accepted. This is safe
    /// because the offsets log validates the member epoch again when it applies each commit.
    pub(super) fn check_epoch(
        &self,
        member_id: &MemberId,
        epoch: i32,
    ) -> Result<(), MemberRefusal> {
        self.check_serving()?;
        let member = self
            .members
            .get(member_id)
            .ok_or(MemberRefusal::UnknownMember)?;
        let is_fenced = self.replication.epoch_of(member_id) == Some(epoch);
        let is_current = epoch == member.epoch || is_fenced;
        match epoch >= 0 && is_current {
            true => Ok(()),
            false => Err(MemberRefusal::StaleMemberEpoch),
        }
    }

    /// Returns the member epoch under which a member's offset commit is proposed to the offsets log. A request
    /// with an outdated epoch is accepted if the member has owned all the committed partitions continuously
    /// since that epoch.
    pub(super) fn commit_epoch(
        &self,
        member_id: &MemberId,
        epoch: i32,
        partitions: &[TopicIdPartition],
    ) -> Result<i32, MemberRefusal> {
        let refusal = match self.check_epoch(member_id, epoch) {
            Ok(()) => return Ok(epoch),
            Err(refusal) => refusal,
        };
        let is_late = |member: &&Member| {
            (1..member.epoch).contains(&epoch) && member.has_had(partitions, epoch)
        };
        let member = self.members.get(member_id).filter(is_late);
        let fenced = member.and_then(|_| self.replication.epoch_of(member_id));
        let fenced = fenced.filter(|_| refusal == MemberRefusal::StaleMemberEpoch);
        fenced.ok_or(refusal)
    }

    fn commit(
        &mut self,
        now_ms: u64,
        claim: Claim,
        partitions: &[TopicIdPartition],
    ) -> Result<Answer, MemberRefusal> {
        self.check_serving()?;
        // The offsets log has either fence during an upgrade, and would refuse a commit of the other kind.
        if self.replication.kind() != self.kind {
            return Err(MemberRefusal::Loading);
        }

        let member_id = &claim.member_id;
        let Some(member) = self.members.get(member_id) else {
            // A replaced classic member that only learned that it is unknown would take its instance id back.
            client::check_instance(&self.members, Some(member_id), claim.instance_id.as_deref())?;
            return Err(MemberRefusal::UnknownMember);
        };
        let epoch = match self.commit_epoch(member_id, claim.generation.0, partitions) {
            Err(MemberRefusal::StaleMemberEpoch) if member.classic.is_some() => {
                Err(MemberRefusal::IllegalGeneration)
            }
            checked => checked,
        }?;

        self.refresh_classic(now_ms, member_id);
        Ok(Answer::Commit(Committer::Consumer {
            member_id: claim.member_id,
            member_epoch: epoch,
        }))
    }
}

impl Membership for ConsumerGroup {
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action> {
        let fence = self.replication.load(&record);

        for (member_id, recorded) in &record.members {
            let session_ms = self.limits.session_timeout_ms;
            let restored = if self.is_native() {
                // With Floe's own (native) protocol, a member's target assignment is not stored. The code below
                // sets the target assignment to the partitions that the member owns.
                Member::restored_native(recorded, now_ms).map(|one| (one, self.epoch))
            } else {
                Member::restored(recorded, session_ms, &self.census, now_ms)
            };

            // A member whose record cannot be decoded must rejoin, and its partitions are
            // reassigned.
            let Some((member, target_epoch)) = restored else {
                self.is_stale = true;
                continue;
            };

            if target_epoch > 0 {
                self.epoch = target_epoch;
            }
            self.put_member(member_id.clone(), member);
        }

        if self.is_native() {
            let owners = record.owners.into_iter();
            self.own(owners.map(|(id, owner)| (id, owner.member_id)).collect());
            for member in self.members.values_mut() {
                member.target.clone_from(&member.assigned);
            }
        }

        self.room.assigned = self.members.values().map(|one| one.target.len()).sum();
        self.is_unsure = true;
        vec![fence]
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Request(ticket, request) => {
                if let Some(answer) = self.ask(now_ms, ticket, request, &mut actions) {
                    actions.insert(0, Action::Answer(ticket, answer));
                    return actions;
                }
            }
            Event::TopicsChanged(topics) => (self.topics, self.is_unsure) = (topics, true),
            Event::Rejoin(epoch) => self.outdate_epoch(epoch),
            event => {
                if let Some(milestone) = self.replication.on_event(now_ms, event, &mut actions) {
                    self.reach(now_ms, milestone, &mut actions);
                }
            }
        }
        self.advance(now_ms, &mut actions);
        actions
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        if !self.replication.is_idle() {
            return self.replication.retry_at_ms();
        }
        let members = self.census.deadline_ms.into_iter();
        members.chain(self.handover.pauses_end_ms()).min()
    }

    fn replication(&self) -> &Replication {
        &self.replication
    }

    fn kind(&self) -> MembershipKind {
        self.kind
    }

    fn is_vacant(&self) -> bool {
        self.members.is_empty() && self.deferred.is_empty() && self.replication.is_idle()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn size_bytes(&self) -> usize {
        self.members_bytes()
    }

    fn growth_bytes(&self, request: &MemberRequest) -> usize {
        match request {
            MemberRequest::ConsumerHeartbeat(beat) => self.heartbeat_growth_bytes(beat),
            MemberRequest::Join(join) => self.classic_growth_bytes(join),
            MemberRequest::NativeJoin(join) => self.native_growth_bytes(join),
            _ => 0,
        }
    }

    fn set_room(&mut self, room_bytes: usize) {
        self.set_free_bytes(room_bytes);
    }

    fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    fn omitted_partitions(&self) -> usize {
        self.room.omitted
    }

    fn state(&self) -> GroupState {
        match self.is_native() {
            _ if self.members.is_empty() => GroupState::Empty,
            true if self.is_rebalancing() => GroupState::PreparingRebalance,
            false if !self.members.values().all(Member::is_settled) => GroupState::Reconciling,
            _ => GroupState::Stable,
        }
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.members.values().any(|member| {
            let mut names = member.topics.iter();
            let pattern = member.pattern.as_ref();
            names.any(|name| name.as_str() == topic)
                || pattern.is_some_and(|pattern| pattern.matches(topic))
        })
    }

    fn describe(&self) -> Description {
        let describe = |(member_id, member): (&MemberId, &Member)| MemberDescription {
            rack: member.rack.clone(),
            is_classic: member.classic.is_some(),
            epoch: member.epoch,
            topics: member.topics.clone(),
            pattern: member.pattern.as_ref().map(|one| one.original().to_owned()),
            assigned: member.held().collect(),
            target: member.target.clone(),
            ..MemberDescription::new(member_id, &member.client)
        };
        Description {
            kind: self.kind,
            state: self.state(),
            generation: self.replication.generation(),
            epoch: self.epoch,
            protocol_type: self.protocol_type().to_owned(),
            protocol: self.protocol().to_owned(),
            assignor: Some(self.assignor()),
            members: self.members.iter().map(describe).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
