//! Who comes in: logins of clients of every protocol, checked against what this node knows of the users.
//!
//! Invariants: a right proof counts at once; a wrong one is refused only when the controller has confirmed that
//! there is nothing newer to check it against, and after a pause, so that guessing takes time. Nobody is ever
//! locked out. Passwords are hashed beside the event loop, few at a time.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    Access, FoundRecord, Mechanism, Phase, ScramRecord, Secret, UserName, check_plain,
};
use floe_model::to_hex;
use floe_rpc::{ClientGate, LoginClaim};
use futures::future::BoxFuture;

use crate::Broker;

/// How long a stranger waits until this node knows whether the cluster is closed.
const PHASE_LIMIT: Duration = Duration::from_secs(1);
/// Between a wrong proof and its refusal, at least, and as much again at random.
const PAUSE: Duration = Duration::from_millis(100);

/// Why a password did not let anybody in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRefusal {
    /// There is no such user, or the password is another.
    Wrong,
    /// Nobody knows: the controller does not answer, and the user may be newer than what is known here.
    Unsure,
}

impl Broker {
    /// Lets everybody who knows this password do everything through this node, for as long as it runs. Only the
    /// first call counts.
    pub fn admit_local_administrator(&self, password: &Secret) {
        let salt = self.core.env.rng.bytes16();
        let iterations = ScramRecord::ITERATIONS_MIN;
        let record = ScramRecord::derive(Mechanism::ScramSha256, password, &salt, iterations);
        drop(self.core.logins.local.set(record));
    }

    /// How long a login counts; then the client logs in anew. For ever, unless that is configured.
    #[must_use]
    pub fn session_lifetime(&self) -> Option<Duration> {
        self.core.config.session_lifetime
    }

    /// 128 random bits as text, for one login.
    #[must_use]
    pub fn login_nonce(&self) -> String {
        to_hex(&self.core.env.rng.bytes16())
    }

    /// Whether a proof that did not fit `used` fits nothing newer either. Where it may, the client is not
    /// refused but cut off: it comes again, and by then more is known here. Takes its time.
    pub async fn is_refused_for_sure(
        &self,
        user: &str,
        mechanism: Mechanism,
        used: &FoundRecord,
    ) -> bool {
        self.is_refusal_settled(used, |access| access.scram_record(user, mechanism))
            .await
    }

    async fn is_refusal_settled(
        &self,
        used: &FoundRecord,
        find: impl Fn(&Access) -> FoundRecord + Send,
    ) -> bool {
        let Some(newest) = self.settled_access().await else {
            return false;
        };
        let now = find(&newest);
        let is_newer = now.is_known && (!used.is_known || now.record != used.record);
        if !is_newer {
            self.pause().await;
        }
        !is_newer
    }

    /// The users that a refusal can rest on: none while this node has yet to make the first one, who may come at once.
    async fn settled_access(&self) -> Option<Arc<Access>> {
        let newest = self.newest_access().await.ok()?;
        (newest.had_users() || self.core.config.first_user.is_empty()).then_some(newest)
    }

    /// Logs in whoever sends the password itself.
    ///
    /// # Errors
    /// The password is wrong, or nobody knows.
    pub async fn log_in_plain(
        &self,
        user: &str,
        password: Secret,
    ) -> Result<UserName, LoginRefusal> {
        let known = found(&self.access(), user);
        if self.fits(known.clone(), password.clone()).await {
            return UserName::new(user).map_err(|_| LoginRefusal::Wrong);
        }
        let newest = self.settled_access().await.ok_or(LoginRefusal::Unsure)?;
        let newest = found(&newest, user);
        let is_newer = newest.1.is_known && newest.1.record != known.1.record;
        if is_newer && self.fits(newest, password).await {
            return UserName::new(user).map_err(|_| LoginRefusal::Wrong);
        }
        self.pause().await;
        Err(LoginRefusal::Wrong)
    }

    async fn fits(&self, (mechanism, record): (Mechanism, FoundRecord), password: Secret) -> bool {
        let core = &self.core;
        let Ok(_turn) = core.logins.hashing.acquire().await else {
            return false;
        };
        let hashed = core
            .env
            .spawn
            .blocking(move || check_plain(&record, mechanism, &password));
        hashed.await.unwrap_or(false)
    }

    async fn pause(&self) {
        let more_ms = self.core.env.rng.below(PAUSE.as_millis() as u64);
        tokio::time::sleep(PAUSE + Duration::from_millis(more_ms)).await;
    }
}

/// What a user's password is checked against, by the way to log in that the user has.
fn found(access: &Access, user: &str) -> (Mechanism, FoundRecord) {
    let records = Mechanism::ALL.map(|one| (one, access.scram_record(user, one)));
    let [first, second] = records;
    match second.1.is_known && !first.1.is_known {
        true => second,
        false => first,
    }
}

impl ClientGate for Broker {
    fn admits_strangers(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async {
            let phase = tokio::time::timeout(PHASE_LIMIT, self.known_access_phase());
            match phase.await {
                Ok(phase) => Some(phase != Phase::Closed),
                // For now he may only see how the cluster is.
                Err(_) => self.is_open_to_looks().then_some(true),
            }
        })
    }

    fn nonce(&self) -> String {
        self.login_nonce()
    }

    fn find(&self, claim: &LoginClaim) -> (Mechanism, FoundRecord) {
        match (claim, self.core.logins.local.get()) {
            (LoginClaim::User(name), _) => found(&self.access(), name),
            (LoginClaim::LocalAdministrator, Some(record)) => {
                let record = record.clone();
                let is_known = true;
                (Mechanism::ScramSha256, FoundRecord { record, is_known })
            }
            // No user has this name.
            (LoginClaim::LocalAdministrator, None) => found(&self.access(), UserName::ANONYMOUS),
        }
    }

    fn is_refusal_final<'a>(
        &'a self,
        claim: &'a LoginClaim,
        used: &'a FoundRecord,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match claim {
                LoginClaim::LocalAdministrator => {
                    self.pause().await;
                    true
                }
                LoginClaim::User(name) => {
                    self.is_refusal_settled(used, |access| found(access, name).1)
                        .await
                }
            }
        })
    }
}
