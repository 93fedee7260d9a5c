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

/// An authenticated client session, with the means to notify the client's connection when the session ends.
pub(crate) struct TrackedSession {
    pub(crate) session: Arc<Session>,
    /// The SASL mechanism that the client authenticated with, if the client chose one. The session ends when the user's
    /// credential for this mechanism is deleted.
    pub(crate) mechanism: Option<Mechanism>,
    pub(crate) ended: CancellationToken,
}

impl TrackedSession {
    fn end(&self) {
        self.session.end();
        self.ended.cancel();
    }
}

/// Identifies the sessions of a user that must end: the sessions that authenticated with the given SASL mechanism, or
/// all sessions if the mechanism is `None`.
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

/// Returns the client sessions that must end because of `edits`. Removing a credential as part of a password change
/// ends no sessions, because a password change leaves connections open.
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

/// Widens each revocation to all of the user's sessions if the user has no credential left in `after`. Kafka's API
/// deletes a user by deleting all of the user's credentials.
pub(crate) fn extend_to_deleted_users(revocations: &mut [Revocation], after: &Access) {
    for (user, mechanism) in revocations {
        if after.user(user).is_none_or(|user| user.records.is_empty()) {
            *mechanism = None;
        }
    }
}

/// Returns the sessions to end when a snapshot replaces the users in `before` with those in `after`: the sessions of
/// every user who may have been deleted in between.
pub(crate) fn snapshot_revocations(before: &Access, after: &Access) -> Vec<Revocation> {
    let changed = before.users().filter(|(name, user)| {
        let now = after.user(name);
        now.is_none_or(|now| now.records != user.records)
    });
    changed.map(|(name, _)| (name.clone(), None)).collect()
}

#[cfg(test)]
mod tests;
