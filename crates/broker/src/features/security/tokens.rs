//! Authenticates clients by the bearer tokens of an identity provider, for all protocols.
//!
//! Each node verifies tokens by itself.
//!
//! Invariants:
//! - A token is accepted only over TLS, unless the node's configuration allows plaintext.
//! - A token's times are compared with the cluster's clock. No token is accepted before that clock is known.
//! - A session never outlasts its token.
//! - The names of groups are reserved only on nodes with an identity provider.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Principal, Secret, TokenError, UserName, VerifiedToken};

use super::Security;

/// The longest session with one token. It bounds how long a token whose key was withdrawn stays in use, and keeps the
/// lifetime within the range that clients can compute with.
const SESSION_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a token waits for a node that has just started to learn the cluster's time.
const TIME_WAIT: Duration = Duration::from_secs(1);

impl Security {
    /// Checks that a client may send a token on a connection.
    ///
    /// # Errors
    /// The node has no identity provider, or requires TLS for tokens.
    pub(crate) fn check_token_login(&self, is_encrypted: bool) -> Result<(), TokenError> {
        match &self.core.config.tokens {
            None => Err(TokenError::NotConfigured),
            Some(verifier) if is_encrypted || verifier.allows_plaintext() => Ok(()),
            Some(_) => Err(TokenError::TlsRequired),
        }
    }

    /// Whether a name is reserved for a group, so that neither a new user nor a certificate may have it. Either would get
    /// the ACLs of that group. A user who already exists keeps the name.
    pub(crate) fn is_reserved_for_group(&self, name: &UserName) -> bool {
        name.is_group() && self.core.config.tokens.is_some() && self.access().user(name).is_none()
    }

    /// Verifies a token that arrived on a connection with or without TLS.
    ///
    /// # Errors
    /// The token is invalid, or cannot be verified at the moment.
    pub(crate) async fn verify_token(
        &self,
        token: &Secret,
        is_encrypted: bool,
    ) -> Result<Arc<VerifiedToken>, TokenError> {
        self.check_token_login(is_encrypted)?;
        let verifier = self.core.config.tokens.as_ref();
        let verifier = verifier.ok_or(TokenError::NotConfigured)?;
        let mut is_time_known = self.tokens.is_time_known.subscribe();
        let waiting = tokio::time::timeout(TIME_WAIT, is_time_known.wait_for(|&is_known| is_known));
        if waiting.await.is_err() {
            return Err(TokenError::TimeUnknown);
        }
        let download = self.latest_key_download();
        let verified = verifier.verify(token).await;
        if self.latest_key_download() != download {
            self.await_stored_keys().await;
        }
        let (verified, now) = (verified?, self.core.clock.bounds());
        match verified.check_time(now.latest_ms) {
            Ok(()) => Ok(Arc::new(verified)),
            // Kafka clients do not retry after a refusal, and the later clock may be the wrong one.
            Err(_) if verified.check_time(now.earliest_ms).is_ok() => Err(TokenError::TimeUnknown),
            Err(error) => Err(error),
        }
    }

    /// How long a principal that has just authenticated may go on before it must authenticate again. `None` means no
    /// limit.
    pub(crate) fn session_lifetime_of(&self, principal: &Principal) -> Option<Duration> {
        let token = principal.token.as_deref();
        let of_token = token.map(|token| self.token_time_left(token));
        of_token.into_iter().chain(self.session_lifetime()).min()
    }

    /// The time until a token's session ends. It is never zero, which means "no limit" in Kafka's protocol.
    pub(crate) fn token_time_left(&self, token: &VerifiedToken) -> Duration {
        let now_ms = self.core.clock.bounds().latest_ms;
        let left_ms = token.expires_at_ms.saturating_sub(now_ms).max(1);
        Duration::from_millis(left_ms.unsigned_abs()).min(SESSION_MAX)
    }
}
