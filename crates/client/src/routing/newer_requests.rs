//! Questions that nodes of older builds do not know.
//!
//! Such a node ends the connection that the question came over. So these have connections of their own,
//! where nobody else waits for an answer, and a node that did not know one is left in peace for a while.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use floe_rpc::Failure;
use parking_lot::Mutex;
use tarpc::client::RpcError;

use super::{ATTEMPT_TIMEOUT, Call, Tries, is_final, is_unreachable};
use crate::connection::{Connections, Dialler};
use crate::error::Cause;
use crate::{AccessFault, Client, Error};

/// How long a node counts as one of an older build: it may be updated meanwhile.
const OLDER_FOR: Duration = Duration::from_secs(30);

/// What a client needs for such questions.
pub(crate) struct NewerQuestions {
    connections: Connections,
    /// Nodes that did not know one, and until when they are not asked again. Locked only for one read.
    older_until: Mutex<BTreeMap<(String, &'static str), Duration>>,
}

impl NewerQuestions {
    pub(crate) fn new(dialler: Arc<Dialler>) -> Self {
        Self {
            connections: Connections::new(dialler),
            older_until: Mutex::default(),
        }
    }
}

impl Client {
    /// Like `ask_any`, for a request that the first release does not know. Fails with `Incompatible`, without
    /// waiting for the timeout, if every reachable node runs such a build.
    pub(crate) async fn ask_any_newer<T, F>(
        &self,
        timeout: Duration,
        attempt_timeout: Duration,
        mut ask: impl FnMut(Call) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Result<T, Failure>, RpcError>>,
    {
        let mut tries = Tries::new(self, timeout);
        loop {
            let error = match self.round(&mut tries, attempt_timeout, &mut ask).await {
                Err(error) if !is_final(&error) => error,
                outcome => return outcome,
            };
            if matches!(error.cause(), Cause::ConnectionLost { .. })
                && let Some(older) = Box::pin(self.only_older_builds(tries.left())).await
            {
                return Err(older);
            }
            tries.pause(error).await?;
        }
    }

    /// The error of one node, if all reachable nodes run a build without the node commands.
    async fn only_older_builds(&self, timeout: Duration) -> Option<Error> {
        let probe = |call: Call| async move { call.api.node_states(call.context).await };
        let timeout = timeout.min(ATTEMPT_TIMEOUT);
        let mut older = None;
        for addr in self.addrs_to_ask(None) {
            match self.ask_newer(&addr, "node_states", timeout, probe).await {
                Err(error) if matches!(error.cause(), Cause::OlderBuild { .. }) => {
                    older = Some(error);
                }
                Err(error) if is_unreachable(&error) => {}
                Ok(_) | Err(_) => return None,
            }
        }
        older
    }

    /// Asks the node at `addr` something that an older build does not know, once; `question` is its name.
    /// Fails with `Incompatible` for such a node.
    pub(crate) async fn ask_newer<T, F>(
        &self,
        addr: &str,
        question: &'static str,
        timeout: Duration,
        mut ask: impl FnMut(Call) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Result<T, Failure>, RpcError>>,
    {
        let NewerQuestions {
            connections,
            older_until,
        } = &self.core.newer;
        let known = (addr.to_owned(), question);
        let older = || {
            Error::from(Cause::OlderBuild {
                addr: addr.to_owned(),
            })
        };
        let until = older_until.lock().get(&known).copied();
        if until.is_some_and(|until| connections.now() < until) {
            return Err(older());
        }
        // A node that stops ends its connections, too: it is older if that happens twice though it answers
        // in between.
        for _ in 0..2 {
            match connections.ask(addr, timeout, false, &mut ask).await {
                Err(error) if matches!(error.cause(), Cause::ConnectionLost { .. }) => {}
                outcome => return outcome,
            }
            let stats = |call: Call| async move { call.api.node_stats(call.context).await };
            match self.ask_addr(addr, timeout, stats).await {
                // A denial also proves that the node answers.
                Err(error) if error.access() != Some(AccessFault::Denied) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let until = connections.now() + OLDER_FOR;
        older_until.lock().insert(known, until);
        Err(older())
    }
}
