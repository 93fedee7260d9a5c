//! Who comes in: logins of clients of every protocol, checked against what this node knows of the users.
//!
//! Invariants: a right proof counts at once; a wrong one is refused only when the controller has confirmed that
//! there is nothing newer to check it against, and after a pause, so that guessing takes time. Nobody is ever
//! locked out. Passwords are hashed beside the event loop, few at a time.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    Access, Credential, FoundRecord, Mechanism, Phase, Principal, ScramRecord, Secret, UserName,
    check_plain,
};
use floe_env::Tls;
use floe_model::to_hex;

use crate::Broker;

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
        drop(self.core.security.logins.local.set(record));
    }

    /// The secret with which this node's console authenticates on behalf of users whose certificates it has
    /// verified. It never leaves this process: other nodes receive only its SCRAM record, over peer connections.
    #[must_use]
    pub fn console_secret(&self) -> &Secret {
        let rng = &self.core.env.rng;
        let (secret, _) = self.core.security.logins.console.get_or_init(|| {
            let secret = Secret::new([rng.bytes16(), rng.bytes16()].concat());
            let (salt, iterations) = (rng.bytes16(), ScramRecord::ITERATIONS_MIN);
            let record = ScramRecord::derive(Mechanism::ScramSha256, &secret, &salt, iterations);
            (secret, record)
        });
        secret
    }

    /// Notes that a user authenticated without TLS on a port that has it. `floe access status` lists the user if
    /// closing the cluster makes the port require TLS.
    pub fn note_plaintext_login(&self, principal: &Principal, port: &dyn Tls) {
        if port.is_required_when_closed() && self.access_phase() != Some(Phase::Closed) {
            let wall_ms = self.core.env.clock.wall_ms();
            self.core
                .security
                .access_log
                .note_plaintext(principal, wall_ms);
        }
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

    pub(crate) async fn is_refusal_settled(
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
    ) -> Result<(UserName, Credential), LoginRefusal> {
        let verified = |(mechanism, found): (Mechanism, FoundRecord)| {
            let user = UserName::new(user).map_err(|_| LoginRefusal::Wrong)?;
            let record = found.record;
            Ok((user, Credential { mechanism, record }))
        };
        let known = found(&self.access(), user);
        if self.fits(known.clone(), password.clone()).await {
            return verified(known);
        }
        let newest = self.settled_access().await.ok_or(LoginRefusal::Unsure)?;
        let newest = found(&newest, user);
        let is_newer = newest.1.is_known && newest.1.record != known.1.record;
        if is_newer && self.fits(newest.clone(), password).await {
            return verified(newest);
        }
        self.pause().await;
        Err(LoginRefusal::Wrong)
    }

    async fn fits(&self, (mechanism, record): (Mechanism, FoundRecord), password: Secret) -> bool {
        let core = &self.core;
        let Ok(_turn) = core.security.logins.hashing.acquire().await else {
            return false;
        };
        let hashed = core
            .env
            .spawn
            .blocking(move || check_plain(&record, mechanism, &password));
        hashed.await.unwrap_or(false)
    }

    pub(crate) async fn pause(&self) {
        let more_ms = self.core.env.rng.below(PAUSE.as_millis() as u64);
        tokio::time::sleep(PAUSE + Duration::from_millis(more_ms)).await;
    }
}

/// What a user's password is checked against, by the way to log in that the user has.
pub(crate) fn found(access: &Access, user: &str) -> (Mechanism, FoundRecord) {
    let records = Mechanism::ALL.map(|one| (one, access.scram_record(user, one)));
    let [first, second] = records;
    match second.1.is_known && !first.1.is_known {
        true => second,
        false => first,
    }
}
