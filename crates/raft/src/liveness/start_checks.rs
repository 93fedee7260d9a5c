//! Keeps a restarted node out of all Raft groups until its peers have checked that it forgot no earlier start.
//!
//! The broker performs the checks (ADR 63). Unlike the log checks, they also cover the replicas that a restored disk
//! lacks altogether.
//!
//! Invariants:
//! - While the node is held, no replica votes, campaigns or accepts entries.
//! - No replica votes for a peer, asks it for a vote or accepts its entries before that peer's check.
//! - No replica votes or campaigns while the check of a reachable peer is missing. Entries are accepted meanwhile, so
//!   that a peer that is still loading its metadata does not stall commits.

use std::collections::BTreeSet;

use floe_model::NodeId;

use super::Liveness;

/// The progress of the checks of this start.
pub(super) struct StartChecks {
    is_held: bool,
    /// The peers that have checked this start, or `None` if it needs no checks.
    checked_by: Option<BTreeSet<NodeId>>,
}

impl StartChecks {
    pub(super) fn new(is_required: bool) -> Self {
        Self {
            is_held: is_required,
            checked_by: is_required.then(BTreeSet::new),
        }
    }
}

impl Liveness {
    pub(crate) fn is_held(&self) -> bool {
        self.start_checks.is_held
    }

    pub(crate) fn set_held(&mut self, is_held: bool) {
        self.start_checks.is_held = is_held;
    }

    pub(crate) fn note_start_checked(&mut self, node: NodeId) {
        if let Some(nodes) = &mut self.start_checks.checked_by {
            nodes.insert(node);
        }
    }

    /// Whether `node` is a peer that has yet to check this start.
    pub(crate) fn must_check_start(&self, node: NodeId) -> bool {
        let checked_by = self.start_checks.checked_by.as_ref();
        checked_by.is_some_and(|nodes| !nodes.contains(&node) && self.met.contains(&node))
    }

    /// Whether every reachable peer has checked this start.
    pub(crate) fn is_start_checked(&self) -> bool {
        let is_awaited = |&node: &NodeId| self.must_check_start(node) && self.can_check(node);
        !self.met.iter().any(is_awaited)
    }
}
