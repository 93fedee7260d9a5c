//! The interface through which a node stores the identity provider's keys in the cluster metadata, and uses stored keys
//! while the provider is down.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A hash of a setting. Nodes exchange and store it instead of the value, which can contain a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 8]);

impl Fingerprint {
    /// Hashes a list of texts. The metadata stores the result, so it must never change.
    #[must_use]
    pub fn of<T: AsRef<str>>(parts: impl IntoIterator<Item = T>) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part.as_ref());
            hash.update([0]);
        }
        let digest = hash.finalize();
        Self(std::array::from_fn(|index| digest[index]))
    }
}

/// The settings that must be equal on all nodes, by name.
pub type TokenSettings = BTreeMap<String, Fingerprint>;

/// Public signing keys, each as a JSON Web Key in a canonical form.
pub type PublicKeys = BTreeSet<String>;

/// The result of a successful download.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDownload {
    /// The keys. There are none if the provider has withdrawn them all.
    pub keys: Arc<PublicKeys>,
    /// When the download began, by the node's monotonic clock. It identifies the download.
    pub began_at: Duration,
}

/// A verifier whose keys come from a URL.
pub trait KeyDownloader: Send + Sync {
    /// Identifies the issuer and the URL.
    fn source_id(&self) -> Fingerprint;

    /// How long after their download keys may be used while further downloads fail.
    fn age_max(&self) -> Duration;

    /// This node's latest successful download.
    fn latest(&self) -> Option<KeyDownload>;

    /// Requests another download.
    fn request_download(&self);

    /// Requests another download, and returns within a few seconds whether the provider delivers its keys.
    fn is_provider_up(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;

    /// Sets the keys to use while downloads fail, instead of those of the download that began at `replaced`. They were
    /// downloaded `age` ago. The call has no effect if that download is no longer the latest.
    fn fall_back_on(&self, keys: &PublicKeys, age: Duration, replaced: Option<Duration>);
}
