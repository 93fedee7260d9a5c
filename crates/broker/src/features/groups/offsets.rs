//! Commits, reads and deletes the offsets of consumer groups.
//!
//! All kinds of groups store their offsets in the same way, as commands in the log of an offsets partition.
//!
//! Invariants:
//! - The state machine checks each commit against the group's fence, which lists who may commit. A member that
//!   lost a partition cannot overwrite the offset of the new owner.
//! - Reads of committed offsets are linearizable.

use std::collections::{BTreeMap, BTreeSet};

use floe_group::offsets::{self, CommittedOffset, Committer, OffsetCommit, OffsetsState};
use floe_group::{Answer, Claim, MemberRefusal, MemberRequest};
use floe_metadata::State;
use floe_model::{
    FencingToken, GroupName, LeaderEpoch, Offset, TopicId, TopicIdPartition, TransactionError,
};
use floe_rpc::{CommitOffsets, FetchOffsets};

use super::Groups;
use super::deleted_topics::is_hidden;
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::features::groups::handle::Coordinator;
use crate::features::groups::listing::check_known;
use crate::features::groups::lost_offsets::{check_token_holder, limit_to_log};
use crate::features::groups::members::{ask, unexpected};
use crate::features::groups::request::Readership;

/// The value that Floe's own (native) protocol uses for an unknown leader epoch.
const NO_EPOCH: LeaderEpoch = LeaderEpoch(-1);
/// How many times a commit is tried while its group is rebalancing.
pub(crate) const COMMIT_TRIES: u32 = 3;
/// This many offsets fit into one entry, whatever their metadata.
pub(crate) const COMMAND_OFFSETS_MAX: usize = 512;

/// The sender of an offset commit to a classic or KIP-848 group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claimant {
    /// A committer that is not a member; allowed only while the group is empty.
    Standalone,
    /// A member.
    Member(Claim),
}

/// The offsets of a group for a consumer that must not start from an offset that a transaction is about to replace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StableOffsets {
    /// The committed offsets.
    pub committed: BTreeMap<TopicIdPartition, CommittedOffset>,
    /// The partitions for which an unfinished transaction has staged an offset. The consumer must ask for them again.
    pub staged: BTreeSet<TopicIdPartition>,
}

impl Groups {
    /// Atomically commits offsets for a consumer group that uses Floe's own protocol. If the sender's fencing token is
    /// outdated for any one partition, the whole commit fails.
    ///
    /// # Errors
    /// The sender may not commit, this node is not the group's coordinator, or the request timed out.
    pub(crate) async fn commit_offsets(&self, request: CommitOffsets) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&request.group)?;
        let committer = if request.member_id.is_empty() {
            coordinator.standalone(request.group.clone()).await?;
            Committer::Standalone
        } else {
            check_token_holder(&coordinator.state.lock(), &request)?;
            let number = request.number;
            Committer::Owner { number }
        };
        let command = offsets::Command::Commit {
            group: request.group,
            committer,
            at_ms: self.core.clock.wall_ms(),
            offsets: native_commits(request.offsets),
        };
        let offsets::OffsetsEffect::Done = coordinator.command(epoch, &command).await?;
        Ok(())
    }

    /// Commits offsets for a classic or KIP-848 group, atomically. Of several for one partition, the last one is stored.
    ///
    /// # Errors
    /// The sender may not commit, this node is not the group's coordinator, or the request timed out.
    pub(crate) async fn store_offsets(
        &self,
        group: GroupName,
        claimant: Claimant,
        mut offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        self.correct_positions(&coordinator, epoch, &group, &claimant, &mut offsets)
            .await?;

        // The replaced offsets have served as evidence for the correction, but the log does not need them.
        let mut seen = BTreeSet::new();
        offsets.reverse();
        offsets.retain(|(partition, _)| seen.insert(*partition));
        offsets.reverse();

        self.store_corrected(&coordinator, epoch, group, claimant, offsets)
            .await
    }

    /// Commits offsets of which none belongs to a deleted topic.
    pub(super) async fn store_corrected(
        &self,
        coordinator: &Coordinator,
        epoch: LeaderEpoch,
        group: GroupName,
        claimant: Claimant,
        offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    ) -> Result<(), Error> {
        let offsets = kafka_commits(&self.core, &group, offsets);
        let mut command = offsets::Command::Commit {
            committer: committer(coordinator, &group, &claimant, &offsets).await?,
            group,
            at_ms: self.core.clock.wall_ms(),
            offsets,
        };
        let mut tries_left = COMMIT_TRIES;
        loop {
            let Err(failure) = coordinator.command(epoch, &command).await else {
                return Ok(());
            };
            let offsets::Command::Commit {
                group,
                committer: right @ (Committer::Consumer { .. } | Committer::Classic { .. }),
                offsets,
                ..
            } = &mut command
            else {
                return Err(failure);
            };
            let is_classic = matches!(right, Committer::Classic { .. });
            if is_classic && !has_changed_kind(&failure) {
                return Err(failure);
            }
            tries_left -= 1;
            if !is_stale(&failure) || tries_left == 0 {
                return Err(consumer_refusal(failure));
            }
            // The group rebalanced after the coordinator had checked the commit. Ask again, because only the
            // coordinator knows whether the member still owns these partitions.
            *right = committer(coordinator, group, &claimant, offsets).await?;
        }
    }

    /// Stores offsets that a mirror has read from its source. Returns whether the group now has all of them.
    ///
    /// # Errors
    /// The group has members, this node is not its coordinator, or the request timed out.
    pub(crate) async fn copy_offsets(
        &self,
        group: GroupName,
        read_at_ms: i64,
        offsets: Vec<(OffsetCommit, i64)>,
    ) -> Result<bool, Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        coordinator.standalone(group.clone()).await?;
        let wanted: Vec<_> = offsets
            .iter()
            .map(|(it, _)| (it.partition, it.committed.offset))
            .collect();
        let command = offsets::Command::CopyOffsets {
            group: group.clone(),
            read_at_ms,
            offsets,
        };
        coordinator.command(epoch, &command).await?;
        let state = coordinator.state.lock();
        Ok(wanted.iter().all(|(key, offset)| {
            state
                .committed(&group, key)
                .is_some_and(|it| it.offset == *offset)
        }))
    }

    /// The groups of an offsets partition that have only copied offsets, each with the number of those in `topics`.
    ///
    /// # Errors
    /// This node does not lead the offsets partition.
    pub(crate) fn count_copies(
        &self,
        index: u32,
        topics: &BTreeSet<TopicId>,
    ) -> Result<BTreeMap<GroupName, u64>, Error> {
        let (coordinator, _) = self.coordinator_at(index)?;
        let state = coordinator.state.lock();

        let mut counts = BTreeMap::new();
        for group in state.groups().filter(|it| state.has_only_copies(it)) {
            let count = state
                .committed_by(group)
                .filter(|(key, _)| topics.contains(&key.topic_id))
                .count();
            counts.insert(group.clone(), count as u64);
        }
        Ok(counts)
    }

    /// The groups of an offsets partition, with each partition of `topics` in which they have passed an offset.
    ///
    /// # Errors
    /// This node does not lead the offsets partition.
    pub(crate) fn readers_of(
        &self,
        index: u32,
        topics: &BTreeSet<TopicId>,
    ) -> Result<BTreeSet<(GroupName, TopicIdPartition)>, Error> {
        let (coordinator, _) = self.coordinator_at(index)?;
        let state = coordinator.state.lock();

        let mut readers = BTreeSet::new();
        for group in state.groups() {
            for (key, committed) in state.committed_by(group) {
                if topics.contains(&key.topic_id) && committed.offset.0 > 0 {
                    readers.insert((group.clone(), *key));
                }
            }
        }
        Ok(readers)
    }

    /// Deletes the copied offsets of a group in `topics`, except for those that are `kept`.
    ///
    /// # Errors
    /// This node is not the group's coordinator, or the request timed out.
    pub(crate) async fn forget_copies(
        &self,
        group: GroupName,
        topics: &BTreeSet<TopicId>,
        kept: &BTreeSet<TopicIdPartition>,
    ) -> Result<(), Error> {
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        let partitions = coordinator
            .state
            .lock()
            .committed_by(&group)
            .map(|(key, _)| *key)
            .filter(|key| topics.contains(&key.topic_id) && !kept.contains(key))
            .collect();

        let command = offsets::Command::ForgetCopies { group, partitions };
        coordinator.command(epoch, &command).await.map(drop)
    }

    /// Stores the offsets of a topic that is being restored. The group is created if it does not exist.
    ///
    /// # Errors
    /// A budget is full, this node is not the group's coordinator, or the request timed out.
    pub(crate) async fn restore_offsets(
        &self,
        group: GroupName,
        offsets: Vec<OffsetCommit>,
    ) -> Result<(), Error> {
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        match coordinator.standalone(group.clone()).await {
            // The restore expels the members that read the topic before it creates that.
            Ok(()) | Err(Error::GroupNotEmpty) => {}
            Err(error) => return Err(error),
        }

        let command = offsets::Command::RestoreOffsets { group, offsets };
        match coordinator.command(epoch, &command).await {
            // The group is in its first rebalance, or was just deleted as unused.
            Err(Error::Offsets(refusal)) if *refusal == offsets::OffsetsRefusal::NotFenced => {
                Err(Error::Retry(RetryCause::GroupUnsettled))
            }
            outcome => outcome.map(drop),
        }
    }

    /// Reads committed offsets for a client of Floe's own protocol. The read is linearizable.
    ///
    /// # Errors
    /// This node is not the group's coordinator, or an unfinished transaction has staged an offset for a partition that
    /// the request names. A request for all partitions ignores staged offsets.
    pub(crate) async fn fetch_offsets(
        &self,
        request: FetchOffsets,
    ) -> Result<Vec<floe_rpc::CommittedOffset>, Error> {
        self.core.check_serving()?;
        let (coordinator, _) = self.coordinator_for(&request.group)?;
        coordinator.replica.read_index().await?;
        let wanted: Option<BTreeSet<TopicIdPartition>> =
            request.partitions.map(|keys| keys.into_iter().collect());
        let metadata = self.core.metadata.state();
        let state = coordinator.state.lock();
        let is_staged = |ids: &BTreeSet<_>| !ids.is_disjoint(&state.staged_by(&request.group));
        if wanted.as_ref().is_some_and(is_staged) {
            return Err(TransactionError::UnstableOffsets.into());
        }
        Ok(committed_in(
            &metadata,
            &state,
            &request.group,
            wanted.as_ref(),
        ))
    }

    /// Reads the committed and staged offsets of a group, for the `wanted` partitions or for all. The read is linearizable.
    ///
    /// # Errors
    /// This node is not the group's coordinator.
    pub(crate) async fn stable_offsets(
        &self,
        group: &GroupName,
        wanted: Option<&BTreeSet<TopicIdPartition>>,
    ) -> Result<StableOffsets, Error> {
        self.core.check_serving()?;
        let (coordinator, _) = self.coordinator_for(group)?;
        coordinator.replica.read_index().await?;
        let metadata = self.core.metadata.state();
        let state = coordinator.state.lock();
        let stored = select(&metadata, &state, group, wanted);
        Ok(StableOffsets {
            committed: stored.map(|(id, stored)| (*id, stored.clone())).collect(),
            staged: state.staged_by(group),
        })
    }

    /// Checks that a member may read its group's offsets. Only KIP-848 groups restrict this: the member epoch
    /// must be current.
    ///
    /// # Errors
    /// The member is unknown or its epoch is outdated, or this node is not the group's coordinator.
    pub(crate) async fn check_offsets_reader(
        &self,
        group: GroupName,
        claim: Claim,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, _) = self.coordinator_for(&group)?;
        ask(&coordinator, group, MemberRequest::ReadOffsets(claim)).await?;
        Ok(())
    }

    /// Which of `topics` the members of a group subscribe to.
    ///
    /// # Errors
    /// The group does not exist, its members are not consumers, or this node is not its coordinator.
    pub(crate) async fn readership(
        &self,
        group: GroupName,
        topics: Vec<String>,
    ) -> Result<Readership, Error> {
        let (coordinator, _) = self.coordinator_for(&group)?;
        check_known(&self.core, &coordinator, &group)?;
        coordinator.readership(group, topics).await
    }

    /// Deletes committed offsets. The caller must have checked in `readership` that no member subscribes to
    /// these partitions.
    ///
    /// # Errors
    /// The subscriptions have changed since `readership` was read, or this node is not the group's
    /// coordinator.
    pub(crate) async fn delete_offsets(
        &self,
        group: GroupName,
        readership: &Readership,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        let command = match readership.generation {
            Some(generation) => offsets::Command::DeleteUnread {
                group,
                generation,
                partitions,
            },
            None => {
                coordinator.standalone(group.clone()).await?;
                offsets::Command::DeleteOffsets { group, partitions }
            }
        };
        match coordinator.command(epoch, &command).await {
            Ok(offsets::OffsetsEffect::Done) => Ok(()),
            // The group is rebalancing, so the client must retry.
            Err(failure) if is_stale(&failure) => Err(Error::Retry(RetryCause::GroupChanging)),
            Err(failure) => Err(failure),
        }
    }
}

/// Converts the offsets in a commit of Floe's own (native) protocol.
pub(crate) fn native_commits(
    offsets: Vec<(floe_rpc::CommittedOffset, Option<FencingToken>)>,
) -> Vec<OffsetCommit> {
    let commit = |(one, token): (floe_rpc::CommittedOffset, _)| OffsetCommit {
        partition: one.key,
        committed: CommittedOffset {
            offset: one.offset,
            leader_epoch: Some(one.leader_epoch).filter(|epoch| epoch.0 >= 0),
            metadata: String::new(),
        },
        token,
    };
    offsets.into_iter().map(commit).collect()
}

/// Converts the offsets in a Kafka client's commit, and lowers those that refer to lost records.
pub(crate) fn kafka_commits(
    core: &Core,
    group: &GroupName,
    offsets: Vec<(TopicIdPartition, CommittedOffset)>,
) -> Vec<OffsetCommit> {
    let commit = |(partition, mut committed)| {
        limit_to_log(core, group, &partition, &mut committed);
        OffsetCommit {
            partition,
            committed,
            token: None,
        }
    };
    offsets.into_iter().map(commit).collect()
}

/// Asks the group coordinator whether the sender may commit these offsets. Returns the sender's identity, which the
/// state machine of the offsets log checks again when it applies the commit.
pub(crate) async fn committer(
    coordinator: &Coordinator,
    group: &GroupName,
    claimant: &Claimant,
    offsets: &[OffsetCommit],
) -> Result<Committer, Error> {
    let group = group.clone();
    match claimant {
        Claimant::Standalone => match coordinator.standalone(group).await {
            Ok(()) => Ok(Committer::Standalone),
            Err(Error::GroupNotEmpty) => Err(MemberRefusal::UnknownMember.into()),
            Err(failure) => Err(failure),
        },
        Claimant::Member(claim) => {
            let partitions = offsets.iter().map(|one| one.partition).collect();
            match ask(
                coordinator,
                group,
                MemberRequest::Commit(claim.clone(), partitions),
            )
            .await?
            {
                Answer::Commit(committer) => Ok(committer),
                answer => Err(unexpected(&answer)),
            }
        }
    }
}

/// Whether `error` means that the consumer group rebalanced between the coordinator's check of a command and the moment
/// when the command was applied.
pub(crate) fn is_stale(error: &Error) -> bool {
    use offsets::OffsetsRefusal::{StaleGeneration, StaleMemberEpoch};
    let is_outdated = matches!(error, Error::Offsets(refusal)
        if matches!(**refusal, StaleGeneration { .. } | StaleMemberEpoch { .. }));
    is_outdated || has_changed_kind(error)
}

/// Whether the group changed its protocol in that time, which its members survive.
fn has_changed_kind(error: &Error) -> bool {
    matches!(error, Error::Offsets(refusal) if matches!(**refusal, offsets::OffsetsRefusal::WrongKind { .. }))
}

/// Translates an error from the state machine of committed offsets into the error that a KIP-848 consumer expects.
fn consumer_refusal(error: Error) -> Error {
    match &error {
        _ if has_changed_kind(&error) => Error::Retry(RetryCause::GroupChanging),
        _ if is_stale(&error) => MemberRefusal::StaleMemberEpoch.into(),
        Error::Offsets(refusal)
            if matches!(**refusal, offsets::OffsetsRefusal::UnknownMember { .. }) =>
        {
            MemberRefusal::UnknownMember.into()
        }
        _ => error,
    }
}

/// The committed offsets of a consumer group, in the format of Floe's own (native) protocol.
pub(crate) fn committed(
    coordinator: &Coordinator,
    group: &GroupName,
) -> Vec<floe_rpc::CommittedOffset> {
    let metadata = coordinator.core.metadata.state();
    committed_in(&metadata, &coordinator.state.lock(), group, None)
}

/// The committed offsets of the `wanted` partitions, or all but those that are kept for a restore.
fn select<'a>(
    metadata: &'a State,
    state: &'a OffsetsState,
    group: &'a GroupName,
    wanted: Option<&'a BTreeSet<TopicIdPartition>>,
) -> Box<dyn Iterator<Item = (&'a TopicIdPartition, &'a CommittedOffset)> + 'a> {
    let look_up = move |id| Some((id, state.committed(group, id)?));
    match wanted {
        Some(ids) => Box::new(ids.iter().filter_map(look_up)),
        None => {
            let all = state.committed_by(group);
            Box::new(all.filter(move |(id, _)| !is_hidden(metadata, &id.topic_id)))
        }
    }
}

fn committed_in(
    metadata: &State,
    state: &OffsetsState,
    group: &GroupName,
    wanted: Option<&BTreeSet<TopicIdPartition>>,
) -> Vec<floe_rpc::CommittedOffset> {
    // Kafka clients store negative offsets to start over. Those are not positions in a log, so leave them out.
    let places = select(metadata, state, group, wanted);
    let places = places.filter(|(_, stored)| stored.offset >= Offset::ZERO);
    let listed = places.map(|(id, stored)| floe_rpc::CommittedOffset {
        key: *id,
        offset: stored.offset,
        leader_epoch: stored.leader_epoch.unwrap_or(NO_EPOCH),
    });
    listed.collect()
}
