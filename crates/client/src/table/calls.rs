//! Sends a table's requests to the leaders of its partitions, and retries them across failovers.
//!
//! A node processes a limited number of requests per connection, and the request of a watch waits for seconds. The
//! tables of a client therefore share a pool of connections that grows with the number of requests in progress.
//!
//! Invariant: no connection has so many requests in progress that the node stops reading from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, TopicId};
use floe_rpc::{Latest, LatestPage};
use parking_lot::Mutex;

use super::Table;
use super::oversized::oversized_at;
use super::writes::TableWrites;
use crate::Error;
use crate::connection::{Connections, Dialler};
use crate::error::Cause;
use crate::routing::{AttemptLimits, Call, RetryState, Role, Target, is_final};

/// The maximum number of requests in progress on one set of connections. A node allows 256.
const REQUESTS_MAX: usize = 200;

/// The connections of all tables of a client.
#[derive(Default)]
pub(crate) struct TableConnections {
    /// Each request holds a clone of its set, so the reference count tells how many requests use the set.
    sets: Mutex<Vec<Arc<Connections>>>,
    /// The partitions that a get has found unavailable, and until when that is remembered.
    pub(super) outages: Mutex<BTreeMap<(TopicId, u32), Duration>>,
    pub(super) writes: TableWrites,
}

impl TableConnections {
    fn lease(&self, dialler: &Arc<Dialler>) -> Arc<Connections> {
        let mut sets = self.sets.lock();
        if let Some(set) = sets
            .iter()
            .find(|set| Arc::strong_count(set) <= REQUESTS_MAX)
        {
            return Arc::clone(set);
        }
        let set = Arc::new(Connections::new(Arc::clone(dialler)));
        sets.push(Arc::clone(&set));
        set
    }
}

impl Table {
    /// Sends a request until it succeeds, fails permanently or the table's timeout expires.
    pub(super) async fn ask(&self, request: &Latest) -> Result<LatestPage, Error> {
        Ok(self.ask_in_history(request, None).await?.0)
    }

    /// Like [`Table::ask`]. If the client's offsets belong to a `history`, also returns the partition's current one.
    pub(super) async fn ask_in_history(
        &self,
        request: &Latest,
        history: Option<u32>,
    ) -> Result<(LatestPage, u32), Error> {
        let asked = match Box::pin(self.ask_with_retries(request, history)).await {
            Err(error) if oversized_at(&error).is_some() => {
                Box::pin(self.ask_oversized(request, history)).await
            }
            asked => asked,
        };
        asked.map_err(|error| match error.topic() {
            Some(_) => error,
            None => error.in_partition(&self.topic, request.key.partition),
        })
    }

    pub(super) async fn ask_with_retries(
        &self,
        request: &Latest,
        history: Option<u32>,
    ) -> Result<(LatestPage, u32), Error> {
        let (client, gone) = (&self.client, ErrorCode::UnknownTopicOrPartition);
        let wait = Duration::from_millis(request.wait_ms_max.into());
        let mut retry = RetryState::new(client, self.timeout + wait);
        loop {
            let leader = client.core.layouts.leader(request.key);
            let attempted = match &leader {
                Some((_, _, addr)) => {
                    let mut limits = retry.limits(wait + retry.leader_timeout(addr));
                    // A watch has no deadline to meet, and thousands of them must not check their leader.
                    if !wait.is_zero() {
                        limits.extended = limits.usual;
                    }
                    self.attempt_in_history(addr, request, history, limits)
                        .await
                }
                None => Err(client.core.layouts.missing_leader(request.key)),
            };
            let error = match attempted {
                // Whether the topic is gone is decided below, from the cluster's metadata.
                Err(error) if !is_final(&error) || error.code() == Some(gone) => error,
                outcome => return outcome,
            };
            if let Cause::Refused { failure, .. } = error.cause()
                && let Some(hint) = &failure.leader
                && client.core.layouts.learn(request.key, hint)
            {
                continue;
            }
            retry.pause(error).await?;
            // Thousands of watches can lose their leader at once. The first one to learn the new leader serves all.
            let known = client.core.layouts.leader(request.key);
            if known.is_some() && known != leader {
                continue;
            }
            match client
                .fresh_layout_of(&self.topic, false, retry.left())
                .await
            {
                Ok(layout) if layout.topic_id != self.topic_id => {
                    return Err(Error::code_error(gone).in_topic(&self.topic));
                }
                Err(error) if is_final(&error) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn attempt_in_history(
        &self,
        addr: &str,
        request: &Latest,
        history: Option<u32>,
        limits: AttemptLimits,
    ) -> Result<(LatestPage, u32), Error> {
        if let Some(history) = history {
            let ask = |call: Call| {
                let request = request.clone();
                async move {
                    call.api
                        .latest_in_history(call.context, request, history)
                        .await
                }
            };

            let core = &self.client.core;
            let connections = core.tables.lease(&core.dialler);
            match connections.ask(addr, limits.usual, false, ask).await {
                Err(error) if error.is_unsupported() => {}
                outcome => return outcome,
            }
        }

        // An older release does not know histories.
        Ok((
            self.attempt(addr, request, limits).await?,
            history.unwrap_or(0),
        ))
    }

    async fn attempt(
        &self,
        addr: &str,
        request: &Latest,
        limits: AttemptLimits,
    ) -> Result<LatestPage, Error> {
        let core = &self.client.core;
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.latest(call.context, request).await }
        };
        let connections = core.tables.lease(&core.dialler);
        let target = Target {
            connections: &connections,
            addr,
            role: Role::Leader(&self.topic, std::slice::from_ref(&request.key)),
        };
        let attempt = |timeout| connections.ask(addr, timeout, false, ask);
        Box::pin(self.client.attempt_with_probes(target, limits, attempt)).await
    }
}
