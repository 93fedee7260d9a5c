//! Administration of users, ACLs and quotas.

use floe_access::{AccessEdit, Secret, UserName, password_edits};
use floe_rpc::{AccessEdits, AccessQuestion, AccessReport};

use super::Admin;
use crate::Error;
use crate::error::Cause;
use crate::routing::Call;

impl Admin {
    /// Describes users, ACLs and quotas, as reported by the first node that responds.
    ///
    /// # Errors
    /// `Incompatible` if the node runs a release without access control; `Unavailable`, `TimedOut`.
    pub async fn access(&self, question: AccessQuestion) -> Result<AccessReport, Error> {
        let mut last = None;
        for addr in self.client.addrs_to_ask(None) {
            match self.access_at(&addr, question).await {
                Err(error) if error.is_retriable() => last = Some(error),
                answered => return answered,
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
            let asked = self
                .client
                .ask_newer(&addr, "describe_user", self.timeout, ask);
            let answered = match asked.await {
                // An older node can only list all users.
                Err(error) if matches!(error.cause(), Cause::OlderBuild { .. }) => {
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
        self.client
            .ask_newer(addr, "describe_access", self.timeout, ask)
            .await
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
        self.client.ask_any_patiently(self.timeout, ask).await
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
