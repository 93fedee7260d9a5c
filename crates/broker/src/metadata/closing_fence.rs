//! Keeps a request that was authorized without ACLs from changing the metadata of a cluster that enforces them.
//!
//! A node that was down or cut off during `floe access close` authorizes every request. Such a request can wait for the
//! controller until the node has caught up, so the state at its arrival must travel with it.
//!
//! Invariant: such a request proposes a command only if the controller has confirmed, after the request arrived, that
//! the cluster does not enforce ACLs.

tokio::task_local! {
    static IS_UNENFORCED: bool;
}

/// Marks `serving` as the handler of a client's request, which arrived while ACLs were enforced or not.
pub(crate) fn around<F: Future>(is_enforced: bool, serving: F) -> impl Future<Output = F::Output> {
    IS_UNENFORCED.scope(!is_enforced, serving)
}

/// Whether the caller handles a request that arrived while this node enforced no ACLs.
pub(super) fn applies() -> bool {
    IS_UNENFORCED.try_with(|it| *it).unwrap_or(false)
}
