//! Where a source is, and how to log in to it.

use std::fmt;
use std::sync::Arc;

use floe_env::Tls;
use floe_model::{MirrorName, matches_any};
use futures::future::BoxFuture;

use crate::Login;

/// The sources that the operator has configured on this node.
pub trait Sources: fmt::Debug + Send + Sync {
    /// Reads a source's configuration. It is read for every login, so a new password or token needs no restart. The error
    /// says what to correct.
    fn read(&self, name: &MirrorName) -> BoxFuture<'_, Result<Endpoint, String>>;
}

/// The configuration of one source.
#[derive(Clone, Default)]
pub struct Endpoint {
    /// The brokers to ask for the others, as `host:port`.
    pub bootstrap: Vec<String>,
    /// The patterns of the hosts that the source may advertise, besides those of `bootstrap`.
    pub allowed_hosts: Vec<String>,
    /// The encryption of connections.
    pub tls: Option<Arc<dyn Tls>>,
    /// The SASL login.
    pub login: Option<Login>,
}

fn host_of(addr: &str) -> String {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_matches(['[', ']']).to_ascii_lowercase()
}

impl Endpoint {
    pub(crate) fn allows(&self, addr: &str) -> bool {
        let host = host_of(addr);
        if self.bootstrap.iter().any(|known| host_of(known) == host) {
            return true;
        }

        let patterns: Vec<_> = self
            .allowed_hosts
            .iter()
            .map(|pattern| pattern.to_ascii_lowercase())
            .collect();
        matches_any(&patterns, &host)
    }

    /// How connections are protected, for people.
    #[must_use]
    pub fn protection(&self) -> String {
        let encryption = if self.tls.is_some() { "TLS" } else { "no TLS" };
        format!(
            "{encryption}, {}",
            self.login.as_ref().map_or("no SASL", Login::mechanism_name)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bootstrap_hosts_and_those_of_the_patterns_are_allowed() {
        let endpoint = Endpoint {
            bootstrap: vec!["[::1]:9092".to_owned()],
            allowed_hosts: vec!["*.Example.com".to_owned()],
            ..Endpoint::default()
        };
        assert!(endpoint.allows("[::1]:9093") && endpoint.allows("K1.example.com:1"));
        assert!(!endpoint.allows("[::2]:9092") && !endpoint.allows("k1.example.com.net:1"));
    }
}
