//! TLS of all ports of a node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use floe_env::{CertificateState, Connection, Env, Listener, Net, Port, RevocationHealth, Tls};
use futures::future::BoxFuture;

use crate::certificates::{Certificates, Holder};
use crate::files::{FileFault, TlsFiles};
use crate::port::PortTls;
use crate::principal::PrincipalRules;
use crate::revocation::Revocations;

/// The interval at which the certificate files are reloaded.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Whether a port with TLS also accepts plaintext connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The port accepts both TLS and plaintext. The first byte of a connection shows which of them the client uses.
    Optional,
    /// Only TLS is accepted.
    Required,
    /// TLS is optional until the cluster requires authentication, and is required from then on.
    UntilClosed,
}

/// The TLS settings of the client-facing ports.
#[derive(Clone, Debug)]
pub struct ClientPorts {
    /// The certificate presented to clients.
    pub files: TlsFiles,
    /// The ports that use TLS.
    pub ports: Vec<(Port, Mode)>,
    /// The advertised host names.
    pub hosts: Vec<String>,
    /// The mapping from client certificates to users.
    pub principals: PrincipalRules,
}

/// The TLS settings for connections between nodes.
#[derive(Clone, Debug)]
pub struct PeerPort {
    /// The certificate that this node presents to other nodes. The files must include a CA file, which is used to
    /// verify the certificates of the other nodes.
    pub files: TlsFiles,
    /// Whether TLS is required.
    pub mode: Mode,
    /// See [`floe_env::node_uri`].
    pub node_uri: String,
}

/// The TLS settings of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeTlsSettings {
    /// For clients.
    pub clients: Option<ClientPorts>,
    /// For nodes.
    pub peers: Option<PeerPort>,
}

impl NodeTlsSettings {
    /// The files that can hold CA certificates: the CA files, and the node's own chains with their intermediates.
    fn issuer_files(&self) -> Vec<PathBuf> {
        let clients = self.clients.iter().map(|clients| &clients.files);
        let all = clients.chain(self.peers.iter().map(|peers| &peers.files));
        let paths = all.flat_map(|files| files.ca.iter().chain([&files.cert]));
        paths.cloned().collect()
    }
}

/// TLS of the ports of one node.
#[derive(Clone)]
pub struct NodeTls {
    ports: Vec<(Port, Arc<PortTls>)>,
    /// The distinct certificate sets that the ports use. The set of the peer port comes first, because the other
    /// ports also trust the peer port's CAs.
    certificates: Vec<Arc<Certificates>>,
    revocations: Option<Arc<Revocations>>,
}

impl NodeTls {
    /// Loads the certificate files.
    ///
    /// # Errors
    /// A file cannot be read, the key does not match the certificate, or peer TLS is required and
    /// the certificate does not name this node.
    pub fn load(settings: &NodeTlsSettings, env: &Env) -> Result<Self, FileFault> {
        Self::load_with_crl(settings, None, env)
    }

    /// Like [`Self::load`]. All ports also refuse the certificates that the revocation lists in the file `crl` name.
    ///
    /// # Errors
    /// Those of [`Self::load`], or the file has no list or a list that no CA of this node has signed.
    pub fn load_with_crl(
        settings: &NodeTlsSettings,
        crl: Option<&Path>,
        env: &Env,
    ) -> Result<Self, FileFault> {
        let revocations = crl.map(|path| Revocations::load(path, settings.issuer_files(), env));
        let revocations = revocations.transpose()?.map(Arc::new);
        let load = |files: &TlsFiles, holder| {
            let revocations = revocations.clone();
            Certificates::load(files.clone(), holder, revocations, &env.clock, &env.vfs)
                .map(Arc::new)
        };
        let mut tls = Self {
            ports: Vec::new(),
            certificates: Vec::new(),
            revocations: revocations.clone(),
        };
        if let Some(peers) = &settings.peers {
            let shown = load(&peers.files, Holder::Node(peers.node_uri.clone()))?;
            if peers.mode == Mode::Required {
                shown.check_node()?;
            }
            tls.add(&shown, &[(Port::Peer, peers.mode)], None);
        }
        if let Some(clients) = &settings.clients {
            let (hosts, peer) = (clients.hosts.clone(), tls.certificates.first().cloned());
            let shown = load(&clients.files, Holder::Hosts { hosts, peer })?;
            let principals = Arc::new(clients.principals.clone());
            tls.add(&shown, &clients.ports, Some(&principals));
        }
        Ok(tls)
    }

    fn add(
        &mut self,
        certificates: &Arc<Certificates>,
        ports: &[(Port, Mode)],
        principals: Option<&Arc<PrincipalRules>>,
    ) {
        self.certificates.push(Arc::clone(certificates));
        self.ports.extend(ports.iter().map(|&(port, mode)| {
            let tls = PortTls::new(port, mode, Arc::clone(certificates), principals.cloned());
            (port, Arc::new(tls))
        }));
    }

    /// Returns a copy of `env` whose network uses TLS on these ports.
    #[must_use]
    pub fn around(&self, env: &Env) -> Env {
        let ports = self.ports.clone();
        let inner = Arc::clone(&env.net);
        let find = move |port| {
            let (_, tls) = ports.iter().find(|(one, _)| *one == port)?;
            Some(Arc::clone(tls) as Arc<dyn Tls>)
        };
        Env {
            net: Arc::new(TlsNet {
                inner,
                find,
                certificates: self.certificates.clone(),
                revocations: self.revocations.clone(),
            }),
            ..env.clone()
        }
    }

    /// Returns the warnings to show when the node starts.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for warning in self.certificates.iter().flat_map(|one| one.warnings()) {
            // The peer port and the client ports often share their files.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        warnings.extend(self.revocations.iter().filter_map(|lists| lists.outdated()));
        warnings
    }

    /// Tells the ports whether the cluster requires authentication (`is_closed`). Requiring authentication ends
    /// existing plaintext connections between nodes. Existing plaintext connections of clients stay open.
    pub fn set_closed(&self, is_closed: bool) {
        for (_, port) in &self.ports {
            port.set_closed(is_closed);
        }
    }

    /// Returns the DER certificate currently presented to native clients, or `None` if their port
    /// has no TLS.
    #[must_use]
    pub fn shown_to_clients(&self) -> Option<Vec<u8>> {
        let (_, tls) = self.ports.iter().find(|(port, _)| *port == Port::Client)?;
        tls.certificates.shown()
    }

    /// Reloads the certificate files periodically, until the future is dropped.
    pub async fn follow(self, env: Env) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.reload(&env).await;
        }
    }

    /// Reloads the certificate files and the revocation lists once.
    pub async fn reload(&self, env: &Env) {
        if let Some(revocations) = self.revocations.clone() {
            // Fails only when the process ends.
            drop(env.spawn.blocking(move || revocations.reload()).await);
        }
        for certificates in self.certificates.iter().map(Arc::clone) {
            // Fails only when the process ends.
            drop(env.spawn.blocking(move || certificates.reload()).await);
        }
        for (_, port) in &self.ports {
            port.after_reload();
        }
    }
}

/// The network, with TLS on some ports.
pub(crate) struct TlsNet<F> {
    pub(crate) inner: Arc<dyn Net>,
    pub(crate) find: F,
    pub(crate) certificates: Vec<Arc<Certificates>>,
    pub(crate) revocations: Option<Arc<Revocations>>,
}

impl<F: Fn(Port) -> Option<Arc<dyn Tls>> + Send + Sync> Net for TlsNet<F> {
    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.inner.resolve(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.inner.connect(addr)
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(addr)
    }

    fn listen_for_clients<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen_for_clients(addr)
    }

    fn tls(&self, port: Port) -> Option<Arc<dyn Tls>> {
        (self.find)(port)
    }

    fn certificates(&self) -> Vec<CertificateState> {
        let shown = self.certificates.iter();
        let mut states: Vec<_> = shown.map(|certificates| certificates.state()).collect();
        // The client port and the peer port often share a certificate file, so report each file once. Keep the
        // fault of either port, because it is possible that only one port rejected a renewed certificate.
        states.dedup_by(|one, kept| {
            let is_same = one.file == kept.file;
            if is_same {
                kept.fault = kept.fault.take().or(one.fault.take());
                kept.expiries.append(&mut one.expiries);
            }
            is_same
        });
        states
    }

    fn revocation_health(&self) -> RevocationHealth {
        let health = self.revocations.as_ref().map(|lists| lists.health());
        health.unwrap_or_default()
    }
}
