//! A model of the cluster metadata and the offsets log, shared by the group simulations.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::offsets::{self, OffsetsState};

/// What outlives coordinators.
#[derive(Default)]
pub(crate) struct Backend {
    /// In metadata.
    pub(crate) record: Record,
    /// The kind of the record, once there is one.
    pub(crate) kind: Option<MembershipKind>,
    pub(crate) log: OffsetsState,
    /// The action in flight. A group never has more than one.
    pub(crate) sent: Option<Action>,
    last_token: u64,
}

impl Backend {
    pub(crate) fn send(&mut self, action: Action) {
        let former = self.sent.replace(action);
        assert_eq!(former, None, "two steps on their way");
    }

    /// Resolves the pending action. `happens` tells whether it is applied, and `is_heard` whether
    /// the group gets the result.
    pub(crate) fn arrive(&mut self, happens: bool, is_heard: bool) -> Option<Event> {
        Some(match self.sent.take()? {
            Action::Propose(proposal) => {
                let committed = happens.then(|| self.commit(proposal)).flatten();
                match committed.filter(|_| is_heard) {
                    Some((generation, tokens)) => Event::ProposalCommitted(generation, tokens),
                    None => Event::ProposalFailed(Failure::Unknown),
                }
            }
            Action::Fence(fence) => {
                let generation = fence.generation;
                if happens {
                    let command = fence
                        .clone()
                        .into_command(&self.log, floe_model::Level::NEWEST);
                    offsets::apply(&mut self.log, 0, command).unwrap();
                    assert_eq!(self.log.fenced(&fence.group), Some(&fence));
                }
                match happens && is_heard {
                    true => Event::FenceApplied(generation),
                    false => Event::FenceFailed(Failure::Unknown),
                }
            }
            Action::ReadRecord if happens && is_heard => Event::RecordRead(self.record.clone()),
            Action::ReadRecord => Event::ProposalFailed(Failure::Unknown),
            other => panic!("not for metadata or the offsets log: {other:?}"),
        })
    }

    /// Metadata's part; `None` is a refusal.
    fn commit(
        &mut self,
        proposal: Proposal,
    ) -> Option<(Generation, BTreeMap<TopicIdPartition, FencingToken>)> {
        let record = &mut self.record;
        match proposal {
            Proposal::Rebalance {
                expected,
                protocol,
                members,
                owners,
                kind,
            } if expected == record.generation => {
                self.kind = Some(kind);
                let owner = |(id, member_id): (TopicIdPartition, MemberId)| {
                    let kept = record.owners.get(&id).cloned();
                    let kept = kept.filter(|former| former.member_id == member_id);
                    let owner = kept.unwrap_or_else(|| {
                        self.last_token += 1;
                        let token = FencingToken(self.last_token);
                        PartitionOwner { member_id, token }
                    });
                    (id, owner)
                };
                let owners = owners.into_iter().map(owner).collect();
                *record = Record {
                    generation: next(expected),
                    protocol,
                    members,
                    owners,
                    ..Record::default()
                };
            }
            Proposal::Assignments {
                generation,
                assignments,
            } if generation == record.generation => record.assignments = assignments,
            Proposal::Replacement {
                generation,
                former,
                heir,
                record: member,
            } if generation == record.generation => {
                record.members.remove(&former)?;
                record.members.insert(heir.clone(), member);
                if let Some(assignment) = record.assignments.remove(&former) {
                    record.assignments.insert(heir, assignment);
                }
            }
            _ => return None,
        }
        Some((record.generation, record.tokens()))
    }
}
