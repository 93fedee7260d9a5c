//! One set of certificate files of a node, reloaded while the node runs.
//!
//! A bad renewal must not lock out clients or other nodes, so new files are compared with those in use first.
//!
//! Invariants:
//! - The certificate, key and CAs in use were read together and belong together.
//! - Until the certificate in use expires, it is not replaced by one that covers fewer names or that fails a
//!   check which it passes. The log and the node's findings report a rejected renewal.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use floe_env::{CertificateExpiry, CertificateState, Clock, Vfs};
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::credentials::Credentials;
use crate::explain::day_of;
use crate::files::{FileFault, TlsFiles};
use crate::objection::{self, Objection, Usage};
use crate::revocation::Revocations;
use crate::session::{self, PEER_IDENTITY_ALPN, TlsProviders};

const DAY_S: i64 = 86_400;
/// Warnings start this long before a certificate expires.
const NOTICE_S: i64 = 30 * DAY_S;

/// The identity that a certificate must prove.
pub(crate) enum Holder {
    /// The host names at which clients reach the node.
    Hosts {
        /// The advertised hosts.
        hosts: Vec<String>,
        /// The certificates that the same node uses on its peer port.
        peer: Option<Arc<Certificates>>,
    },
    /// The URI by which other nodes identify the node.
    Node(String),
}

impl Holder {
    fn peer(&self) -> Option<&Arc<Certificates>> {
        match self {
            Self::Hosts { peer, .. } => peer.as_ref(),
            Self::Node(_) => None,
        }
    }

    fn usage(&self) -> Usage {
        match self {
            Self::Hosts { .. } => Usage::Server,
            Self::Node(_) => Usage::ServerAndClient,
        }
    }
}

/// One set of certificate files, and the credentials that were last loaded from them.
pub(crate) struct Certificates {
    files: TlsFiles,
    holder: Holder,
    providers: TlsProviders,
    clock: Arc<dyn Clock>,
    vfs: Arc<dyn Vfs>,
    /// The revocation lists that apply to the certificates of the other side.
    pub(crate) revocations: Option<Arc<Revocations>>,
    in_use: ArcSwap<InUse>,
    last_warning: Mutex<LastWarning>,
}

struct InUse {
    credentials: Credentials,
    server: Arc<ServerConfig>,
    expiries: Vec<CertificateExpiry>,
}

/// The last warning logged, so that it is not repeated on every reload.
#[derive(Default)]
struct LastWarning {
    fault: Option<String>,
    on_day: Option<i64>,
}

impl Certificates {
    pub(crate) fn load(
        files: TlsFiles,
        holder: Holder,
        revocations: Option<Arc<Revocations>>,
        clock: &Arc<dyn Clock>,
        vfs: &Arc<dyn Vfs>,
    ) -> Result<Self, FileFault> {
        let providers = TlsProviders::new(Arc::clone(clock));
        let in_use = InUse::read(&files, &holder, &providers, revocations.as_ref(), &**vfs)?;
        Ok(Self {
            files,
            holder,
            providers,
            clock: Arc::clone(clock),
            vfs: Arc::clone(vfs),
            revocations,
            in_use: ArcSwap::from_pointee(in_use),
            last_warning: Mutex::default(),
        })
    }

    /// Reloads the files. Changes are detected by content, because symlinks and modification times
    /// are unreliable.
    pub(crate) fn reload(&self) {
        let (providers, revocations) = (&self.providers, self.revocations.as_ref());
        let found = InUse::read(
            &self.files,
            &self.holder,
            providers,
            revocations,
            &*self.vfs,
        );
        let fault = match found {
            Ok(found) => self.apply_renewal(found).err(),
            Err(fault) => Some(fault.to_string()),
        };
        let mut last_warning = self.last_warning.lock();
        let cert = self.files.cert.display();
        if let Some(fault) = fault
            .as_ref()
            .filter(|fault| last_warning.fault.as_ref() != Some(fault))
        {
            tracing::warn!(%cert, %fault, "the new certificate was rejected; the previous one stays in use");
        }
        last_warning.fault = fault;
        let ends_at_s = self.in_use.load().credentials.facts.ends_at_s;
        let (left_s, today) = (ends_at_s - self.now_s(), Some(self.now_s() / DAY_S));
        if left_s < NOTICE_S && last_warning.on_day != today {
            last_warning.on_day = today;
            let on = day_of(ends_at_s);
            tracing::warn!(%cert, %on, "the certificate expires on this date; renew it, and the node reloads it automatically");
        }
    }

    /// Switches to the reloaded credentials if they have changed and pass the renewal checks.
    fn apply_renewal(&self, found: InUse) -> Result<(), String> {
        let in_use = self.in_use.load();
        if found.credentials.is_same(&in_use.credentials) {
            return Ok(());
        }
        let (facts, now_s) = (&found.credentials.facts, self.now_s());
        if now_s > facts.ends_at_s {
            return Err(format!("it expired on {}", day_of(facts.ends_at_s)));
        }
        if now_s < facts.begins_at_s {
            return Err(format!(
                "it is not valid before {}",
                day_of(facts.begins_at_s)
            ));
        }
        if now_s <= in_use.credentials.facts.ends_at_s {
            self.check_renewal(&in_use.credentials, &found.credentials)?;
        }
        let (cert, on) = (self.files.cert.display(), day_of(facts.ends_at_s));
        tracing::info!(%cert, %on, "loaded a new certificate, which expires on this date");
        self.in_use.store(Arc::new(found));
        Ok(())
    }

    /// Rejects a renewal that some clients or nodes would refuse although they accept the current certificate.
    fn check_renewal(&self, current: &Credentials, renewed: &Credentials) -> Result<(), String> {
        // On a client port, accept a renewal that changes only the CA file (`tls.ca`). Such a change does not
        // affect the certificate that clients see, and the removal of a CA must take effect.
        if !self.is_of_node() && renewed.certified.cert == current.certified.cert {
            return Ok(());
        }
        let missing = self.missing(renewed);
        if missing.len() > self.missing(current).len() {
            return Err(format!("it is not valid for {}", missing.join(", ")));
        }
        let known = self.objections(current);
        let is_new = |objection: &Objection| match objection {
            Objection::Untrusted { .. } => known.is_empty(),
            objection => !known.contains(objection),
        };
        if let Some(objection) = self.objections(renewed).into_iter().find(is_new) {
            return Err(format!("it {objection}"));
        }
        // The root of a public CA is usually not configured here, so the chain cannot be verified.
        // At least detect a renewal that lacks the intermediate certificates.
        let is_cut =
            objection::drops_intermediates(&current.certified.cert, &renewed.certified.cert);
        match is_cut && self.verify_chain(renewed) != Some(Ok(())) {
            true => Err("its file has no intermediate certificate, unlike the one in use; append the intermediates".to_owned()),
            false => Ok(()),
        }
    }

    /// Returns the reasons why clients or other nodes would reject this certificate. The certificate's validity
    /// period and names are not checked here.
    fn objections(&self, credentials: &Credentials) -> Vec<Objection> {
        let own = objection::to_leaf(&credentials.certified.cert, self.holder.usage());
        match own.is_empty() {
            true => self
                .verify_chain(credentials)
                .and_then(Result::err)
                .into_iter()
                .collect(),
            false => own,
        }
    }

    /// Verifies the certificate chain against the CAs that this node trusts. Returns `None` if no CA is configured.
    fn verify_chain(&self, credentials: &Credentials) -> Option<Result<(), Objection>> {
        let authorities = self.authorities(credentials)?;
        let peer_ca = self.holder.peer().and_then(|peer| peer.files.ca.as_ref());
        let ca_file = self.files.ca.as_ref().or(peer_ca)?;
        // Verify at a time within the certificate's validity period, because a certificate that has expired or is
        // not yet valid is reported separately.
        let facts = &credentials.facts;
        let at_s = self.now_s().max(facts.begins_at_s).min(facts.ends_at_s);
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at_s.try_into().unwrap_or(0)));
        let (chain, usage) = (&credentials.certified.cert, self.holder.usage());
        let verified = objection::verify(chain, authorities, usage, at, &self.providers);
        Some(verified.map_err(|error| Objection::untrusted(ca_file, &error)))
    }

    /// Returns the CAs that `credentials` trusts. For a client port, the result also includes the CAs that are
    /// configured for the node's peer port.
    fn authorities(&self, credentials: &Credentials) -> Option<Arc<RootCertStore>> {
        let peer = self.holder.peer();
        let of_peers = peer.and_then(|peer| peer.in_use.load().credentials.authorities.clone());
        let stores = credentials.authorities.iter().chain(&of_peers);
        let roots: RootCertStore = stores
            .flat_map(|store| store.roots.iter().cloned())
            .collect();
        (!roots.is_empty()).then(|| Arc::new(roots))
    }

    /// Returns the current certificate and its key, if the certificate is valid and the trusted CAs accept it.
    fn verified_key(&self) -> Option<Arc<CertifiedKey>> {
        let in_use = self.in_use.load();
        let is_verified = self.is_good() && self.objections(&in_use.credentials).is_empty();
        is_verified.then(|| Arc::clone(&in_use.credentials.certified))
    }

    /// Whether these are the certificates of the peer port.
    pub(crate) fn is_of_node(&self) -> bool {
        matches!(self.holder, Holder::Node(_))
    }

    /// Whether a CA file is configured for these certificates.
    pub(crate) fn has_ca(&self) -> bool {
        self.files.ca.is_some()
    }

    /// The TLS configuration for accepting a connection.
    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.in_use.load().server)
    }

    /// Returns the TLS configuration for connecting to the same kind of port on another node. This node connects to
    /// peer ports for traffic between nodes, and to client ports on behalf of its web console.
    pub(crate) fn client_config(&self) -> ClientConfig {
        let credentials = &self.in_use.load().credentials;
        let authorities = self.authorities(credentials);
        let authorities = authorities.unwrap_or_else(|| Arc::new(RootCertStore::empty()));
        match &self.holder {
            Holder::Node(_) => session::to_node(authorities, credentials, &self.providers),
            Holder::Hosts { peer, .. } => {
                session::for_console(authorities, credentials, peer.is_some(), &self.providers)
            }
        }
    }

    /// Returns the required host names or node URI that the certificate lacks.
    fn missing(&self, credentials: &Credentials) -> Vec<String> {
        match &self.holder {
            Holder::Hosts { hosts, .. } => {
                let missing = hosts.iter().filter(|host| !credentials.is_for(host));
                missing.cloned().collect()
            }
            Holder::Node(uri) if credentials.facts.uris.contains(uri) => Vec::new(),
            Holder::Node(uri) => vec![uri.clone()],
        }
    }

    /// Whether the certificate is within its dates and has the expected names.
    pub(crate) fn is_good(&self) -> bool {
        let in_use = self.in_use.load();
        let facts = &in_use.credentials.facts;
        let is_dated = (facts.begins_at_s..=facts.ends_at_s).contains(&self.now_s());
        is_dated && self.missing(&in_use.credentials).is_empty()
    }

    /// Returns the warnings to show when the node starts.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let in_use = self.in_use.load();
        let (facts, now_s) = (&in_use.credentials.facts, self.now_s());
        let cert = self.files.cert.display();
        let mut warnings = Vec::new();
        let (begin, end) = (day_of(facts.begins_at_s), day_of(facts.ends_at_s));
        if now_s > facts.ends_at_s {
            warnings.push(format!(
                "the certificate in {cert} expired on {end}: clients and nodes will reject it"
            ));
        } else if now_s < facts.begins_at_s {
            warnings.push(format!(
                "the certificate in {cert} is not valid before {begin}: clients and nodes will reject it"
            ));
        } else if facts.ends_at_s - now_s < NOTICE_S {
            warnings.push(format!("the certificate in {cert} expires on {end}"));
        }
        let missing = self.missing(&in_use.credentials);
        if !missing.is_empty() {
            let names = match &facts.names[..] {
                [] => "no host".to_owned(),
                names => names.join(", "),
            };
            let missing = missing.join(", ");
            warnings.push(match self.holder {
                Holder::Hosts { .. } => format!(
                    "the certificate in {cert} is for {names}, not for {missing}, which the node advertises: clients will reject it"
                ),
                Holder::Node(_) => {
                    format!("the certificate in {cert} is not valid for {missing}: connections between nodes are not encrypted")
                }
            });
        }
        if let Some(revocations) = &self.revocations
            && revocations.revokes(&in_use.credentials.certified.cert)
        {
            warnings.push(format!(
                "the certificate in {cert} has been revoked: other nodes will reject it"
            ));
        }
        for objection in self.objections(&in_use.credentials) {
            // Without tls.ca, clients are expected to trust a CA that this node does not know.
            if self.has_ca() || !matches!(objection, Objection::Untrusted { .. }) {
                warnings.push(format!("the certificate in {cert} {objection}"));
            }
        }
        warnings
    }

    /// The node's own certificate.
    pub(crate) fn shown(&self) -> Option<Vec<u8>> {
        let in_use = self.in_use.load();
        let own = in_use.credentials.certified.cert.first();
        own.map(|own| own.to_vec())
    }

    pub(crate) fn state(&self) -> CertificateState {
        CertificateState {
            file: self.files.cert.display().to_string(),
            expiries: self.in_use.load().expiries.clone(),
            fault: self.last_warning.lock().fault.clone(),
        }
    }

    pub(crate) fn check_node(&self) -> Result<(), FileFault> {
        match &self.holder {
            Holder::Node(uri) if !self.missing(&self.in_use.load().credentials).is_empty() => {
                Err(FileFault::NotOfNode {
                    path: self.files.cert.clone(),
                    uri: uri.clone(),
                })
            }
            Holder::Node(_) | Holder::Hosts { .. } => Ok(()),
        }
    }

    fn now_s(&self) -> i64 {
        self.clock.wall_ms() / 1000
    }
}

impl InUse {
    fn read(
        files: &TlsFiles,
        holder: &Holder,
        providers: &TlsProviders,
        revocations: Option<&Arc<Revocations>>,
        vfs: &dyn Vfs,
    ) -> Result<Self, FileFault> {
        let credentials = Credentials::read(files, vfs, &providers.provider)?;
        let is_node = matches!(holder, Holder::Node(_));
        let presenter = Arc::new(Presenter {
            own: Arc::clone(&credentials.certified),
            peer: holder.peer().cloned(),
        });
        let server = session::server(&credentials, presenter, providers, is_node, revocations);
        let server = server.map_err(|reason| FileFault::Unusable {
            path: files.ca.clone().unwrap_or_else(|| files.cert.clone()),
            reason,
        })?;
        Ok(Self {
            server: Arc::new(server),
            expiries: credentials.expiries(files),
            credentials,
        })
    }
}

/// Chooses the certificate that a port presents.
struct Presenter {
    own: Arc<CertifiedKey>,
    peer: Option<Arc<Certificates>>,
}

impl ResolvesServerCert for Presenter {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut protocols = hello.alpn().into_iter().flatten();
        let is_console = protocols.any(|protocol| protocol == PEER_IDENTITY_ALPN);
        let peer = self.peer.as_ref().filter(|_| is_console);
        let identity = peer.and_then(|peer| peer.verified_key());
        Some(identity.unwrap_or_else(|| Arc::clone(&self.own)))
    }
}

impl fmt::Debug for Presenter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Presenter")
    }
}
