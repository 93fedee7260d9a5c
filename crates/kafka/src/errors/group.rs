//! Maps group errors to Kafka's error codes, and validates group names and member ids.

use floe_broker::api::{Error, MemberRefusal};
use floe_kafka_codec::KafkaError;
use floe_model::{GroupName, MemberId};

use crate::errors::{RequestFamily, kafka_error};

/// Returns the Kafka error code for a failed consumer group request.
pub(crate) fn group_error(failure: &Error) -> KafkaError {
    kafka_error(failure, RequestFamily::Group)
}

/// Returns Kafka's code for a refusal by a group.
pub(crate) fn refusal_error(refusal: MemberRefusal) -> KafkaError {
    match refusal {
        MemberRefusal::UnknownGroup | MemberRefusal::CannotUpgrade(_) => {
            KafkaError::GROUP_ID_NOT_FOUND
        }
        MemberRefusal::UnknownMember => KafkaError::UNKNOWN_MEMBER_ID,
        MemberRefusal::FencedInstance => KafkaError::FENCED_INSTANCE_ID,
        MemberRefusal::UnreleasedInstance => KafkaError::UNRELEASED_INSTANCE_ID,
        MemberRefusal::IllegalGeneration => KafkaError::ILLEGAL_GENERATION,
        MemberRefusal::FencedMemberEpoch => KafkaError::FENCED_MEMBER_EPOCH,
        MemberRefusal::StaleMemberEpoch => KafkaError::STALE_MEMBER_EPOCH,
        MemberRefusal::RebalanceInProgress => KafkaError::REBALANCE_IN_PROGRESS,
        MemberRefusal::InconsistentProtocol | MemberRefusal::CannotMix(_) => {
            KafkaError::INCONSISTENT_GROUP_PROTOCOL
        }
        MemberRefusal::InvalidPattern => KafkaError::INVALID_REGULAR_EXPRESSION,
        MemberRefusal::GroupFull => KafkaError::GROUP_MAX_SIZE_REACHED,
        MemberRefusal::InvalidSessionTimeout => KafkaError::INVALID_SESSION_TIMEOUT,
        MemberRefusal::Invalid | MemberRefusal::AssignmentsTooLarge => KafkaError::INVALID_REQUEST,
        MemberRefusal::Loading => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        MemberRefusal::NotCoordinator => KafkaError::NOT_COORDINATOR,
    }
}

/// Returns the code for a failed Heartbeat. While the coordinator is loading, the heartbeat
/// succeeds, as in Kafka. Some clients stop if they get COORDINATOR_LOAD_IN_PROGRESS here.
pub(crate) fn heartbeat_error(failure: &Error) -> KafkaError {
    match group_error(failure) {
        KafkaError::COORDINATOR_LOAD_IN_PROGRESS => KafkaError::NONE,
        error => error,
    }
}

/// Returns the code for a failed SyncGroup. A coordinator that is loading has lost the rebalance
/// state, so the member must rejoin, as in Kafka.
pub(crate) fn sync_error(failure: &Error) -> KafkaError {
    match group_error(failure) {
        KafkaError::COORDINATOR_LOAD_IN_PROGRESS => KafkaError::REBALANCE_IN_PROGRESS,
        error => error,
    }
}

/// Validates a group name. The empty name is allowed, because clients before Kafka 2.2 commit
/// offsets under it when they have no group.
pub(crate) fn group_name(name: &str) -> Result<GroupName, KafkaError> {
    GroupName::new(name).map_err(|_| KafkaError::INVALID_GROUP_ID)
}

/// Validates the group name in a membership request. The empty name cannot be joined.
pub(crate) fn joined_group(name: &str) -> Result<GroupName, KafkaError> {
    if name.is_empty() {
        return Err(KafkaError::INVALID_GROUP_ID);
    }
    group_name(name)
}

/// Parses the member id in a request. An invalid id gets the error `UNKNOWN_MEMBER_ID`.
pub(crate) fn member_id(id: &str) -> Result<MemberId, KafkaError> {
    MemberId::new(id).map_err(|_| KafkaError::UNKNOWN_MEMBER_ID)
}

#[cfg(test)]
mod tests {
    use floe_broker::api::RetryCause;

    use super::*;

    #[test]
    fn members_live_on_while_their_coordinator_loads() {
        let loading = [
            Error::Group(MemberRefusal::Loading),
            Error::CoordinatorLoading,
            Error::Retry(RetryCause::CoordinatorQueueFull),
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
    fn an_empty_group_id_cannot_be_joined_and_an_empty_member_id_is_no_member() {
        assert!(group_name("").is_ok());
        assert_eq!(joined_group(""), Err(KafkaError::INVALID_GROUP_ID));
        assert_eq!(member_id(""), Err(KafkaError::UNKNOWN_MEMBER_ID));
        assert!(group_name("Größe 1/2").is_ok());
    }
}
