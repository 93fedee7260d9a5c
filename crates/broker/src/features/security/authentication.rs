//! Verifies client passwords against the users in the metadata, for all protocols.
//!
//! Invariants:
//! - A correct password is accepted without contacting the controller.
//! - A wrong password is rejected only after the controller has confirmed that no newer credential exists, and
//!   after a delay that slows down guessing.
//! - Failed attempts never lock a user out.
//! - Passwords are hashed on blocking threads, a limited number at a time.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    Access, Credential, FoundRecord, Mechanism, Phase, Principal, ScramRecord, Secret, UserName,
    check_plain,
};
use floe_env::Tls;
use floe_model::to_hex;

use super::Security;

/// The minimum delay before a wrong password is rejected. A random delay of up to the same length is added.
const PAUSE: Duration = Duration::from_millis(100);

/// Why password authentication failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRefusal {
    /// The user does not exist, or the password is wrong.
    Wrong,
    /// The result is unknown: the controller did not respond, and the local credentials may be stale.
    Unsure,
}

impl Security {
    /// Sets the local administrator's password, which grants full access through this node until it stops. Only the
    /// first call has an effect.
    pub(crate) fn admit_local_administrator(&self, password: &Secret) {
        let salt = self.core.env.rng.bytes16();
        let iterations = ScramRecord::ITERATIONS_MIN;
        let record = ScramRecord::derive(Mechanism::ScramSha256, password, &salt, iterations);
        drop(self.logins.local.set(record));
    }

    /// The secret with which this node's web console authenticates on behalf of users whose client certificates the
    /// console has verified. The secret never leaves this process: other nodes receive only the SCRAM record derived
    /// from it, over peer connections.
    pub(crate) fn console_secret(&self) -> &Secret {
        let rng = &self.core.env.rng;
        let (secret, _) = self.logins.console.get_or_init(|| {
            let secret = Secret::new([rng.bytes16(), rng.bytes16()].concat());
            let (salt, iterations) = (rng.bytes16(), ScramRecord::ITERATIONS_MIN);
            let record = ScramRecord::derive(Mechanism::ScramSha256, &secret, &salt, iterations);
            (secret, record)
        });
        secret
    }

    /// Records that a user authenticated without TLS on a port that offers TLS. `floe access status` lists such users
    /// if requiring authentication (`floe access close`) would make TLS mandatory on that port.
    pub(crate) fn note_plaintext_login(&self, principal: &Principal, port: &dyn Tls) {
        if port.is_required_when_closed() && self.access_phase() != Some(Phase::Closed) {
            let wall_ms = self.core.env.clock.wall_ms();
            self.access_log.note_plaintext(principal, wall_ms);
        }
    }

    /// How long an authentication stays valid before the client must reauthenticate. `None` means no limit.
    pub(crate) fn session_lifetime(&self) -> Option<Duration> {
        self.core.config.session_lifetime
    }

    /// A SCRAM nonce: 128 random bits in hexadecimal.
    pub(crate) fn login_nonce(&self) -> String {
        to_hex(&self.core.env.rng.bytes16())
    }

    /// Returns `true` if a SCRAM proof that failed against the credential `used` is definitely wrong. Returns `false`
    /// if a newer credential may exist; the caller should then close the connection, so that the client retries.
    /// The call sleeps to slow down password guessing.
    pub(crate) async fn is_refused_for_sure(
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

    /// Returns the users after confirming with the controller that they are current, so that a failed authentication
    /// can be rejected for certain. Returns `None` if the controller is unreachable, or if this node is about to create
    /// the first user.
    async fn settled_access(&self) -> Option<Arc<Access>> {
        let newest = self.newest_access().await.ok()?;
        (newest.had_users() || self.core.config.first_user.is_empty()).then_some(newest)
    }

    /// Authenticates a client that sends its password in plain text.
    ///
    /// # Errors
    /// The password is wrong, or it could not be verified.
    pub(crate) async fn log_in_plain(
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
        if self
            .is_password_correct(known.clone(), password.clone())
            .await
        {
            return verified(known);
        }
        let newest = self.settled_access().await.ok_or(LoginRefusal::Unsure)?;
        let newest = found(&newest, user);
        let is_newer = newest.1.is_known && newest.1.record != known.1.record;
        if is_newer && self.is_password_correct(newest.clone(), password).await {
            return verified(newest);
        }
        self.pause().await;
        Err(LoginRefusal::Wrong)
    }

    async fn is_password_correct(
        &self,
        (mechanism, record): (Mechanism, FoundRecord),
        password: Secret,
    ) -> bool {
        let core = &self.core;
        let Ok(_turn) = self.logins.hashing.acquire().await else {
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

/// The credential against which to verify a user's password, for a mechanism that the user has.
pub(crate) fn found(access: &Access, user: &str) -> (Mechanism, FoundRecord) {
    let records = Mechanism::ALL.map(|one| (one, access.scram_record(user, one)));
    let [first, second] = records;
    match second.1.is_known && !first.1.is_known {
        true => second,
        false => first,
    }
}
