//! Reads records that need a reply above 16 MiB.
//!
//! A node sends such a reply only after the client has asked for large frames on the connection.
//!
//! Invariant: the client asks only after a read failed with `BatchTooLarge`. Older nodes, which would close the
//! connection on that request, never fail a read in this way.

use floe_model::ErrorCode;
use floe_rpc::{Failure, Fetch, FetchPartReply};
use tarpc::client::RpcError;

use super::Call;

type Reply<T> = Result<Result<T, Failure>, RpcError>;

impl Call {
    /// Fetches batches of any size.
    pub(crate) async fn fetch(self, request: Fetch) -> Reply<Vec<FetchPartReply>> {
        let reply = self.api.fetch(self.context, request.clone()).await?;
        let is_refused = reply
            .iter()
            .flatten()
            .any(|part| is_too_large(&part.outcome));
        if !is_refused || !Box::pin(self.raise_frame_limit()).await? {
            return Ok(reply);
        }
        Box::pin(self.api.fetch(self.context, request)).await
    }

    async fn raise_frame_limit(&self) -> Result<bool, RpcError> {
        Ok(self.api.accept_large_frames(self.context).await?.is_ok())
    }
}

fn is_too_large<T>(outcome: &Result<T, Failure>) -> bool {
    matches!(outcome, Err(failure) if failure.code == ErrorCode::BatchTooLarge)
}
