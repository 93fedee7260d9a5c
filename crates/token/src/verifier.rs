//! Verifies tokens with the current keys, and reloads those keys in one background task.
//!
//! An identity provider may sign with a new key as soon as it has published that key. Kafka clients do not retry after
//! an authentication failure, so a token that the current keys do not verify waits for a reload before it is refused.
//!
//! Invariants:
//! - A token with an unknown key is refused only after a successful reload that began after the token arrived.
//! - Reloads begin at least [`RELOAD_GAP`] apart, whatever clients send.
//! - After a successful reload, only its keys are used, so removed keys stop working at once.
//! - After a failed reload, the last good keys stay in use until they reach the maximum age. They are this node's own,
//!   unless the node has supplied newer ones from the metadata.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    Fingerprint, KeyDownload, KeyDownloader, PublicKeys, Secret, TokenError, TokenSettings,
    TokenVerification, TokenVerifier, VerifiedToken,
};
use floe_env::{Env, timer_deadline};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep_until, timeout, timeout_at};

use crate::claims::{ClaimRules, GRANTS_CLAIM, missing, unusable};
use crate::jwt::Jwt;
use crate::key_set::{KeySet, Signer};
use crate::source::{KeySource, LoadError, read_file};
use crate::token_type;

/// The minimum time between the beginnings of two reloads.
const RELOAD_GAP: Duration = Duration::from_secs(1);
/// How long a token waits for a reload. It must be less than the timeout of the native protocol's handshake.
pub const RELOAD_WAIT: Duration = Duration::from_millis(1_500);
/// The maximum interval between reloads of a file, and between attempts after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long the check whether the provider is up waits for a reload.
const PROBE_WAIT: Duration = Duration::from_secs(3);
/// If the provider is too slow for that check, it counts as up for this long after a successful reload began.
const SLOW_PROVIDER_GRACE: Duration = Duration::from_secs(30);

/// The single sign-on settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierSettings {
    /// The required claims.
    pub rules: ClaimRules,
    /// Where the keys are.
    pub source: KeySource,
    /// The interval at which the keys are reloaded, which bounds how long a withdrawn key is still accepted.
    pub refresh_interval: Duration,
    /// How long after they were loaded keys stay in use while reloads fail.
    pub age_max: Duration,
    /// Whether clients may send tokens over connections without TLS.
    pub allows_plaintext: bool,
}

/// A verified token for an app server.
#[derive(Debug)]
pub struct AppToken {
    /// The user, and the times that the caller must check.
    pub identity: VerifiedToken,
    /// The value of [`GRANTS_CLAIM`].
    pub grants: serde_json::Value,
    /// The key for [`Verifier::trusts`].
    pub signer: Signer,
}

/// Verifies the tokens of one identity provider. [`Verifier::follow`] must be running.
pub struct Verifier {
    settings: VerifierSettings,
    env: Env,
    /// Only the task that runs `follow` changes this value, apart from its fallback.
    keys: watch::Sender<Keys>,
    reload_wanted: Notify,
}

/// The keys in use, and the progress of reloading them. Reloads are numbered from 1.
#[derive(Clone, Default)]
struct Keys {
    /// The keys of the last successful reload, and when it began.
    own: Option<(Arc<KeySet>, Duration)>,
    /// Newer keys from the metadata, and the time until which they may be used.
    fallback: Option<(Arc<KeySet>, Duration)>,
    last_begun: u64,
    last_finished: u64,
    last_succeeded: u64,
}

impl Keys {
    fn has_failed(&self) -> bool {
        self.last_succeeded < self.last_finished
    }

    fn own_began_at(&self) -> Option<Duration> {
        self.own.as_ref().map(|(_, began_at)| *began_at)
    }
}

impl Verifier {
    /// Reads the files that the settings name. It does not contact the identity provider, so that a node can start
    /// while the provider is down.
    ///
    /// # Errors
    /// The key file, the CA file or the token file cannot be used.
    pub fn new(settings: VerifierSettings, env: &Env) -> Result<Self, LoadError> {
        let set = match &settings.source {
            KeySource::File(path) => Some(with_keys(read_file(&*env.vfs, path)?)?),
            KeySource::Inline(text) => Some(with_keys(KeySet::parse(text.as_bytes())?)?),
            KeySource::Url { .. } => settings.source.prepare_download(env).map(|_| None)?,
        };
        let keys = Keys {
            own: set.map(|set| (Arc::new(set), env.clock.now())),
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

    /// Loads the keys once, to check the settings. Describes each signing key that cannot be used.
    ///
    /// # Errors
    /// The keys cannot be loaded, or none of them is usable.
    pub async fn check(&self) -> Result<Vec<String>, LoadError> {
        let set = with_keys(self.source().load(&self.env).await?)?;
        Ok(set.skipped)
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
        let began_at = self.env.clock.now();
        let loaded = self.source().load(&self.env).await.map(Arc::new);
        self.keys.send_modify(|keys| {
            keys.last_finished = keys.last_begun;
            if let Ok(set) = &loaded {
                if keys
                    .own
                    .as_ref()
                    .is_none_or(|(own, _)| own.ids() != set.ids())
                {
                    tracing::info!(key_ids = ?set.ids(), "loaded the identity provider's keys");
                }

                // The keys of a file are in use before the first reload.
                let is_known = keys.last_succeeded > 0
                    && keys.own.as_ref().is_some_and(|(own, _)| own.skipped == set.skipped);
                if !is_known && !set.skipped.is_empty() {
                    tracing::warn!(keys = ?set.skipped, "skipped signing keys that are invalid or have an unsupported algorithm");
                }

                (keys.own, keys.fallback) = (Some((Arc::clone(set), began_at)), None);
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

        // With a shared issuer and audience, every customer of an application would otherwise be a user of the cluster.
        if jwt.claims.contains_key(GRANTS_CLAIM) {
            return Err(unusable(
                GRANTS_CLAIM,
                "makes it valid only for app servers",
            ));
        }

        self.verify_signature(&jwt).await?;
        self.identify(&jwt)
    }

    /// Checks the signature and the claims of an app server's token, except its times and the content of its grants.
    ///
    /// # Errors
    /// The token is invalid, or the keys are not available.
    pub async fn verify_app_token(&self, token: &[u8]) -> Result<AppToken, TokenError> {
        let mut jwt = Jwt::parse(token)?;
        self.settings.rules.check_issuer(&jwt.claims)?;

        let keys = self.in_use(&self.keys.borrow());
        let signer = match keys.verify(&jwt) {
            Ok(signer) => signer,
            Err(TokenError::UnknownKey { .. }) => {
                // Parsed claims can be a hundred times larger than their text, and anybody can make tokens wait here.
                jwt.claims.clear();
                let signer = self.verify_signature(&jwt).await?;
                jwt = Jwt::parse(token)?;
                signer
            }
            Err(error) => {
                // Unlike Kafka clients, these retry, so a forgery need not wait for the reload.
                self.reload_wanted.notify_one();
                return Err(error);
            }
        };

        let identity = self.identify(&jwt)?;
        let grants = jwt
            .claims
            .remove(GRANTS_CLAIM)
            .ok_or_else(|| missing(GRANTS_CLAIM))?;
        Ok(AppToken {
            identity,
            grants,
            signer,
        })
    }

    /// Whether a key is still in use.
    #[must_use]
    pub fn trusts(&self, signer: &Signer) -> bool {
        self.in_use(&self.keys.borrow()).contains(signer)
    }

    fn identify(&self, jwt: &Jwt<'_>) -> Result<VerifiedToken, TokenError> {
        let rules = &self.settings.rules;
        token_type::check(
            jwt.media_type.as_deref(),
            &jwt.claims,
            rules.allows_id_tokens,
        )?;
        rules.identify(&jwt.claims)
    }

    /// The keys with which tokens are verified now.
    fn in_use(&self, keys: &Keys) -> Arc<KeySet> {
        let now = self.env.clock.now();
        let set = match (keys.has_failed(), &keys.fallback, &keys.own) {
            (false, _, Some((own, _))) => Some(own),
            (true, Some((fallback, until)), _) => (now < *until).then_some(fallback),
            (true, None, Some((own, began_at))) => {
                (now < *began_at + self.settings.age_max).then_some(own)
            }
            (_, _, None) => None,
        };
        set.cloned().unwrap_or_default()
    }

    /// Any failure can mean that the keys are outdated, because a provider may reuse a key id or omit it.
    async fn verify_signature(&self, jwt: &Jwt<'_>) -> Result<Signer, TokenError> {
        let mut updates = self.keys.subscribe();
        let mut keys = updates.borrow_and_update().clone();
        let mut tried = self.in_use(&keys);
        let mut error = match tried.verify(jwt) {
            Ok(signer) => return Ok(signer),
            Err(error) => error,
        };
        let (needed, deadline) = (keys.last_begun + 1, timer_deadline(RELOAD_WAIT));
        self.reload_wanted.notify_one();
        while keys.last_finished < needed {
            if !matches!(timeout_at(deadline, updates.changed()).await, Ok(Ok(()))) {
                break;
            }
            keys = updates.borrow_and_update().clone();
            let set = self.in_use(&keys);
            if !Arc::ptr_eq(&set, &tried) {
                match set.verify(jwt) {
                    Ok(signer) => return Ok(signer),
                    Err(newer) => (error, tried) = (newer, set),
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
        keys.has_failed() || (keys.last_finished > 0 && self.in_use(&keys).is_empty())
    }

    fn has_keys(&self) -> bool {
        !self.in_use(&self.keys.borrow()).is_empty()
    }

    fn has_groups(&self) -> bool {
        self.settings.rules.groups_claim.is_some()
    }

    fn settings(&self) -> TokenSettings {
        let rules = &self.settings.rules;
        let audiences: BTreeSet<&String> = rules.audiences.iter().collect();
        let flag = |is_set: bool| Fingerprint::of([is_set.to_string()]);
        let source = match self.source() {
            // The path may differ between nodes, but the keys may not.
            KeySource::File(_) | KeySource::Inline(_) => {
                let set = self.in_use(&self.keys.borrow());
                ("jwks_file", Fingerprint::of(set.canonical.iter()))
            }
            KeySource::Url { url, .. } => ("jwks_url", Fingerprint::of(url.parts())),
        };
        let all = [
            ("issuer", Fingerprint::of([&rules.issuer])),
            ("audience", Fingerprint::of(audiences)),
            ("audience_claim", Fingerprint::of([&rules.audience_claim])),
            ("principal_claim", Fingerprint::of([&rules.principal_claim])),
            ("groups_claim", Fingerprint::of(&rules.groups_claim)),
            ("allow_id_tokens", flag(rules.allows_id_tokens)),
            ("allow_plaintext", flag(self.settings.allows_plaintext)),
            source,
        ];
        all.map(|(name, value)| (format!("oauth.{name}"), value))
            .into()
    }

    fn downloader(&self) -> Option<&dyn KeyDownloader> {
        match self.source() {
            KeySource::File(_) | KeySource::Inline(_) => None,
            KeySource::Url { .. } => Some(self),
        }
    }
}

impl KeyDownloader for Verifier {
    fn source_id(&self) -> Fingerprint {
        let url = match self.source() {
            KeySource::File(_) | KeySource::Inline(_) => None,
            KeySource::Url { url, .. } => Some(url.parts()),
        };
        let issuer = self.settings.rules.issuer.as_str();
        Fingerprint::of([issuer].into_iter().chain(url.into_iter().flatten()))
    }

    fn age_max(&self) -> Duration {
        self.settings.age_max
    }

    fn latest(&self) -> Option<KeyDownload> {
        let (set, began_at) = self.keys.borrow().own.clone()?;
        let keys = Arc::clone(&set.canonical);
        Some(KeyDownload { keys, began_at })
    }

    fn request_download(&self) {
        self.reload_wanted.notify_one();
    }

    fn is_provider_up(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async {
            let mut updates = self.keys.subscribe();
            let before = updates.borrow_and_update().last_finished;
            self.request_download();
            let finished = updates.wait_for(|keys| keys.last_finished > before);
            let has_finished = timeout(PROBE_WAIT, finished).await.is_ok();
            let (keys, now) = (self.keys.borrow(), self.env.clock.now());
            let is_recent = |began_at| now < began_at + SLOW_PROVIDER_GRACE;
            !keys.has_failed() && (has_finished || keys.own_began_at().is_some_and(is_recent))
        })
    }

    fn fall_back_on(&self, stored: &PublicKeys, age: Duration, replaced: Option<Duration>) {
        let set = Arc::new(KeySet::from_canonical(stored));
        let until = self.env.clock.now() + self.settings.age_max.saturating_sub(age);
        self.keys.send_modify(|keys| {
            if keys.own_began_at() == replaced {
                keys.fallback = Some((set, until));
            }
        });
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
