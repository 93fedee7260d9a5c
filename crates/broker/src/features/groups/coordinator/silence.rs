//! Adds up how long successive coordinators have waited for a member, so that failovers cannot keep it alive (ADR 105).
//!
//! A new coordinator gives every member a full session. Until a member sends a request, the coordinator lists it in the
//! offsets log with the time waited so far. The next coordinator continues from that time.
//!
//! Invariants:
//! - Time without an active coordinator does not count.
//! - A member receives no response while the log may list it. A response therefore always grants a full session, on
//!   which the leases of native consumers rely.
//! - One list is written at a time, and nothing is written once every member has sent a request or is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_group::{Action, Answer, Event, MemberRefusal, Ticket, consumer};
use floe_metadata::State;
use floe_model::ordering::{CollectMap as _, OrderBy as _};
use floe_model::{GroupName, Level, MemberId, MembershipKind};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use super::{ActiveCoordinator, now_ms};
use crate::features::groups::expulsion::departures;
use crate::offsets_partition::{SilentMembers, silence_entry};

/// The interval between two lists. A failover loses at most this much of the time waited.
const INTERVAL_MS: u64 = 1_000;
/// The interval while responses wait for the next list.
const HURRIED_MS: u64 = 20;
/// The maximum length of a list. Further members are listed when these have returned or are removed.
const LISTED_MAX: usize = 256;
/// The maximum number of responses that wait for the next list.
const HELD_MAX: usize = 4 * LISTED_MAX;

type Member = (GroupName, MemberId);
type Response = Result<Answer, MemberRefusal>;

/// What an active coordinator knows about the members that it has taken over.
#[derive(Default)]
pub(super) struct Silence {
    /// The members that have sent this coordinator no request, with the time that its predecessors have waited.
    unheard: SilentMembers,
    /// The members that the log lists, or will list if a write with an unknown outcome succeeds.
    listed: BTreeSet<Member>,
    /// The requests of listed members, each with its response once the group has given one.
    held: BTreeMap<Ticket, (Member, Option<Response>)>,
    begun_ms: u64,
    written_ms: u64,
    /// The write in flight, which returns its list if it succeeds.
    pub(super) writing: FuturesUnordered<BoxFuture<'static, Option<SilentMembers>>>,
}

impl Silence {
    fn begun(members: impl Iterator<Item = Member>, stored: &SilentMembers, now_ms: u64) -> Self {
        let with_time = |member| {
            let waited_ms = stored.get(&member).copied().unwrap_or(0);
            (member, waited_ms)
        };
        Self {
            unheard: members.map(with_time).collect_map(),
            listed: stored.keys().cloned().collect(),
            begun_ms: now_ms,
            written_ms: now_ms,
            ..Self::default()
        }
    }

    fn is_over(&self) -> bool {
        self.unheard.is_empty() && self.listed.is_empty()
    }

    /// When the next list must be written.
    pub(super) fn due_ms(&self) -> Option<u64> {
        let pause_ms = match self.held.is_empty() {
            true => INTERVAL_MS,
            false => HURRIED_MS,
        };
        (!self.is_over() && self.writing.is_empty()).then_some(self.written_ms + pause_ms)
    }

    /// Notes a request. Returns false if there is no room to hold its response.
    pub(super) fn hear(
        &mut self,
        group: &GroupName,
        sender: Option<&MemberId>,
        ticket: Ticket,
    ) -> bool {
        let Some(sender) = sender.filter(|_| !self.is_over()) else {
            return true;
        };
        let member = (group.clone(), sender.clone());
        self.unheard.remove(&member);
        if self.listed.contains(&member) {
            if self.held.len() >= HELD_MAX {
                return false;
            }
            self.held.insert(ticket, (member, None));
        }
        true
    }

    /// Returns the response if it may be sent now, and otherwise keeps it.
    pub(super) fn unless_held(&mut self, ticket: Ticket, response: Response) -> Option<Response> {
        let Some((_, kept)) = self.held.get_mut(&ticket) else {
            return Some(response);
        };
        *kept = Some(response);
        None
    }

    fn next_list(&mut self, now_ms: u64) -> SilentMembers {
        let own_ms = now_ms.saturating_sub(self.begun_ms);
        let mut members: Vec<_> = self.unheard.iter().collect();
        // Live members that have not reached this coordinator yet must not displace those that were silent before.
        members.order_by_key(|(_, earlier_ms)| std::cmp::Reverse(**earlier_ms));
        let mut list = SilentMembers::new();
        for (member, earlier_ms) in members.into_iter().take(LISTED_MAX) {
            list.insert(member.clone(), earlier_ms + own_ms);
            self.listed.insert(member.clone());
        }
        self.written_ms = now_ms;
        list
    }

    /// Notes that `list` is committed, and returns the responses that have waited for it.
    fn committed(&mut self, list: SilentMembers) -> Vec<(GroupName, Action)> {
        self.listed = list.into_keys().collect();
        let mut answers = Vec::new();
        for (ticket, (member, kept)) in std::mem::take(&mut self.held) {
            if self.listed.contains(&member) {
                self.held.insert(ticket, (member, kept));
            } else if let Some(response) = kept {
                answers.push((member.0, Action::Answer(ticket, response)));
            }
        }
        answers
    }
}

impl ActiveCoordinator {
    /// Begins to wait for the members of all loaded groups.
    pub(super) fn begin_silence(&mut self, state: &State) {
        if state.level() < Level::TOPIC_DEFAULTS {
            return;
        }
        let members = self.groups.iter().flat_map(|(name, _)| {
            let ids = state
                .group(name)
                .into_iter()
                .flat_map(|one| one.members.keys());
            ids.map(move |id| (name.clone(), id.clone()))
        });
        self.silence = Silence::begun(members, &self.coordinator.silent.lock(), now_ms(&self.core));
    }

    /// Removes the members that have used up their session, and writes the next list.
    pub(super) fn write_silence(&mut self) {
        let (state, now_ms) = (self.core.metadata.state(), now_ms(&self.core));
        let own_ms = now_ms.saturating_sub(self.silence.begun_ms);
        let mut expired = Vec::new();
        self.silence.unheard.retain(|(name, id), earlier_ms| {
            let group = state.group(name);
            let Some((kind, member)) = group.and_then(|it| Some((it.kind, it.members.get(id)?)))
            else {
                return false;
            };
            // The group itself expires a member for which only this coordinator has waited.
            if *earlier_ms == 0 {
                return true;
            }

            let session_ms = match kind {
                MembershipKind::Consumer if !consumer::is_classic(member) => {
                    let limits = self.feature.consumer_timeouts(&state, name);
                    limits.session_timeout_ms
                }
                _ => member.session_timeout_ms,
            };
            if *earlier_ms + own_ms >= u64::from(session_ms) {
                for request in departures(kind, std::slice::from_ref(id)) {
                    expired.push((name.clone(), request));
                }
            }
            true
        });
        for (name, request) in expired {
            // A busy group would queue the departure, and could answer a heartbeat of the member before it.
            if self
                .groups
                .get(&name)
                .is_some_and(|it| it.replication().is_idle())
            {
                self.next_ticket += 1;
                self.dispatch(&name, Event::Request(Ticket(self.next_ticket), request));
            }
        }
        let list = self.silence.next_list(now_ms);
        let (replica, epoch) = (Arc::clone(&self.coordinator.replica), self.epoch);
        self.silence.writing.push(Box::pin(async move {
            let written = replica.propose(epoch, silence_entry(&list)).await;
            written.is_ok().then_some(list)
        }));
    }

    /// Sends the responses that have waited for a list. After a failed write they wait for the next one.
    pub(super) fn silence_written(&mut self, written: Option<SilentMembers>) {
        let Some(list) = written else { return };
        for (name, answer) in self.silence.committed(list) {
            self.execute(&name, vec![answer]);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn member(number: usize) -> Member {
        let id = MemberId::new(format!("m{number}")).unwrap();
        (GroupName::new("g").unwrap(), id)
    }

    #[test]
    fn a_returning_member_is_answered_once_the_log_no_longer_lists_it() {
        let mut silence = Silence::begun((0..1).map(member), &SilentMembers::new(), 0);
        let ((group, id), ticket) = (member(0), Ticket(1));
        let in_flight = silence.next_list(1_000);
        assert!(silence.hear(&group, Some(&id), ticket));
        assert_eq!(silence.unless_held(ticket, Ok(Answer::Done)), None);
        assert_eq!(silence.committed(in_flight), []);
        assert_eq!(silence.due_ms(), Some(1_000 + HURRIED_MS));
        let next = silence.next_list(1_020);
        let answer = Action::Answer(ticket, Ok(Answer::Done));
        assert_eq!(silence.committed(next), [(group, answer)]);
        assert_eq!(silence.due_ms(), None, "an idle coordinator writes nothing");
    }

    #[test]
    fn a_bounded_list_keeps_the_longest_silence_and_adds_to_it() {
        let stored = [(member(999), 7_000), (member(5_000), 9_000)].into();
        let list = Silence::begun((0..1_000).map(member), &stored, 50_000).next_list(52_000);
        assert_eq!(list.len(), LISTED_MAX);
        assert_eq!((list[&member(999)], list[&member(0)]), (9_000, 2_000));
        assert!(!list.contains_key(&member(5_000)));
    }
}
