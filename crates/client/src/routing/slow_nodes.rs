//! Keeps waiting for a leader or coordinator that is slow, but still runs and still has its role.
//!
//! Commits and linearizable reads wait for the disks of a majority. A repeated request would start that wait again.
//!
//! Invariant: an attempt outlasts its usual timeout only while the node answers probes on the same connection, and a
//! new lookup still names it. The first check ends with that timeout, so a failover takes no longer.

use std::future::Future;
use std::time::Duration;

use floe_model::TopicName;
use floe_rpc::{PartitionKey, TopicsRequest};
use futures::future::{BoxFuture, join, try_join};
use tokio::time::{sleep, timeout};

use super::{Call, CoordinatorOf, RetryState};
use crate::connection::Connections;
use crate::error::Cause;
use crate::{Client, Error};

/// The interval between the checks of a slow node, and their timeout.
const CHECK: Duration = Duration::from_secs(1);

/// The time limits of one attempt.
#[derive(Clone, Copy)]
pub(crate) struct AttemptLimits {
    pub(crate) usual: Duration,
    /// The limit for a node that passes every check.
    pub(crate) extended: Duration,
}

/// The reason why a request goes to a certain node.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    Leader(&'a TopicName, &'a [PartitionKey]),
    Coordinator(CoordinatorOf<'a>),
}

/// The node that receives an attempt.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    /// The pool that the attempt uses.
    pub(crate) connections: &'a Connections,
    pub(crate) addr: &'a str,
    pub(crate) role: Role<'a>,
}

impl Client {
    /// Runs one `attempt`, which receives its timeout, and abandons it if `target` fails a check.
    pub(crate) async fn attempt_with_probes<T, F>(
        &self,
        target: Target<'_>,
        limits: AttemptLimits,
        attempt: impl FnOnce(Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if limits.extended <= limits.usual {
            return attempt(limits.usual).await;
        }
        let (connections, addr) = (target.connections, target.addr);
        let begun = connections.now();
        let spent = || connections.now().saturating_sub(begun);
        // Connecting first preserves the difference between an unsent request and an unknown outcome.
        connections.reach(addr, limits.usual).await?;
        let abandoned = async {
            sleep(limits.usual.saturating_sub(spent() + CHECK)).await;
            while self.passes_check(target).await {}
        };
        tokio::select! {
            biased;
            outcome = attempt(limits.extended.saturating_sub(spent())) => outcome,
            () = abandoned => {
                let after = limits.usual.max(Duration::from_secs(spent().as_secs()));
                Err(Cause::NoAnswer { addr: addr.to_owned(), after }.into())
            }
        }
    }

    /// Takes the time `CHECK`, unless the connection fails.
    fn passes_check<'a>(&'a self, target: Target<'a>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let role = async {
                let (has_role, ()) =
                    join(timeout(CHECK, self.has_role(target)), sleep(CHECK)).await;
                Ok(has_role.unwrap_or(false))
            };
            matches!(try_join(probe(target), role).await, Ok(((), true)))
        })
    }

    fn has_role<'a>(&'a self, target: Target<'a>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let coordinator = match target.role {
                Role::Leader(topic, keys) => {
                    let refreshed = self
                        .refresh(std::slice::from_ref(topic), false, CHECK)
                        .await;
                    let leads = |key: &PartitionKey| {
                        let leader = self.core.layouts.leader(*key);
                        leader.is_some_and(|(_, _, addr)| addr == target.addr)
                    };
                    return refreshed.is_ok() && keys.iter().all(leads);
                }
                Role::Coordinator(CoordinatorOf::Group(group)) => {
                    self.find_coordinator(group, Some(target.addr), CHECK).await
                }
                Role::Coordinator(CoordinatorOf::Transaction(transaction)) => {
                    let mut retry = RetryState::new(self, CHECK);
                    self.find_transaction_coordinator(transaction, &mut retry)
                        .await
                }
            };
            coordinator.is_ok_and(|addr| addr == target.addr)
        })
    }
}

/// Sends a request that needs no disk and no permission. Like any other, it closes a connection that stays silent.
fn probe(target: Target<'_>) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let request = TopicsRequest {
            names: Some(Vec::new()),
            auto_create: false,
        };
        let ask = |call: Call| async move { call.api.topics(call.context, request).await };
        match target.connections.ask(target.addr, CHECK, false, ask).await {
            Err(error) if !matches!(error.cause(), Cause::Refused { .. }) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    })
}
