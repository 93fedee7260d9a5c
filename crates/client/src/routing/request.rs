//! The entry points for requests that are routed and retried.
//!
//! They erase the types of a request and its answer, so that the retry loops are compiled once, and not for each kind
//! of request in each crate that sends it (docs/contributing/build-time.md). This costs a few allocations, so produce and
//! fetch requests call [`Connections::ask`] instead.
//!
//! Invariant: an [`Answer`] is converted back by the function that created its [`Request`], so the type matches.

use std::any::Any;
use std::future::Future;
use std::time::Duration;

use floe_model::TopicName;
use floe_rpc::{Failure, PartitionKey};
use futures::future::BoxFuture;
use tarpc::client::RpcError;

use super::{
    ATTEMPT_TIMEOUT, Call, Coordinator, CoordinatorOf, LONG_ATTEMPT_TIMEOUT, TransactionCoordinator,
};
use crate::connection::Connections;
use crate::{Client, Error};

type Reply<T> = Result<Result<T, Failure>, RpcError>;
type PendingReply<'a> = BoxFuture<'a, Reply<Answer>>;

/// A request of any kind, which can be sent repeatedly.
pub(super) struct Request<'a>(Box<dyn FnMut(Call) -> PendingReply<'a> + Send + 'a>);

/// The answer to a [`Request`].
pub(super) struct Answer(Box<dyn Any + Send>);

/// Where a request goes.
#[derive(Clone, Copy)]
enum Route<'a> {
    /// Any node, with this timeout for each attempt.
    Any(Duration),
    Addr(&'a str),
    Leader(&'a TopicName, PartitionKey),
    Coordinator(CoordinatorOf<'a>),
    Once(&'a str),
}

impl<'a> Request<'a> {
    pub(super) fn new<T, F>(mut ask: impl FnMut(Call) -> F + Send + 'a) -> Self
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send + 'a,
    {
        Self(Box::new(move |call| -> PendingReply<'a> {
            let reply = ask(call);
            Box::pin(async move { Ok(reply.await?.map(|answer| Answer(Box::new(answer)))) })
        }))
    }

    /// Makes one attempt.
    pub(super) fn send<'b>(
        &'b mut self,
        connections: &'b Connections,
        addr: &'b str,
        timeout: Duration,
        is_unsure: bool,
    ) -> BoxFuture<'b, Result<Answer, Error>> {
        Box::pin(connections.ask(addr, timeout, is_unsure, &mut self.0))
    }
}

impl Answer {
    pub(super) fn into_inner<T: 'static>(self) -> T {
        *self.0.downcast().expect("the request returns this type")
    }
}

impl Client {
    /// Sends a request to one node after another until one of them responds.
    pub(crate) async fn ask_any<T, F>(
        &self,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Any(ATTEMPT_TIMEOUT);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Like `ask_any`, with a longer attempt timeout for slow operations.
    pub(crate) async fn ask_any_with_long_timeout<T, F>(
        &self,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Any(LONG_ATTEMPT_TIMEOUT);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Like `ask_any`, with the given timeout for each attempt.
    pub(crate) async fn ask_any_within<T, F>(
        &self,
        timeout: Duration,
        attempt_timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Any(attempt_timeout);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Asks the node at `addr`.
    pub(crate) async fn ask_addr<T, F>(
        &self,
        addr: &str,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Addr(addr);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Asks the node at `addr`, without waiting for it to recover from a failure.
    pub(crate) async fn ask_once<T, F>(
        &self,
        addr: &str,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Once(addr);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Asks the leader of a partition.
    pub(crate) async fn ask_leader<T, F>(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Leader(topic, key);
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Asks the coordinator of a group.
    pub(crate) async fn ask_coordinator<T, F>(
        &self,
        coordinator: &Coordinator,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Coordinator(CoordinatorOf::Group(coordinator));
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    /// Asks the coordinator of a transactional id.
    pub(crate) async fn ask_transaction_coordinator<T, F>(
        &self,
        coordinator: &TransactionCoordinator,
        timeout: Duration,
        ask: impl FnMut(Call) -> F + Send,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Reply<T>> + Send,
    {
        let route = Route::Coordinator(CoordinatorOf::Transaction(coordinator));
        let sending = self.route(route, timeout, Request::new(ask));
        sending.await.map(Answer::into_inner)
    }

    fn route<'a>(
        &'a self,
        route: Route<'a>,
        timeout: Duration,
        mut request: Request<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let request = &mut request;
            match route {
                Route::Any(attempt_timeout) => self.rounds(timeout, attempt_timeout, request).await,
                Route::Addr(addr) => self.retry_at(addr, timeout, request).await,
                Route::Leader(topic, key) => self.follow_leader(topic, key, timeout, request).await,
                Route::Coordinator(of) => self.follow_coordinator(of, timeout, request).await,
                Route::Once(addr) => self.send_once(addr, timeout, request).await,
            }
        })
    }
}
