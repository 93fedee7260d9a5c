//! The state that all authentications on this node share.

use std::sync::OnceLock;

use floe_access::{ScramRecord, Secret};
use tokio::sync::Semaphore;

/// The limit on concurrent password hashes, which are expensive by design.
const HASHED_AT_A_TIME: usize = 2;

/// The node's own credentials, and the limit on password hashing.
pub(crate) struct Logins {
    /// The SCRAM record of the local administrator, once its password has been generated.
    pub(crate) local: OnceLock<ScramRecord>,
    /// The secret with which this node's web console authenticates on behalf of users who presented a client
    /// certificate, and the SCRAM record that verifies the secret.
    pub(crate) console: OnceLock<(Secret, ScramRecord)>,
    /// Limits how many passwords are hashed concurrently. Hashing a password requires one permit.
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
