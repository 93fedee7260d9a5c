//! The schema registry.

use floe_model::schema::RegistryError;
use floe_rpc::{SchemaQuery, SchemaReply, SchemaRequest};

use super::Admin;
use crate::Error;
use crate::routing::{ATTEMPT_TIMEOUT, Call, LONG_ATTEMPT_TIMEOUT};

impl Admin {
    /// Reads or changes the schema registry. This works even if no node has a listener for its REST API.
    ///
    /// # Errors
    /// The inner error is a refusal by the registry. The outer one is a denial by an ACL, `Incompatible` if no node's
    /// release has a registry, `Unavailable` or `TimedOut`.
    pub async fn schema_registry(
        &self,
        request: impl Into<SchemaRequest>,
    ) -> Result<Result<SchemaReply, RegistryError>, Error> {
        let request = request.into();
        // These requests may wait for the parsers. For the others, a hanging node should be passed over quickly.
        let attempt_timeout = match &request {
            SchemaRequest::Change(_)
            | SchemaRequest::Query(SchemaQuery::Check(..) | SchemaQuery::LookUp { .. }) => {
                LONG_ATTEMPT_TIMEOUT
            }
            SchemaRequest::Query(_) => ATTEMPT_TIMEOUT,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.schema_registry(call.context, request).await }
        };
        self.client
            .ask_any_within(self.timeout, attempt_timeout, ask)
            .await
    }
}
