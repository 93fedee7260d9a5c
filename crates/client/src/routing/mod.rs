//! Routes each request to any node, a specific node, a partition leader or a group coordinator, and
//! retries it until the caller's timeout expires.
//!
//! Invariants:
//! - A request is retried only after a retriable failure.
//! - Each attempt knows whether an earlier one may have taken effect (`Call::is_unsure`).
//! - A request for any node fails as unsupported only if no reachable node has its method and its critical fields.

mod attempts;
mod large_frames;
mod offsets;
mod refresh;
mod request;
mod slow_nodes;
mod transactions;

use std::future::Future;
use std::time::Duration;

use floe_model::{ErrorCode, GroupName, InvalidName, NodeAddress, TopicName, timeouts};
use floe_rpc::{
    CallError, ClientCalls, ClientConnection, ClusterInfo, Context, Failure, PROBE_CLOSURES,
    PartitionKey, ProducerIdentity,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tarpc::client::RpcError;

pub(crate) use self::attempts::{RetryState, is_final};
use self::request::{Answer, Request};
pub(crate) use self::slow_nodes::{AttemptLimits, Role, Target};
pub(crate) use self::transactions::TransactionCoordinator;
use crate::connection::Connections;
use crate::error::{Attempt, Cause};
use crate::{Client, Error};

/// The timeout of one attempt on one node, after which the client retries or tries another node.
pub(crate) const ATTEMPT_TIMEOUT: Duration = timeouts::CLIENT_ATTEMPT;
/// The attempt timeout for a request that only confirms another node's response.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);
/// The attempt timeout for slow operations, such as creating a topic.
pub(crate) const LONG_ATTEMPT_TIMEOUT: Duration = timeouts::CLIENT_LONG_ATTEMPT;

/// One attempt at a request.
pub(crate) struct Call {
    pub(crate) api: ClientCalls,
    pub(crate) context: Context,
    /// How long this attempt waits for its answer.
    pub(crate) timeout: Duration,
    /// Whether an earlier attempt may have taken effect.
    pub(crate) is_unsure: bool,
}

/// The cached address of a group's coordinator. Each consumer and each admin call has a separate cache.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) group: GroupName,
    addr: Mutex<Option<String>>,
}

impl Coordinator {
    pub(crate) fn new(group: GroupName) -> Self {
        Self {
            group,
            addr: Mutex::new(None),
        }
    }
}

/// The coordinator that a request is for.
#[derive(Clone, Copy)]
pub(crate) enum CoordinatorOf<'a> {
    Group(&'a Coordinator),
    Transaction(&'a TransactionCoordinator),
}

impl<'a> CoordinatorOf<'a> {
    fn cached_addr(self) -> &'a Mutex<Option<String>> {
        match self {
            Self::Group(group) => &group.addr,
            Self::Transaction(transaction) => &transaction.addr,
        }
    }

    /// Whether the node that returned `error` is still the coordinator.
    fn is_confirmed_by(self, error: &Error) -> bool {
        match error.code() {
            Some(ErrorCode::CoordinatorLoading) => true,
            // The previous transaction is still ending.
            Some(ErrorCode::Busy) => matches!(self, Self::Transaction(_)),
            _ => false,
        }
    }
}

/// Checks a topic's name.
pub(crate) fn topic_name(name: impl Into<String>) -> Result<TopicName, Error> {
    let name = name.into();
    TopicName::new(name.as_str()).map_err(|source| Cause::Name { name, source }.into())
}

/// Checks a group's name. Refuses the empty name, because that group cannot be joined.
pub(crate) fn group_name(name: impl Into<String>) -> Result<GroupName, Error> {
    let name = name.into();
    let checked = match name.is_empty() {
        true => Err(InvalidName::Empty),
        false => GroupName::new(name.as_str()),
    };
    checked.map_err(|source| Cause::Name { name, source }.into())
}

/// Checks the name of an existing group. Accepts the empty name, under which offsets can be stored.
pub(crate) fn stored_group(name: impl Into<String>) -> Result<GroupName, Error> {
    let name = name.into();
    GroupName::new(name.as_str()).map_err(|source| Cause::Name { name, source }.into())
}

impl Connections {
    async fn reach(&self, addr: &str, timeout: Duration) -> Result<ClientConnection, Error> {
        self.get_within(addr, timeout).await.map_err(|error| {
            let addr = addr.to_owned();
            Error::from(Cause::Unreachable {
                attempts: vec![Attempt { addr, error }],
            })
        })
    }

    /// Sends a request once to the node at `addr`, connecting first if necessary. The request may have taken effect
    /// even if this method fails.
    pub(crate) async fn ask<T, F>(
        &self,
        addr: &str,
        timeout: Duration,
        is_unsure: bool,
        ask: impl FnOnce(Call) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Result<T, Failure>, RpcError>>,
    {
        let due = self.now() + timeout;
        let connection = self.reach(addr, timeout).await?;
        let timeout = due.saturating_sub(self.now());
        let method = |api, context| {
            ask(Call {
                api,
                context,
                timeout,
                is_unsure,
            })
        };
        match connection.call(timeout, method).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(failure)) => Err(Error::refused(&failure, Some(connection.server().node_id))),
            Err(error) => Err(call_error(addr, timeout, &error)),
        }
    }
}

/// Whether the request failed because no connection could be opened. The node that was tried may have left the
/// cluster, so other nodes are still worth trying.
fn is_unreachable(error: &Error) -> bool {
    matches!(error.cause(), Cause::Unreachable { .. })
}

fn call_error(addr: &str, after: Duration, error: &CallError) -> Error {
    let addr = addr.to_owned();
    match error {
        CallError::Timeout => Cause::NoAnswer { addr, after },
        CallError::Closed => Cause::ConnectionLost { addr },
        CallError::TooLarge => Cause::RequestTooLarge,
        CallError::Unsupported => Cause::OlderBuild { addr },
        CallError::Server(_) => Cause::Answer,
    }
    .into()
}

impl Client {
    /// Discovers the cluster's nodes. Tries each seed once, and repeats while a node is still
    /// starting.
    pub(crate) fn find_cluster(&self, timeout: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut retry = RetryState::new(self, timeout);
            let ask = |call: Call| async move { call.api.describe_cluster(call.context).await };
            let mut request = Request::new(ask);
            loop {
                let error = match self.round(&mut retry, ATTEMPT_TIMEOUT, &mut request).await {
                    Ok(answer) => {
                        let cluster: ClusterInfo = answer.into_inner();
                        let layouts = &self.core.layouts;
                        layouts.merge_nodes(&cluster.nodes, cluster.metadata_version);
                        return Ok(());
                    }
                    Err(error) => error,
                };
                if is_final(&error)
                    || matches!(error.cause(), Cause::Unreachable { attempts }
                if !attempts.iter().any(Attempt::may_succeed_soon))
                {
                    return Err(error);
                }
                retry.pause(error).await?;
            }
        })
    }

    /// Sends a request to the node at `addr`, and repeats it after retriable failures.
    async fn retry_at(
        &self,
        addr: &str,
        timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut retry = RetryState::new(self, timeout);
        loop {
            let outcome = self
                .attempt(&mut retry, addr, ATTEMPT_TIMEOUT, request)
                .await;
            match outcome {
                Err(error) if !is_final(&error) => retry.pause(error).await?,
                outcome => return outcome,
            }
        }
    }

    /// Sends a request to the node at `addr`, and repeats it only if the connection closes. That may be the response of
    /// an older node, which the last attempt then reports.
    async fn send_once(
        &self,
        addr: &str,
        timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut closures = 0;
        loop {
            let outcome = request
                .send(&self.core.side, addr, timeout, closures > 0)
                .await;
            match outcome.as_ref().map_err(Error::cause) {
                Err(Cause::ConnectionLost { .. }) if closures < PROBE_CLOSURES => closures += 1,
                _ => return outcome,
            }
        }
    }

    /// Sends a request to the leader of a partition, following leader changes.
    async fn follow_leader(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut retry = RetryState::new(self, timeout);
        loop {
            let error = match self.core.layouts.leader(key) {
                None => self.core.layouts.missing_leader(key),
                Some((_, _, addr)) => {
                    let role = Role::Leader(topic, std::slice::from_ref(&key));
                    let outcome = self.attempt_in_role(&mut retry, &addr, role, request).await;
                    match outcome {
                        Err(error) if !is_final(&error) || is_unreachable(&error) => error,
                        outcome => return outcome,
                    }
                }
            };
            retry.pause(error).await?;
            // If the refresh fails, the next attempt goes to the same node.
            drop(
                self.refresh(std::slice::from_ref(topic), false, retry.left())
                    .await,
            );
        }
    }

    /// Sends a request to a coordinator, and looks the coordinator up again after a failure.
    async fn follow_coordinator(
        &self,
        coordinator: CoordinatorOf<'_>,
        timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut retry = RetryState::new(self, timeout);
        let mut failed: Option<String> = None;
        loop {
            let known = coordinator.cached_addr().lock().clone();
            let addr = match (known, coordinator) {
                (Some(addr), _) => addr,
                (None, CoordinatorOf::Group(group)) => {
                    self.find_coordinator(group, failed.as_deref(), retry.left())
                        .await?
                }
                (None, CoordinatorOf::Transaction(transaction)) => {
                    Box::pin(self.find_transaction_coordinator(transaction, &mut retry)).await?
                }
            };
            let role = Role::Coordinator(coordinator);
            match self.attempt_in_role(&mut retry, &addr, role, request).await {
                Err(error) if !is_final(&error) || is_unreachable(&error) => {
                    if !coordinator.is_confirmed_by(&error) {
                        *coordinator.cached_addr().lock() = None;
                    }
                    failed = Some(addr);
                    retry.pause(error).await?;
                }
                outcome => return outcome,
            }
        }
    }

    /// Looks up the address of the group's coordinator. `failed` is the coordinator address at which a request just
    /// failed. If the lookup returns that same address, the responding node may be cut off from the cluster, so a
    /// second node is asked as well.
    async fn find_coordinator(
        &self,
        coordinator: &Coordinator,
        failed: Option<&str>,
        timeout: Duration,
    ) -> Result<String, Error> {
        let ask = |call: Call| {
            let group = coordinator.group.clone();
            async move { call.api.find_coordinator(call.context, group).await }
        };
        let NodeAddress {
            mut client_addr, ..
        } = self.ask_any(timeout, ask).await?;
        if failed == Some(&client_addr)
            && let Some(another) = self.core.another_than(failed)
        {
            let timeout = timeout.min(CONFIRMATION_TIMEOUT);
            let asked = self.core.control.ask(&another, timeout, false, ask).await;
            if let Ok(other) = asked {
                client_addr = other.client_addr;
            }
        }
        *coordinator.addr.lock() = Some(client_addr.clone());
        Ok(client_addr)
    }

    /// Allocates a new producer id and epoch for an idempotent producer.
    pub(crate) async fn new_producer(&self, timeout: Duration) -> Result<ProducerIdentity, Error> {
        let ask = |call: Call| async move { call.api.init_producer(call.context).await };
        self.ask_any(timeout, ask).await
    }

    /// Tries the request on every known node (one `round`), and repeats the round with backoff until the request
    /// succeeds, fails permanently or times out.
    async fn rounds(
        &self,
        timeout: Duration,
        attempt_timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut retry = RetryState::new(self, timeout);
        loop {
            let error = match self.round(&mut retry, attempt_timeout, request).await {
                Err(error) if !is_final(&error) => error,
                outcome => return outcome,
            };
            retry.pause(error).await?;
        }
    }

    /// Tries each node once, until one succeeds or returns a non-retriable error. If the time runs out, the next request
    /// begins with the first node that was not tried.
    async fn round(
        &self,
        retry: &mut RetryState<'_>,
        attempt_timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let mut attempts = Vec::new();
        let mut other = None;
        let mut unsupported = None;
        for (tried, addr) in self.addrs_to_ask(None).into_iter().enumerate() {
            // Otherwise, one slow node would use up the time of every request.
            if tried > 0 && retry.left().is_zero() {
                *self.core.preferred.lock() = Some(addr);
                unsupported = None;
                break;
            }
            match self.attempt(retry, &addr, attempt_timeout, request).await {
                Err(error) if error.is_unsupported() => unsupported = Some(error),
                Err(error) if !is_final(&error) || is_unreachable(&error) => match error.cause() {
                    Cause::Unreachable { attempts: one } => attempts.extend(one.iter().cloned()),
                    _ => other = Some(error),
                },
                outcome => {
                    *self.core.preferred.lock() = Some(addr);
                    return outcome;
                }
            }
        }

        Err(other
            .or(unsupported)
            .unwrap_or_else(|| Cause::Unreachable { attempts }.into()))
    }

    async fn attempt(
        &self,
        retry: &mut RetryState<'_>,
        addr: &str,
        attempt_timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let timeout = attempt_timeout.min(retry.left());
        let control = &self.core.control;
        let outcome = request.send(control, addr, timeout, retry.is_unsure).await;
        outcome.map_err(|error| retry.note_failure(addr, error))
    }

    async fn attempt_in_role(
        &self,
        retry: &mut RetryState<'_>,
        addr: &str,
        role: Role<'_>,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let (connections, limits) = (&self.core.control, retry.limits(retry.leader_timeout(addr)));
        let target = Target {
            connections,
            addr,
            role,
        };
        let is_unsure = retry.is_unsure;
        let sent = self.attempt_with_probes(target, limits, |timeout| {
            request.send(connections, addr, timeout, is_unsure)
        });
        let outcome = Box::pin(sent).await;
        outcome.map_err(|error| retry.note_failure(addr, error))
    }

    /// Returns every known address once, in this order: `first`, the node that responded last, the
    /// other nodes, the seeds.
    pub(crate) fn addrs_to_ask(&self, first: Option<String>) -> Vec<String> {
        let mut addrs = Vec::new();
        let preferred = self.core.preferred.lock().clone();
        let nodes = self.core.layouts.addrs();
        for addr in first
            .into_iter()
            .chain(preferred)
            .chain(nodes)
            .chain(self.core.seeds.iter().cloned())
        {
            if !addrs.contains(&addr) {
                addrs.push(addr);
            }
        }
        addrs
    }
}
