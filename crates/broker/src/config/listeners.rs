//! The configuration of a node's client listeners.
//!
//! A node has a default listener and any number of named listeners. A listener has a Kafka port, a native port or
//! both. Clients in different networks use different listeners, and each client receives the addresses that the nodes
//! advertise for the listener that it connected to.

use floe_env::Port;
use floe_metadata::{ListenerAddresses, NodeListeners};
use floe_model::ordering::CollectMap as _;

use super::NodeConfig;

/// One of the client listeners of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListenerId {
    /// The listener that every node has. Consoles and the local administrator use it.
    #[default]
    Default,
    /// The listener with this index in [`NodeConfig::named_listeners`].
    Named(u8),
}

impl ListenerId {
    /// The key under which the TLS settings of the listener's Kafka port are found.
    #[must_use]
    pub fn kafka_port(self) -> Port {
        match self {
            Self::Default => Port::Kafka,
            Self::Named(index) => Port::NamedKafka(index),
        }
    }

    /// The key under which the TLS settings of the listener's native port are found.
    #[must_use]
    pub fn client_port(self) -> Port {
        match self {
            Self::Default => Port::Client,
            Self::Named(index) => Port::NamedClient(index),
        }
    }
}

/// A listener in addition to the default one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedListener {
    /// The name, which identifies the same listener on the other nodes.
    pub name: String,
    /// The address advertised to Kafka clients, if the Kafka gateway serves this listener.
    pub kafka_advertised: Option<String>,
    /// The `host:port` to listen on for native clients, if they can use this listener. Port 0 selects a free port.
    pub client_listen: Option<String>,
    /// The address advertised to native clients. Defaults to the bound address.
    pub client_advertised: Option<String>,
    /// How clients of both ports may authenticate.
    pub authentication: AuthenticationMethods,
    /// Whether Kafka clients may use SASL PLAIN on connections without TLS.
    pub allows_plain_without_tls: bool,
}

/// A way in which a client obtains its principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthenticationMethod {
    /// The client does not authenticate. A closed cluster refuses this on every listener.
    Anonymous,
    /// A TLS client certificate.
    Certificate,
    /// SCRAM-SHA-256 or SCRAM-SHA-512.
    Scram,
    /// SASL PLAIN.
    Plain,
    /// A token of an identity provider.
    OAuthBearer,
}

impl AuthenticationMethod {
    /// Every method.
    pub const ALL: [Self; 5] = [
        Self::Anonymous,
        Self::Certificate,
        Self::Scram,
        Self::Plain,
        Self::OAuthBearer,
    ];

    /// The method's name in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::Certificate => "certificate",
            Self::Scram => "scram",
            Self::Plain => "plain",
            Self::OAuthBearer => "oauthbearer",
        }
    }

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}

/// The methods that a listener accepts. The set only restricts: it never admits a client that the cluster refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthenticationMethods {
    /// One bit for each method.
    bits: u8,
}

impl AuthenticationMethods {
    /// Whatever the cluster accepts.
    pub const ANY: Self = Self { bits: u8::MAX };
    const NONE: Self = Self { bits: 0 };

    /// Whether the listener accepts `method`.
    #[must_use]
    pub fn allows(self, method: AuthenticationMethod) -> bool {
        self.bits & method.bit() != 0
    }
}

impl Default for AuthenticationMethods {
    fn default() -> Self {
        Self::ANY
    }
}

impl FromIterator<AuthenticationMethod> for AuthenticationMethods {
    fn from_iter<I: IntoIterator<Item = AuthenticationMethod>>(methods: I) -> Self {
        let bits = methods.into_iter().fold(0, |bits, one| bits | one.bit());
        Self { bits }
    }
}

/// Lists the names of the methods, separated by commas.
impl std::fmt::Display for AuthenticationMethods {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = AuthenticationMethod::ALL.into_iter();
        let allowed = all.filter(|&method| self.allows(method));
        let names: Vec<_> = allowed.map(AuthenticationMethod::name).collect();
        f.write_str(&names.join(", "))
    }
}

impl NodeConfig {
    /// The settings of a named listener. Returns `None` for the default listener.
    #[must_use]
    pub fn named_listener(&self, id: ListenerId) -> Option<&NamedListener> {
        match id {
            ListenerId::Default => None,
            ListenerId::Named(index) => self.named_listeners.get(usize::from(index)),
        }
    }

    /// How the Kafka clients of a listener may authenticate.
    #[must_use]
    pub fn kafka_methods(&self, id: ListenerId) -> AuthenticationMethods {
        self.methods_or(id, self.kafka_authentication)
    }

    /// Whether the Kafka clients of a listener may use SASL PLAIN on connections without TLS.
    #[must_use]
    pub fn allows_plain_without_tls(&self, id: ListenerId) -> bool {
        match self.named_listener(id) {
            Some(listener) => listener.allows_plain_without_tls,
            None => id == ListenerId::Default && self.kafka_allows_plain_without_tls,
        }
    }

    /// How the native clients of a listener may authenticate. The default listener accepts every method, because the
    /// consoles and the local administrator depend on it.
    #[must_use]
    pub fn client_methods(&self, id: ListenerId) -> AuthenticationMethods {
        self.methods_or(id, AuthenticationMethods::ANY)
    }

    fn methods_or(
        &self,
        id: ListenerId,
        of_default: AuthenticationMethods,
    ) -> AuthenticationMethods {
        match (id, self.named_listener(id)) {
            (ListenerId::Default, _) => of_default,
            (ListenerId::Named(_), Some(listener)) => listener.authentication,
            (ListenerId::Named(_), None) => AuthenticationMethods::NONE,
        }
    }

    /// The named listeners in the form in which the metadata stores them.
    pub(crate) fn listener_addresses(&self) -> NodeListeners {
        let entry = |listener: &NamedListener| {
            let addresses = ListenerAddresses {
                kafka_addr: listener.kafka_advertised.clone(),
                client_addr: listener.client_advertised.clone(),
            };
            (listener.name.clone(), addresses)
        };
        self.named_listeners.iter().map(entry).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::AuthenticationMethod::{Anonymous, Certificate, Scram};
    use super::*;

    #[test]
    fn each_listener_has_its_own_methods_and_an_unknown_one_accepts_none() {
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        config.kafka_authentication = [Certificate].into_iter().collect();
        config.named_listeners.push(NamedListener {
            authentication: [Scram, Anonymous].into_iter().collect(),
            ..NamedListener::default()
        });
        let methods = |id| config.kafka_methods(id).to_string();
        assert_eq!(methods(ListenerId::Default), "certificate");
        assert_eq!(methods(ListenerId::Named(0)), "anonymous, scram");
        assert_eq!(methods(ListenerId::Named(1)), "");
        assert!(config.client_methods(ListenerId::Default).allows(Scram));
        let named = config.client_methods(ListenerId::Named(0));
        assert!(named.allows(Scram) && !named.allows(Certificate));
    }
}
