//! The authenticated state of one connection.
//!
//! A name does not identify a user, because a user can be deleted and another one created under the same name.
//! A connection therefore holds a session, which the node ends when the user is deleted.
//!
//! Invariant: a session that has ended never becomes valid again.

use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::{Access, Mechanism, ScramRecord, UserName};

/// The stored SCRAM credential against which a client's password was verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The mechanism of the record.
    pub mechanism: Mechanism,
    /// The record.
    pub record: ScramRecord,
}

impl Credential {
    /// Whether `user` still has this credential.
    #[must_use]
    pub fn is_current(&self, access: &Access, user: &UserName) -> bool {
        let stored = access.user(user);
        stored.and_then(|stored| stored.records.get(&self.mechanism)) == Some(&self.record)
    }
}

/// One successful authentication.
#[derive(Debug)]
pub struct Session {
    credential: Option<Credential>,
    has_ended: AtomicBool,
}

impl Session {
    /// Starts a session. `credential` is `None` if the client authenticated with a certificate.
    #[must_use]
    pub fn new(credential: Option<Credential>) -> Self {
        Self {
            credential,
            has_ended: AtomicBool::new(false),
        }
    }

    /// The credential that authenticated the client, if it used a password.
    #[must_use]
    pub fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// Ends the session.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    /// Whether the session has ended.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}
