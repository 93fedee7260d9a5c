//! Users, rules and quotas.

use floe_access::{AccessEdit, Secret, UserName, password_edits};
use floe_rpc::{AccessEdits, AccessQuestion, AccessReport};

use super::Admin;
use crate::Error;
use crate::error::Cause;
use crate::routing::Call;

impl Admin {
    /// Who may do what, as any node knows it.
    ///
    /// # Errors
    /// `Incompatible` where nodes are of an older build, which knows no users; `Unavailable`, `TimedOut`.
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

    /// Like [`Admin::access`] without ACLs and quotas, but lists only the user `name`, if it exists. The cost does not
    /// depend on the number of users.
    ///
    /// # Errors
    /// Those of [`Admin::access`].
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

    /// Like [`Admin::access`], as the node knows it that serves clients at `addr`, with what it let through.
    ///
    /// # Errors
    /// Those of [`Admin::access`].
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

    /// Changes users, rules and quotas, all or nothing. What is so already stays so.
    ///
    /// # Errors
    /// `InvalidInput` for what the cluster refuses, and where this client may not; `Unavailable`, `TimedOut`.
    pub async fn alter_access(&self, edits: Vec<AccessEdit>) -> Result<(), Error> {
        let ask = |call: Call| {
            let request = AccessEdits {
                edits: edits.clone(),
            };
            async move { call.api.alter_access(call.context, request).await }
        };
        self.client.ask_any_patiently(self.timeout, ask).await
    }

    /// What gives a user a password, and makes the user if there is none, for [`Admin::alter_access`]. Nothing
    /// that could log in leaves this process.
    ///
    /// # Errors
    /// `InvalidInput` for a name that no user can have.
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
