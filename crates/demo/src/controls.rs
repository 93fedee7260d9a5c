//! The requests that the map's buttons send to the running demo.

use tokio::sync::oneshot;

/// A request, with the channel for its result.
#[derive(Debug)]
pub(crate) struct ControlRequest {
    pub(crate) action: Action,
    pub(crate) outcome: oneshot::Sender<Result<(), ControlError>>,
}

#[derive(Debug)]
pub(crate) enum Action {
    /// Kills a node with SIGKILL. The demo restarts it after a few seconds.
    Kill { node: u32 },
    /// Pauses or resumes a consumer group. A paused group reads no records.
    Pause { group: String, is_paused: bool },
}

/// Why an order is not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ControlError {
    #[error("there is no node {0}")]
    NoNode(u32),
    #[error("there is no group '{0}'")]
    NoGroup(String),
    #[error("node {0} has not recovered yet, and the cluster needs two of its three nodes")]
    NodeAway(u32),
    #[error("the couriers have stopped")]
    Over,
}
