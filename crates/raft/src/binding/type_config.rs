//! Openraft's type parameters for Floe, and the conversion between its log entries and Floe's.
//!
//! Invariants:
//! - A term has at most one leader (`leader_id_std`), so a term can serve as a Kafka leader epoch.
//! - Openraft identifies a replica by its replica id. The replica's node and disk are stored in the
//!   membership and never change.

use std::fmt;
use std::io;

use bytes::Bytes;
use floe_model::{LogId, LogIndex, NodeId, NodeUuid, Offset, Term};
use floe_record::{Entry, EntryBody, StampedBatch};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf, StoredMembershipOf, VoteOf};
use tokio::sync::oneshot;

use super::layout;
use super::responder::ProposalResponder;
use super::runtime::RaftGroupRuntime;
use crate::{AppliedEntry, LocallyDurableEntry};

/// The parameters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Command;
    type R = Option<AppliedEntry>;
    type NodeId = u64;
    type Node = ReplicaLocation;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = RaftMembership;
    type MembershipEdit = openraft::ChangeMembers<u64, ReplicaLocation>;
    type Payload = EntryPayload<Command, RaftMembership>;
    type Entry = LogEntry;
    type AsyncRuntime = RaftGroupRuntime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type RaftLogId = LogIdOf<Types>;
pub(crate) type RaftVote = VoteOf<Types>;
pub(crate) type RaftMembership = openraft::Membership<u64, ReplicaLocation>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;

/// The node and disk of a replica. They are fixed when the replica is added to a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaLocation {
    pub(crate) node_id: NodeId,
    pub(crate) node_uuid: NodeUuid,
}

/// What a proposer appends.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) appended_at_ms: i64,
    pub(crate) body: CommandBody,
    /// Notifies the proposer when the entry is durable in the local journal. Set only on the
    /// leader.
    pub(crate) local: Option<oneshot::Sender<LocallyDurableEntry>>,
}

#[derive(Clone, Debug)]
pub(crate) enum CommandBody {
    Data(Vec<StampedBatch>),
    Control(Bytes),
    /// A placeholder for an entry that is in the log but has not been read from disk.
    Unread,
}

impl Command {
    /// A placeholder for an entry that is in the log.
    pub(crate) fn unread() -> Self {
        Self {
            appended_at_ms: 0,
            body: CommandBody::Unread,
            local: None,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            CommandBody::Data(batches) => write!(f, "{} batches", batches.len()),
            CommandBody::Control(command) => write!(f, "control of {} bytes", command.len()),
            CommandBody::Unread => write!(f, "unread"),
        }
    }
}

/// A log entry in openraft's form. `base_offset` is -1 until the journal assigns the offset.
#[derive(Debug)]
pub(crate) struct LogEntry {
    log_id: RaftLogId,
    base_offset: Offset,
    appended_at_ms: i64,
    payload: EntryPayload<Command, RaftMembership>,
}

/// The value of an offset that the journal has not assigned yet.
const UNSTAMPED: Offset = Offset(-1);

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.log_id, self.payload)
    }
}

impl RaftEntry for LogEntry {
    type CommittedLeaderId = CommittedLeaderIdOf<Types>;
    type Payload = EntryPayload<Command, RaftMembership>;

    fn new(log_id: RaftLogId, payload: Self::Payload) -> Self {
        let appended_at_ms = match &payload {
            EntryPayload::Normal(command) => command.appended_at_ms,
            // These entries have no append time of their own. The journal replaces the 0 with the
            // append time of the previous entry.
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        Self {
            log_id,
            base_offset: UNSTAMPED,
            appended_at_ms,
            payload,
        }
    }

    fn log_id_parts(&self) -> (&Self::CommittedLeaderId, u64) {
        (self.log_id.committed_leader_id(), self.log_id.index())
    }

    fn get_membership(&self) -> Option<RaftMembership> {
        match &self.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        }
    }
}

impl LogEntry {
    /// Takes the sender that notifies the proposer when this entry is on the local disk.
    pub(crate) fn take_local(&mut self) -> Option<oneshot::Sender<LocallyDurableEntry>> {
        match &mut self.payload {
            EntryPayload::Normal(command) => command.local.take(),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }

    pub(crate) fn id(&self) -> LogId {
        from_raft(&self.log_id)
    }

    /// Creates a placeholder for a log entry that does not need to be read yet.
    pub(crate) fn unread(id: LogId) -> Self {
        Self::new(to_raft(id), EntryPayload::Normal(Command::unread()))
    }

    pub(crate) fn is_unread(&self) -> bool {
        matches!(&self.payload, EntryPayload::Normal(command) if matches!(command.body, CommandBody::Unread))
    }

    /// Converts the entry to the form used in the journal and on the wire.
    ///
    /// # Errors
    /// The entry is an unread placeholder.
    pub(crate) fn into_entry(self) -> io::Result<Entry> {
        let LogId { term, index } = from_raft(&self.log_id);
        Ok(Entry {
            term,
            index,
            base_offset: self.base_offset,
            appended_at_ms: self.appended_at_ms,
            body: match self.payload {
                EntryPayload::Blank => EntryBody::Blank,
                EntryPayload::Membership(membership) => {
                    EntryBody::Membership(layout::encode_membership(&membership))
                }
                EntryPayload::Normal(command) => match command.body {
                    CommandBody::Data(batches) => EntryBody::Data(batches),
                    CommandBody::Control(command) => EntryBody::Control(command),
                    CommandBody::Unread => return Err(io::ErrorKind::InvalidInput.into()),
                },
            },
        })
    }

    /// Converts a stored entry to openraft's form.
    ///
    /// # Errors
    /// The entry contains a membership that cannot be decoded.
    pub(crate) fn from_entry(entry: Entry) -> Result<Self, layout::LayoutError> {
        let log_id = to_raft(entry.log_id());
        let command = |body| {
            EntryPayload::Normal(Command {
                appended_at_ms: entry.appended_at_ms,
                body,
                local: None,
            })
        };
        Ok(Self {
            log_id,
            base_offset: entry.base_offset,
            appended_at_ms: entry.appended_at_ms,
            payload: match entry.body {
                EntryBody::Blank => EntryPayload::Blank,
                EntryBody::Membership(bytes) => {
                    EntryPayload::Membership(layout::decode_membership(&bytes)?)
                }
                EntryBody::Data(batches) => command(CommandBody::Data(batches)),
                EntryBody::Control(bytes) => command(CommandBody::Control(bytes)),
            },
        })
    }
}

pub(crate) fn to_raft(id: LogId) -> RaftLogId {
    RaftLogId::new(id.term.0.into(), id.index.0)
}

pub(crate) fn from_raft(id: &RaftLogId) -> LogId {
    LogId {
        term: Term(**id.committed_leader_id()),
        index: LogIndex(id.index()),
    }
}

pub(crate) fn invalid_data(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
