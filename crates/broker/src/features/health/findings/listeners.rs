//! Finds listeners whose clients cannot reach every node: several nodes advertise one address, or some nodes lack a
//! named listener.

use std::collections::BTreeMap;

use floe_metadata::{ClientListener, State};
use floe_model::{Level, NodeId};

use super::finding::Finding;
use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::nodes;

/// Why the clients of a named listener cannot reach some nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListenerGap {
    /// The cluster is at this feature level, which cannot store the addresses of named listeners.
    BelowLevel(Level),
    /// Some running nodes lack a port that others have.
    NotConfigured {
        /// The port, as it is named in the configuration: `external.kafka`.
        port: String,
        /// The nodes that lack it.
        lacking: Vec<NodeId>,
    },
}

impl ListenerGap {
    pub(super) fn message(&self) -> Message {
        match self {
            Self::BelowLevel(level) => Message {
                what: format!(
                    "the clients of a named listener can reach only the node that they contact first, because \
                     the cluster is at feature level {level}"
                ),
                advice: format!(
                    "named listeners require feature level {}; upgrade all nodes and finalize the upgrade",
                    Level::LISTENERS
                ),
                command: Some("floe cluster upgrade".to_owned()),
            },
            Self::NotConfigured { port, lacking } => Message {
                what: format!(
                    "listeners.{port} is missing on {}, so its clients cannot use the partitions and groups that are \
                     led there",
                    nodes(lacking)
                ),
                advice: "configure the listener under the same name on every node, and restart the nodes that changed".to_owned(),
                command: None,
            },
        }
    }
}

/// The advertised address of one port on each node that has the port.
type Addresses<'a> = Vec<(NodeId, &'a str)>;

pub(super) fn check(core: &Core, state: &State) -> Vec<Finding> {
    let all = state.nodes().map(|node| node.registration.node_id);
    let running: Vec<NodeId> = all.filter(|&node| core.is_running(node)).collect();
    let mut findings = Vec::new();
    for (port, kind) in [
        ("kafka", ClientListener::Kafka),
        ("client", ClientListener::Native),
    ] {
        let address =
            |&node: &NodeId| Some((node, state.node(node)?.registration.advertised(kind)?));
        let addresses: Addresses<'_> = running.iter().filter_map(address).collect();
        findings.extend(duplicates(port, &addresses));
    }
    for (port, addresses) in named_ports(state, &running) {
        findings.extend(duplicates(&port, &addresses));
        let lacks = |node: &NodeId| !addresses.iter().any(|(has, _)| has == node);
        let lacking: Vec<NodeId> = running.iter().copied().filter(lacks).collect();
        if !lacking.is_empty() {
            findings.push(Finding::ListenerMissing(ListenerGap::NotConfigured {
                port,
                lacking,
            }));
        }
    }
    let has_named = !core.config.named_listeners.is_empty();
    let is_stuck = state.level() < Level::LISTENERS && core.metadata.is_founded();
    if has_named && is_stuck && running.len() > 1 {
        findings.push(Finding::ListenerMissing(ListenerGap::BelowLevel(
            state.level(),
        )));
    }
    findings
}

/// Every port of a named listener that one of the `running` nodes has registered.
fn named_ports<'a>(state: &'a State, running: &[NodeId]) -> BTreeMap<String, Addresses<'a>> {
    let mut ports: BTreeMap<String, Addresses<'a>> = BTreeMap::new();
    for &node in running {
        for (name, listener) in state.listeners_of(node) {
            for (port, address) in [
                ("kafka", &listener.kafka_addr),
                ("client", &listener.client_addr),
            ] {
                if let Some(address) = address {
                    let addresses = ports.entry(format!("{name}.{port}")).or_default();
                    addresses.push((node, address.as_str()));
                }
            }
        }
    }
    ports
}

fn duplicates(port: &str, addresses: &[(NodeId, &str)]) -> Vec<Finding> {
    let mut by_address: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (node, address) in addresses {
        // Host names are case-insensitive.
        let sharing = by_address.entry(address.to_lowercase()).or_default();
        sharing.push(*node);
    }
    let shared = by_address.into_iter().filter(|(_, nodes)| nodes.len() > 1);
    let finding = |(address, nodes)| Finding::DuplicateAddress {
        listener: port.to_owned(),
        address,
        nodes,
    };
    shared.map(finding).collect()
}
