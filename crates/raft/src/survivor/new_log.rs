//! Fills the log of a replica that has never run from a backup.
//!
//! Invariants:
//! - Each entry is applied as soon as it is durable, so the journal can move it to a segment, and a log of any size fits
//!   through the journal's memory.
//! - The entries depend only on the arguments. Several replicas can therefore write the same log, and a second attempt
//!   skips what the first has written. Dividing batches into entries in another way requires a feature level.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use floe_journal::{AppendError, Journal, RaftGroupLog};
use floe_model::{LogId, LogIndex, Offset, Term};
use floe_record::{Entry, EntryBody, StampedBatch};

use super::{TERMS_AHEAD, append, membership_of, replica_of, vote_for_itself};
use crate::binding::layout::{self, RaftGroupState};
use crate::binding::type_config::{StoredMembership, invalid_data, to_raft};
use crate::{StateMachine, Voter};

/// The most batches that the format of an entry allows.
const ENTRY_BATCHES_MAX: usize = 256;
/// The size at which an entry is closed. Entries are read and replicated whole, so they stay far below their limit.
const ENTRY_BYTES: usize = 1 << 20;
/// How often a full journal is asked for room. The wait is short, because the restore makes no progress meanwhile.
const CAPACITY_RETRY: Duration = Duration::from_millis(10);
/// A journal that makes no room within this time has a full disk.
const CAPACITY_WAIT_MAX: Duration = Duration::from_secs(60);

/// A log that is being written without Raft.
pub struct NewLog<'a> {
    log: &'a RaftGroupLog,
    machine: &'a mut dyn StateMachine,
    membership: StoredMembership,
    last: LogId,
    next_offset: Offset,
}

impl<'a> NewLog<'a> {
    /// Starts the log at `next_offset` with the state of `machine`, in a term far above `known`. Its voters are this
    /// replica and `peers`.
    ///
    /// # Errors
    /// The log cannot be written.
    pub async fn begin(
        journal: &Journal,
        log: &'a RaftGroupLog,
        known: Term,
        peers: &[Voter],
        next_offset: Offset,
        machine: &'a mut dyn StateMachine,
    ) -> io::Result<Self> {
        let identity = journal.identity();
        let me = Voter {
            replica_id: replica_of(log)?,
            node_id: identity.node_id,
            node_uuid: identity.node_uuid,
        };
        let membership =
            membership_of(&[peers, &[me]].concat()).ok_or(io::ErrorKind::InvalidInput)?;

        let last = LogId {
            term: Term(known.0 + TERMS_AHEAD),
            index: LogIndex(0),
        };
        let mut new = Self {
            log,
            machine,
            membership: StoredMembership::new(Some(to_raft(last)), membership),
            last,
            next_offset,
        };

        if log.log_start().is_none() {
            vote_for_itself(log, last.term.0).await?;
            let state = new.state(next_offset);
            log.reset(last, next_offset, state)
                .await
                .map_err(io::Error::other)?;
        }
        Ok(new)
    }

    /// The offset that the next batch gets.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    fn state(&mut self, next_offset: Offset) -> Bytes {
        layout::encode_state(&RaftGroupState {
            membership: self.membership.clone(),
            next_offset,
            machine: self.machine.snapshot(),
        })
    }

    /// Appends and applies batches at the next offsets.
    ///
    /// # Errors
    /// The log cannot be written.
    pub async fn append(&mut self, batches: Vec<StampedBatch>, at_ms: i64) -> io::Result<()> {
        let (mut part, mut size_bytes) = (Vec::new(), 0);
        for batch in batches {
            if !part.is_empty()
                && (part.len() == ENTRY_BATCHES_MAX
                    || size_bytes + batch.size_bytes() > ENTRY_BYTES)
            {
                let body = EntryBody::Data(std::mem::take(&mut part));
                self.append_entry(body, at_ms).await?;
                size_bytes = 0;
            }
            size_bytes += batch.size_bytes();
            part.push(batch);
        }
        match part.is_empty() {
            true => Ok(()),
            false => self.append_entry(EntryBody::Data(part), at_ms).await,
        }
    }

    /// Appends and applies a command of the state machine.
    ///
    /// # Errors
    /// The log cannot be written.
    pub async fn append_command(&mut self, command: Bytes, at_ms: i64) -> io::Result<()> {
        self.append_entry(EntryBody::Control(command), at_ms).await
    }

    async fn append_entry(&mut self, body: EntryBody, appended_at_ms: i64) -> io::Result<()> {
        let (log, id) = (
            self.log,
            LogId {
                index: self.last.index.next(),
                ..self.last
            },
        );
        let mut entry = Entry {
            term: id.term,
            index: id.index,
            base_offset: Offset(-1),
            appended_at_ms,
            body,
        };
        entry.stamp_offsets(self.next_offset);

        if log.last_log_id() < Some(id) {
            wait_for_room(log, &entry).await?;
            append(log, entry.clone()).await?;
        }

        self.machine.apply(&entry).map_err(invalid_data)?;
        if log.progress().applied < Some(id) {
            log.applied(id, &mut || self.state(entry.next_offset()));
        }

        self.last = id;
        self.next_offset = entry.next_offset();
        Ok(())
    }
}

async fn wait_for_room(log: &RaftGroupLog, entry: &Entry) -> io::Result<()> {
    let has_room = async {
        while matches!(
            log.admit(entry.encoded_len() as u64),
            Err(AppendError::Full)
        ) {
            tokio::time::sleep(CAPACITY_RETRY).await;
        }
    };
    tokio::time::timeout(CAPACITY_WAIT_MAX, has_room)
        .await
        .map_err(|_| io::ErrorKind::StorageFull.into())
}
