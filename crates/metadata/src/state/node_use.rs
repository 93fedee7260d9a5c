//! Queries on whether the cluster still depends on a node.

use floe_model::NodeId;

use crate::State;

impl State {
    /// Whether the node is a desired metadata voter, or is still a voter in the last reported
    /// membership.
    #[must_use]
    pub fn votes_on_metadata(&self, node: NodeId) -> bool {
        let set = &self.metadata_set;
        let mut wanted = set.replicas.iter().take(self.metadata_votes());
        let replica = self.node(node).map(|node| node.metadata_replica);
        let reported = set.membership.as_ref().zip(replica);
        wanted.any(|one| one.node_id == node)
            || reported.is_some_and(|(reported, replica)| reported.voters.contains(&replica))
    }

    /// Whether the node has a replica or votes on metadata, and so cannot be removed.
    #[must_use]
    pub fn is_in_use(&self, node: NodeId) -> bool {
        self.votes_on_metadata(node) || self.hosted_by(node).next().is_some()
    }
}
