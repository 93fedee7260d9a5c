//! The methods of [`Broker`] that `features/schemas/` implements.

use floe_access::Principal;
use floe_rpc::{SchemaReply, SchemaRequest};

use crate::broker::Broker;
use crate::features::schemas::RegistryFailure;

impl Broker {
    /// Reads or changes the schema registry. This checks the principal's ACLs and audits a change, because the
    /// required permissions depend on the registry's content.
    ///
    /// # Errors
    /// The registry refused the request, an ACL denied it, or the controller did not respond.
    pub async fn schema_registry(
        &self,
        principal: &Principal,
        request: SchemaRequest,
    ) -> Result<SchemaReply, RegistryFailure> {
        let registry = &self.features.registry;
        match request {
            SchemaRequest::Query(query) => Box::pin(registry.query(principal, query)).await,
            SchemaRequest::Change(change) => {
                self.for_client(Box::pin(registry.change(principal, change)))
                    .await
            }
        }
    }
}
