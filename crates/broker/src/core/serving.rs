//! The checks that requests of all kinds share: whether the node serves, and at which feature level.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, State};
use floe_model::{Level, NodeId, RequestId};

use super::Core;
use crate::error::Error;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

impl Core {
    /// Fails if the node is stopping or has failed.
    pub(crate) fn check_serving(&self) -> Result<(), Error> {
        if self.draining.is_cancelled() {
            return Err(Error::ShuttingDown);
        }
        if self.failure.borrow().is_some() {
            return Err(Error::StorageFailed);
        }
        Ok(())
    }

    /// Whether clients must get their metadata from another node. This is the case when this node's disk hangs and a
    /// healthy peer is reachable. A node whose disk hangs cannot follow the metadata log, so it would report outdated
    /// leaders until the disk recovers.
    pub(crate) fn is_metadata_frozen(&self) -> bool {
        let can_answer = |node: NodeId| {
            let known = self.cluster.peer_facts.get(node);
            self.is_alive(node)
                && known.is_some_and(|known| known.facts.is_fit)
                && !self.raft.stalled_peers().contains(&node)
        };
        self.is_disk_hanging() && self.peers().into_iter().any(can_answer)
    }

    /// Like [`Self::check_serving`], for a request that any node can answer from its metadata. The error makes
    /// the client try another node.
    pub(crate) fn check_serving_metadata(&self) -> Result<(), Error> {
        self.check_serving()?;

        if self.is_metadata_frozen() {
            return Err(Error::StorageFailed);
        }
        // A node without a cluster admits every client, but cannot know the feature level that it will have.
        if self.journal.identity().cluster_id.is_none() {
            return Err(Error::NotController(None));
        }

        Ok(())
    }

    /// Checks that the node is serving, and returns metadata that includes every change that the controller
    /// acknowledged before this call. Admin operations call this method first.
    pub(crate) async fn confirmed_metadata(&self) -> Result<Arc<State>, Error> {
        self.check_serving_metadata()?;
        self.confirmer.confirm(METADATA_TIMEOUT / 4).await
    }

    /// Fails soon if this node is cut off from the controller, so that a client with a long timeout tries another node.
    pub(crate) async fn check_controller(&self) -> Result<(), Error> {
        self.check_serving_metadata()?;
        let confirmed = self.controller.confirm(METADATA_TIMEOUT / 4).await;
        confirmed.map(drop).map_err(|_| Error::NotController(None))
    }

    /// Proposes a metadata command under a new request id, so that it takes effect at most once. Without
    /// the id, a delayed retry could undo a later change.
    pub(crate) async fn propose_once(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Result<MetadataEffect, ProposalError> {
        let id = RequestId(self.env.rng.bytes16());
        let controller = &self.controller;
        controller.propose_request(id, command, timeout).await
    }

    /// The cluster's feature level, according to the local metadata.
    pub(crate) fn feature_level(&self) -> Level {
        self.metadata.state().level()
    }
}
