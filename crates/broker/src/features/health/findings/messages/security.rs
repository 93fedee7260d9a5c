//! The text of the findings about TLS and authentication.

use floe_model::NodeId;

use super::Message;

pub(super) fn console_exposed(node: NodeId) -> Message {
    Message::new(
        format!("the console of node {node} lets anonymous clients change topics, groups and records"),
        "require authentication, set http.changes = false on that node, or bind listeners.http to 127.0.0.1",
    )
    .command("floe access status")
}

pub(super) fn peer_unencrypted(node: NodeId) -> Message {
    Message::new(
        format!("node {node}'s peer connections are unencrypted: its certificate has expired or does not name the node"),
        "issue a new certificate and copy it to the node, which loads it without a restart",
    )
    .command("floe cert node --config FILE")
}

pub(super) fn certificate_ends(node: NodeId, file: &str, days_left: i64) -> Message {
    let ends = match days_left {
        ..0 => "has expired, so clients and other nodes reject it".to_owned(),
        0 => "expires today".to_owned(),
        1 => "expires in a day".to_owned(),
        days => format!("expires in {days} days"),
    };
    Message::new(
        format!("node {node}'s certificate {file} {ends}"),
        "issue a new certificate with your CA and copy it to the node, which loads it without a restart",
    )
    .command("floe cert node --config FILE")
}

pub(super) fn certificate_kept(node: NodeId, fault: &str) -> Message {
    Message::new(
        format!(
            "node {node} keeps its old certificate on at least one port, because the new one cannot be used: {fault}"
        ),
        "install a matching certificate and key from a trusted CA; the node loads them without a restart",
    )
}

pub(super) fn crl_reload_failed(node: NodeId) -> Message {
    Message::new(
        format!("node {node} cannot use the file tls.crl, and enforces an earlier version of it"),
        "repair the file, because the node cannot restart with it; the node's log gives the cause",
    )
}

pub(super) fn crl_outdated(node: NodeId) -> Message {
    Message::new(
        format!("a certificate revocation list of node {node} is past its next update time"),
        "copy the CA's current list to tls.crl; the node loads it without a restart",
    )
}

pub(super) fn jwks_reload_failed(node: NodeId) -> Message {
    Message::new(
        format!(
            "node {node} cannot load the identity provider's keys, and refuses tokens that need a new key"
        ),
        "check oauth.jwks_url or oauth.jwks_file; the node's log gives the cause",
    )
}

pub(super) fn jwks_unavailable(node: NodeId) -> Message {
    Message::new(
        format!(
            "node {node} accepts no tokens, because it has no keys that are younger than oauth.jwks_max_age"
        ),
        "restore the node's access to the identity provider, or put the keys into oauth.jwks_file",
    )
}
