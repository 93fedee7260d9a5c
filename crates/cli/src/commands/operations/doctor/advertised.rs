//! Finds advertised addresses that do not lead to their running node, as happens when a container publishes other ports.
//!
//! Clients bootstrap from any address, but then use the advertised ones and only time out. No node can detect that itself.
//!
//! Invariant: these notes never change the exit code, because the clients may run on another network than this command.

use std::time::Duration;

use floe_admin::health::{Diagnosis, Reason};
use floe_client::NodeInfo;
use floe_env::Env;
use floe_server::config::keys::{self, Key};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// One note for each such address.
pub(super) async fn notes(nodes: &[NodeInfo], diagnosis: &Diagnosis, env: &Env) -> Vec<String> {
    let running = nodes.iter().filter(|node| node.alive);
    let checks = running.map(|node| notes_of(node, diagnosis, env));

    futures::future::join_all(checks).await.concat()
}

async fn notes_of(node: &NodeInfo, diagnosis: &Diagnosis, env: &Env) -> Vec<String> {
    let mut notes = Vec::new();

    let is_missed = diagnosis.unknown.iter().any(|unchecked| {
        unchecked.node == node.node.0
            && matches!(unchecked.reason, Reason::NoAnswer | Reason::OtherNode)
    });
    if is_missed && !node.client_addr.is_empty() {
        notes.push(note(
            node,
            "native",
            &node.client_addr,
            &keys::CLIENT_ADVERTISED,
        ));
    }

    if let Some(addr) = &node.kafka_addr {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, env.net.connect(addr)).await;
        if !matches!(connected, Ok(Ok(_))) {
            notes.push(note(node, "Kafka", addr, &keys::KAFKA_ADVERTISED));
        }
    }

    notes
}

fn note(node: &NodeInfo, protocol: &str, addr: &str, key: &Key) -> String {
    format!(
        "note: node {} advertises {addr} to {protocol} clients, but that address does not reach it from here\n  \
         if clients use another host or port, set {} ({}), or that key of their named listener",
        node.node,
        key.path,
        key.env_name()
    )
}
