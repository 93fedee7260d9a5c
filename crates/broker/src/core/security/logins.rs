//! What logins share.

use std::sync::OnceLock;

use floe_access::{ScramRecord, Secret};
use tokio::sync::Semaphore;

/// Passwords that are hashed at a time.
const HASHED_AT_A_TIME: usize = 2;

/// What logins share.
pub(crate) struct Logins {
    /// The credentials of the local administrator, once a password was made for it.
    pub(crate) local: OnceLock<ScramRecord>,
    /// The secret with which this node's console acts for users who have certificates, and its record.
    pub(crate) console: OnceLock<(Secret, ScramRecord)>,
    /// Who hashes a password.
    pub(crate) hashing: Semaphore,
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            local: OnceLock::new(),
            console: OnceLock::new(),
            hashing: Semaphore::new(HASHED_AT_A_TIME),
        }
    }
}
