//! Opens the session of an authenticated connection, for the listeners of all protocols.
//!
//! When the user is deleted, the session ends: the connection loses all rights at once, waiting fetches fail,
//! and the listener closes the connection.
//!
//! The session of a token ends when the token expires. Its client is expected to return with a new token, so requests
//! that are already in progress keep their rights: a denial would not be retried.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Credential, Mechanism, Principal, Session, VerifiedToken};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Security;
use crate::metadata::{MetadataWatch, TrackedSession};

/// The error message for requests of a session that has ended.
pub const SESSION_ENDED: &str =
    "the session has ended because its user was deleted or its token has expired";

/// How long the connection of an ended session may stay open to deliver pending responses, such as the
/// response to a user who deleted their own account.
pub const SESSION_END_GRACE: Duration = Duration::from_millis(500);

/// The interval at which a token's session is compared with the cluster's clock, which may have been corrected.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A session that this node tracks until the value is dropped.
pub struct OpenSession {
    principal: Principal,
    ended: CancellationToken,
    id: Option<u64>,
    metadata: MetadataWatch,
    /// Stops the task that waits for the token's expiry.
    _expiry: Option<DropGuard>,
}

impl OpenSession {
    /// The principal, bound to this session.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The token that is cancelled when the session ends.
    #[must_use]
    pub fn ended(&self) -> &CancellationToken {
        &self.ended
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        if let (Some(user), Some(id)) = (&self.principal.user, self.id) {
            self.metadata.sessions().close(user, id);
        }
    }
}

impl Security {
    /// Opens a session for a principal that was authenticated against `credential`, by a certificate or by a token.
    ///
    /// The session ends, and `ended` is cancelled, when the user or the user's credential for `mechanism` is deleted.
    /// If `credential` was replaced during authentication, the returned session has already ended. A session without a
    /// user never ends. For a token, `ended` is cancelled at its expiry instead, unless the session was dropped before.
    pub(crate) fn open_session(
        &self,
        mut principal: Principal,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
        ended: CancellationToken,
    ) -> OpenSession {
        let metadata = self.core.metadata.clone();
        let session = Arc::new(Session::new(credential));
        let token = principal.token.as_deref();
        let expiry = token.map(|token| self.cancel_at_expiry(token, &ended));
        // The user of a token is unrelated to a stored user with the same name.
        let stored_user = principal.user.as_ref().filter(|_| token.is_none());
        let id = stored_user.map(|user| {
            let tracked = TrackedSession {
                session: Arc::clone(&session),
                mechanism,
                ended: ended.clone(),
            };
            metadata.sessions().open(user, tracked, || {
                let credential = session.credential();
                credential.is_none_or(|credential| credential.is_current(&self.access(), user))
            })
        });
        principal.session = Some(session);
        OpenSession {
            principal,
            ended,
            id,
            metadata,
            _expiry: expiry,
        }
    }

    /// Cancels `ended` when the token expires, unless the returned guard has been dropped by then.
    fn cancel_at_expiry(&self, token: &VerifiedToken, ended: &CancellationToken) -> DropGuard {
        let (dropped, ended) = (CancellationToken::new(), ended.clone());
        let guard = dropped.clone().drop_guard();
        let (lifetime, expires_at_ms) = (self.token_time_left(token), token.expires_at_ms);
        let clock = Arc::clone(&self.core.clock);
        let expired = async move {
            while clock.bounds().earliest_ms < expires_at_ms {
                tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
            }
        };
        self.core.spawn_until_stop(async move {
            let ending = tokio::time::timeout(lifetime, expired);
            if dropped.run_until_cancelled(ending).await.is_some() {
                ended.cancel();
            }
        });
        guard
    }
}
