//! Maps the broker's [`Error`] to the codes and details of the native protocol.
//!
//! Released clients match every code and every detail, so neither list can grow. A condition without a code
//! of its own uses the closest code and explains itself in [`FailureDetail::Reason`]. Requests between
//! nodes use the same mapping.

use floe_group::offsets;
use floe_metadata::{ConfigError, MetadataRefusal, SettingKind, setting};
use floe_model::ErrorCode;
use floe_rpc::{Excerpt, Failure, FailureDetail, RecordPlaces};

use crate::error::{BatchFault, Error, RecordFault};

impl Error {
    /// The error code that clients of Floe's own (native) protocol receive. The metrics use this code as a label for
    /// errors of all protocols.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader(_) => ErrorCode::NotLeader,
            Self::NotController(_) => ErrorCode::NotController,
            Self::NotCoordinator(_) => ErrorCode::NotCoordinator,
            Self::CoordinatorLoading => ErrorCode::CoordinatorLoading,
            Self::FencedEpoch => ErrorCode::FencedEpoch,
            Self::UnknownEpoch => ErrorCode::UnknownEpoch,
            Self::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
            Self::InvalidTopicName(_) => ErrorCode::InvalidName,
            Self::OffsetOutOfRange { .. } | Self::OffsetRemoved => ErrorCode::OffsetOutOfRange,
            Self::OffsetNotAvailable | Self::KeyIndexBehind { .. } | Self::BehindTransaction(_) => {
                ErrorCode::OffsetNotAvailable
            }
            Self::InvalidBatch { fault, .. } => batch_code(fault),
            Self::EntryTooLarge => ErrorCode::BatchTooLarge,
            Self::OutOfOrderSequence => ErrorCode::OutOfOrderSequence,
            Self::ProducerFenced => ErrorCode::ProducerFenced,
            Self::UnknownGroup => ErrorCode::UnknownGroup,
            Self::GroupNotEmpty => ErrorCode::GroupNotEmpty,
            Self::FencedToken { .. } => ErrorCode::FencedToken,
            Self::Group(refusal) => refusal.code(),
            Self::Offsets(refusal) => refusal.code(),
            Self::Transaction(refusal) => refusal.code(),
            Self::Share(refusal) => refusal.code(),
            Self::Metadata(refusal) => refusal.code(),
            Self::InvalidRequest(_)
            | Self::CompactedTopic
            | Self::Mirrored
            | Self::Denied(_)
            | Self::OverBudget(_) => ErrorCode::InvalidRequest,
            Self::ProduceBudgetExhausted { .. } => ErrorCode::Busy,
            Self::Retry(cause) => cause.code(),
            Self::DiskFull => ErrorCode::DiskFull,
            Self::StorageFailed => ErrorCode::StorageFailed,
            Self::Timeout | Self::WaitTimeout { .. } => ErrorCode::Timeout,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
            Self::FromPeer(failure) => failure.code,
            Self::Internal => ErrorCode::Internal,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (code, leader) = (error.code(), error.leader().cloned());
        let detail = match error {
            Error::FromPeer(failure) => return failure,
            // Released clients recognize an authorization error by the message prefix that `denied` adds.
            Error::Denied(text) => return Self::denied(text),
            Error::InvalidTopicName(text) => Some(reason(text)),
            Error::InvalidRequest(text) => text.map(reason),
            Error::Mirrored => Some(reason(
                "the topic follows a mirror and is read-only; use its source, or promote it"
                    .to_owned(),
            )),
            Error::CompactedTopic => Some(reason(
                "records cannot be deleted from a topic with cleanup.policy=compact",
            )),
            Error::OverBudget(refusal) => Some(reason(refusal.to_string())),
            Error::Retry(cause) => Some(reason(cause.message())),
            Error::KeyIndexBehind {
                indexed,
                high_watermark,
            } => Some(reason(format!(
                "the key index is being built, and has reached offset {indexed} of {high_watermark}"
            ))),
            Error::BehindTransaction(offset) => Some(reason(format!(
                "the read is waiting for the transaction that is open at offset {offset}"
            ))),
            Error::InvalidBatch { index, fault } => Some(batch_detail(index, *fault)),
            Error::Offsets(refusal) => Some(offsets_detail(&refusal)),
            Error::Transaction(refusal) => Some(reason(refusal.to_string())),
            Error::Share(refusal) => Some(reason(refusal.to_string())),
            Error::Metadata(refusal) => metadata_detail(&refusal),
            Error::FencedToken { given, owner } => Some(FailureDetail::Token { given, owner }),
            Error::OffsetOutOfRange {
                offset,
                log_start,
                log_end,
            } => Some(FailureDetail::OffsetRange {
                offset,
                log_start_offset: log_start,
                log_end_offset: log_end,
            }),
            Error::ProduceBudgetExhausted {
                in_use_bytes,
                limit_bytes,
            } => Some(FailureDetail::ProduceInProgress {
                in_use_bytes: in_use_bytes as u64,
                limit_bytes: limit_bytes as u64,
            }),
            Error::WaitTimeout { what, waited } => {
                let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
                Some(FailureDetail::Waited { what, waited_ms })
            }
            _ => None,
        };
        Self {
            code,
            leader,
            detail: detail.map(Box::new),
            kind: None,
        }
    }
}

fn reason(text: impl Into<String>) -> FailureDetail {
    FailureDetail::Reason(Excerpt::new(text))
}

fn batch_code(fault: &BatchFault) -> ErrorCode {
    match fault {
        BatchFault::TooLarge { .. } => ErrorCode::BatchTooLarge,
        BatchFault::Corrupt(_) => ErrorCode::CorruptBatch,
        BatchFault::Malformed(_) => ErrorCode::InvalidRecord,
        BatchFault::Transactional => ErrorCode::InvalidRequest,
        BatchFault::LogAppendTime => ErrorCode::InvalidTimestamp,
        BatchFault::Records { fault, .. } => match fault {
            RecordFault::Timestamp => ErrorCode::InvalidTimestamp,
            RecordFault::MissingKey
            | RecordFault::TooLarge
            | RecordFault::MissingSchema(_)
            | RecordFault::ForeignSchema(..) => ErrorCode::InvalidRecord,
        },
    }
}

fn batch_detail(index: usize, fault: BatchFault) -> FailureDetail {
    let batch = u32::try_from(index).unwrap_or(u32::MAX);
    let whole = |text: &str| FailureDetail::Batch {
        batch,
        fault: Excerpt::new(text),
    };
    match fault {
        BatchFault::TooLarge {
            size_bytes,
            limit_bytes,
        } => FailureDetail::BatchSize {
            size_bytes: size_bytes as u64,
            limit_bytes: limit_bytes as u64,
        },
        BatchFault::Corrupt(error) | BatchFault::Malformed(error) => whole(&error.to_string()),
        BatchFault::Transactional => {
            whole("a control batch, or a transactional batch without a producer id")
        }
        BatchFault::LogAppendTime => {
            whole("only the broker may set the timestamp type LogAppendTime")
        }
        BatchFault::Records { fault, indexes } => FailureDetail::Records {
            batch,
            places: RecordPlaces::new(indexes),
            fault: Excerpt::new(fault.to_string()),
        },
    }
}

fn metadata_detail(refusal: &MetadataRefusal) -> Option<FailureDetail> {
    let detail = match refusal {
        MetadataRefusal::InvalidConfig(error) => config_detail(error),
        MetadataRefusal::InvalidReplication { given, max } => FailureDetail::Replication {
            given: *given,
            max: *max,
        },
        MetadataRefusal::InvalidPartitions { given, min, max } => FailureDetail::Partitions {
            given: *given,
            min: *min,
            max: *max,
        },
        MetadataRefusal::GenerationMismatch { current, given, .. } => FailureDetail::Generation {
            current: *current,
            given: *given,
        },
        MetadataRefusal::GroupNotEmpty { members, .. } => {
            FailureDetail::Members { members: *members }
        }
        MetadataRefusal::UnknownMember { member_id } => FailureDetail::Member {
            member_id: Excerpt::new(member_id.as_str()),
        },
        // These errors need no detail beyond the error code, because the client knows which name it asked for.
        MetadataRefusal::TopicExists { .. }
        | MetadataRefusal::UnknownTopic { .. }
        | MetadataRefusal::UnknownGroup { .. }
        | MetadataRefusal::NotFormed => return None,
        other => FailureDetail::Reason(Excerpt::new(other.to_string())),
    };
    Some(detail)
}

fn config_detail(error: &ConfigError) -> FailureDetail {
    match error {
        ConfigError::UnknownKey { key } if setting(key).is_none() => {
            FailureDetail::UnknownSetting {
                key: Excerpt::new(key),
            }
        }
        ConfigError::NotANumber { key, value } => FailureDetail::SettingNotANumber {
            key: Excerpt::new(key),
            value: Excerpt::new(value),
        },
        ConfigError::OutOfRange {
            key,
            value,
            min,
            max,
        } => FailureDetail::SettingOutOfRange {
            key: Excerpt::new(key),
            value: *value,
            min: *min,
            max: *max,
        },
        ConfigError::NotAChoice { key, value } => FailureDetail::SettingNotAChoice {
            key: Excerpt::new(key),
            value: Excerpt::new(value),
            choices: match setting(key).map(|setting| setting.kind) {
                Some(SettingKind::Choice(words) | SettingKind::Words(words)) => {
                    Excerpt::new(words.join(", "))
                }
                Some(SettingKind::Boolean) => Excerpt::new("false below feature level 13"),
                _ => Excerpt::default(),
            },
        },
        other @ (ConfigError::UnknownKey { .. }
        | ConfigError::NotABoolean { .. }
        | ConfigError::NotAFraction { .. }
        | ConfigError::NotReplicas { .. }
        | ConfigError::NotAFormatVersion { .. }
        | ConfigError::AboveMajority { .. }
        | ConfigError::NotTierable
        | ConfigError::WithoutBucket
        | ConfigError::AboveRetention { .. }
        | ConfigError::RemoteRecordsWouldBeLost
        | ConfigError::NotAList { .. }) => FailureDetail::Reason(Excerpt::new(other.to_string())),
    }
}

fn offsets_detail(refusal: &offsets::OffsetsRefusal) -> FailureDetail {
    match refusal {
        offsets::OffsetsRefusal::StaleGeneration { current, given } => FailureDetail::Generation {
            current: *current,
            given: *given,
        },
        offsets::OffsetsRefusal::UnknownMember { member_id } => FailureDetail::Member {
            member_id: Excerpt::new(member_id.as_str()),
        },
        offsets::OffsetsRefusal::FencedToken {
            given: Some(given),
            owner,
            ..
        } => FailureDetail::Token {
            given: *given,
            owner: *owner,
        },
        other => FailureDetail::Reason(Excerpt::new(other.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LeaderEpoch, NodeId};
    use floe_record::BatchError;

    use super::*;
    use crate::error::not_leader;

    fn wire(error: impl Into<Error>) -> Failure {
        error.into().into()
    }

    #[test]
    fn a_failure_names_the_limit_and_the_value() {
        let fault = BatchError::TooLarge {
            size_bytes: 2_000_000,
            limit_bytes: 1_048_576,
        };
        let fault = Box::new(fault.into());
        let batch = wire(Error::InvalidBatch { index: 0, fault });
        assert_eq!(batch.code, ErrorCode::BatchTooLarge);
        let size = FailureDetail::BatchSize {
            size_bytes: 2_000_000,
            limit_bytes: 1_048_576,
        };
        assert_eq!(batch.detail.as_deref(), Some(&size));

        let replication = wire(MetadataRefusal::InvalidReplication { given: 5, max: 3 });
        let counts = FailureDetail::Replication { given: 5, max: 3 };
        assert_eq!(replication.detail.as_deref(), Some(&counts));

        let config = wire(MetadataRefusal::InvalidConfig(ConfigError::NotANumber {
            key: "retention.ms".to_owned(),
            value: "soon".to_owned(),
        }));
        let setting = FailureDetail::SettingNotANumber {
            key: Excerpt::new("retention.ms"),
            value: Excerpt::new("soon"),
        };
        assert_eq!(config, Failure::new(ErrorCode::InvalidConfig, setting));
    }

    #[test]
    fn a_refusal_without_its_own_detail_keeps_a_bounded_message() {
        let key = "k".repeat(1 << 20);
        let long = wire(MetadataRefusal::InvalidConfig(ConfigError::UnknownKey {
            key,
        }));
        assert!(long.to_string().len() < 2 * Excerpt::BYTES_MAX);
        let other = wire(MetadataRefusal::WrongKind).detail;
        assert!(matches!(other.as_deref(), Some(FailureDetail::Reason(_))));
    }

    #[test]
    fn denials_and_leader_hints_have_the_form_that_released_clients_read() {
        let denied = wire(Error::Denied("no".to_owned()));
        let prefixed = reason("access denied: no");
        assert_eq!(denied, Failure::new(ErrorCode::InvalidRequest, prefixed));

        let moved = wire(not_leader(Some(NodeId(2)), LeaderEpoch(7)));
        assert_eq!((moved.code, &moved.detail), (ErrorCode::NotLeader, &None));
        let hint = moved.leader.as_ref().map(|hint| (hint.node, hint.epoch));
        assert_eq!(hint, Some((NodeId(2), LeaderEpoch(7))));
        assert_eq!(wire(Error::FromPeer(moved.clone())), moved);
    }
}
