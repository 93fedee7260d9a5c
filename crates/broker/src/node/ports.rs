//! Binds a node's ports, and determines the addresses that they advertise.

use std::io;
use std::net::SocketAddr;

use floe_env::{Env, Listener};

use crate::config::NodeConfig;
use crate::config::listeners::ListenerId;
use crate::error::StartError;
use crate::native::accept::{BoundPort, bind_client_port};

/// The ports that the broker serves itself.
pub(super) struct Ports {
    /// The native port of each listener that has one, starting with that of the default listener.
    pub(super) clients: Vec<BoundPort>,
    pub(super) peer: Box<dyn Listener>,
}

impl Ports {
    /// Binds all ports, and stores the addresses that the named listeners advertise in `config`.
    pub(super) async fn bind(config: &mut NodeConfig, env: &Env) -> Result<Self, StartError> {
        let budget = config.socket_budget.as_ref();
        let client = bind_client_port(env, &config.client_listen, budget).await;
        let client = reachable(
            client,
            &config.client_listen,
            config.client_advertised.as_ref(),
        )?;

        let peer = env.net.listen(&config.peer_listen).await;
        let peer = reachable(peer, &config.peer_listen, config.peer_advertised.as_ref())?;

        let mut clients = vec![(ListenerId::Default, client)];
        clients.extend(bind_named_listeners(config, env).await?);
        Ok(Self { clients, peer })
    }

    pub(super) fn client_addrs(&self) -> Vec<SocketAddr> {
        self.clients
            .iter()
            .map(|(_, listener)| listener.local_addr())
            .collect()
    }
}

/// Checks that others can connect to a newly bound listener, and returns the listener.
///
/// Returns an error if binding failed. A listener on a wildcard address such as `0.0.0.0` needs an `advertised`
/// address, so a missing one is an error too.
fn reachable(
    bound: io::Result<Box<dyn Listener>>,
    addr: &str,
    advertised: Option<&String>,
) -> Result<Box<dyn Listener>, StartError> {
    let addr = addr.to_owned();
    let listener = match bound {
        Ok(listener) => listener,
        Err(source) => return Err(StartError::Listen { addr, source }),
    };

    // A wildcard can be written in many ways, so check the address that was actually bound.
    let bound = listener.local_addr().ip().to_canonical();
    if bound.is_unspecified() && advertised.is_none() {
        return Err(StartError::WildcardWithoutAdvertised { addr });
    }
    Ok(listener)
}

/// Binds the native ports of the named listeners, and fills in the addresses that they advertise.
async fn bind_named_listeners(
    config: &mut NodeConfig,
    env: &Env,
) -> Result<Vec<BoundPort>, StartError> {
    let mut ports = Vec::new();
    for (index, named) in (0..=u8::MAX).zip(&mut config.named_listeners) {
        let Some(listen) = &named.client_listen else {
            continue;
        };

        let bound = bind_client_port(env, listen, config.socket_budget.as_ref()).await;
        let bound = reachable(bound, listen, named.client_advertised.as_ref())?;

        let address = address_of(named.client_advertised.as_ref(), listen, bound.local_addr());
        named.client_advertised = Some(address);
        ports.push((ListenerId::Named(index), bound));
    }
    Ok(ports)
}

/// The address that a port advertises: `advertised` if it is set, and otherwise the configured listen address. If the
/// configured port is 0, the address that was actually bound is used.
pub(super) fn address_of(advertised: Option<&String>, listen: &str, bound: SocketAddr) -> String {
    match advertised {
        Some(advertised) => advertised.clone(),
        None if listen.ends_with(":0") => bound.to_string(),
        None => listen.to_owned(),
    }
}
