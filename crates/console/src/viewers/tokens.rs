//! Keeps a Floe client for each bearer token.
//!
//! The client presents the same token to the nodes, so each of them verifies it and applies the ACLs of its groups.
//! Clients are kept per token and not per user, because two tokens of one user can have different groups.
//!
//! Invariants:
//! - Every request is verified, even if its token already has a client.
//! - A token's streams end when the token expires.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Principal, Secret};
use floe_broker::OpenSession;
use floe_client::Client;
use floe_model::ordering::OrderBy as _;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Viewers;
use crate::api::Api;

/// The maximum number of tokens for which the console caches a client. At this limit, the client of the least recently
/// used token is dropped.
const TOKENS_MAX: usize = 32;

/// A token that has been verified.
pub(super) struct KnownToken {
    token: Secret,
    session: OpenSession,
    api: Arc<Api>,
    /// Ends the client's background work when the entry is dropped.
    _stop: DropGuard,
    last_seen: Duration,
}

impl Viewers {
    /// Returns or creates the `Api` instance of a token that has just been verified as `principal`.
    pub(super) fn api_of_token(&self, principal: &Principal, token: Secret) -> Arc<Api> {
        let (broker, now) = (&self.broker, self.env.clock.now());
        let mut tokens = self.tokens.lock();
        tokens.retain(|known| !known.session.ended().is_cancelled());
        if let Some(known) = tokens.iter_mut().find(|known| known.token.is_same(&token)) {
            known.last_seen = now;
            return Arc::clone(&known.api);
        }
        if tokens.len() >= TOKENS_MAX {
            tokens.order_by_key(|known| known.last_seen);
            tokens.remove(0);
        }
        let login = Client::builder().token(token.expose());
        let (stop, ended) = (self.stop.child_token(), CancellationToken::new());
        let session = broker.open_session(principal.clone(), None, None, ended.clone());
        let options = self.options.clone();
        let api = Api::start(broker, options, &self.env, login, ended, &stop, &self.tasks);
        let api = Arc::new(api);
        tokens.push(KnownToken {
            token,
            session,
            api: Arc::clone(&api),
            _stop: stop.drop_guard(),
            last_seen: now,
        });
        api
    }
}
