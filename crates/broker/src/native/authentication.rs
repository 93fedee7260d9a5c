//! Authenticates one connection of Floe's own (native) protocol: finds the credential of the identity that the client
//! claims, writes failures to the audit log, and opens the session.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_access::{
    Credential, FoundRecord, Mechanism, Phase, Principal, Protocol, ScramRecord, Secret,
    TokenError, UserName, VerifiedToken,
};
use floe_env::{Tls, TlsError, node_uri};
use floe_model::NodeId;
use floe_rpc::{
    Caller, ClientGate, ConnectionError, HandshakeError, LoginClaim, LoginKind, Refusal,
};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::broker::Broker;
use crate::config::listeners::{AuthenticationMethod, ListenerId};
use crate::features::security::authentication::found;
use crate::native::authorization::ClientService;

/// How long an anonymous client waits for this node to learn whether the cluster requires authentication.
const PHASE_LIMIT: Duration = Duration::from_secs(1);
/// The maximum age at which the credential of another node's web console is accepted. Each node sends that credential
/// with its status every few seconds, so an older credential belongs to a node that is gone.
const CONSOLE_RECORD_AGE_MAX: Duration = Duration::from_secs(60);

/// The authentication state of one connection.
pub(crate) struct ConnectionGate {
    broker: Broker,
    address: IpAddr,
    /// The credential against which the client's proof is checked.
    credential: OnceLock<Credential>,
    is_plaintext: AtomicBool,
    /// Whether the client presented the certificate of a seed node.
    is_seed: AtomicBool,
    pub(super) client_id: OnceLock<String>,
}

impl ConnectionGate {
    pub(crate) fn new(broker: Broker, address: IpAddr) -> Self {
        Self {
            broker,
            address,
            client_id: OnceLock::new(),
            credential: OnceLock::new(),
            is_plaintext: AtomicBool::new(false),
            is_seed: AtomicBool::new(false),
        }
    }

    /// Creates the request handler for a client that passed the handshake. The token `ended` is cancelled when the
    /// client's session ends.
    pub(crate) fn admit(
        &self,
        caller: Caller,
        tls: Option<&Arc<dyn Tls>>,
        ended: CancellationToken,
    ) -> ClientService {
        let has_password = matches!(caller, Caller::User(_));
        let credential = self.credential.get().filter(|_| has_password).cloned();
        let has_login = has_password || matches!(caller, Caller::Token(_));
        let unused_tls = tls.filter(|_| has_login && !self.is_encrypted());
        let mut service = ClientService::new(self.broker.clone(), caller, self.address);
        service.is_seed = self.is_seed.load(Ordering::Relaxed);
        service.in_session(credential, unused_tls.cloned(), ended)
    }

    /// Audits a handshake that failed before a password was checked.
    pub(crate) fn audit_end(&self, error: &ConnectionError) {
        let ConnectionError::Handshake(error) = error else {
            return;
        };
        let is_failure = match error {
            HandshakeError::Refused(Refusal::LoginRequired | Refusal::TlsRequired)
            | HandshakeError::Tls(TlsError::Certificate(_)) => true,
            // If a credential was looked up, the client's wrong SCRAM proof was already written to the audit log when
            // the proof was checked.
            HandshakeError::Refused(Refusal::LoginFailed) => self.credential.get().is_none(),
            _ => false,
        };
        if is_failure {
            self.audit(None, &error.to_string());
        }
    }

    fn is_encrypted(&self) -> bool {
        !self.is_plaintext.load(Ordering::Relaxed)
    }

    fn audit(&self, user: Option<&str>, reason: &str) {
        let broker = &self.broker;
        broker.audit_failed_authentication(Protocol::Native, self.address, user, reason);
    }

    /// The SCRAM record that verifies the secret with which the web console of `node` authenticates. Returns `None`
    /// unless `node` is a current member of the cluster.
    fn console_record(&self, node: NodeId) -> Option<ScramRecord> {
        let core = self.broker.core();
        if node == core.config.node_id {
            return self
                .broker
                .features
                .security
                .logins
                .console
                .get()
                .map(|(_, record)| record.clone());
        }
        core.metadata.state().node(node)?;
        let heard = core.cluster.peer_facts.get(node)?;
        let age = core.env.clock.now().saturating_sub(heard.heard_at);
        let record = heard.facts.console_record;
        record.filter(|_| age <= CONSOLE_RECORD_AGE_MAX)
    }
}

impl ClientGate for ConnectionGate {
    fn admits_anonymous_clients(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async {
            let phase = tokio::time::timeout(PHASE_LIMIT, self.broker.known_access_phase());
            match phase.await {
                Ok(phase) => Some(phase != Phase::Closed),
                // This node does not know yet whether the cluster requires authentication. Until it knows, an anonymous
                // client may at most describe the cluster.
                Err(_) => self.broker.allows_anonymous_describe().then_some(true),
            }
        })
    }

    fn check_kind(&self, kind: LoginKind) -> Result<(), Refusal> {
        let listener = self.broker.listener;
        let methods = self.broker.core().config.client_methods(listener);
        let is_allowed = match kind {
            LoginKind::Anonymous => methods.allows(AuthenticationMethod::Anonymous),
            LoginKind::Certificate => methods.allows(AuthenticationMethod::Certificate),
            LoginKind::Password => methods.allows(AuthenticationMethod::Scram),
            LoginKind::Token => methods.allows(AuthenticationMethod::OAuthBearer),
            LoginKind::NodeSecret => listener == ListenerId::Default,
        };
        let reason = match kind {
            _ if is_allowed => return Ok(()),
            // A certificate that the listener does not accept is ignored, so the client counts as anonymous.
            LoginKind::Anonymous | LoginKind::Certificate => return Err(Refusal::LoginRequired),
            LoginKind::Password | LoginKind::Token => {
                format!(
                    "this listener does not accept the client's authentication method; it accepts: {methods}"
                )
            }
            LoginKind::NodeSecret => {
                "only the default listener accepts the local administrator and consoles".to_owned()
            }
        };
        self.audit(None, &reason);
        Err(Refusal::Untrusted { reason })
    }

    fn accepts_certificate_of(&self, user: &UserName) -> bool {
        !self.broker.is_reserved_for_group(user)
    }

    fn note_client_id(&self, id: &str) {
        self.client_id.get_or_init(|| id.to_owned());
    }

    fn note_plaintext(&self) {
        self.is_plaintext.store(true, Ordering::Relaxed);
    }

    fn note_certificate_uris(&self, uris: &[String]) {
        let core = self.broker.core();
        let mut seeds = core.process.seeds.iter();
        let is_seed =
            seeds.any(|(seed, _)| uris.contains(&node_uri(&core.config.cluster_name, *seed)));
        self.is_seed.store(is_seed, Ordering::Relaxed);
    }

    fn check_token_login(&self) -> Result<(), TokenError> {
        let checked = self.broker.check_token_login(self.is_encrypted());
        checked.inspect_err(|error| self.audit(None, &error.to_string()))
    }

    fn verify_token(&self, token: Secret) -> BoxFuture<'_, Result<Arc<VerifiedToken>, TokenError>> {
        Box::pin(async move {
            let verified = self.broker.verify_token(&token, self.is_encrypted()).await;
            verified.inspect_err(|error| self.audit(None, &error.to_string()))
        })
    }

    fn session_lifetime(&self, token: &Arc<VerifiedToken>) -> Option<Duration> {
        let principal = Principal::with_token(Arc::clone(token), self.address);
        self.broker.session_lifetime_of(&principal)
    }

    fn nonce(&self) -> String {
        self.broker.login_nonce()
    }

    fn find(&self, claim: &LoginClaim) -> (Mechanism, FoundRecord) {
        let of_user = |name| found(&self.broker.access(), name);
        let of_node = |record: Option<ScramRecord>| match record {
            Some(record) => {
                let is_known = true;
                (Mechanism::ScramSha256, FoundRecord { record, is_known })
            }
            // No user can have this name, so the lookup returns a fake SCRAM record, as it does for any unknown user.
            None => of_user(UserName::ANONYMOUS),
        };
        let (mechanism, found) = match claim {
            LoginClaim::User(name) => of_user(name),
            LoginClaim::LocalAdministrator => {
                of_node(self.broker.features.security.logins.local.get().cloned())
            }
            LoginClaim::Console { node, .. } => of_node(self.console_record(*node)),
        };
        let record = found.record.clone();
        self.credential
            .get_or_init(|| Credential { mechanism, record });
        (mechanism, found)
    }

    fn is_refusal_final<'a>(
        &'a self,
        claim: &'a LoginClaim,
        used: &'a FoundRecord,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match claim {
                LoginClaim::User(name) => {
                    self.audit(Some(name), "user name or password is wrong");
                    let settled = self
                        .broker
                        .is_refusal_settled(used, |access| found(access, name).1);
                    settled.await
                }
                LoginClaim::LocalAdministrator => {
                    self.audit(None, "the local administrator's key is wrong");
                    self.broker.pause().await;
                    true
                }
                LoginClaim::Console { node, user } => {
                    let reason = format!("the console secret of node {node} is wrong or unknown");
                    self.audit(Some(user), &reason);
                    self.broker.pause().await;
                    // The rejection is not final: the console's node may have restarted with a new secret, and the
                    // SCRAM record for that secret may arrive in a moment.
                    false
                }
            }
        })
    }
}
