//! The methods of [`Broker`] that `features/security/` implements.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    Access, AccessEdit, Acl, AclEdit, Credential, FoundRecord, Mechanism, Operation, Phase,
    Principal, Protocol, QuotaKey, RequiredPermission, Resource, Secret, TokenError, UserName,
    VerifiedToken,
};
use floe_env::Tls;
use floe_rpc::{AccessQuestion, AccessReport, AclListing};
use tokio_util::sync::CancellationToken;

use crate::broker::Broker;
use crate::error::Error;
use crate::features::security::access_log::LetThroughRequest;
use crate::features::security::authentication::LoginRefusal;
use crate::features::security::authorization::{Authorization, Denial};
use crate::features::security::sessions::OpenSession;
use crate::metadata::closing_fence;

impl Broker {
    /// Logs that a principal was denied an action.
    pub fn audit_denial(&self, principal: &Principal, action: &str, resource: &str, reason: &str) {
        self.features
            .security
            .audit_denial(principal, action, resource, reason)
    }

    /// Logs a failed authentication.
    pub fn audit_failed_authentication(
        &self,
        protocol: Protocol,
        address: IpAddr,
        claimed_user: Option<&str>,
        reason: &str,
    ) {
        self.features
            .security
            .audit_failed_authentication(protocol, address, claimed_user, reason)
    }

    /// Sets the local administrator's password, which grants full access through this node until it stops.
    pub fn admit_local_administrator(&self, password: &Secret) {
        self.features.security.admit_local_administrator(password)
    }

    /// The secret with which this node's web console authenticates on behalf of users whose client certificates the
    /// console has verified.
    #[must_use]
    pub fn console_secret(&self) -> &Secret {
        self.features.security.console_secret()
    }

    /// Records that a user authenticated without TLS on a port that offers TLS.
    pub fn note_plaintext_login(&self, principal: &Principal, port: &dyn Tls) {
        self.features.security.note_plaintext_login(principal, port)
    }

    /// How long an authentication stays valid before the client must reauthenticate.
    #[must_use]
    pub fn session_lifetime(&self) -> Option<Duration> {
        self.features.security.session_lifetime()
    }

    /// A SCRAM nonce: 128 random bits in hexadecimal.
    #[must_use]
    pub fn login_nonce(&self) -> String {
        self.features.security.login_nonce()
    }

    /// Returns `true` if a SCRAM proof that failed against the credential `used` is definitely wrong.
    pub fn is_refused_for_sure(
        &self,
        user: &str,
        mechanism: Mechanism,
        used: &FoundRecord,
    ) -> impl Future<Output = bool> {
        self.features
            .security
            .is_refused_for_sure(user, mechanism, used)
    }

    pub(crate) fn is_refusal_settled(
        &self,
        used: &FoundRecord,
        find: impl Fn(&Access) -> FoundRecord + Send,
    ) -> impl Future<Output = bool> {
        self.features.security.is_refusal_settled(used, find)
    }

    /// Authenticates a client that sends its password in plain text.
    pub fn log_in_plain(
        &self,
        user: &str,
        password: Secret,
    ) -> impl Future<Output = Result<(UserName, Credential), LoginRefusal>> {
        self.features.security.log_in_plain(user, password)
    }

    pub(crate) fn pause(&self) -> impl Future<Output = ()> {
        self.features.security.pause()
    }

    /// The users, ACLs and quotas in the local metadata.
    #[must_use]
    pub fn access(&self) -> Arc<Access> {
        self.features.security.access()
    }

    /// The cluster's access control mode: open (ACLs are not checked), prepared (ACLs are checked but not enforced) or
    /// closed (authentication and ACLs are enforced).
    #[must_use]
    pub fn access_phase(&self) -> Option<Phase> {
        self.features.security.access_phase()
    }

    /// Waits until this node knows whether the cluster requires authentication and enforces ACLs, and returns that
    /// mode.
    pub fn known_access_phase(&self) -> impl Future<Output = Phase> {
        self.features.security.known_access_phase()
    }

    /// The users, ACLs and quotas, including every change acknowledged before this call.
    pub fn newest_access(&self) -> impl Future<Output = Result<Arc<Access>, Error>> {
        self.features.security.newest_access()
    }

    /// Checks that the principal may perform an operation on a resource.
    pub fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> impl Future<Output = Result<(), Denial>> {
        self.features
            .security
            .authorize(principal, operation, resource)
    }

    /// Checks that the principal has at least one of these permissions.
    pub fn authorize_one(
        &self,
        principal: &Principal,
        permissions: &[RequiredPermission<'_>],
    ) -> impl Future<Output = Result<(), Denial>> {
        self.features.security.authorize_one(principal, permissions)
    }

    /// Checks each of these permissions separately.
    pub fn authorize_each(
        &self,
        principal: &Principal,
        permissions: &[RequiredPermission<'_>],
    ) -> impl Future<Output = Authorization> {
        self.features
            .security
            .authorize_each(principal, permissions)
    }

    /// Checks a permission against the local metadata only, for callers that cannot wait.
    #[must_use]
    pub fn allows_for_now(&self, principal: &Principal, required: RequiredPermission<'_>) -> bool {
        self.features.security.allows_for_now(principal, required)
    }

    /// Whether a resource should appear in a listing for this principal.
    #[must_use]
    pub fn sees(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.features.security.sees(principal, operation, resource)
    }

    /// Whether anonymous clients may describe the cluster while this node cannot tell if authentication is currently
    /// required.
    #[must_use]
    pub fn allows_anonymous_describe(&self) -> bool {
        self.features.security.allows_anonymous_describe()
    }

    /// Whether the cluster requires authentication and enforces ACLs, according to the latest information that this
    /// node has.
    #[must_use]
    pub fn seems_closed(&self) -> bool {
        self.features.security.seems_closed()
    }

    /// Wraps the handler of a client's request, including its authorization. If the request arrived before this node
    /// enforced ACLs and the cluster turns out to enforce them, its metadata changes fail with a retriable error.
    pub fn for_client<F: Future>(&self, serving: F) -> impl Future<Output = F::Output> + use<F> {
        closing_fence::around(self.seems_closed(), serving)
    }

    /// The requests since this node started that the ACLs would have denied.
    #[must_use]
    pub fn let_through(&self) -> Vec<LetThroughRequest> {
        self.features.security.let_through()
    }

    /// Changes users, ACLs and quotas atomically, together with any changes that the edits imply.
    pub fn alter_access(
        &self,
        principal: &Principal,
        edits: Vec<AccessEdit>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.security.alter_access(principal, edits)
    }

    /// Adds and removes ACLs atomically.
    pub fn alter_acls(
        &self,
        principal: &Principal,
        edits: Vec<AclEdit>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.security.alter_acls(principal, edits)
    }

    /// Checks an ACL that is about to be added.
    pub fn check_acl(&self, acl: &Acl) -> Result<(), Error> {
        self.features.security.check_acl(acl)
    }

    /// Waits until the cluster's access control matches `is_closed`.
    pub fn until_closed(&self, is_closed: bool) -> impl Future<Output = ()> {
        self.features.security.until_closed(is_closed)
    }

    /// Describes the users and whether the cluster enforces authentication and ACLs.
    pub fn describe_access(
        &self,
        question: AccessQuestion,
    ) -> impl Future<Output = Result<AccessReport, Error>> {
        self.features.security.describe_access(question)
    }

    /// Like [`Self::describe_access`], but omits ACLs and quotas and lists only this user, if it exists.
    pub fn describe_user(
        &self,
        name: &UserName,
    ) -> impl Future<Output = Result<AccessReport, Error>> {
        self.features.security.describe_user(name)
    }

    /// All ACLs, including those for address ranges, and all quotas.
    pub fn list_acls(&self) -> impl Future<Output = Result<AclListing, Error>> {
        self.features.security.list_acls()
    }

    pub(crate) fn alter_or_close(
        &self,
        principal: &Principal,
        edits: Vec<AccessEdit>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.security.alter_or_close(principal, edits)
    }

    /// Whether any quota is set.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.features.security.has_quotas()
    }

    /// Charges usage to a client's quota: bytes, or CPU percent multiplied by seconds.
    #[must_use]
    pub fn charge(&self, key: QuotaKey, user: &str, client_id: &str, amount: f64) -> Duration {
        self.features.security.charge(key, user, client_id, amount)
    }

    /// Limits the size of one fetch to one second of the client's quota.
    #[must_use]
    pub fn fetch_bytes_max(&self, user: &str, client_id: &str, bytes_max: u32) -> u32 {
        self.features
            .security
            .fetch_bytes_max(user, client_id, bytes_max)
    }

    /// Runs a future and returns the time spent polling it, which approximates its CPU time.
    pub fn timed<R>(&self, work: impl Future<Output = R>) -> impl Future<Output = (R, Duration)> {
        self.features.security.timed(work)
    }

    /// Counts a new connection against the connection rate quota of its IP address.
    #[must_use]
    pub fn charge_connection(&self, address: IpAddr) -> Duration {
        self.features.security.charge_connection(address)
    }

    /// Opens a session for a principal that was authenticated against `credential`, by a certificate or by a token.
    #[must_use]
    pub fn open_session(
        &self,
        principal: Principal,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
        ended: CancellationToken,
    ) -> OpenSession {
        self.features
            .security
            .open_session(principal, credential, mechanism, ended)
    }

    /// Checks that a client may send a token on a connection.
    pub fn check_token_login(&self, is_encrypted: bool) -> Result<(), TokenError> {
        self.features.security.check_token_login(is_encrypted)
    }

    /// Whether a name is reserved for a group, so that neither a new user nor a certificate may have it.
    #[must_use]
    pub fn is_reserved_for_group(&self, name: &UserName) -> bool {
        self.features.security.is_reserved_for_group(name)
    }

    /// Verifies a token that arrived on a connection with or without TLS.
    pub fn verify_token(
        &self,
        token: &Secret,
        is_encrypted: bool,
    ) -> impl Future<Output = Result<Arc<VerifiedToken>, TokenError>> {
        self.features.security.verify_token(token, is_encrypted)
    }

    /// How long a principal that has just authenticated may go on before it must authenticate again.
    #[must_use]
    pub fn session_lifetime_of(&self, principal: &Principal) -> Option<Duration> {
        self.features.security.session_lifetime_of(principal)
    }
}
