//! TLS of all ports of a node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{CertificateState, Connection, Env, Listener, Net, Port, Tls};
use futures::future::BoxFuture;

use crate::certificates::{Certificates, Holder};
use crate::files::{FileFault, TlsFiles};
use crate::port::PortTls;
use crate::principal::PrincipalRules;

/// Between two looks at the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Whether a port with TLS also serves those who come without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The first byte tells what is spoken.
    Optional,
    /// Nothing without TLS.
    Required,
    /// Optional, and required once the cluster is closed.
    UntilClosed,
}

/// The ports for clients.
#[derive(Clone, Debug)]
pub struct ClientPorts {
    /// What clients are shown.
    pub files: TlsFiles,
    /// Those that have TLS.
    pub ports: Vec<(Port, Mode)>,
    /// Hosts where clients are told to connect.
    pub hosts: Vec<String>,
    /// Whom the certificates of clients stand for.
    pub principals: PrincipalRules,
}

/// The port for other nodes, and the connections to theirs.
#[derive(Clone, Debug)]
pub struct PeerPort {
    /// What other nodes are shown; with authorities, or it knows nobody.
    pub files: TlsFiles,
    /// Whether there is no connection without TLS.
    pub mode: Mode,
    /// See [`floe_env::node_uri`].
    pub node_uri: String,
}

/// What a node's TLS is made of.
#[derive(Clone, Debug, Default)]
pub struct NodeTlsSettings {
    /// For clients.
    pub clients: Option<ClientPorts>,
    /// For nodes.
    pub peers: Option<PeerPort>,
}

/// TLS of the ports of one node.
#[derive(Clone)]
pub struct NodeTls {
    ports: Vec<(Port, Arc<PortTls>)>,
    /// Those of the ports, each once. The peer port's come first, because its CAs count for the others too.
    certificates: Vec<Arc<Certificates>>,
}

impl NodeTls {
    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be read, do not fit together, or do not name a node that must meet others over TLS.
    pub fn load(settings: &NodeTlsSettings, env: &Env) -> Result<Self, FileFault> {
        let load = |files: &TlsFiles, holder| {
            Certificates::load(files.clone(), holder, &env.clock, &env.vfs).map(Arc::new)
        };
        let mut tls = Self {
            ports: Vec::new(),
            certificates: Vec::new(),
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
            let tls = PortTls::new(mode, Arc::clone(certificates), principals.cloned());
            (port, Arc::new(tls))
        }));
    }

    /// The same machine, with TLS on these ports.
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
            }),
            ..env.clone()
        }
    }

    /// What whoever starts the node should know, one sentence each.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for warning in self.certificates.iter().flat_map(|one| one.warnings()) {
            // The peer port and the client ports often share their files.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        warnings
    }

    /// Tells the ports whether the cluster is closed. Closing ends the unencrypted connections between nodes; those
    /// of clients stay.
    pub fn set_closed(&self, is_closed: bool) {
        for (_, port) in &self.ports {
            port.set_closed(is_closed);
        }
    }

    /// The certificate that native clients are shown now, in DER; nothing where their port has no TLS.
    #[must_use]
    pub fn shown_to_clients(&self) -> Option<Vec<u8>> {
        let (_, tls) = self.ports.iter().find(|(port, _)| *port == Port::Client)?;
        tls.certificates.shown()
    }

    /// Takes up renewed files. Runs until it is dropped.
    pub async fn follow(self, env: Env) {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.look(&env).await;
        }
    }

    /// Takes up what is new now.
    pub async fn look(&self, env: &Env) {
        for certificates in self.certificates.iter().map(Arc::clone) {
            // Fails only when the process ends.
            drop(env.spawn.blocking(move || certificates.look()).await);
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
        // Clients and nodes are often shown the same file, and only one of them may have rejected its renewal.
        states.dedup_by(|one, kept| {
            let is_same = one.file == kept.file;
            if is_same {
                kept.fault = kept.fault.take().or(one.fault.take());
                kept.ends_at_ms = kept.ends_at_ms.min(one.ends_at_ms);
            }
            is_same
        });
        states
    }
}
