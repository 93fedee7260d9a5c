//! Authenticates requests by their tokens, and remembers verified tokens, because a signature costs more than a post.
//!
//! Invariant: a token's times and its signing key are checked at every use, also if the token is remembered.

pub(crate) mod grants;

use std::sync::Arc;
use std::time::Duration;

use floe_access::VerifiedToken;
use floe_env::Clock;
use floe_token::{GRANTS_CLAIM, Signer, SigningError, SigningKey, Verifier};
use floe_web::{Request, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use self::grants::{Grant, Grants};
use crate::recent::Recent;
use crate::refusal::Refusal;
use crate::{Limits, OauthConfig};

/// How far the backend's clock may be ahead when it signs a token of the longest lifetime.
const CLOCK_AHEAD_MAX: Duration = Duration::from_secs(60);
/// A remembered token counts once for each of these.
const WEIGHT_BYTES: usize = 512;
/// The signatures that are checked before all other ready requests get their turn.
const SIGNATURES_PER_TURN: usize = 16;

/// Signs a token as an application's backend would.
///
/// # Errors
/// The cryptographic library has failed.
pub fn sign_token(
    key: &SigningKey,
    oauth: &OauthConfig,
    user: &str,
    grants: &[Grant],
    expires_at_ms: i64,
) -> Result<String, SigningError> {
    let grants: Vec<_> = grants.iter().map(Grant::to_json).collect();

    key.sign(&json!({
        "iss": oauth.issuer,
        "aud": oauth.audience,
        "sub": user,
        "exp": expires_at_ms / 1000,
        GRANTS_CLAIM: grants,
    }))
}

pub(crate) struct Token {
    pub(crate) bearer: Bearer,
    pub(crate) grants: Grants,
}

/// Whose token it is, and how long it is valid. A stream keeps only this.
#[derive(Clone)]
pub(crate) struct Bearer {
    pub(crate) identity: VerifiedToken,
    signer: Signer,
}

pub(crate) struct Tokens {
    pub(crate) verifier: Arc<Verifier>,
    clock: Arc<dyn Clock>,
    lifetime_max: Duration,
    by_hash: Mutex<Recent<[u8; 32], Arc<Token>>>,
    turns: Semaphore,
}

impl Tokens {
    pub(crate) fn new(verifier: Verifier, limits: &Limits, clock: Arc<dyn Clock>) -> Self {
        Self {
            verifier: Arc::new(verifier),
            clock,
            lifetime_max: limits.token_lifetime,
            by_hash: Mutex::new(Recent::new(limits.remembered_tokens())),
            turns: Semaphore::new(SIGNATURES_PER_TURN),
        }
    }

    pub(crate) async fn authenticate(&self, request: &Request) -> Result<Arc<Token>, Refusal> {
        if let Some(header) = request.header("authorization")
            && let Some((scheme, text)) = header.split_once(' ')
            && scheme.eq_ignore_ascii_case("bearer")
        {
            return self.verify(text.trim()).await;
        }

        let Some(text) = request.parameter("access_token") else {
            let reason = "the request needs the header 'Authorization: Bearer TOKEN'";
            return Err(Refusal::new(
                StatusCode::UNAUTHORIZED,
                "token_missing",
                reason,
            ));
        };

        let token = self.verify(text.trim()).await?;
        if !token.grants.is_read_only() {
            return Err(Refusal::invalid_token(
                "only a read-only token may be in the URL, which proxies log; use the Authorization header",
            ));
        }
        Ok(token)
    }

    async fn verify(&self, text: &str) -> Result<Arc<Token>, Refusal> {
        let hash: [u8; 32] = Sha256::digest(text).into();
        let weight = text.len().div_ceil(WEIGHT_BYTES);

        let remembered = self.by_hash.lock().get(&hash, weight);
        if let Some(token) = remembered
            && self.verifier.trusts(&token.bearer.signer)
        {
            token.bearer.identity.check_time(self.clock.wall_ms())?;
            return Ok(token);
        }

        // Remembered tokens overtake a flood of forged ones, and the new tokens after another server has failed.
        let turn = self.turns.acquire().await;
        floe_env::yield_to_ready_tasks().await;
        drop(turn);

        let verified = Box::pin(self.verifier.verify_app_token(text.as_bytes())).await?;
        let token = Arc::new(Token {
            grants: Grants::parse(&verified.grants)?,
            bearer: Bearer {
                identity: verified.identity,
                signer: verified.signer,
            },
        });

        let left = self.time_left(&token.bearer)?;
        if left > self.lifetime_max + CLOCK_AHEAD_MAX {
            return Err(Refusal::invalid_token(format!(
                "the token expires in {} s, but limits.token_lifetime allows only {} s",
                left.as_secs(),
                self.lifetime_max.as_secs()
            )));
        }

        self.by_hash.lock().insert(hash, Arc::clone(&token), weight);
        Ok(token)
    }

    /// Checks that a token is still valid, and returns the time until it expires.
    pub(crate) fn time_left(&self, bearer: &Bearer) -> Result<Duration, Refusal> {
        let now_ms = self.clock.wall_ms();
        bearer.identity.check_time(now_ms)?;

        if !self.verifier.trusts(&bearer.signer) {
            return Err(Refusal::invalid_token(
                "the token's signing key has been removed",
            ));
        }

        let left_ms = bearer.identity.expires_at_ms.abs_diff(now_ms);
        Ok(Duration::from_millis(left_ms))
    }
}
