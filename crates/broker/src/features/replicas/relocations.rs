//! Tracks nodes whose peer address differs from the one in the metadata.
//!
//! Registering a new address needs a controller, and electing one may need the vote of the node that moved.
//! When a node with a known disk asks to register a new address, its peers therefore try that address until
//! the metadata has it too.

use std::collections::BTreeMap;

use floe_metadata::NodeRegistration;
use floe_model::NodeId;
use parking_lot::Mutex;

/// The peer addresses that nodes have announced and the metadata does not have yet.
#[derive(Default)]
pub(crate) struct Relocations {
    by_node: Mutex<BTreeMap<NodeId, String>>,
}

impl Relocations {
    /// Records that a node asked to replace its registration `registered` with `wanted`, and returns whether the node's
    /// address has changed. A request from a node that runs on an older copy of its data directory is ignored, because
    /// the controller will refuse that registration.
    pub(crate) fn note(&self, registered: &NodeRegistration, wanted: NodeRegistration) -> bool {
        let is_next = (wanted.node_id, wanted.node_uuid)
            == (registered.node_id, registered.node_uuid)
            && wanted.incarnation >= registered.incarnation;
        let addr = wanted.peer_addr;
        is_next
            && addr != registered.peer_addr
            && self.by_node.lock().insert(wanted.node_id, addr.clone()) != Some(addr)
    }

    /// The address that the node has announced, if it differs from the registered one.
    pub(crate) fn of(&self, registered: &NodeRegistration) -> Option<String> {
        let mut by_node = self.by_node.lock();
        if by_node.get(&registered.node_id) == Some(&registered.peer_addr) {
            by_node.remove(&registered.node_id);
        }
        by_node.get(&registered.node_id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{Incarnation, NodeUuid};

    use super::*;

    fn at(peer_addr: &str, disk: u8, incarnation: u64) -> NodeRegistration {
        NodeRegistration {
            node_id: NodeId(2),
            node_uuid: NodeUuid([disk; 16]),
            incarnation: Incarnation(incarnation),
            client_addr: String::new(),
            peer_addr: peer_addr.to_owned(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
        }
    }

    #[test]
    fn a_node_is_sought_where_it_says_until_it_is_registered_there() {
        let relocations = Relocations::default();
        let registered = at("old:1", 1, 5);
        assert!(!relocations.note(&registered, at("old:1", 1, 6)));
        assert!(relocations.note(&registered, at("new:1", 1, 6)));
        assert!(!relocations.note(&registered, at("new:1", 1, 6)), "no news");
        assert_eq!(relocations.of(&registered).as_deref(), Some("new:1"));
        assert_eq!(relocations.of(&at("new:1", 1, 6)), None);
        assert_eq!(relocations.of(&at("third:1", 1, 7)), None, "forgotten");
    }

    #[test]
    fn a_copy_of_its_disk_or_another_one_is_not_the_node() {
        let relocations = Relocations::default();
        let registered = at("old:1", 1, 5);
        assert!(!relocations.note(&registered, at("copy:1", 1, 4)));
        assert!(!relocations.note(&registered, at("other:1", 2, 6)));
        assert_eq!(relocations.of(&registered), None);
    }
}
