//! Administration of users, ACLs and quotas.

use floe_access::{AccessChange, AccessEdit, Acl, AclEdit, Secret, UserName, password_edits};
use floe_rpc::tagged::{self, Tagged};
use floe_rpc::{AccessEdits, AccessQuestion, AccessReport, AclListing, Failure, QuotaInfo};
use tarpc::client::RpcError;

use super::Admin;
use crate::Error;
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call};

impl Admin {
    /// Describes users, ACLs and quotas, as reported by the first node that responds.
    ///
    /// # Errors
    /// `Incompatible` if the node runs a release without access control; `Unavailable`, `TimedOut`.
    /// `InvalidInput` if ACLs are requested and one of them applies to an address range, which the
    /// report cannot represent. Use [`Admin::acls`] and [`Admin::quotas`] instead.
    pub async fn access(&self, question: AccessQuestion) -> Result<AccessReport, Error> {
        let mut last = None;
        for addr in self.client.addrs_to_ask(None) {
            match self.access_at(&addr, question).await {
                Err(error) if error.is_retriable() => last = Some(error),
                answered => {
                    *self.client.core.preferred.lock() = Some(addr);
                    return answered;
                }
            }
        }
        Err(last.unwrap_or_else(|| Cause::NoSeeds.into()))
    }

    /// Like [`Admin::access`], but omits ACLs and quotas and lists only the user `name`, if it
    /// exists. The cost does not depend on the number of users.
    ///
    /// # Errors
    /// The same as [`Admin::access`].
    pub async fn access_of(&self, name: &UserName) -> Result<AccessReport, Error> {
        let ask = |call: Call| {
            let name = name.clone();
            async move { call.api.describe_user(call.context, name).await }
        };
        let mut last = None;
        for addr in self.client.addrs_to_ask(None) {
            let asked = self.client.ask_once(&addr, self.timeout, ask);
            let answered = match asked.await {
                // A node of an older release cannot describe a single user, so list all users and filter the list
                // here.
                Err(error) if error.is_unsupported() => {
                    let all = self.access_at(&addr, AccessQuestion::default()).await;
                    all.map(|mut report| {
                        report.users.retain(|user| user.name == *name);
                        report
                    })
                }
                answered => answered,
            };
            match answered {
                Err(error) if error.is_retriable() => last = Some(error),
                answered => return answered,
            }
        }
        Err(last.unwrap_or_else(|| Cause::NoSeeds.into()))
    }

    /// Like [`Admin::access`], but queries the node whose client listener is at `addr`. The report
    /// includes the requests that this node allowed only because ACLs are not enforced yet.
    ///
    /// # Errors
    /// The same as [`Admin::access`].
    pub async fn access_at(
        &self,
        addr: &str,
        question: AccessQuestion,
    ) -> Result<AccessReport, Error> {
        let ask =
            |call: Call| async move { call.api.describe_access(call.context, question).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns whether ACLs hide nothing from this client, because it is a superuser or they are not enforced. This
    /// needs no permission.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports this request; `Unavailable`, `TimedOut`.
    pub async fn bypasses_acls(&self) -> Result<bool, Error> {
        let ask = |call: Call| async move {
            let reply = call
                .api
                .describe_caller(call.context, Tagged::new(&()))
                .await;
            reply.map(tagged::read_reply)
        };
        let caller = self
            .client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await?;
        Ok(caller.bypasses_acls)
    }

    /// Changes users, ACLs and quotas atomically. An edit that is already in effect is ignored.
    ///
    /// # Errors
    /// `InvalidInput` if the cluster rejects an edit or the client is not authorized;
    /// `Unavailable`, `TimedOut`.
    pub async fn alter_access(&self, edits: Vec<AccessEdit>) -> Result<(), Error> {
        let ask = |call: Call| {
            let request = AccessEdits {
                edits: edits.clone(),
            };
            async move { call.api.alter_access(call.context, request).await }
        };
        self.client
            .ask_any_with_long_timeout(self.timeout, ask)
            .await
    }

    /// Returns the edits that set a user's password, and that create the user if necessary. Pass
    /// them to [`Admin::alter_access`]. The password is hashed locally and is never sent.
    ///
    /// # Errors
    /// `InvalidInput` if the user name is invalid.
    pub async fn password_edits(
        &self,
        user: &str,
        password: impl Into<Vec<u8>>,
    ) -> Result<Vec<AccessEdit>, Error> {
        let user = UserName::new(user).map_err(Cause::UserName)?;
        let (env, password) = (&self.client.core.env, Secret::new(password));
        let salts = [env.rng.bytes16(), env.rng.bytes16()];
        let hashed = env
            .spawn
            .blocking(move || password_edits(&user, &password, salts));
        Ok(hashed.await.map_err(|_| Cause::Closed)?)
    }
}

impl Admin {
    /// Lists all ACLs, including those for address ranges.
    ///
    /// # Errors
    /// `Incompatible` if the node runs a release without access control; `Unavailable`, `TimedOut`.
    pub async fn acls(&self) -> Result<Vec<Acl>, Error> {
        Ok(self.acl_listing().await?.acls)
    }

    /// Lists all quotas.
    ///
    /// # Errors
    /// The same as for [`Admin::acls`].
    pub async fn quotas(&self) -> Result<Vec<QuotaInfo>, Error> {
        Ok(self.acl_listing().await?.quotas)
    }

    async fn acl_listing(&self) -> Result<AclListing, Error> {
        let ask = |call: Call| async move { call.api.list_acls(call.context).await };
        match self.ask_first_node(ask).await {
            // A cluster that still has an older node cannot have ACLs for address ranges.
            Err(error) if error.is_unsupported() => {
                let report = self.access(AccessQuestion { wants_rules: true }).await?;
                Ok(AclListing {
                    acls: report.rules.into_iter().map(Acl::from).collect(),
                    quotas: report.quotas,
                })
            }
            listed => listed,
        }
    }

    /// Adds and removes ACLs atomically. Unlike [`Admin::alter_access`], this accepts address
    /// ranges, which require feature level 6.
    ///
    /// # Errors
    /// `InvalidInput` if the cluster refuses an edit or denies the request; `Incompatible` if an
    /// edit has an address range and the node runs an older release; `Unavailable`, `TimedOut`.
    pub async fn alter_acls(&self, edits: Vec<AclEdit>) -> Result<(), Error> {
        let changes: Vec<AccessChange> = edits.iter().cloned().map(Into::into).collect();
        if let Some(plain) = AccessChange::all_plain(&changes) {
            return self.alter_access(plain).await;
        }
        let ask = |call: Call| {
            let edits = edits.clone();
            async move { call.api.alter_acls(call.context, edits).await }
        };
        self.ask_first_node(ask).await
    }

    /// Sends a request to one node after another, until a node returns a result or a non-retriable error.
    pub(super) async fn ask_first_node<T, F>(
        &self,
        mut ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<Result<T, Failure>, RpcError>> + Send,
    {
        let mut last = None;
        for addr in self.client.addrs_to_ask(None) {
            match self.client.ask_once(&addr, self.timeout, &mut ask).await {
                Err(error) if error.is_retriable() => last = Some(error),
                answered => return answered,
            }
        }
        Err(last.unwrap_or_else(|| Cause::NoSeeds.into()))
    }
}
