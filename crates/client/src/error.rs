//! The one error of the client: what happened, where, and whether trying again can help.
//!
//! `kind()` is for programs, `Display` for people, `source()` for logs. Errors are shared by all
//! records of a batch, so that cloning one is cheap.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use floe_access::InvalidUserName;
use floe_env::TlsError;
use floe_model::{ErrorCode, InvalidName, NodeId, Offset, PartitionIndex, TopicName};
use floe_record::BatchError;
use floe_rpc::{ConnectError, Failure, FailureDetail, Refusal};

/// What a program can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The topic, partition, group or node does not exist.
    NotFound,
    /// The topic exists already.
    AlreadyExists,
    /// The request can never succeed as it is.
    InvalidInput,
    /// A record or batch exceeds a limit.
    TooLarge,
    /// Nobody who could answer is reachable or ready.
    Unavailable,
    /// Not finished in the time given. A write may have happened.
    TimedOut,
    /// Another group member owns the partition, or a newer producer exists.
    Fenced,
    /// The offset is not in the log.
    OutOfRange,
    /// Bytes fail their checks.
    Corrupt,
    /// The group has members.
    GroupNotEmpty,
    /// The producer, consumer or client was closed.
    Closed,
    /// Client and cluster do not fit together: another cluster or protocol version.
    Incompatible,
    /// A bug, or a node's store failed.
    Internal,
}

/// What somebody lacks whom a cluster with users turns away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AccessFault {
    /// The cluster serves only clients that log in, and this one did not.
    LoginRequired,
    /// There is no such user, or the password is another.
    LoginFailed,
    /// The user has no right to do this.
    Denied,
}

/// A failed operation. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Error {
    cause: Arc<Cause>,
    topic: Option<TopicName>,
    partition: Option<PartitionIndex>,
    /// What was tried, where that is not what the caller asked for.
    step: Option<&'static str>,
}

/// The facts.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("no server address given, expected HOST:PORT[,HOST:PORT...]")]
    NoSeeds,
    #[error("'{seed}' is not a server address, expected HOST:PORT")]
    Seed { seed: String },
    #[error("{}", Attempts(.attempts))]
    Unreachable { attempts: Vec<Attempt> },
    #[error("{failure}")]
    Refused {
        failure: Failure,
        node: Option<NodeId>,
    },
    #[error("connection to {addr} was lost, outcome unknown")]
    ConnectionLost { addr: String },
    #[error("no answer from {addr} within {} ms, outcome unknown", .after.as_millis())]
    NoAnswer { addr: String, after: Duration },
    #[error("not finished within {} ms{}{}", .after.as_millis(), doubt(*.is_unsure), LastErrorText(.last.as_ref()))]
    DeadlineExceeded {
        after: Duration,
        /// Whether an attempt may have been carried out.
        is_unsure: bool,
        #[source]
        last: Option<Error>,
    },
    #[error("{refusal}, and outcome unknown: an attempt before had no answer")]
    Entangled {
        #[source]
        refusal: Error,
    },
    #[error("the node at {addr} runs an older build, which does not know the question")]
    OlderBuild { addr: String },
    #[error("request exceeds the largest frame")]
    RequestTooLarge,
    #[error("invalid name '{name}'")]
    Name {
        name: String,
        #[source]
        source: InvalidName,
    },
    #[error(transparent)]
    UserName(InvalidUserName),
    #[error("record of {size_bytes} bytes exceeds {limit_bytes}")]
    RecordTooLarge {
        size_bytes: usize,
        limit_bytes: usize,
    },
    #[error("{option} must be {range}")]
    Option {
        option: &'static str,
        range: &'static str,
    },
    #[error("the topic has {partition_count} partitions only")]
    NoSuchPartition { partition_count: u32 },
    #[error("no such node: {node}")]
    NoSuchNode { node: NodeId },
    #[error("no leader is known")]
    NoLeader,
    #[error("not assigned to this consumer")]
    NotAssigned,
    #[error("this consumer has no group to commit to")]
    NoGroup,
    #[error("the group gave the partition to another member")]
    Lost,
    #[error("offset {offset} is outside {log_start_offset}..{high_watermark}")]
    OutOfRange {
        offset: Offset,
        log_start_offset: Offset,
        high_watermark: Offset,
    },
    #[error("the batch at offset {offset} is corrupt")]
    Corrupt {
        offset: Offset,
        #[source]
        source: BatchError,
    },
    #[error("the node's answer does not fit the request")]
    Answer,
    #[error("closed")]
    Closed,
    #[error("the operating system has no random numbers")]
    Randomness(#[source] io::Error),
    #[cfg(feature = "tls")]
    #[error("{0}")]
    Authorities(floe_tls::FileFault),
}

/// One address that was tried.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) addr: String,
    pub(crate) error: Arc<ConnectError>,
}

impl Error {
    /// What a program can do about it.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match &*self.cause {
            Cause::NoSeeds
            | Cause::Seed { .. }
            | Cause::Name { .. }
            | Cause::UserName(_)
            | Cause::Option { .. }
            | Cause::NotAssigned
            | Cause::NoGroup => ErrorKind::InvalidInput,
            // One wrong seed among others says nothing of those that are away for a moment.
            Cause::Unreachable { attempts }
                if !attempts.is_empty() && attempts.iter().all(Attempt::is_incompatible) =>
            {
                ErrorKind::Incompatible
            }
            Cause::OlderBuild { .. } => ErrorKind::Incompatible,
            Cause::Unreachable { .. } | Cause::NoLeader => ErrorKind::Unavailable,
            Cause::Refused { failure, .. } => kind_of(failure.code),
            // Nothing was done for sure: why not matters more than how long it was tried.
            Cause::DeadlineExceeded {
                is_unsure: false,
                last: Some(last),
                ..
            } => last.kind(),
            Cause::ConnectionLost { .. }
            | Cause::NoAnswer { .. }
            | Cause::Entangled { .. }
            | Cause::DeadlineExceeded { .. } => ErrorKind::TimedOut,
            Cause::RecordTooLarge { .. } | Cause::RequestTooLarge => ErrorKind::TooLarge,
            Cause::NoSuchPartition { .. } | Cause::NoSuchNode { .. } => ErrorKind::NotFound,
            Cause::Lost => ErrorKind::Fenced,
            Cause::OutOfRange { .. } => ErrorKind::OutOfRange,
            Cause::Corrupt { .. } => ErrorKind::Corrupt,
            Cause::Closed => ErrorKind::Closed,
            #[cfg(feature = "tls")]
            Cause::Authorities(_) => ErrorKind::InvalidInput,
            Cause::Answer | Cause::Randomness(_) => ErrorKind::Internal,
        }
    }

    /// Whether the same call may succeed later without anybody changing anything. The client has
    /// retried already for as long as it was allowed to.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match &*self.cause {
            Cause::Refused { failure, .. } => failure.code.is_retriable(),
            _ => matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut),
        }
    }

    /// The topic concerned, where there is one.
    #[must_use]
    pub fn topic(&self) -> Option<&TopicName> {
        self.topic.as_ref()
    }

    /// The partition concerned, where there is one.
    #[must_use]
    pub fn partition(&self) -> Option<PartitionIndex> {
        self.partition
    }

    /// The node's stable error code, when a node refused.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match &*self.cause {
            Cause::Refused { failure, .. } => Some(failure.code),
            Cause::DeadlineExceeded { last, .. } => last.as_ref().and_then(Self::code),
            _ => None,
        }
    }

    /// The facts behind a node's refusal: which limit, which value, which setting.
    #[must_use]
    pub fn detail(&self) -> Option<&FailureDetail> {
        match &*self.cause {
            Cause::Refused { failure, .. } => failure.detail.as_deref(),
            Cause::DeadlineExceeded { last, .. } => last.as_ref().and_then(Self::detail),
            Cause::Entangled { refusal } => refusal.detail(),
            _ => None,
        }
    }

    /// The offset concerned, where there is one.
    #[must_use]
    pub fn offset(&self) -> Option<Offset> {
        match &*self.cause {
            Cause::OutOfRange { offset, .. } | Cause::Corrupt { offset, .. } => Some(*offset),
            _ => None,
        }
    }

    /// Whether the request may have been carried out all the same.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        match &*self.cause {
            Cause::ConnectionLost { .. } | Cause::NoAnswer { .. } | Cause::Entangled { .. } => true,
            Cause::DeadlineExceeded { is_unsure, .. } => *is_unsure,
            Cause::Refused { failure, .. } => failure.code == ErrorCode::Timeout,
            _ => false,
        }
    }

    /// Whether an address that was tried is a node's, but its port is not the one for clients.
    #[must_use]
    pub fn is_wrong_port(&self) -> bool {
        match &*self.cause {
            Cause::Unreachable { attempts } => attempts.iter().any(Attempt::is_wrong_port),
            _ => false,
        }
    }

    /// Whether a node takes connections with TLS only, and this client came without.
    #[must_use]
    pub fn is_tls_required(&self) -> bool {
        self.attempts().iter().any(Attempt::is_tls_required)
    }

    /// Why a node could not be met over TLS, if that is what went wrong.
    #[must_use]
    pub fn tls(&self) -> Option<&TlsError> {
        self.attempts().iter().find_map(Attempt::tls)
    }

    /// What this client lacks to be let in or to do this, if that is what went wrong.
    #[must_use]
    pub fn access(&self) -> Option<AccessFault> {
        if matches!(&*self.cause, Cause::Refused { failure, .. } if failure.denial().is_some()) {
            return Some(AccessFault::Denied);
        }
        self.attempts().iter().find_map(Attempt::access)
    }

    /// The addresses that were tried, where none would do.
    fn attempts(&self) -> &[Attempt] {
        match &*self.cause {
            Cause::Unreachable { attempts } => attempts,
            Cause::DeadlineExceeded {
                last: Some(last), ..
            } => last.attempts(),
            Cause::Entangled { refusal } => refusal.attempts(),
            _ => &[],
        }
    }

    /// Whether a node rejected the client's password. Retrying cannot help, so a producer or consumer reports it.
    pub(crate) fn is_login_rejected(&self) -> bool {
        self.access() == Some(AccessFault::LoginFailed)
    }

    /// `is_outcome_unknown`, counting a node that did not know what it did.
    pub(crate) fn leaves_doubt(&self) -> bool {
        self.is_outcome_unknown()
            || matches!(&*self.cause, Cause::Answer)
            || self.code() == Some(ErrorCode::Internal)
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

    /// Says what was tried when it failed.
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

impl Attempt {
    /// The node is starting, or its address is still being looked up.
    pub(crate) fn may_succeed_soon(&self) -> bool {
        matches!(
            &*self.error,
            ConnectError::Refused(Refusal::NotReady) | ConnectError::SlowLookup
        )
    }

    /// The node is there, but this client must not talk to it.
    fn is_incompatible(&self) -> bool {
        match &*self.error {
            ConnectError::Refused(refusal) => *refusal != Refusal::NotReady,
            // A node that goes or comes breaks connections off.
            ConnectError::Tls(error) => !matches!(error, TlsError::Io(_) | TlsError::Timeout),
            ConnectError::Login(_) => true,
            ConnectError::ConnectionRefused
            | ConnectError::Io(_)
            | ConnectError::Timeout
            | ConnectError::SlowLookup => false,
        }
    }

    fn is_tls_required(&self) -> bool {
        matches!(&*self.error, ConnectError::Refused(Refusal::TlsRequired))
    }

    fn tls(&self) -> Option<&TlsError> {
        match &*self.error {
            ConnectError::Tls(error) => Some(error),
            _ => None,
        }
    }

    fn access(&self) -> Option<AccessFault> {
        match &*self.error {
            ConnectError::Refused(Refusal::LoginRequired) => Some(AccessFault::LoginRequired),
            ConnectError::Refused(Refusal::LoginFailed) => Some(AccessFault::LoginFailed),
            _ => None,
        }
    }

    fn is_wrong_port(&self) -> bool {
        let refused = |refusal: &Refusal| matches!(refusal, Refusal::WrongListener | Refusal::Http);
        matches!(&*self.error, ConnectError::Refused(refusal) if refused(refusal))
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addr, error } = self;
        let port = match &**error {
            ConnectError::Refused(Refusal::WrongListener) => "; the port for other nodes",
            ConnectError::Refused(Refusal::Http) => "; the port for metrics",
            // Kafka's protocol has no word for it.
            ConnectError::Io(error) if is_hang_up(error) => "; the port for Kafka clients?",
            _ => "",
        };
        write!(f, "{addr} ({error}{port})")
    }
}

fn is_hang_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
    )
}

struct Attempts<'a>(&'a [Attempt]);

impl fmt::Display for Attempts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_rejection = |attempt: &Attempt| attempt.access() == Some(AccessFault::LoginFailed);
        f.write_str(match self.0.iter().any(is_rejection) {
            true => {
                "authentication failed (the password may have changed, or the user was deleted)"
            }
            false => "no node of the cluster could be reached",
        })?;
        for (place, attempt) in self.0.iter().enumerate() {
            let before = if place == 0 { ": " } else { ", " };
            write!(f, "{before}{attempt}")?;
        }
        Ok(())
    }
}

fn doubt(is_unsure: bool) -> &'static str {
    match is_unsure {
        true => ", outcome unknown",
        false => "",
    }
}

struct LastErrorText<'a>(Option<&'a Error>);

impl fmt::Display for LastErrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(error) => write!(f, ", last: {error}"),
            None => Ok(()),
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
