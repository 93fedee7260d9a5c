//! Handles JoinGroup, which admits members to the next generation of a classic group.
//!
//! Invariant: a static member that joins with a known instance id and no member id replaces the
//! previous holder of that instance id, which is fenced from then on.

use floe_model::MemberId;

use super::group::{ClassicGroup, Limits, Phase, refuse};
use super::member::Member;
use super::milestones::fence_former;
use super::{Join, JoinReply, Protocol, vote};
use crate::client::{self, Footprint};
use crate::{Action, Answer, CONSUMER, MemberRefusal, Proposal, Ticket};

/// The maximum number of protocols that one member may list. Clients list one for each of their few assignors, and the
/// limit bounds the work of choosing a common one.
const PROTOCOLS_MAX: usize = 64;

impl Limits {
    /// Validates a JoinGroup request independently of its group.
    pub(crate) fn check(&self, join: &Join) -> Result<(), MemberRefusal> {
        let allowed = self.session_timeout_ms_min..=self.session_timeout_ms_max;
        if !allowed.contains(&join.client.session_timeout_ms) {
            return Err(MemberRefusal::InvalidSessionTimeout);
        }

        let is_sane = !join.protocol_type.is_empty()
            && (1..=PROTOCOLS_MAX).contains(&join.protocols.len())
            && join.protocols.iter().all(|one| !one.name.is_empty());
        if !is_sane {
            return Err(MemberRefusal::InconsistentProtocol);
        }
        Ok(())
    }
}

impl ClassicGroup {
    /// Handles a JoinGroup request. Returns `None` if the response must wait for the next
    /// generation.
    pub(super) fn join(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        join: Join,
        actions: &mut Vec<Action>,
    ) -> Result<Option<Answer>, MemberRefusal> {
        self.limits.check(&join)?;
        let member = Member::new(join.client, join.protocols, now_ms);
        let instance_id = member.client.instance_id.as_deref();
        let is_anonymous = join.member_id.is_none();
        let known = match &join.member_id {
            None => instance_id.and_then(|one| client::instance(&self.members, one).cloned()),
            Some(id) if instance_id.is_none() && self.promised.contains_key(id) => None,
            Some(id) => {
                client::check_instance(&self.members, Some(id), instance_id)?;
                let (id, _) = self
                    .members
                    .get_key_value(id)
                    .ok_or(MemberRefusal::UnknownMember)?;
                Some(id.clone())
            }
        };
        let must_return = join.is_id_required && is_anonymous && instance_id.is_none();
        let member_id = join.member_id.unwrap_or(join.new_member_id);
        let is_new = known.is_none() && !self.promised.contains_key(&member_id);

        let mut footprint = Footprint::without(&self.members, known.as_ref());
        footprint.add(&member_id, &member);
        footprint.names_bytes += footprint.count * join.protocol_type.len();
        footprint.count = self.members.len() + self.promised.len() + usize::from(is_new);
        footprint.check(self.level)?;

        self.check_protocols(known.as_ref(), &join.protocol_type, &member.protocols)?;
        match known {
            Some(former) if is_anonymous => {
                self.returning = Some((ticket, join.may_skip_assignment));
                self.replace(now_ms, &former, member_id, member, actions);
            }
            Some(_) => return Ok(self.rejoin(now_ms, ticket, &member_id, member, actions)),
            None if must_return => {
                let session_ms = u64::from(member.client.session_timeout_ms);
                let until_ms = now_ms.saturating_add(session_ms);
                self.promised.insert(member_id.clone(), until_ms);
                return Ok(Some(Answer::MemberIdRequired(member_id)));
            }
            None => {
                self.promised.remove(&member_id);
                self.protocol_type = join.protocol_type;
                let joining = Some(ticket);
                self.members.insert(member_id, Member { joining, ..member });
                if let Some(gathering) = &mut self.gathering {
                    gathering.is_grown = true;
                }
                self.prepare_with(now_ms, actions);
            }
        }
        Ok(None)
    }

    /// Handles a JoinGroup request from an existing member.
    fn rejoin(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        member_id: &MemberId,
        now: Member,
        actions: &mut Vec<Action>,
    ) -> Option<Answer> {
        let is_leader = self.leader.as_ref() == Some(member_id);
        let member = self.members.get_mut(member_id)?;

        let is_same = member.protocols == now.protocols;
        let stays = match self.phase {
            Phase::Preparing | Phase::Empty => false,
            // In this phase, a JoinGroup request that changes nothing is a retry after a lost response.
            Phase::Completing => is_same,
            // A JoinGroup request from the group leader always starts a rebalance, because rejoining is how the
            // leader requests a new assignment.
            Phase::Stable => is_same && !is_leader,
        };
        if stays {
            member.last_seen_ms = now_ms;
            return Some(Answer::Join(self.join_reply(member_id)));
        }

        member.update(now);
        if let Some(former) = member.joining.replace(ticket) {
            refuse(actions, former, MemberRefusal::RebalanceInProgress);
        }
        self.prepare_with(now_ms, actions);
        None
    }

    /// Handles the `JoinGroup` request of a restarted static member, which has no member id. The request waits
    /// for its response in the `returning` field.
    fn replace(
        &mut self,
        now_ms: u64,
        former: &MemberId,
        heir: MemberId,
        now: Member,
        actions: &mut Vec<Action>,
    ) {
        let is_leader = self.leader.as_ref() == Some(former);
        if self.phase == Phase::Stable && self.is_unchanged_by(former, &now.protocols) {
            let proposal = Proposal::Replacement {
                generation: self.replication.generation(),
                former: former.clone(),
                heir,
                record: now.record(&self.protocol_type, is_leader),
            };
            return self.replication.propose(proposal, actions);
        }

        if let Some(mut member) = self.members.remove(former) {
            fence_former(&mut member, actions);
            member.update(now);
            member.joining = self.returning.take().map(|(ticket, _)| ticket);
            if is_leader {
                self.leader = Some(heir.clone());
            }
            self.members.insert(heir, member);
            self.prepare_with(now_ms, actions);
        }
    }

    /// Starts a rebalance after a join, unless one is already being prepared.
    fn prepare_with(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        if self.phase != Phase::Preparing {
            self.prepare(now_ms, actions);
        }
    }

    /// Whether the current assignment stays valid if the member `former` is replaced by a member that lists
    /// `protocols`.
    fn is_unchanged_by(&self, former: &MemberId, protocols: &[Protocol]) -> bool {
        let others = self.members.iter().filter(|(id, _)| *id != former);
        let mut all: Vec<_> = others.map(|(_, one)| one.protocols.as_slice()).collect();
        all.push(protocols);
        let is_consumer = self.protocol_type == CONSUMER;
        let wants_same = |one: &Member| one.wants_same(protocols, &self.protocol, is_consumer);
        vote::choose(&all) == Some(self.protocol.as_str())
            && self.members.get(former).is_some_and(wants_same)
    }

    fn check_protocols(
        &self,
        known: Option<&MemberId>,
        protocol_type: &str,
        protocols: &[Protocol],
    ) -> Result<(), MemberRefusal> {
        let others = self.members.iter().filter(|(id, _)| Some(*id) != known);
        let mut others = others.map(|(_, one)| one.protocols.as_slice()).peekable();
        let agrees = others.peek().is_none() || {
            let common = vote::supported_by_all(others);
            let is_common = |one: &Protocol| common.contains(one.name.as_str());
            self.protocol_type == protocol_type && protocols.iter().any(is_common)
        };
        match agrees {
            true => Ok(()),
            false => Err(MemberRefusal::InconsistentProtocol),
        }
    }

    /// Builds the JoinGroup response for a member of the current generation.
    pub(super) fn join_reply(&self, member_id: &MemberId) -> JoinReply {
        let is_leader = self.leader.as_ref() == Some(member_id);
        let members = self.members.iter().filter(|_| is_leader);
        JoinReply {
            generation: self.replication.generation(),
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: Some(self.leader.as_ref().unwrap_or(member_id).clone()),
            member_id: member_id.clone(),
            members: members
                .map(|(id, member)| member.as_seen_by_leader(id, &self.protocol))
                .collect(),
            skips_assignment: false,
        }
    }
}
