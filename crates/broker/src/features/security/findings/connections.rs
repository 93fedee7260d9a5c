//! Findings about how this node protects its connections: certificates, revocation lists and the console.

use floe_access::Phase;
use floe_env::Port;
use floe_metadata::State;
use floe_model::NodeId;
use floe_rpc::FindingReport;

use crate::core::Core;
use crate::features::security::certificates;
use crate::report::message::Message;

pub(super) fn check(core: &Core, state: &State) -> Vec<FindingReport> {
    let (node, mut findings) = (core.config.node_id, Vec::new());
    // If the cluster requires authentication (`Phase::Closed`), so does its web console, which is therefore not
    // exposed.
    let is_exposed = core.config.is_console_exposed && state.access().phase() != Phase::Closed;
    findings.extend(is_exposed.then(|| console_exposed(node)));
    let peer_tls = core.env.net.tls(Port::Peer);
    let is_unencrypted = peer_tls.is_some_and(|tls| !tls.is_offered());
    findings.extend(is_unencrypted.then(|| peer_unencrypted(node)));
    findings.extend(certificates::findings(core));
    let shown = core.env.net.certificates().into_iter();
    let faults = shown.filter_map(|certificate| certificate.fault);
    findings.extend(faults.map(|fault| certificate_kept(node, &fault)));
    let lists = core.env.net.revocation_health();
    findings.extend(lists.has_reload_failed.then(|| crl_reload_failed(node)));
    findings.extend(lists.is_outdated.then(|| crl_outdated(node)));
    let verifier = core.config.tokens.as_ref();
    let lacks_keys = verifier.is_some_and(|verifier| verifier.has_reload_failed());
    findings.extend(lacks_keys.then(|| jwks_reload_failed(node)));
    findings
}

fn console_exposed(node: NodeId) -> FindingReport {
    Message::new(
        format!("the console of node {node} lets anonymous clients change topics, groups and records"),
        "require authentication, set http.changes = false on that node, or bind listeners.http to 127.0.0.1",
    )
    .command("floe access status").warning("console_exposed", Some(node))
}

fn peer_unencrypted(node: NodeId) -> FindingReport {
    Message::new(
        format!("node {node}'s peer connections are unencrypted: its certificate has expired or does not name the node"),
        "issue a new certificate and copy it to the node, which loads it without a restart",
    )
    .command("floe cert node --config FILE").warning("peer_unencrypted", Some(node))
}

fn certificate_kept(node: NodeId, fault: &str) -> FindingReport {
    Message::new(
        format!(
            "node {node} keeps its old certificate on at least one port, because the new one cannot be used: {fault}"
        ),
        "install a matching certificate and key from a trusted CA; the node loads them without a restart",
    ).warning("certificate_kept", Some(node))
}

fn crl_reload_failed(node: NodeId) -> FindingReport {
    Message::new(
        format!("node {node} cannot use the file tls.crl, and enforces an earlier version of it"),
        "repair the file, because the node cannot restart with it; the node's log gives the cause",
    )
    .warning("crl_reload_failed", Some(node))
}

fn crl_outdated(node: NodeId) -> FindingReport {
    Message::new(
        format!("a certificate revocation list of node {node} is past its next update time"),
        "copy the CA's current list to tls.crl; the node loads it without a restart",
    )
    .warning("crl_outdated", Some(node))
}

fn jwks_reload_failed(node: NodeId) -> FindingReport {
    Message::new(
        format!(
            "node {node} cannot load the identity provider's keys, and refuses tokens that need a new key"
        ),
        "check oauth.jwks_url or oauth.jwks_file; the node's log gives the cause",
    ).warning("jwks_reload_failed", Some(node))
}
