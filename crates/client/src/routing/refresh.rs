//! Refreshes topic metadata with hedged requests, so that an unresponsive node causes little delay.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, TopicName};
use floe_rpc::{Topics, TopicsRequest};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use super::{ATTEMPT_TIMEOUT, Call, RetryState};
use crate::error::{Attempt, Cause};
use crate::layout::Layout;
use crate::{Client, Error};

/// If a node has not responded after this time, the request is also sent to the next node.
const HEDGE_AFTER: Duration = Duration::from_millis(200);
/// How long to keep retrying before a topic is reported as missing. A new topic takes a moment to
/// reach all nodes.
const NEWS_DELAY: Duration = Duration::from_millis(500);

impl Client {
    /// Requests the metadata of `topics` and merges it into the cache. Tries one node after
    /// another, without waiting long for an unresponsive one.
    pub(crate) fn refresh<'a>(
        &'a self,
        topics: &'a [TopicName],
        auto_create: bool,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Topics, Error>> {
        Box::pin(async move {
            let after = timeout.min(ATTEMPT_TIMEOUT);
            let asking = self.ask_for_layout(topics, auto_create, after);
            tokio::time::timeout(after, asking)
                .await
                .unwrap_or_else(|_| {
                    Err(Error::from(Cause::DeadlineExceeded {
                        after,
                        is_unsure: false,
                        last: None,
                    }))
                })
        })
    }

    /// The body of `refresh`, without the overall timeout.
    async fn ask_for_layout(
        &self,
        topics: &[TopicName],
        auto_create: bool,
        timeout: Duration,
    ) -> Result<Topics, Error> {
        let request = TopicsRequest {
            names: Some(topics.to_vec()),
            auto_create,
        };
        let first = self.core.second_opinion.lock().take();
        let mut addrs = self.addrs_to_ask(first).into_iter();
        let mut asked = FuturesUnordered::new();
        let mut attempts: Vec<Attempt> = Vec::new();
        let mut other = None;
        loop {
            let next = addrs.next();
            let is_last = next.is_none();
            if let Some(addr) = next {
                let request = request.clone();
                asked.push(async move {
                    let ask =
                        |call: Call| async move { call.api.topics(call.context, request).await };
                    let outcome = self.core.control.ask(&addr, timeout, false, ask).await;
                    (addr, outcome)
                });
            }
            let answered = if is_last {
                asked.next().await
            } else {
                match tokio::time::timeout(HEDGE_AFTER, asked.next()).await {
                    Ok(answered) => answered,
                    Err(_) => continue,
                }
            };
            match answered {
                Some((addr, Ok(answer))) => {
                    *self.core.preferred.lock() = Some(addr);
                    if !self.core.layouts.merge(&answer) {
                        // The response had nothing new. The node may be cut off from the cluster and have stale
                        // metadata, so send the next metadata request to a different node.
                        self.core.want_second_opinion();
                    }
                    return Ok(answer);
                }
                Some((_, Err(error))) => match error.cause() {
                    Cause::Unreachable { attempts: one } => attempts.extend(one.iter().cloned()),
                    _ => other = Some(error),
                },
                None if is_last => {
                    return Err(other.unwrap_or_else(|| Cause::Unreachable { attempts }.into()));
                }
                None => {}
            }
        }
    }

    /// Fetches a topic's current partitions and leaders from the cluster, bypassing the cache.
    pub(crate) fn fresh_layout_of<'a>(
        &'a self,
        topic: &'a TopicName,
        auto_create: bool,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Arc<Layout>, Error>> {
        Box::pin(async move {
            let mut retry = RetryState::new(self, timeout);
            let news_due = self.core.env.clock.now() + NEWS_DELAY.min(timeout / 2);
            loop {
                let names = std::slice::from_ref(topic);
                let error = match self.refresh(names, auto_create, retry.left()).await {
                    Ok(answer) if answer.topics.iter().any(|info| info.name == *topic) => {
                        if let Some(layout) = self.core.layouts.topic(topic) {
                            return Ok(layout);
                        }
                        Error::from(Cause::Answer)
                    }
                    Ok(answer) => {
                        let missing = Error::code_error(ErrorCode::UnknownTopicOrPartition);
                        let layouts = &self.core.layouts;
                        let is_stale = layouts.is_stale(topic, answer.metadata_version);
                        if !is_stale && self.core.env.clock.now() >= news_due {
                            layouts.forget(topic, answer.metadata_version);
                            return Err(missing.in_topic(topic));
                        }
                        self.core.want_second_opinion();
                        missing
                    }
                    Err(error) if super::is_final(&error) => return Err(error.in_topic(topic)),
                    Err(error) => error,
                };
                retry
                    .pause(error)
                    .await
                    .map_err(|error| error.in_topic(topic).at_step("looking up its partitions"))?;
            }
        })
    }
}
