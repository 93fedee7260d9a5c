//! What passwords are checked against (RFC 5802).

use std::fmt;

use serde::{Deserialize, Serialize};

/// The ways to log in with a password that is never sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
}

impl Mechanism {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::ScramSha256, Self::ScramSha512];

    /// The registered name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// Bytes of its keys.
    #[must_use]
    pub fn key_bytes(self) -> usize {
        match self {
            Self::ScramSha256 => 32,
            Self::ScramSha512 => 64,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What proves a password without telling it. Neither its printed form nor a comparison of it is meant
/// for the keys: proofs are compared in constant time.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramRecord {
    /// Random bytes that make equal passwords differ.
    pub salt: Vec<u8>,
    /// How often the password is hashed.
    pub iterations: u32,
    /// Checks the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs for the server.
    pub server_key: Vec<u8>,
}

impl ScramRecord {
    /// Fewest iterations, Kafka's rule.
    pub const ITERATIONS_MIN: u32 = 4096;
    /// Most iterations, Kafka's rule: each login costs them.
    pub const ITERATIONS_MAX: u32 = 16_384;
    /// Longest salt, bytes.
    pub const SALT_BYTES_MAX: usize = 256;

    /// Whether a login can be checked with it.
    #[must_use]
    pub fn is_sound(&self, mechanism: Mechanism) -> bool {
        let keys = [&self.stored_key, &self.server_key];
        (Self::ITERATIONS_MIN..=Self::ITERATIONS_MAX).contains(&self.iterations)
            && (1..=Self::SALT_BYTES_MAX).contains(&self.salt.len())
            && keys.iter().all(|key| key.len() == mechanism.key_bytes())
    }
}

impl fmt::Debug for ScramRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramRecord")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// The record that a login is checked with.
#[derive(Clone, Debug)]
pub struct FoundRecord {
    /// The user's, or one that looks the same.
    pub record: ScramRecord,
    /// Whether the user has it. Otherwise the login goes through the same steps and fails.
    pub is_known: bool,
}
