//! Tracks the authenticated sessions on this node, and ends those of deleted users.
//!
//! The metadata state machine reports each deletion as it applies the entry. A node that applies a deletion and
//! a re-creation in one batch therefore still sees the deletion. A snapshot hides the entries that it replaces,
//! so a user whose credentials differ after a snapshot counts as deleted.
//!
//! Invariants:
//! - A session ends before the state without its user becomes visible.
//! - Opening a session is atomic with that step, so a client cannot authenticate against a deleted user's
//!   credential and miss the deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_access::{Access, AccessEdit, Mechanism, Session, UserName};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// A session and the way to notify its connection.
pub(crate) struct TrackedSession {
    pub(crate) session: Arc<Session>,
    /// The SASL mechanism whose credential must continue to exist, if the client chose one.
    pub(crate) mechanism: Option<Mechanism>,
    pub(crate) ended: CancellationToken,
}

impl TrackedSession {
    fn end(&self) {
        self.session.end();
        self.ended.cancel();
    }
}

/// A user's sessions that must end: those of one mechanism, or all.
pub(crate) type Revocation = (UserName, Option<Mechanism>);

/// The open sessions of this node.
#[derive(Default)]
pub(crate) struct Sessions {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    next_id: u64,
    sessions: BTreeMap<(UserName, u64), TrackedSession>,
}

impl Sessions {
    /// Tracks a session until [`close`](Self::close) is called with the returned id. The session ends at once if
    /// `is_valid` returns false.
    pub(crate) fn open(
        &self,
        user: &UserName,
        tracked: TrackedSession,
        is_valid: impl FnOnce() -> bool,
    ) -> u64 {
        let mut table = self.table.lock();
        if !is_valid() {
            tracked.end();
        }
        let id = table.next_id;
        table.next_id += 1;
        table.sessions.insert((user.clone(), id), tracked);
        id
    }

    pub(crate) fn close(&self, user: &UserName, id: u64) {
        self.table.lock().sessions.remove(&(user.clone(), id));
    }

    /// Ends the revoked sessions, and then calls `publish` before any new session can be opened.
    pub(crate) fn revoke(&self, revocations: &[Revocation], publish: impl FnOnce()) {
        let table = self.table.lock();
        for (user, mechanism) in revocations {
            let of_user = (user.clone(), 0)..=(user.clone(), u64::MAX);
            for (_, tracked) in table.sessions.range(of_user) {
                if mechanism.is_none() || *mechanism == tracked.mechanism {
                    tracked.end();
                }
            }
        }
        publish();
    }
}

/// The sessions that `edits` revoke. Removing a credential as part of a password change revokes none, because a
/// password change leaves connections open.
pub(crate) fn requested_revocations(edits: &[AccessEdit]) -> Vec<Revocation> {
    let with_new_password = edits.iter().filter_map(|edit| match edit {
        AccessEdit::SetPassword { user, .. } => Some(user),
        _ => None,
    });
    let with_new_password: BTreeSet<_> = with_new_password.collect();
    let revocations = edits.iter().filter_map(|edit| match edit {
        AccessEdit::RemoveUser { user } => Some((user.clone(), None)),
        AccessEdit::RemovePassword { user, mechanism } if !with_new_password.contains(user) => {
            Some((user.clone(), Some(*mechanism)))
        }
        _ => None,
    });
    revocations.collect()
}

/// Extends revocations to all sessions of users who have no credential left. Kafka's API deletes a user that way.
pub(crate) fn extend_to_deleted_users(revocations: &mut [Revocation], after: &Access) {
    for (user, mechanism) in revocations {
        if after.user(user).is_none_or(|user| user.records.is_empty()) {
            *mechanism = None;
        }
    }
}

/// The users who may have been deleted between two states.
pub(crate) fn snapshot_revocations(before: &Access, after: &Access) -> Vec<Revocation> {
    let changed = before.users().filter(|(name, user)| {
        let now = after.user(name);
        now.is_none_or(|now| now.records != user.records)
    });
    changed.map(|(name, _)| (name.clone(), None)).collect()
}

#[cfg(test)]
mod tests;
