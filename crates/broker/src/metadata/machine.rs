//! Connects the metadata state machine to Raft, and publishes the updated metadata to the node's other tasks after
//! every applied entry.

use std::sync::Arc;

use bytes::Bytes;
use floe_metadata::{Command, State};
use floe_model::Level;
use floe_raft::{CorruptState, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};

use super::sessions::{extend_to_deleted_users, requested_revocations, snapshot_revocations};
use super::view::{MetadataPublisher, MetadataWatch};

/// Handles a log entry that this build cannot decode. At feature level 1 the entry is skipped, as in the first release
/// of Floe. At higher feature levels the replica must stop instead: a newer build wrote the entry, and skipping it
/// would make this replica silently diverge from the others.
///
/// # Errors
/// The replica must stop before the entry.
fn skip_or_stop_at(level: Level, entry: &Entry, reason: &str) -> Result<(), UnreadableEntry> {
    let log_id = entry.log_id();
    if level > Level::FIRST {
        let reason = reason.to_owned();
        return Err(UnreadableEntry { log_id, reason });
    }
    tracing::error!(
        ?log_id,
        reason,
        "skipped a log entry that could not be decoded"
    );
    Ok(())
}

/// Skips a log entry that this build cannot decode, or returns an error to stop the replica, as `skip_or_stop_at` does.
/// This variant is for Raft groups other than the metadata group. The logs of those groups do not record the feature
/// level, so the cluster's current level is used.
pub(crate) fn skip_or_stop(
    metadata: &MetadataWatch,
    entry: &Entry,
    reason: &str,
) -> Result<(), UnreadableEntry> {
    skip_or_stop_at(metadata.state().level(), entry, reason)
}

/// The state machine of the metadata group.
pub(crate) struct MetadataMachine {
    state: Arc<State>,
    publisher: MetadataPublisher,
}

impl MetadataMachine {
    pub(crate) fn new(publisher: MetadataPublisher) -> Self {
        Self {
            state: Arc::default(),
            publisher,
        }
    }
}

impl StateMachine for MetadataMachine {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        let (mut revocations, access_version) = (Vec::new(), self.state.access().version());
        let is_replay = self.publisher.is_beyond(&self.state);
        let outcome = match &entry.body {
            EntryBody::Control(bytes) => match floe_metadata::decode(bytes) {
                Ok((_, Command::RaiseLevel { level, .. })) if level > Level::NEWEST => {
                    return Err(UnreadableEntry {
                        log_id: entry.log_id(),
                        reason: format!("this entry raises the feature level to {level}"),
                    });
                }
                Ok((request, command)) => {
                    if let Command::AlterAccess { edits, .. } = &command {
                        revocations = requested_revocations(edits);
                    } else if let Command::AlterAccessWithRanges { changes, .. } = &command {
                        let edits = changes.iter().filter_map(|change| change.plain().cloned());
                        revocations = requested_revocations(&edits.collect::<Vec<_>>());
                    }
                    let state = Arc::make_mut(&mut self.state);
                    let outcome = match request {
                        Some(id) => floe_metadata::apply_request(state, id, command),
                        None => floe_metadata::apply(state, command),
                    };
                    floe_metadata::encode_outcome(&outcome).into()
                }
                Err(error) => {
                    skip_or_stop_at(self.state.level(), entry, &error.to_string())?;
                    Bytes::new()
                }
            },
            EntryBody::Data(_) | EntryBody::Blank | EntryBody::Membership(_) => Bytes::new(),
        };
        // The entry that reaches the published state is not new either, but a snapshot may have left its index unpublished.
        if is_replay {
            if !self.publisher.is_beyond(&self.state) {
                self.publisher.applied(entry.index, Arc::clone(&self.state));
            }
            return Ok(outcome);
        }
        let publish = || self.publisher.applied(entry.index, Arc::clone(&self.state));
        // The version of the users and ACLs is unchanged if the command was refused or was a repetition.
        if self.state.access().version() == access_version {
            publish();
        } else {
            extend_to_deleted_users(&mut revocations, self.state.access());
            self.publisher.sessions.revoke(&revocations, publish);
        }
        Ok(outcome)
    }

    fn reconcile_after_loss(&mut self) {
        // The next command publishes the change. Nothing has to act on it before.
        let state = Arc::make_mut(&mut self.state);
        state.skip_lost_ids();
        state.evict_all_members(&std::collections::BTreeMap::new());
    }

    fn snapshot(&mut self) -> Bytes {
        self.state.snapshot().into()
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        let restored = match state {
            Some(bytes) => State::from_snapshot(bytes).map_err(|error| {
                tracing::error!(%error, "metadata snapshot is unreadable");
                CorruptState {
                    reason: "not a metadata state",
                }
            })?,
            None => State::new(),
        };
        self.state = Arc::new(restored);
        if self.publisher.is_beyond(&self.state) {
            return Ok(());
        }
        let published = self.publisher.published();
        let revocations = snapshot_revocations(published.access(), self.state.access());
        let publish = || self.publisher.restored(Arc::clone(&self.state));
        self.publisher.sessions.revoke(&revocations, publish);
        Ok(())
    }
}
