//! The identity provider's keys as a node last downloaded them. They exist from feature level 10 on.
//!
//! A node that starts while the provider is down verifies tokens with these keys. Nodes can have different providers, for
//! example during a rolling change of the settings, so the keys are stored by source.
//!
//! Invariants:
//! - Keys are replaced only by a proposer that knew the current version, so a delayed command cannot bring back a key
//!   that the provider has withdrawn.
//! - At most [`SOURCES_MAX`] sources are stored, each with at most [`TOKEN_KEYS_BYTES_MAX`] of keys.

use std::sync::Arc;

use floe_access::{Fingerprint, PublicKeys};
use serde::{Deserialize, Serialize};

use crate::State;

/// The maximum size of one source's keys in bytes. It holds more than 150 RSA keys.
pub const TOKEN_KEYS_BYTES_MAX: usize = 64 << 10;
/// The maximum number of sources. Nodes normally share one, and have two during a rolling change of their settings. A
/// further one replaces the source with the oldest download.
const SOURCES_MAX: usize = 4;

/// The stored keys of one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKeys {
    /// The number of this version, starting at 1.
    pub version: u64,
    /// When the download began, by the cluster's clock.
    pub downloaded_at_ms: i64,
    /// The keys.
    pub keys: PublicKeys,
}

impl State {
    /// The stored keys of a source.
    #[must_use]
    pub fn token_keys(&self, source: Fingerprint) -> Option<&TokenKeys> {
        self.token_keys.get(&source)
    }

    /// Stores `keys` if they are the next version. Returns whether it did.
    pub(crate) fn store_token_keys(&mut self, source: Fingerprint, keys: TokenKeys) -> bool {
        let current = self.token_keys(source).map_or(0, |stored| stored.version);
        let size_bytes: usize = keys.keys.iter().map(String::len).sum();
        if keys.version != current + 1 || size_bytes > TOKEN_KEYS_BYTES_MAX {
            return false;
        }
        let all = Arc::make_mut(&mut self.token_keys);
        if current == 0 && all.len() >= SOURCES_MAX {
            let oldest = all.iter().min_by_key(|(_, stored)| stored.downloaded_at_ms);
            let oldest = oldest.map(|(&source, _)| source);
            all.retain(|&source, _| Some(source) != oldest);
        }
        all.insert(source, keys);
        true
    }
}
