//! Adds the offsets of a consumer group to a transaction (`TxnOffsetCommit`).
//!
//! The group's coordinator verifies the producer with the transaction coordinator, and then stages the offsets in its
//! log. The transaction's marker commits or discards them.
//!
//! Invariants:
//! - The state machine checks the member and the transaction's number again when it applies the command.
//! - A member is refused only with errors after which Kafka's producers abort the transaction and continue.

use floe_group::MemberRefusal;
use floe_group::offsets::{
    Command, CommittedOffset, Committer, OffsetCommit, OffsetsEffect, OffsetsRefusal, Stage,
};
use floe_model::{
    GroupName, MembershipKind, Participant, TopicIdPartition, TransactionError, TransactionNumber,
};
use floe_rpc::{CommitOffsets, Verification};

use super::Transactions;
use super::requests::TransactionalProducer;
use crate::error::{Error, RetryCause};
use crate::features::groups::handle::Coordinator;
use crate::features::groups::lost_offsets::check_token_holder;
use crate::features::groups::offsets::{
    COMMIT_TRIES, Claimant, committer, is_stale, kafka_commits, native_commits,
};
use crate::features::groups::recreated_topics::rewind_old_positions;

impl Transactions {
    /// Stages offsets of a classic or KIP-848 group in the producer's transaction. With `adds_group`, the group joins
    /// the transaction if it has not yet (KIP-890). Without a `member`, the group's membership is not checked.
    ///
    /// # Errors
    /// The producer or the member is fenced, the group is not part of the transaction, or this node is not the group's
    /// coordinator.
    pub(crate) async fn stage_offsets(
        &self,
        producer: TransactionalProducer,
        adds_group: bool,
        group: GroupName,
        member: Option<Claimant>,
        mut offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.groups.coordinator_for(&group)?;

        let producer_id = producer.identity.producer_id;
        rewind_old_positions(&self.core, &coordinator, &group, false, &mut offsets).await?;
        let number = self
            .verify_group(producer, &coordinator, adds_group)
            .await?;
        let offsets = kafka_commits(&self.core, &group, offsets);

        let mut tries_left = COMMIT_TRIES;
        loop {
            let committer = match &member {
                Some(sender) => Some(member_of(&coordinator, &group, sender, &offsets).await?),
                None => {
                    ensure_fenced(&coordinator, &group).await?;
                    None
                }
            };
            let command = Command::Stage(Stage {
                producer_id,
                number,
                group: group.clone(),
                committer,
                offsets: offsets.clone(),
            });

            tries_left -= 1;
            match coordinator.command(epoch, &command).await {
                Ok(OffsetsEffect::Done) => return Ok(()),
                // The group rebalanced after the check, but the member may still own the partitions.
                Err(failure) if is_stale(&failure) && tries_left > 0 => {}
                Err(failure) => return Err(kafka_refusal(failure)),
            }
        }
    }

    /// Stages the offsets of a member that uses Floe's own protocol in the producer's transaction, and adds the group
    /// to the transaction. The member must own every partition.
    ///
    /// # Errors
    /// The producer is fenced, a fencing token is outdated, or this node is not the group's coordinator.
    pub(crate) async fn stage_member_offsets(
        &self,
        producer: TransactionalProducer,
        commit: CommitOffsets,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.groups.coordinator_for(&commit.group)?;

        let producer_id = producer.identity.producer_id;
        let number = self.verify_group(producer, &coordinator, true).await?;

        let committer = if commit.member_id.is_empty() {
            coordinator.standalone(commit.group.clone()).await?;
            Committer::Standalone
        } else {
            check_token_holder(&coordinator.state.lock(), &commit)?;
            Committer::Owner {
                number: commit.number,
            }
        };

        let command = Command::Stage(Stage {
            producer_id,
            number,
            group: commit.group,
            committer: Some(committer),
            offsets: native_commits(commit.offsets),
        });
        let staged = coordinator.command(epoch, &command).await;
        let OffsetsEffect::Done = staged.map_err(retry_if_ended)?;
        Ok(())
    }

    /// Verifies that the group's offsets partition is part of the producer's transaction, and returns that one's number.
    async fn verify_group(
        &self,
        producer: TransactionalProducer,
        coordinator: &Coordinator,
        adds_participant: bool,
    ) -> Result<TransactionNumber, TransactionError> {
        let verification = Verification {
            transactional_id: producer.transactional_id,
            producer: producer.identity,
            participant: Participant::Offsets(coordinator.replica.index),
            adds_participant,
        };
        self.verify_transaction(verification).await
    }
}

/// Has the group coordinator check a member, and returns the identity that the state machine checks again.
async fn member_of(
    coordinator: &Coordinator,
    group: &GroupName,
    claimant: &Claimant,
    offsets: &[OffsetCommit],
) -> Result<Committer, Error> {
    let checked = committer(coordinator, group, claimant, offsets).await;
    match (checked, claimant) {
        // The member has the current generation, and only the assignment is outstanding. Kafka accepts a transactional
        // commit in this state.
        (Err(Error::Group(MemberRefusal::RebalanceInProgress)), Claimant::Member(claim)) => {
            Ok(Committer::Classic {
                member_id: claim.member_id.clone(),
                generation: claim.generation,
            })
        }
        (checked, _) => checked.map_err(kafka_refusal),
    }
}

/// Creates a group that does not exist yet, because only a group with a fence can store offsets.
async fn ensure_fenced(coordinator: &Coordinator, group: &GroupName) -> Result<(), Error> {
    let is_fenced = coordinator.state.lock().fenced(group).is_some();
    if is_fenced {
        return Ok(());
    }

    match coordinator.standalone(group.clone()).await {
        Ok(()) | Err(Error::GroupNotEmpty) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// The transaction ended after it was verified, or a deposed coordinator verified it. The verification of the client's
/// retry finds out which.
fn retry_if_ended(error: Error) -> Error {
    match &error {
        Error::Offsets(refusal) if **refusal == OffsetsRefusal::TransactionEnded => {
            TransactionError::CoordinatorUnavailable.into()
        }
        _ => error,
    }
}

/// Translates an error into one that Kafka's producers expect from `TxnOffsetCommit`.
fn kafka_refusal(error: Error) -> Error {
    use MemberRefusal::{FencedMemberEpoch, StaleMemberEpoch, UnknownGroup};
    match &error {
        Error::Group(StaleMemberEpoch | FencedMemberEpoch | UnknownGroup) => {
            MemberRefusal::IllegalGeneration.into()
        }
        Error::Offsets(refusal) => match **refusal {
            OffsetsRefusal::StaleGeneration { .. } | OffsetsRefusal::StaleMemberEpoch { .. } => {
                MemberRefusal::IllegalGeneration.into()
            }
            OffsetsRefusal::WrongKind {
                kind: MembershipKind::Classic | MembershipKind::Consumer,
            } => Error::Retry(RetryCause::GroupChanging),
            OffsetsRefusal::UnknownMember { .. }
            | OffsetsRefusal::WrongKind { .. }
            | OffsetsRefusal::HasMembers => MemberRefusal::UnknownMember.into(),
            OffsetsRefusal::NotFenced => Error::Retry(RetryCause::GroupChanging),
            _ => retry_if_ended(error),
        },
        _ => error,
    }
}
