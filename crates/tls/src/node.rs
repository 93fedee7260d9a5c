//! TLS of all ports of a node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::{CertificateState, Connection, Env, Listener, Net, Port, Tls};
use futures::future::BoxFuture;

use crate::files::{FileFault, TlsFiles};
use crate::port::{Certificates, Holder, PortTls};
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
    /// Those of the ports, each once.
    certificates: Vec<Arc<Certificates>>,
    /// Whether the cluster is closed, for the ports that care.
    is_closed: Arc<AtomicBool>,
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
            is_closed: Arc::default(),
        };
        if let Some(clients) = &settings.clients {
            let shown = load(&clients.files, Holder::Hosts(clients.hosts.clone()))?;
            let principals = Arc::new(clients.principals.clone());
            tls.add(&shown, &clients.ports, Some(&principals));
        }
        if let Some(peers) = &settings.peers {
            let shown = load(&peers.files, Holder::Node(peers.node_uri.clone()))?;
            if peers.mode == Mode::Required {
                shown.check_node()?;
            }
            tls.add(&shown, &[(Port::Peer, peers.mode)], None);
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
            let tls = PortTls {
                mode,
                is_closed: Arc::clone(&self.is_closed),
                principals: principals.cloned(),
                certificates: Arc::clone(certificates),
            };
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
            tls.is_on().then(|| Arc::clone(tls) as Arc<dyn Tls>)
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
        let each = self.certificates.iter();
        each.flat_map(|certificates| certificates.warnings())
            .collect()
    }

    /// Tells the ports whether the cluster is closed. Connections that exist stay.
    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::Relaxed);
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
    }
}

/// The network, with TLS on some ports.
pub(crate) struct TlsNet<F> {
    pub(crate) inner: Arc<dyn Net>,
    pub(crate) find: F,
    pub(crate) certificates: Vec<Arc<Certificates>>,
}

impl<F: Fn(Port) -> Option<Arc<dyn Tls>> + Send + Sync> Net for TlsNet<F> {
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
        // Clients and nodes are often shown the same one.
        states.dedup_by(|one, other| one.file == other.file);
        states
    }
}
