//! Verifies tokens with the current keys, and reloads those keys in one background task.
//!
//! An identity provider may sign with a new key as soon as it has published that key. Kafka clients do not retry after
//! an authentication failure, so a token that the current keys do not verify waits for a reload before it is refused.
//!
//! Invariants:
//! - A token with an unknown key is refused only after a successful reload that began after the token arrived.
//! - Reloads begin at least [`RELOAD_GAP`] apart, whatever clients send.
//! - If a reload fails, the previous keys stay in use. If it succeeds, removed keys stop working at once.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{Secret, TokenError, TokenVerification, TokenVerifier, VerifiedToken};
use floe_env::{Env, timer_deadline};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep_until, timeout, timeout_at};

use crate::claims::ClaimRules;
use crate::jwt::Jwt;
use crate::key_set::KeySet;
use crate::source::{KeySource, LoadError, read_file};

/// The minimum time between the beginnings of two reloads.
const RELOAD_GAP: Duration = Duration::from_secs(1);
/// How long a token waits for a reload. It must be less than the timeout of the native protocol's handshake.
const RELOAD_WAIT: Duration = Duration::from_millis(1_500);
/// The maximum interval between reloads of a file, and between attempts after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The single sign-on settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierSettings {
    /// The required claims.
    pub rules: ClaimRules,
    /// Where the keys are.
    pub source: KeySource,
    /// The interval at which the keys are reloaded, which bounds how long a withdrawn key is still accepted.
    pub refresh_interval: Duration,
    /// Whether clients may send tokens over connections without TLS.
    pub allows_plaintext: bool,
}

/// Verifies the tokens of one identity provider. [`Verifier::follow`] must be running.
pub struct Verifier {
    settings: VerifierSettings,
    env: Env,
    /// Only the task that runs `follow` changes this value.
    keys: watch::Sender<Keys>,
    reload_wanted: Notify,
}

/// The keys in use, and the progress of reloading them. Reloads are numbered from 1.
#[derive(Clone, Default)]
struct Keys {
    set: Arc<KeySet>,
    last_begun: u64,
    last_finished: u64,
    last_succeeded: u64,
}

impl Verifier {
    /// Reads the files that the settings name. It does not contact the identity provider, so that a node can start
    /// while the provider is down.
    ///
    /// # Errors
    /// The key file or the CA file cannot be used.
    pub fn new(settings: VerifierSettings, env: &Env) -> Result<Self, LoadError> {
        let set = match &settings.source {
            KeySource::File(path) => with_keys(read_file(&*env.vfs, path)?)?,
            KeySource::Url { url, ca } => {
                url.environment(env, ca.as_deref())?;
                KeySet::default()
            }
        };
        let keys = Keys {
            set: Arc::new(set),
            ..Keys::default()
        };
        Ok(Self {
            settings,
            env: env.clone(),
            keys: watch::Sender::new(keys),
            reload_wanted: Notify::new(),
        })
    }

    /// Where the keys are.
    #[must_use]
    pub fn source(&self) -> &KeySource {
        &self.settings.source
    }

    /// Loads the keys once, to check the settings.
    ///
    /// # Errors
    /// The keys cannot be loaded, or none of them is usable.
    pub async fn check(&self) -> Result<(), LoadError> {
        with_keys(self.source().load(&self.env).await?).map(drop)
    }

    /// Reloads the keys periodically and when a token needs it, until the future is dropped.
    pub async fn follow(self: Arc<Self>) {
        let mut last_fault = None;
        loop {
            let earliest = timer_deadline(RELOAD_GAP);
            let fault = self.reload().await.err().map(|fault| fault.to_string());
            let source = self.source();
            match (&fault, &last_fault) {
                (Some(fault), last) if last.as_ref() != Some(fault) => {
                    tracing::warn!(%source, %fault, "cannot load the identity provider's keys; tokens that need a new key are not accepted");
                }
                (None, Some(_)) => {
                    tracing::info!(%source, "the identity provider's keys are available again");
                }
                _ => {}
            }
            let mut interval = self.settings.refresh_interval;
            if fault.is_some() || matches!(source, KeySource::File(_)) {
                interval = interval.min(RETRY_INTERVAL);
            }
            last_fault = fault;
            // The timeout is the periodic reload.
            let _is_wanted = timeout(interval, self.reload_wanted.notified()).await;
            sleep_until(earliest).await;
        }
    }

    async fn reload(&self) -> Result<(), LoadError> {
        self.keys.send_modify(|keys| keys.last_begun += 1);
        let loaded = self.source().load(&self.env).await.map(Arc::new);
        self.keys.send_modify(|keys| {
            keys.last_finished = keys.last_begun;
            if let Ok(set) = &loaded {
                if set.ids() != keys.set.ids() {
                    tracing::info!(key_ids = ?set.ids(), "loaded the identity provider's keys");
                }
                keys.set = Arc::clone(set);
                keys.last_succeeded = keys.last_begun;
            }
        });
        // An empty set is applied too, because that is how a provider withdraws its only key.
        match loaded?.is_empty() {
            true => Err(LoadError::NoKeys),
            false => Ok(()),
        }
    }

    async fn verify_token(&self, token: &Secret) -> Result<VerifiedToken, TokenError> {
        let jwt = Jwt::parse(token.expose())?;
        self.settings.rules.check_issuer(&jwt.claims)?;
        self.verify_signature(&jwt).await?;
        let now_ms = self.env.clock.wall_ms();
        self.settings.rules.identify(&jwt.claims, now_ms)
    }

    /// Any failure can mean that the keys are outdated, because a provider may reuse a key id or omit it.
    async fn verify_signature(&self, jwt: &Jwt<'_>) -> Result<(), TokenError> {
        let mut updates = self.keys.subscribe();
        let mut keys = updates.borrow_and_update().clone();
        let Err(mut error) = keys.set.verify(jwt) else {
            return Ok(());
        };
        let (needed, deadline) = (keys.last_begun + 1, timer_deadline(RELOAD_WAIT));
        self.reload_wanted.notify_one();
        while keys.last_finished < needed {
            if !matches!(timeout_at(deadline, updates.changed()).await, Ok(Ok(()))) {
                break;
            }
            let tried = keys.last_succeeded;
            keys = updates.borrow_and_update().clone();
            if keys.last_succeeded > tried {
                match keys.set.verify(jwt) {
                    Ok(()) => return Ok(()),
                    Err(newer) => error = newer,
                }
            }
        }
        match error {
            TokenError::UnknownKey { .. } if keys.last_succeeded < needed => {
                Err(TokenError::KeysUnavailable)
            }
            error => Err(error),
        }
    }
}

fn with_keys(set: KeySet) -> Result<KeySet, LoadError> {
    match set.is_empty() {
        true => Err(LoadError::NoKeys),
        false => Ok(set),
    }
}

impl TokenVerifier for Verifier {
    fn verify<'a>(&'a self, token: &'a Secret) -> TokenVerification<'a> {
        Box::pin(self.verify_token(token))
    }

    fn allows_plaintext(&self) -> bool {
        self.settings.allows_plaintext
    }

    fn has_reload_failed(&self) -> bool {
        let keys = self.keys.borrow();
        keys.last_succeeded < keys.last_finished || (keys.last_finished > 0 && keys.set.is_empty())
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
