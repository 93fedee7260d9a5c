//! Builds the TLS configuration of a node's ports from its settings, and refuses invalid combinations.

use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use floe_broker::PeerGuard;
use floe_env::{Env, Port, node_uri};
use floe_model::NodeId;
use floe_process::failure::CommandError;
use floe_tls::{
    ClientPorts, FileFault, Mode, NodeTls, NodeTlsSettings, PeerPort, PrincipalRules, TlsFiles,
};

use super::Settings;
use super::keys::{self, Key};
use super::value::split_address;

/// Each client-facing port, with the key of its TLS mode and the keys of its advertised and listen addresses.
const CLIENT_PORTS: [(Port, &Key, [&Key; 2]); 3] = [
    (
        Port::Kafka,
        &keys::TLS_KAFKA,
        [&keys::KAFKA_ADVERTISED, &keys::KAFKA],
    ),
    (
        Port::Client,
        &keys::TLS_CLIENT,
        [&keys::CLIENT_ADVERTISED, &keys::CLIENT],
    ),
    (
        Port::Http,
        &keys::TLS_HTTP,
        [&keys::HTTP_ADVERTISED, &keys::HTTP],
    ),
];

/// The loaded TLS configuration, and the warnings to show at startup.
pub(crate) struct ConfiguredTls {
    pub(crate) tls: NodeTls,
    pub(crate) warnings: Vec<String>,
}

/// Loads the certificates and keys. Returns `None` if no port uses TLS.
pub(crate) fn node_tls(
    settings: &Settings,
    env: &Env,
) -> Result<Option<ConfiguredTls>, CommandError> {
    let clients = client_ports(settings)?;
    let peers = peer_port(settings)?;
    let crl = settings.optional(&keys::TLS_CRL);
    if clients.is_none() && peers.is_none() {
        return match crl {
            None => Ok(None),
            Some(_) => Err(CommandError::usage("tls.crl is set, but no port uses TLS")
                .at("revocation lists need tls.cert, tls.key and tls.ca")
                .next("issue a certificate:  floe cert node --help")),
        };
    }
    let files = [
        clients.as_ref().map(|clients| &clients.files),
        peers.as_ref().map(|peers| &peers.files),
    ];
    let mut warnings = open_keys(files.into_iter().flatten());
    let crl = crl.as_deref().map(Path::new);
    let tls = NodeTls::load_with_crl(&NodeTlsSettings { clients, peers }, crl, env);
    let tls = tls.map_err(|fault| explain(&fault, crl))?;
    warnings.extend(tls.warnings());
    Ok(Some(ConfiguredTls { tls, warnings }))
}

fn client_ports(settings: &Settings) -> Result<Option<ClientPorts>, CommandError> {
    let files = files(settings, &keys::TLS_CERT, &keys::TLS_KEY)?;
    let files = files.map(|files| TlsFiles {
        ca: settings.optional(&keys::TLS_CA).map(Into::into),
        ..files
    });
    let (mut ports, mut hosts) = (Vec::new(), Vec::new());
    for (port, key, told) in CLIENT_PORTS.into_iter().chain(named_ports(settings)) {
        let needs = "tls.cert and tls.key";
        if let Some(mode) = mode(settings, key, files.is_some(), needs)? {
            ports.push((port, mode));
            hosts.extend(told.iter().find_map(|key| host(settings, key)));
        }
    }
    hosts.sort();
    hosts.dedup();
    let rules = settings.setting(&keys::TLS_PRINCIPAL);
    let principals = PrincipalRules::parse(&rules.text).map_err(|fault| {
        CommandError::usage(format!("{}: {fault}", keys::TLS_PRINCIPAL.path))
            .at(format!("set by {}", rules.source))
            .next("see the settings:  floe config show")
    })?;
    Ok(files
        .filter(|_| !ports.is_empty())
        .map(|files| ClientPorts {
            files,
            ports,
            hosts,
            principals,
        }))
}

/// The ports of the named listeners, in the form of [`CLIENT_PORTS`].
fn named_ports(settings: &Settings) -> Vec<(Port, &'static Key, [&'static Key; 2])> {
    let mut ports = Vec::new();
    for (id, _, keys) in settings.listeners() {
        let both = [id.kafka_port(), id.client_port()].into_iter();
        for (port, (listen, advertised)) in both.zip(keys.addresses()) {
            if !settings.text(listen).is_empty() {
                ports.push((port, keys.tls, [advertised, listen]));
            }
        }
    }
    ports
}

fn peer_port(settings: &Settings) -> Result<Option<PeerPort>, CommandError> {
    let files = match files(settings, &keys::TLS_PEER_CERT, &keys::TLS_PEER_KEY)? {
        Some(files) => Some(files),
        None => files(settings, &keys::TLS_CERT, &keys::TLS_KEY)?,
    };
    let ca = settings.optional(&keys::TLS_PEER_CA);
    let ca = ca.or_else(|| settings.optional(&keys::TLS_CA));
    // Peer TLS needs a CA, because nodes authenticate each other only by certificate.
    let files = files.zip(ca).map(|(files, ca)| TlsFiles {
        ca: Some(ca.into()),
        ..files
    });
    let needs = "tls.cert, tls.key and tls.ca";
    let mode = mode(settings, &keys::TLS_PEER, files.is_some(), needs)?;
    let node = u32::try_from(settings.number(&keys::NODE_ID)).expect("the key's range fits");
    Ok(files.zip(mode).map(|(files, mode)| PeerPort {
        files,
        mode,
        node_uri: node_uri(settings.text(&keys::CLUSTER_NAME), NodeId(node)),
    }))
}

/// How the peer port is protected: by certificates, by an isolated network, or not at all.
pub(crate) fn peer_guard(settings: &Settings) -> Result<PeerGuard, CommandError> {
    let is_loopback = |host: &str| {
        let host = host.trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    let host = split_address(settings.text(&keys::PEER)).map(|(host, _)| host);
    let is_off = settings.text(&keys::TLS_PEER) == "off";
    Ok(match peer_port(settings)? {
        Some(_) => PeerGuard::Certificates,
        None if is_off || host.is_some_and(is_loopback) => PeerGuard::Network,
        None => PeerGuard::Nothing,
    })
}

fn files(settings: &Settings, cert: &Key, key: &Key) -> Result<Option<TlsFiles>, CommandError> {
    let half = |there: &Key, missing: &Key| {
        let what = format!("{} is set and {} is not", there.path, missing.path);
        Err(CommandError::usage(what)
            .at("a certificate and its private key must be set together")
            .next("issue both:  floe cert node --help"))
    };
    match (settings.optional(cert), settings.optional(key)) {
        (None, None) => Ok(None),
        (Some(_), None) => half(cert, key),
        (None, Some(_)) => half(key, cert),
        (Some(cert), Some(key)) => Ok(Some(TlsFiles {
            cert: cert.into(),
            key: key.into(),
            ca: None,
        })),
    }
}

fn mode(
    settings: &Settings,
    key: &Key,
    has_files: bool,
    needs: &str,
) -> Result<Option<Mode>, CommandError> {
    let mode = match settings.text(key) {
        "off" => return Ok(None),
        "required" => Mode::Required,
        // Other nodes have full access through the peer port. Once the cluster requires authentication, that port
        // must therefore require a certificate even if its TLS mode is "optional".
        "optional" if key == &keys::TLS_PEER => Mode::UntilClosed,
        "optional" => Mode::Optional,
        // Probes speak plain HTTP.
        _ if key == &keys::TLS_HTTP => return Ok(has_files.then_some(Mode::Optional)),
        _ => return Ok(has_files.then_some(Mode::UntilClosed)),
    };
    if has_files {
        return Ok(Some(mode));
    }
    let setting = settings.setting(key);
    let what = format!("{} = '{}' needs {needs}", key.path, setting.text);
    Err(CommandError::usage(what)
        .at(format!("set by {}", setting.source))
        .next("issue a certificate:  floe cert node --help"))
}

/// The host part of an address setting, without IPv6 brackets.
fn host(settings: &Settings, key: &Key) -> Option<String> {
    let (host, _) = split_address(settings.text(key))?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

/// Returns a warning for each private key that is world-readable.
fn open_keys<'a>(files: impl Iterator<Item = &'a TlsFiles>) -> Vec<String> {
    let is_open = |key: &Path| {
        let metadata = std::fs::metadata(key);
        metadata.is_ok_and(|metadata| metadata.permissions().mode() & 0o004 != 0)
    };
    let mut keys: Vec<_> = files.map(|files| &files.key).collect();
    keys.dedup();
    let open = keys.into_iter().filter(|key| is_open(key));
    open.map(|key| {
        let key = key.display();
        format!("all users of this machine can read the private key {key}:  chmod 600 {key}")
    })
    .collect()
}

fn explain(fault: &FileFault, crl: Option<&Path>) -> CommandError {
    let failed = CommandError::failed(fault.to_string());
    match fault {
        FileFault::Unreadable { path, .. } | FileFault::Unusable { path, .. } if Some(path.as_path()) == crl => failed
            .next("correct tls.crl:  floe config show,  or create a revocation list:  floe cert revoke --help"),
        FileFault::NotOfNode { .. } => failed
            .at("with tls.peer = 'required', the other nodes would reject this certificate")
            .next("issue a certificate for this node:  floe cert node --config FILE"),
        FileFault::Unreadable { .. }
        | FileFault::NoCertificate { .. }
        | FileFault::NoKey { .. }
        | FileFault::ForeignKey { .. }
        | FileFault::Unusable { .. } => failed.next(
            "see the settings:  floe config show,  or issue a new certificate:  floe cert node --help",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SettingArgs, load};

    fn refusal(set: &[&str]) -> Option<String> {
        let args = SettingArgs {
            set: set.iter().map(|&pair| pair.to_owned()).collect(),
            ..SettingArgs::default()
        };
        let env = Env::real().unwrap();
        node_tls(&load(&args).unwrap(), &env).err()?.message()
    }

    #[test]
    fn half_of_what_tls_needs_is_refused_with_the_other_half() {
        for (set, words) in [
            (&["tls.cert=a.pem"][..], ["tls.cert", "tls.key"]),
            (&["tls.peer_key=a.key"], ["tls.peer_key", "tls.peer_cert"]),
            (&["tls.crl=a.crl"], ["tls.crl", "no port uses TLS"]),
            (
                &["listeners.out.client=a:1", "listeners.out.tls=required"],
                ["listeners.out.tls", "tls.cert"],
            ),
            (&["tls.kafka=required"], ["tls.kafka", "tls.cert"]),
            (
                &["tls.peer=optional", "tls.cert=a", "tls.key=b"],
                ["tls.peer", "tls.ca"],
            ),
            (
                &["tls.cert=nowhere.pem", "tls.key=nowhere.key"],
                ["nowhere.pem", "floe cert node"],
            ),
        ] {
            let said = refusal(set).unwrap();
            assert!(words.iter().all(|word| said.contains(word)), "{said}");
        }
        assert_eq!(refusal(&["tls.client=off"]), None);
    }
}
