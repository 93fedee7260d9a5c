//! Finds the topics of a subscription by regular expression.
//!
//! The member does the matching itself, as in Kafka's classic protocol. It thus sees only topics that it may describe,
//! and works with nodes of every release.

use std::time::Duration;

use floe_rpc::{Topics, TopicsRequest};
use regex::bytes::{Regex, RegexBuilder};

use crate::error::Cause;
use crate::routing::{Call, Coordinator};
use crate::{Client, Error};

pub(super) struct TopicPatterns {
    patterns: Vec<Regex>,
    pub(super) refresh_interval: Duration,
}

impl TopicPatterns {
    /// Returns `None` if there are no patterns.
    pub(super) fn new(texts: &[String], refresh_interval: Duration) -> Result<Option<Self>, Error> {
        if texts.is_empty() {
            return Ok(None);
        }

        let compile = |text: &str| {
            RegexBuilder::new(text)
                .unicode(false)
                .build()
                .map_err(Cause::Pattern)
        };
        let mut patterns = Vec::new();
        for text in texts {
            // The added parentheses could make an unbalanced pattern valid.
            compile(text)?;
            patterns.push(compile(&format!(r"\A(?:{text})\z"))?);
        }

        Ok(Some(Self {
            patterns,
            refresh_interval,
        }))
    }

    /// Lists the matching topics. It asks the coordinator, because another node may be cut off from the cluster.
    pub(super) async fn list(
        &self,
        client: &Client,
        coordinator: &Coordinator,
        timeout: Duration,
    ) -> Result<Topics, Error> {
        let ask = |call: Call| async move {
            call.api
                .topics(call.context, TopicsRequest::default())
                .await
        };
        let mut listed: Topics = client.ask_coordinator(coordinator, timeout, ask).await?;
        client.core.layouts.forget_unlisted(&listed);

        listed.topics.retain(|topic| {
            let name = topic.name.as_str().as_bytes();
            self.patterns.iter().any(|pattern| pattern.is_match(name))
        });
        Ok(listed)
    }
}
