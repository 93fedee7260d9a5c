//! Offset lookups: log offsets at partition leaders, and committed offsets at group coordinators.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{ErrorCode, Offset, TopicName};
use floe_rpc::{
    CommittedOffset, FetchOffsets, ListOffsets, ListOffsetsPart, ListedOffset, OffsetAt,
    PartitionKey,
};
use futures::future::BoxFuture;

use super::{
    ATTEMPT_TIMEOUT, AttemptLimits, Call, Coordinator, RetryState, Role, Target, is_final,
};
use crate::consumer::Start;
use crate::error::Cause;
use crate::{Client, Error};

impl Client {
    /// Resolves a `Start` to an offset for each given partition of one topic. The offset is `None`
    /// if the partition has no record at or after the requested timestamp.
    pub(crate) async fn list_offsets(
        &self,
        topic: &TopicName,
        starts: &[(PartitionKey, Start)],
        timeout: Duration,
    ) -> Result<BTreeMap<PartitionKey, Option<Offset>>, Error> {
        let mut found = BTreeMap::new();
        let mut wanted = BTreeMap::new();
        for (key, start) in starts {
            match start {
                Start::Offset(offset) => drop(found.insert(*key, Some(*offset))),
                Start::Start => drop(wanted.insert(*key, OffsetAt::Start)),
                Start::End => drop(wanted.insert(*key, OffsetAt::End)),
                Start::Timestamp(ms) => drop(wanted.insert(*key, OffsetAt::Timestamp(*ms))),
            }
        }
        found.extend(self.look_up_offsets(topic, wanted, timeout).await?);
        Ok(found)
    }

    /// Looks up one position in each given partition of one topic, and retries until all leaders have responded.
    pub(crate) fn look_up_offsets<'a>(
        &'a self,
        topic: &'a TopicName,
        mut wanted: BTreeMap<PartitionKey, OffsetAt>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionKey, Option<Offset>>, Error>> {
        Box::pin(async move {
            let mut found = BTreeMap::new();
            let mut retry = RetryState::new(self, timeout);
            while !wanted.is_empty() {
                let Err(error) = self.list_once(topic, &mut wanted, &mut found, &retry).await
                else {
                    continue;
                };
                if is_final(&error) && error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
                    return Err(error);
                }
                retry.pause(error).await?;
                // Refresh the topic's metadata, and fail if the topic was deleted. Other refresh errors are ignored
                // here, because they recur in the next attempt.
                match self.fresh_layout_of(topic, false, retry.left()).await {
                    Err(error) if is_final(&error) => return Err(error),
                    // The topic was recreated, so the wanted partitions no longer exist.
                    Ok(layout) if wanted.keys().any(|key| key.topic_id != layout.topic_id) => {
                        let gone = Error::code_error(ErrorCode::UnknownTopicOrPartition);
                        return Err(gone.in_topic(topic));
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            Ok(found)
        })
    }

    /// Returns the offset at which to start reading each given partition of one topic. If a
    /// partition has no record at or after the requested timestamp, reading starts at its end.
    pub(crate) async fn begin_offsets(
        &self,
        topic: &TopicName,
        starts: &[(PartitionKey, Start)],
        timeout: Duration,
    ) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
        let by_time = starts
            .iter()
            .filter(|(_, start)| matches!(start, Start::Timestamp(_)));
        let ends: Vec<_> = by_time.map(|(key, _)| (*key, Start::End)).collect();
        // Look up the end offsets before the timestamps. In the opposite order, a record that is appended between
        // the two lookups could be skipped.
        let ends = self.list_offsets(topic, &ends, timeout).await?;
        let found = self.list_offsets(topic, starts, timeout).await?;
        let or_end = |(key, offset): (_, Option<Offset>)| {
            Some((key, offset.or_else(|| ends.get(&key).copied()?)?))
        };
        Ok(found.into_iter().filter_map(or_end).collect())
    }

    /// Sends one request to each leader and moves the resolved partitions from `wanted` to `found`.
    /// Fails with the last error if any partition remains.
    async fn list_once(
        &self,
        topic: &TopicName,
        wanted: &mut BTreeMap<PartitionKey, OffsetAt>,
        found: &mut BTreeMap<PartitionKey, Option<Offset>>,
        retry: &RetryState<'_>,
    ) -> Result<(), Error> {
        let mut by_addr: BTreeMap<String, Vec<ListOffsetsPart>> = BTreeMap::new();
        let mut last = None;
        for (key, at) in wanted.iter() {
            match self.core.layouts.leader(*key) {
                Some((_, _, addr)) => {
                    let part = ListOffsetsPart { key: *key, at: *at };
                    by_addr.entry(addr).or_default().push(part);
                }
                None => {
                    let error = self.core.layouts.missing_leader(*key);
                    last = Some(error.in_partition(topic, key.partition));
                }
            }
        }
        let limit = by_addr.keys().map(|addr| retry.leader_timeout(addr)).max();
        let limits = retry.limits(limit.unwrap_or(ATTEMPT_TIMEOUT));
        let mut asked = Vec::new();
        for (addr, parts) in &mut by_addr {
            asked.push(self.list_at_leader(topic, addr, std::mem::take(parts), limits));
        }
        for outcome in futures::future::join_all(asked).await {
            match outcome {
                Err(error) => last = Some(error.in_topic(topic)),
                Ok(answers) => {
                    for ListedOffset { key, outcome } in answers {
                        match outcome {
                            Ok(offset) => {
                                wanted.remove(&key);
                                found.insert(key, offset);
                            }
                            Err(failure) => {
                                if let Some(hint) = &failure.leader {
                                    self.core.layouts.learn(key, hint);
                                }
                                let error = Error::refused(&failure, None);
                                last = Some(error.in_partition(topic, key.partition));
                            }
                        }
                    }
                }
            }
        }
        match last {
            Some(error) => Err(error),
            None if wanted.is_empty() => Ok(()),
            None => Err(Error::from(Cause::Answer)),
        }
    }

    fn list_at_leader<'a>(
        &'a self,
        topic: &'a TopicName,
        addr: &'a str,
        parts: Vec<ListOffsetsPart>,
        limits: AttemptLimits,
    ) -> BoxFuture<'a, Result<Vec<ListedOffset>, Error>> {
        let keys: Vec<_> = parts.iter().map(|part| part.key).collect();
        Box::pin(async move {
            let target = Target {
                connections: &self.core.control,
                addr,
                role: Role::Leader(topic, &keys),
            };
            let attempt = |timeout| self.list_offsets_at(addr, parts, timeout);
            self.attempt_with_probes(target, limits, attempt).await
        })
    }

    /// Sends one lookup request to the node at `addr`, without retries.
    pub(crate) fn list_offsets_at<'a>(
        &'a self,
        addr: &'a str,
        mut parts: Vec<ListOffsetsPart>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<ListedOffset>, Error>> {
        Box::pin(async move {
            if parts.iter().any(|part| part.at == OffsetAt::HighWatermark) {
                let ask = |call: Call| {
                    let request = ListOffsets {
                        parts: parts.clone(),
                    };
                    async move { call.api.list_offsets(call.context, request).await }
                };
                match Box::pin(self.core.control.ask(addr, timeout, false, ask)).await {
                    Err(error) if error.is_unsupported() => {}
                    outcome => return outcome,
                }
                // An older release has no transactions, so its end offset is the high watermark.
                for part in &mut parts {
                    if part.at == OffsetAt::HighWatermark {
                        part.at = OffsetAt::End;
                    }
                }
            }
            let request = ListOffsets { parts };
            let ask =
                |call: Call| async move { call.api.list_offsets(call.context, request).await };
            self.core.control.ask(addr, timeout, false, ask).await
        })
    }

    /// Returns a group's committed offsets for the given partitions, or for all partitions.
    pub(crate) async fn committed_offsets(
        &self,
        coordinator: &Coordinator,
        partitions: Option<Vec<PartitionKey>>,
        timeout: Duration,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let ask = |call: Call| {
            let request = FetchOffsets {
                group: coordinator.group.clone(),
                partitions: partitions.clone(),
            };
            async move { call.api.fetch_offsets(call.context, request).await }
        };
        self.ask_coordinator(coordinator, timeout, ask).await
    }
}
