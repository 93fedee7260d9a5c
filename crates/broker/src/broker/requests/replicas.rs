//! The methods of [`Broker`] that `features/replicas/` implements.

use floe_metadata::MoveRate;
use floe_model::NodeId;

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// The lowest throttle that applies to any node, in bytes per second.
    #[must_use]
    pub fn replication_throttle(&self) -> Option<u64> {
        self.features.replicas.replication_throttle()
    }

    /// The throttles that are set for a node, or the cluster default if `node` is `None`.
    #[must_use]
    pub fn copy_rate(&self, node: Option<NodeId>) -> MoveRate {
        self.features.replicas.copy_rate(node)
    }

    /// Changes the replication throttles of a node, or the cluster default.
    pub fn edit_copy_rate(
        &self,
        node: Option<NodeId>,
        edit: impl FnOnce(&mut MoveRate) + Send,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.replicas.edit_copy_rate(node, edit)
    }
}
