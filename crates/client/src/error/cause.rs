//! The causes of the client's errors, and their messages.

use std::time::Duration;
use std::{fmt, io};

use floe_access::InvalidUserName;
use floe_model::{InvalidName, NodeId, Offset};
use floe_record::BatchError;
use floe_rpc::Failure;

use super::Error;
use super::attempt::{Attempt, Attempts};

/// The cause of an error, with the data for its message.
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
    #[error("no response from {addr} within {} ms, outcome unknown", .after.as_millis())]
    NoAnswer { addr: String, after: Duration },
    #[error("timed out after {} ms{}{}", .after.as_millis(), doubt(*.is_unsure, .last.as_ref()), LastErrorText(.last.as_ref()))]
    DeadlineExceeded {
        after: Duration,
        /// Whether an attempt may have taken effect.
        is_unsure: bool,
        #[source]
        last: Option<Error>,
    },
    #[error("{refusal}; outcome unknown, because an earlier attempt got no response")]
    RefusedAfterUnknownOutcome {
        #[source]
        refusal: Error,
    },
    #[error("the transaction was not committed: {0}")]
    Aborted(#[source] Error),
    #[error(
        "the transaction cannot continue: it timed out, a record failed, a topic was recreated, or the transactional id had expired"
    )]
    TransactionInterrupted,
    #[error("the node at {addr} runs an older build, which does not support this request")]
    OlderBuild { addr: String },
    #[error("the request exceeds the maximum frame size")]
    RequestTooLarge,
    #[error("a transactional id must not be empty")]
    EmptyTransactionalId,
    #[error("invalid name '{name}'")]
    Name {
        name: String,
        #[source]
        source: InvalidName,
    },
    #[error(transparent)]
    UserName(InvalidUserName),
    #[error("record of {size_bytes} bytes exceeds the limit of {limit_bytes} bytes")]
    RecordTooLarge {
        size_bytes: usize,
        limit_bytes: usize,
    },
    #[error("{option} must be {range}")]
    Option {
        option: &'static str,
        range: &'static str,
    },
    #[error("invalid topic pattern: {0}")]
    Pattern(regex::Error),
    #[error(
        "too many messages were never passed to OffsetStore::store, starting at offset {first}"
    )]
    NeverStored { first: Offset },
    #[error("the handler of offset {offset} did not finish within {} ms", .after.as_millis())]
    HandlerTimeout { offset: Offset, after: Duration },
    #[error("the key was deleted in only some of its partitions, outcome unknown: {0}")]
    PartlyDeleted(#[source] Error),
    #[error("the topic has only {partition_count} partitions")]
    NoSuchPartition { partition_count: u32 },
    #[error("no such node: {node}")]
    NoSuchNode { node: NodeId },
    #[error("the partition has no known leader")]
    NoLeader,
    #[error(
        "the partition's leader, node {node}, does not have the listener that this client uses"
    )]
    LeaderLacksListener { node: NodeId },
    #[error("the partition is not assigned to this consumer")]
    NotAssigned,
    #[error("this consumer has no group to commit to")]
    NoGroup,
    #[error(
        "the group reassigned the partition to another member, or this consumer is no longer a member"
    )]
    Lost,
    #[error(
        "the lock has expired or the partition's leader has changed, so the record may be delivered again"
    )]
    LockLost,
    #[error("the group that stores the position was reset or deleted during the redrive")]
    RedriveMoved,
    #[error("offset {offset} is outside {log_start_offset}..{high_watermark}")]
    OutOfRange {
        offset: Offset,
        log_start_offset: Offset,
        high_watermark: Offset,
    },
    #[error("the node has not loaded the records at offset {offset} yet")]
    NotLoaded { offset: Offset },
    #[error("the batch at offset {offset} is corrupt")]
    Corrupt {
        offset: Offset,
        #[source]
        source: BatchError,
    },
    #[error("the node's response does not match the request")]
    Answer,
    #[error("the producer, consumer or client is closed")]
    Closed,
    #[error("the operating system's random number generator failed")]
    Randomness(#[source] io::Error),
    #[cfg(feature = "tls")]
    #[error("{0}")]
    Authorities(floe_tls::FileFault),
    #[cfg(feature = "tls")]
    #[error("the system has no bundle of CAs; install ca-certificates, or set SSL_CERT_FILE")]
    NoSystemCas,
}

/// The remark that the outcome is unknown, unless the text of the last error already contains it.
fn doubt(is_unsure: bool, last: Option<&Error>) -> &'static str {
    match is_unsure && !last.is_some_and(Error::is_outcome_unknown) {
        true => ", outcome unknown",
        false => "",
    }
}

struct LastErrorText<'a>(Option<&'a Error>);

impl fmt::Display for LastErrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(error) => write!(f, ", last error: {error}"),
            None => Ok(()),
        }
    }
}
