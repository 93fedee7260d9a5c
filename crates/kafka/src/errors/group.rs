//! What goes wrong in groups, in Kafka's codes, and the names that requests of groups carry.

use floe_broker::api::{Error, MemberRefusal};
use floe_kafka_codec::KafkaError;
use floe_model::{GroupName, MemberId};

use crate::errors::{RequestFamily, kafka_error};

/// Kafka's code for a failure of a group.
pub(crate) fn group_error(failure: &Error) -> KafkaError {
    kafka_error(failure, RequestFamily::Group)
}

/// Kafka's code for what a group refuses.
pub(crate) fn refusal_error(refusal: MemberRefusal) -> KafkaError {
    match refusal {
        MemberRefusal::UnknownGroup => KafkaError::GROUP_ID_NOT_FOUND,
        MemberRefusal::UnknownMember => KafkaError::UNKNOWN_MEMBER_ID,
        MemberRefusal::FencedInstance => KafkaError::FENCED_INSTANCE_ID,
        MemberRefusal::UnreleasedInstance => KafkaError::UNRELEASED_INSTANCE_ID,
        MemberRefusal::IllegalGeneration => KafkaError::ILLEGAL_GENERATION,
        MemberRefusal::FencedMemberEpoch => KafkaError::FENCED_MEMBER_EPOCH,
        MemberRefusal::StaleMemberEpoch => KafkaError::STALE_MEMBER_EPOCH,
        MemberRefusal::RebalanceInProgress => KafkaError::REBALANCE_IN_PROGRESS,
        MemberRefusal::InconsistentProtocol => KafkaError::INCONSISTENT_GROUP_PROTOCOL,
        MemberRefusal::InvalidPattern => KafkaError::INVALID_REGULAR_EXPRESSION,
        MemberRefusal::GroupFull => KafkaError::GROUP_MAX_SIZE_REACHED,
        MemberRefusal::InvalidSessionTimeout => KafkaError::INVALID_SESSION_TIMEOUT,
        MemberRefusal::Invalid => KafkaError::INVALID_REQUEST,
        MemberRefusal::Loading => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        MemberRefusal::NotCoordinator => KafkaError::NOT_COORDINATOR,
    }
}

/// What a classic member's heartbeat is answered when it failed. While the coordinator takes up
/// its groups, members live on unheard, as with Kafka: clients expect no COORDINATOR_LOAD_IN_PROGRESS
/// here, and some of them stop for it.
pub(crate) fn heartbeat_error(failure: &Error) -> KafkaError {
    match group_error(failure) {
        KafkaError::COORDINATOR_LOAD_IN_PROGRESS => KafkaError::NONE,
        error => error,
    }
}

/// What a SyncGroup is answered when it failed. A coordinator that still takes up its groups knows
/// nothing of the rebalance: the member joins again, as with Kafka.
pub(crate) fn sync_error(failure: &Error) -> KafkaError {
    match group_error(failure) {
        KafkaError::COORDINATOR_LOAD_IN_PROGRESS => KafkaError::REBALANCE_IN_PROGRESS,
        error => error,
    }
}

/// The group that a request names. Clients of before Kafka 2.2 that read without a group look for the
/// coordinator of the empty name and store offsets under it.
pub(crate) fn group_name(name: &str) -> Result<GroupName, KafkaError> {
    GroupName::new(name).map_err(|_| KafkaError::INVALID_GROUP_ID)
}

/// The group whose members a request is about. The empty name has none.
pub(crate) fn joined_group(name: &str) -> Result<GroupName, KafkaError> {
    if name.is_empty() {
        return Err(KafkaError::INVALID_GROUP_ID);
    }
    group_name(name)
}

/// The member that a request names. An invalid id is answered as an unknown member.
pub(crate) fn member_id(id: &str) -> Result<MemberId, KafkaError> {
    MemberId::new(id).map_err(|_| KafkaError::UNKNOWN_MEMBER_ID)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_live_on_while_their_coordinator_loads() {
        let loading = [
            Error::Group(MemberRefusal::Loading),
            Error::CoordinatorLoading,
            Error::Busy,
        ];
        for failure in loading {
            assert_eq!(heartbeat_error(&failure), KafkaError::NONE);
            assert_eq!(sync_error(&failure), KafkaError::REBALANCE_IN_PROGRESS);
        }
        let unknown = Error::Group(MemberRefusal::UnknownMember);
        assert_eq!(heartbeat_error(&unknown), KafkaError::UNKNOWN_MEMBER_ID);
        assert_eq!(sync_error(&unknown), KafkaError::UNKNOWN_MEMBER_ID);
    }

    #[test]
    fn nobody_joins_the_group_without_a_name_and_an_empty_id_is_no_member() {
        assert!(group_name("").is_ok());
        assert_eq!(joined_group(""), Err(KafkaError::INVALID_GROUP_ID));
        assert_eq!(member_id(""), Err(KafkaError::UNKNOWN_MEMBER_ID));
        assert!(group_name("Größe 1/2").is_ok());
    }
}
