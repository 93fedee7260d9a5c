//! Opens the session of an authenticated connection, for the listeners of all protocols.
//!
//! When the user is deleted, the session ends: the connection loses all rights at once, waiting fetches fail,
//! and the listener closes the connection.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Credential, Mechanism, Principal, Session};
use tokio_util::sync::CancellationToken;

use crate::Broker;
use crate::metadata::{MetadataWatch, TrackedSession};

/// The error message for requests of a session that has ended.
pub const SESSION_ENDED: &str = "the session has ended because its user was deleted";

/// How long the connection of an ended session may stay open to deliver pending responses, such as the
/// response to a user who deleted their own account.
pub const SESSION_END_GRACE: Duration = Duration::from_millis(500);

/// A session that this node tracks until the value is dropped.
pub struct OpenSession {
    principal: Principal,
    ended: CancellationToken,
    id: Option<u64>,
    metadata: MetadataWatch,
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

impl Broker {
    /// Opens a session for a principal that was authenticated against `credential`, or by a certificate.
    ///
    /// The session ends, and `ended` is cancelled, when the user or the user's credential for `mechanism` is deleted.
    /// If `credential` was replaced during authentication, the returned session has already ended. A session without a
    /// user never ends.
    #[must_use]
    pub fn open_session(
        &self,
        mut principal: Principal,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
        ended: CancellationToken,
    ) -> OpenSession {
        let metadata = self.core.metadata.clone();
        let session = Arc::new(Session::new(credential));
        let id = principal.user.as_ref().map(|user| {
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
        }
    }
}
