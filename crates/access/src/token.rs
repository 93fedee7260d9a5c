//! The result of verifying a bearer token, and the interface through which a node has tokens verified.
//!
//! The implementation is in `floe-token`, so that the broker depends on neither TLS nor HTTP.
//!
//! Invariant: no error contains the token or its signature.

pub(crate) mod keys;

use std::fmt::Debug;
use std::pin::Pin;

use self::keys::{KeyDownloader, TokenSettings};
use crate::{Secret, UserName};

/// The maximum size of a token in bytes. A token that lists a few hundred groups fits.
pub const TOKEN_BYTES_MAX: usize = 32 << 10;

/// How far the identity provider's clock may be ahead. A client uses a token as soon as it is issued, so its start
/// needs this tolerance. Its expiry does not, because clients renew a token well before that time.
const CLOCK_AHEAD_MS_MAX: i64 = 60_000;

/// The identity that a token proves while it is [valid](Self::check_time).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The user. It is never the name of a group.
    pub user: UserName,
    /// The user's groups, each as [`UserName::group`] returns it.
    pub groups: Vec<UserName>,
    /// The expiry time in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
    /// The time before which the token is not valid, if it has one.
    pub not_before_ms: Option<i64>,
}

impl VerifiedToken {
    /// Checks that the token is valid at `now_ms`.
    ///
    /// # Errors
    /// The token has expired or is not valid yet.
    pub fn check_time(&self, now_ms: i64) -> Result<(), TokenError> {
        if self.expires_at_ms <= now_ms {
            let ago_s = now_ms.saturating_sub(self.expires_at_ms) / 1000;
            return Err(TokenError::Expired { ago_s });
        }
        match self.not_before_ms.map(|at_ms| at_ms.saturating_sub(now_ms)) {
            Some(early_ms) if early_ms > CLOCK_AHEAD_MS_MAX => Err(TokenError::NotYetValid {
                in_s: early_ms / 1000,
            }),
            Some(_) | None => Ok(()),
        }
    }
}

/// Why a token was not accepted. The messages are sent to the client and written to the audit log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The node has no identity provider.
    #[error("this node does not accept tokens, because oauth.issuer is not set")]
    NotConfigured,
    /// The connection is not encrypted.
    #[error("tokens are accepted only over TLS, unless oauth.allow_plaintext is set")]
    TlsRequired,
    /// The token exceeds [`TOKEN_BYTES_MAX`].
    #[error("the token is larger than {TOKEN_BYTES_MAX} bytes")]
    TooLarge,
    /// The token is not a signed JWT. The value says what is wrong with it.
    #[error("the token is not a signed JSON Web Token: {0}")]
    Malformed(&'static str),
    /// The token is from another identity provider.
    #[error("the token's issuer is {found:?}, which is not oauth.issuer")]
    Issuer {
        /// The beginning of the issuer in the token.
        found: String,
    },
    /// The identity provider does not publish the key that the token names.
    #[error("the token's signing key {key_id:?} is not in the identity provider's key set")]
    UnknownKey {
        /// The beginning of the key id in the token.
        key_id: String,
    },
    /// The token's header names another algorithm than its key has.
    #[error("the token's algorithm {found:?} is not the algorithm of its signing key")]
    Algorithm {
        /// The beginning of the algorithm in the token.
        found: String,
    },
    /// The token was not signed with the key, or was changed afterwards.
    #[error("the token's signature is invalid")]
    Signature,
    /// The token is for another service.
    #[error("the token's audience is {found:?}, which is not in oauth.audience")]
    Audience {
        /// The beginning of the audiences in the token.
        found: String,
    },
    /// The token is not a bearer access token. The value completes the sentence.
    #[error("the token is not a bearer access token: {0}")]
    Type(&'static str),
    /// The token has expired.
    #[error("the token expired {ago_s} s ago")]
    Expired {
        /// The time since the expiry, by the cluster's clock.
        ago_s: i64,
    },
    /// The token is not valid yet.
    #[error("the token becomes valid in {in_s} s; check the clocks")]
    NotYetValid {
        /// The time until the token is valid, by the cluster's clock.
        in_s: i64,
    },
    /// A claim is missing or has an unusable value.
    #[error("the token's claim '{claim}' {problem}")]
    Claim {
        /// The name of the claim.
        claim: String,
        /// The problem, phrased to follow the name.
        problem: &'static str,
    },
    /// The token may be valid, but the node could not load the current keys.
    #[error("the identity provider's keys are not available; the node's log has the cause")]
    KeysUnavailable,
    /// The token may be valid, but the node has just started, or the nodes' clocks disagree without a majority.
    #[error(
        "the node cannot tell whether the token has expired, because it has not confirmed its clock with other nodes"
    )]
    TimeUnknown,
}

impl TokenError {
    /// Whether the same token may be accepted in a moment.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::KeysUnavailable | Self::TimeUnknown)
    }
}

/// The pending result of [`TokenVerifier::verify`].
pub type TokenVerification<'a> =
    Pin<Box<dyn Future<Output = Result<VerifiedToken, TokenError>> + Send + 'a>>;

/// Verifies the tokens of one identity provider.
pub trait TokenVerifier: Debug + Send + Sync {
    /// Checks a token's signature and claims, except its times, which the caller checks against the cluster's clock. It
    /// takes less than two seconds, even if it has to load new keys.
    fn verify<'a>(&'a self, token: &'a Secret) -> TokenVerification<'a>;

    /// Whether clients may send tokens over connections without TLS.
    fn allows_plaintext(&self) -> bool;

    /// Whether the last attempt to load the keys failed, or found no usable key.
    fn has_reload_failed(&self) -> bool;

    /// Whether any key is in use, so that some token could be accepted.
    fn has_keys(&self) -> bool;

    /// Whether tokens can make their holders members of groups.
    fn has_groups(&self) -> bool;

    /// The settings that decide which tokens are accepted.
    fn settings(&self) -> TokenSettings;

    /// The downloader of the keys, unless they come from a file.
    fn downloader(&self) -> Option<&dyn KeyDownloader>;
}

#[cfg(test)]
mod tests;
