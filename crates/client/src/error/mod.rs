//! The client's error type.
//!
//! `kind()` classifies an error for programs, `Display` describes it for people, and `source()`
//! adds detail for logs. Cloning is cheap, because all records of a failed batch share one error.

mod attempt;
mod cause;

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use floe_env::TlsError;
use floe_model::{ErrorCode, NodeId, Offset, PartitionIndex, TopicName};
use floe_rpc::tagged::FailureKind;
use floe_rpc::{Failure, FailureDetail};

pub(crate) use self::attempt::Attempt;
pub(crate) use self::cause::Cause;

/// The category of an [`Error`], on which a program can base its reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The topic, partition, group or node does not exist.
    NotFound,
    /// The topic already exists.
    AlreadyExists,
    /// The request is invalid or not authorized, and retrying it unchanged cannot succeed.
    InvalidInput,
    /// A record or batch exceeds a limit.
    TooLarge,
    /// No node that could serve the request is reachable and ready.
    Unavailable,
    /// The operation did not finish in time. A write may still have taken effect.
    TimedOut,
    /// Another group member owns the partition, or a newer producer exists.
    Fenced,
    /// The offset is outside the range of the partition's log.
    OutOfRange,
    /// A record or batch failed validation.
    Corrupt,
    /// The operation requires a group without members.
    GroupNotEmpty,
    /// The producer, consumer or client was closed.
    Closed,
    /// The client cannot use this node: it belongs to another cluster, runs an incompatible
    /// release, or TLS or authentication failed.
    Incompatible,
    /// An unexpected failure in the client or in a node, usually a bug.
    Internal,
}

/// The reason for an authentication or authorization failure. Returned by [`Error::access`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AccessFault {
    /// The cluster requires authentication, and the client sent no credentials, or none of a kind that the listener
    /// accepts.
    LoginRequired,
    /// The user does not exist, the password is wrong, or the token was rejected.
    LoginFailed,
    /// The user is not authorized to perform the operation.
    Denied,
}

/// The error of a failed operation. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct Error {
    cause: Arc<Cause>,
    topic: Option<TopicName>,
    partition: Option<PartitionIndex>,
    /// The internal step that failed, if it differs from the operation that the caller requested.
    step: Option<&'static str>,
}

impl Error {
    /// Returns the category of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match &*self.cause {
            Cause::NoSeeds
            | Cause::Seed { .. }
            | Cause::Name { .. }
            | Cause::EmptyTransactionalId
            | Cause::UserName(_)
            | Cause::Option { .. }
            | Cause::Pattern(_)
            | Cause::NeverStored { .. }
            | Cause::NotAssigned
            | Cause::NoGroup => ErrorKind::InvalidInput,
            // Report `Incompatible` only if every address failed for that reason. An address that failed for
            // another reason may be down only briefly.
            Cause::Unreachable { attempts }
                if !attempts.is_empty() && attempts.iter().all(Attempt::is_incompatible) =>
            {
                ErrorKind::Incompatible
            }
            Cause::OlderBuild { .. } => ErrorKind::Incompatible,
            Cause::Aborted(reason) | Cause::PartlyDeleted(reason) => reason.kind(),
            Cause::Unreachable { .. }
            | Cause::NoLeader
            | Cause::NotLoaded { .. }
            | Cause::LeaderLacksListener { .. }
            | Cause::TransactionInterrupted => ErrorKind::Unavailable,
            Cause::Refused { failure, .. } => kind_of(failure.code),
            // No attempt took effect, so the last failure is more informative than the timeout.
            Cause::DeadlineExceeded {
                is_unsure: false,
                last: Some(last),
                ..
            } => last.kind(),
            Cause::ConnectionLost { .. }
            | Cause::NoAnswer { .. }
            | Cause::RefusedAfterUnknownOutcome { .. }
            | Cause::HandlerTimeout { .. }
            | Cause::DeadlineExceeded { .. } => ErrorKind::TimedOut,
            Cause::RecordTooLarge { .. } | Cause::RequestTooLarge => ErrorKind::TooLarge,
            Cause::NoSuchPartition { .. } | Cause::NoSuchNode { .. } => ErrorKind::NotFound,
            Cause::Lost | Cause::LockLost | Cause::RedriveMoved => ErrorKind::Fenced,
            Cause::OutOfRange { .. } => ErrorKind::OutOfRange,
            Cause::Corrupt { .. } => ErrorKind::Corrupt,
            Cause::Closed => ErrorKind::Closed,
            #[cfg(feature = "tls")]
            Cause::Authorities(_) | Cause::NoSystemCas => ErrorKind::InvalidInput,
            Cause::Answer | Cause::Randomness(_) => ErrorKind::Internal,
        }
    }

    /// Returns whether the same call may succeed later without any intervention. The client has
    /// already retried it until its timeout expired.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match &*self.cause {
            Cause::Refused { failure, .. } => failure.code.is_retriable(),
            _ => matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut),
        }
    }

    /// Returns the topic that the error concerns, if any.
    #[must_use]
    pub fn topic(&self) -> Option<&TopicName> {
        self.topic.as_ref()
    }

    /// Returns the partition that the error concerns, if any.
    #[must_use]
    pub fn partition(&self) -> Option<PartitionIndex> {
        self.partition
    }

    /// Returns the stable error code, if a node rejected the request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match &*self.cause {
            Cause::Refused { failure, .. } => Some(failure.code),
            Cause::DeadlineExceeded { last, .. } => last.as_ref().and_then(Self::code),
            Cause::Aborted(reason) => reason.code(),
            _ => None,
        }
    }

    /// Returns the details of a node's rejection, such as the limit or setting that was violated.
    #[must_use]
    pub fn detail(&self) -> Option<&FailureDetail> {
        match &*self.cause {
            Cause::Refused { failure, .. } => failure.detail.as_deref(),
            Cause::DeadlineExceeded { last, .. } => last.as_ref().and_then(Self::detail),
            Cause::RefusedAfterUnknownOutcome { refusal } => refusal.detail(),
            Cause::Aborted(reason) => reason.detail(),
            _ => None,
        }
    }

    /// Returns the offset that is out of range or corrupt, or whose handler has timed out, if any.
    #[must_use]
    pub fn offset(&self) -> Option<Offset> {
        match &*self.cause {
            Cause::OutOfRange { offset, .. }
            | Cause::Corrupt { offset, .. }
            | Cause::HandlerTimeout { offset, .. } => Some(*offset),
            _ => None,
        }
    }

    /// Returns whether the request may have taken effect despite this error.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        match &*self.cause {
            Cause::ConnectionLost { .. }
            | Cause::NoAnswer { .. }
            | Cause::PartlyDeleted(_)
            | Cause::RefusedAfterUnknownOutcome { .. } => true,
            Cause::DeadlineExceeded { is_unsure, .. } => *is_unsure,
            Cause::Refused { failure, .. } => {
                failure.code == ErrorCode::Timeout
                    || failure.kind.as_deref() == Some(&FailureKind::UnreadableResponse)
            }
            _ => false,
        }
    }

    /// Returns whether one of the addresses tried is a node's peer or HTTP port instead of its
    /// client port.
    #[must_use]
    pub fn is_wrong_port(&self) -> bool {
        match &*self.cause {
            Cause::Unreachable { attempts } => attempts.iter().any(Attempt::is_wrong_port),
            _ => false,
        }
    }

    /// Returns whether a node belongs to another cluster than the one that this client reached first.
    #[must_use]
    pub fn is_other_cluster(&self) -> bool {
        self.code() == Some(ErrorCode::WrongCluster)
            || self.attempts().iter().any(Attempt::is_other_cluster)
    }

    /// Returns whether a node requires TLS and this client connected without it.
    #[must_use]
    pub fn is_tls_required(&self) -> bool {
        self.attempts().iter().any(Attempt::is_tls_required)
    }

    /// Returns whether a node rejected the client's token. The error's message has the cause.
    #[must_use]
    pub fn is_token_rejected(&self) -> bool {
        self.attempts().iter().any(Attempt::is_token_rejected)
    }

    /// Returns the TLS failure, if that is why the client could not connect.
    #[must_use]
    pub fn tls(&self) -> Option<&TlsError> {
        self.attempts().iter().find_map(Attempt::tls)
    }

    /// Returns the authentication or authorization failure, if that caused the error.
    #[must_use]
    pub fn access(&self) -> Option<AccessFault> {
        match &*self.cause {
            Cause::Refused { failure, .. } => failure.denial().map(|_| AccessFault::Denied),
            Cause::Aborted(reason) | Cause::RefusedAfterUnknownOutcome { refusal: reason } => {
                reason.access()
            }
            _ => self.attempts().iter().find_map(Attempt::access),
        }
    }

    /// Returns the failed connection attempts, if no address could be reached.
    fn attempts(&self) -> &[Attempt] {
        match &*self.cause {
            Cause::Unreachable { attempts } => attempts,
            Cause::DeadlineExceeded {
                last: Some(last), ..
            } => last.attempts(),
            Cause::RefusedAfterUnknownOutcome { refusal } => refusal.attempts(),
            _ => &[],
        }
    }

    /// Whether a node rejected the client's password or token, or found its certificate revoked. Retrying cannot help,
    /// so a producer or consumer reports it.
    pub(crate) fn is_login_rejected(&self) -> bool {
        self.access() == Some(AccessFault::LoginFailed)
            || self.tls().is_some_and(TlsError::is_own_certificate_revoked)
    }

    /// Like `is_outcome_unknown`, but also true for an internal error or a malformed response.
    pub(crate) fn leaves_doubt(&self) -> bool {
        self.is_outcome_unknown()
            || matches!(&*self.cause, Cause::Answer)
            || self.code() == Some(ErrorCode::Internal)
    }

    /// Whether the request has had no effect, because the node lacks its method or one of its critical fields.
    pub(crate) fn is_unsupported(&self) -> bool {
        match &*self.cause {
            Cause::OlderBuild { .. } => true,
            Cause::Refused { failure, .. } => {
                let kind = failure.kind.as_deref();
                matches!(kind, Some(FailureKind::UnsupportedRequest(_)))
            }
            _ => false,
        }
    }

    pub(crate) fn cause(&self) -> &Cause {
        &self.cause
    }

    pub(crate) fn refused(failure: &Failure, node: Option<NodeId>) -> Self {
        let failure = failure.clone();
        Cause::Refused { failure, node }.into()
    }

    pub(crate) fn code_error(code: ErrorCode) -> Self {
        Self::refused(&code.into(), None)
    }

    pub(crate) fn in_topic(mut self, topic: &TopicName) -> Self {
        self.topic = Some(topic.clone());
        self
    }

    /// Marks this error as the reason why a transaction was not committed. It then no longer matters whether the
    /// failed request took effect.
    pub(crate) fn in_aborted_transaction(self) -> Self {
        if self.code() == Some(ErrorCode::UnknownProducer) {
            // The transactional id has expired. The next transaction registers it again.
            return Cause::TransactionInterrupted.into();
        }
        match self.is_outcome_unknown() {
            true => Cause::Aborted(self).into(),
            false => self,
        }
    }

    /// Records the internal step that failed.
    pub(crate) fn at_step(mut self, step: &'static str) -> Self {
        self.step = Some(step);
        self
    }

    pub(crate) fn in_partition(mut self, topic: &TopicName, partition: PartitionIndex) -> Self {
        self.partition = Some(partition);
        self.in_topic(topic)
    }
}

impl From<Cause> for Error {
    fn from(cause: Cause) -> Self {
        Self {
            cause: Arc::new(cause),
            topic: None,
            partition: None,
            step: None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(topic) = &self.topic {
            write!(f, "topic '{topic}'")?;
            if let Some(partition) = self.partition {
                write!(f, " partition {partition}")?;
            }
            f.write_str(": ")?;
        }
        if let Some(step) = self.step {
            write!(f, "{step}: ")?;
        }
        write!(f, "{}", self.cause)?;
        if let Cause::Refused {
            node: Some(node), ..
        } = &*self.cause
        {
            write!(f, " (node {node})")?;
        }
        Ok(())
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &*self.cause {
            Cause::Unreachable { attempts } => attempts
                .first()
                .map(|a| &*a.error as &(dyn StdError + 'static)),
            cause => cause.source(),
        }
    }
}

fn kind_of(code: ErrorCode) -> ErrorKind {
    match code {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownGroup => ErrorKind::NotFound,
        ErrorCode::TopicExists => ErrorKind::AlreadyExists,
        ErrorCode::InvalidName
        | ErrorCode::InvalidPartitions
        | ErrorCode::InvalidReplication
        | ErrorCode::InvalidConfig
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidRequest => ErrorKind::InvalidInput,
        ErrorCode::BatchTooLarge => ErrorKind::TooLarge,
        ErrorCode::NotLeader
        | ErrorCode::Busy
        | ErrorCode::DiskFull
        | ErrorCode::StorageFailed
        | ErrorCode::NotController
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorLoading
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::RebalanceInProgress
        | ErrorCode::FencedEpoch
        | ErrorCode::UnknownEpoch
        | ErrorCode::ShuttingDown => ErrorKind::Unavailable,
        ErrorCode::Timeout => ErrorKind::TimedOut,
        ErrorCode::ProducerFenced
        | ErrorCode::UnknownMember
        | ErrorCode::IllegalGeneration
        | ErrorCode::FencedToken => ErrorKind::Fenced,
        ErrorCode::OffsetOutOfRange => ErrorKind::OutOfRange,
        ErrorCode::CorruptBatch | ErrorCode::InvalidRecord => ErrorKind::Corrupt,
        ErrorCode::GroupNotEmpty => ErrorKind::GroupNotEmpty,
        ErrorCode::WrongCluster | ErrorCode::UnsupportedVersion => ErrorKind::Incompatible,
        ErrorCode::OutOfOrderSequence | ErrorCode::UnknownProducer | ErrorCode::Internal => {
            ErrorKind::Internal
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use floe_rpc::tagged::UnknownTag;
    use floe_rpc::{ConnectError, Refusal};

    use super::*;

    #[test]
    fn an_unknown_outcome_is_mentioned_once() {
        for code in [ErrorCode::Timeout, ErrorCode::NotController] {
            let error = Error::from(Cause::DeadlineExceeded {
                after: Duration::from_secs(2),
                is_unsure: true,
                last: Some(Error::code_error(code)),
            });
            let text = error.to_string();
            assert_eq!(text.matches("outcome unknown").count(), 1, "{text}");
        }
    }

    #[test]
    fn an_unknown_critical_field_leaves_the_outcome_open_only_in_a_response() {
        let error_of = |kind| {
            let failure = Failure::from(ErrorCode::UnsupportedVersion).of_kind(kind);
            Error::refused(&failure, None)
        };

        let request = error_of(FailureKind::UnsupportedRequest(UnknownTag::default()));
        assert_eq!(request.kind(), ErrorKind::Incompatible);
        assert!(request.is_unsupported() && !request.is_outcome_unknown());

        let response = error_of(FailureKind::UnreadableResponse);
        assert!(response.is_outcome_unknown() && !response.is_unsupported());
        assert!(!response.is_retriable());
    }

    #[test]
    fn a_denial_is_recognizable_after_a_retry_and_in_an_aborted_transaction() {
        let refusal = Error::refused(&Failure::denied("no ACL allows Write"), None);
        assert_eq!(refusal.access(), Some(AccessFault::Denied));
        let retried = Error::from(Cause::RefusedAfterUnknownOutcome { refusal });
        assert_eq!(retried.access(), Some(AccessFault::Denied));
        let aborted = retried.in_aborted_transaction();
        assert_eq!(aborted.access(), Some(AccessFault::Denied));
    }

    #[test]
    fn a_refused_method_is_an_access_fault_and_missing_keys_are_retriable() {
        let error_of = |refusal| {
            let (addr, error) = (
                "db1:9192".to_owned(),
                Arc::new(ConnectError::Refused(refusal)),
            );
            let attempts = vec![Attempt { addr, error }];
            Error::from(Cause::Unreachable { attempts })
        };
        let reason = "it accepts: oauthbearer".to_owned();
        let refused = error_of(Refusal::Untrusted { reason });
        assert_eq!(refused.access(), Some(AccessFault::LoginRequired));
        assert!(refused.to_string().starts_with("the listener requires"));
        let unsure = error_of(Refusal::KeysUnavailable);
        assert!(unsure.is_retriable() && unsure.to_string().contains("keys are not available"));
    }

    #[test]
    fn a_revoked_certificate_is_reported_but_other_tls_refusals_are_retried() {
        for (reason, is_rejected) in [
            (TlsError::REVOKED, true),
            ("it does not trust the CA", false),
        ] {
            let reason = reason.to_owned();
            let error = Arc::new(ConnectError::Tls(TlsError::Refused { reason }));
            let addr = "db1:9192".to_owned();
            let attempts = vec![Attempt { addr, error }];
            let error = Error::from(Cause::Unreachable { attempts });
            assert_eq!(error.is_login_rejected(), is_rejected);
        }
    }

    #[test]
    fn one_unreachable_node_is_not_taken_for_the_whole_cluster() {
        let attempts = vec![Attempt {
            addr: "db1:9192".to_owned(),
            error: Arc::new(ConnectError::Timeout),
        }];
        let text = Error::from(Cause::Unreachable { attempts }).to_string();
        assert!(
            text.starts_with("a node could not be reached: db1"),
            "{text}"
        );
    }

    #[test]
    fn a_node_that_requires_authentication_is_not_called_unreachable() {
        let attempts = vec![Attempt {
            addr: "db1:9192".to_owned(),
            error: Arc::new(ConnectError::Refused(Refusal::LoginRequired)),
        }];
        let text = Error::from(Cause::Unreachable { attempts }).to_string();
        assert!(
            text.starts_with("the cluster requires authentication: db1"),
            "{text}"
        );
    }
}
