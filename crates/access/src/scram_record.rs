//! The SCRAM credential that a server stores instead of a password (RFC 5802).

use std::fmt;

use serde::{Deserialize, Serialize};

/// The supported SCRAM mechanisms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
}

impl Mechanism {
    /// Every mechanism.
    pub const ALL: [Self; 2] = [Self::ScramSha256, Self::ScramSha512];

    /// The SASL name of the mechanism.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of the mechanism's keys in bytes.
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

/// A SCRAM credential, which verifies a password without revealing it. `Debug` omits the keys. `==` is not
/// constant-time and must not be used to verify a client's proof.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramRecord {
    /// Random bytes, so that equal passwords have different credentials.
    pub salt: Vec<u8>,
    /// The number of PBKDF2 iterations.
    pub iterations: u32,
    /// The key that verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves its identity to the client.
    pub server_key: Vec<u8>,
}

impl ScramRecord {
    /// The minimum number of iterations, as in Kafka.
    pub const ITERATIONS_MIN: u32 = 4096;
    /// The maximum number of iterations, as in Kafka. It limits the CPU time of each authentication.
    pub const ITERATIONS_MAX: u32 = 16_384;
    /// The maximum length of the salt in bytes.
    pub const SALT_BYTES_MAX: usize = 256;

    /// Whether the iterations, the salt and the key lengths are valid for the mechanism.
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

/// The credential against which an authentication attempt is verified.
#[derive(Clone, Debug)]
pub struct FoundRecord {
    /// The user's credential, or a decoy that is indistinguishable from a real one.
    pub record: ScramRecord,
    /// Whether the credential is real. With a decoy, authentication goes through the same steps and then fails.
    pub is_known: bool,
}
