//! Handles the responses to the fetcher's fetch, metadata and offset requests.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{ErrorCode, Offset, TopicName};
use floe_record::StampedBatch;
use floe_rpc::{Failure, FetchPartReply, PartitionKey, SessionRecords, Topics};

use super::sessions::Session;
use super::{Event, FetchKind, Fetcher, InFlight, REFRESH_INTERVAL_MIN, SLOW_AFTER};
use crate::consumer::OutOfRange;
use crate::error::Cause;
use crate::{Error, ErrorKind};

/// How long a topic must be missing from metadata responses before it counts as deleted.
const GONE_AFTER: Duration = Duration::from_secs(2);

impl Fetcher {
    pub(super) fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Fetched(id, outcome) => self.fetched(id, outcome, now),
            Event::Layout(topics, outcome) => {
                self.is_refreshing = false;
                self.refresh_not_before = now + REFRESH_INTERVAL_MIN;
                match outcome {
                    Ok(answer) => self.take_layout(&topics, &answer, now),
                    Err(error) => {
                        tracing::debug!(%error, "failed to refresh topic metadata");
                        self.unknown.extend(topics);
                    }
                }
            }
            Event::LookedUp(id, keys, outcome) => self.looked_up(id, &keys, &outcome, now),
        }
    }

    fn fetched(&mut self, id: u64, outcome: Result<SessionRecords, Error>, now: Duration) {
        let Some(fetch) = self.fetches.remove(&id) else {
            return;
        };
        if let Some(count) = self.busy.get_mut(&fetch.node) {
            *count -= 1;
        }

        let records = match outcome {
            Ok(records) => records,
            Err(error) => return self.fail_unanswered(id, fetch, &error, now),
        };

        for reply in records.parts {
            // Without records the position has not moved, so the session needs no update.
            let stays = records.is_kept && reply.outcome.as_ref().is_ok_and(Vec::is_empty);
            if let Some(version) = self.answered(id, reply.key, stays) {
                self.take_reply(reply, version, now);
            }
        }

        if fetch.kind == FetchKind::Full {
            return self.fail_unanswered(id, fetch, &Cause::Answer.into(), now);
        }

        let session = Session {
            id,
            keys: fetch.keys,
        };
        let mut holding = self.shared.holding.lock();
        if records.is_kept {
            self.sessions.put_back(fetch.node, session, &mut holding);
        } else {
            session.end(&mut holding);
        }
    }

    /// If the partition still waits for the fetch `id`, returns its version. It leaves that fetch unless it `stays`.
    fn answered(&self, id: u64, key: PartitionKey, stays: bool) -> Option<u64> {
        let mut holding = self.shared.holding.lock();
        let partition = holding.partitions.get_mut(&key)?;
        if partition.asked != Some(id) {
            return None;
        }

        if !stays {
            partition.asked = None;
        }
        Some(partition.version)
    }

    fn fail_unanswered(&mut self, id: u64, fetch: InFlight, error: &Error, now: Duration) {
        self.report_rejected_login(error);

        for key in fetch.keys {
            if self.answered(id, key, false).is_some() {
                self.failed(key, error, now);
            }
        }
    }

    /// If `error` means that a node rejected the client's password, reports the error to the application, so that
    /// the application learns why no records arrive.
    fn report_rejected_login(&self, error: &Error) {
        if error.is_login_rejected() {
            self.shared.holding.lock().report(error.clone());
        }
    }

    /// Buffers the fetched batches of one partition. `version` is the partition's version when the fetch was sent.
    /// A pause or seek since then has changed the version, and in that case the response is discarded.
    fn take_reply(&mut self, reply: FetchPartReply, version: u64, now: Duration) {
        let key = reply.key;
        if let Err(failure) = &reply.outcome {
            return self.refused(failure, &reply, version, now);
        }
        let batches = reply.outcome.unwrap_or_default();
        let mut taken = Vec::with_capacity(batches.len());
        for batch in batches {
            match batch.into_batch() {
                Ok(batch) => taken.push(batch),
                Err(source) => {
                    let offset = taken.last().map_or(Offset(-1), StampedBatch::next_offset);
                    let error = Error::from(Cause::Corrupt { offset, source });
                    return self.stop(key, version, error);
                }
            }
        }
        let mut holding = self.shared.holding.lock();
        if let Some(partition) = holding.unmoved(key, version) {
            partition.high_watermark = Some(reply.high_watermark);
            partition.backoff.reset();
            partition.doubts_leader = false;
            holding.buffer_batches(key, taken);
        }
    }

    fn refused(&mut self, failure: &Failure, reply: &FetchPartReply, version: u64, now: Duration) {
        let key = reply.key;
        let layouts = &self.shared.client.core.layouts;
        let is_news = failure
            .leader
            .as_ref()
            .is_some_and(|hint| layouts.learn(key, hint));
        let error = Error::refused(failure, None);
        match failure.code {
            ErrorCode::OffsetOutOfRange => self.out_of_range(reply, version),
            ErrorCode::FencedToken | ErrorCode::UnknownMember => {
                self.shared.lose_one(key, &error);
            }
            // The group has a new generation. The next heartbeat shows whether the partition is
            // still assigned.
            ErrorCode::IllegalGeneration => {
                self.shared.request_heartbeat();
                self.failed(key, &error, now);
            }
            ErrorCode::UnknownTopicOrPartition => self.failed(key, &error, now),
            code if code.is_retriable() => {
                self.failed(key, &error, now);
                if is_news {
                    self.at_once(key, now);
                }
            }
            _ => self.stop(key, version, error),
        }
    }

    /// The wanted offset is not in the log.
    fn out_of_range(&mut self, reply: &FetchPartReply, version: u64) {
        let mut holding = self.shared.holding.lock();
        let Some(partition) = holding.unmoved(reply.key, version) else {
            return;
        };
        let wanted = partition.fetch_from.unwrap_or(Offset::ZERO);
        let is_removed = wanted < reply.log_start_offset;
        let next = match self.shared.fetch.out_of_range {
            OutOfRange::Start if is_removed => reply.log_start_offset,
            OutOfRange::End if is_removed => partition
                .skipped_to
                .filter(|earlier| *earlier >= reply.log_start_offset)
                .unwrap_or(reply.high_watermark),
            OutOfRange::Start | OutOfRange::End | OutOfRange::Fail => {
                let error = Error::from(Cause::OutOfRange {
                    offset: wanted,
                    log_start_offset: reply.log_start_offset,
                    high_watermark: reply.high_watermark,
                });
                drop(holding);
                return self.stop(reply.key, version, error);
            }
        };
        tracing::warn!(topic = %partition.topic, partition = %partition.index, %wanted, %next,
            "records were deleted before they were consumed; skipping ahead");
        partition.skip_to(next);
    }

    /// Schedules a retry and a metadata refresh after a retriable fetch failure.
    fn failed(&mut self, key: PartitionKey, error: &Error, now: Duration) {
        let rng = &self.shared.client.core.env.rng;
        let mut holding = self.shared.holding.lock();
        if let Some(partition) = holding.partitions.get_mut(&key) {
            tracing::debug!(%error, topic = %partition.topic, partition = %partition.index,
                "fetch failed");
            partition.not_before = now + rng.equal_jitter(partition.backoff.next_delay());
            partition.doubts_leader = true;
            self.unknown.insert(TopicName::clone(&partition.topic));
        }
    }

    /// Cancels the backoff of a partition that has a new leader.
    fn at_once(&mut self, key: PartitionKey, now: Duration) {
        let mut holding = self.shared.holding.lock();
        if let Some(partition) = holding.partitions.get_mut(&key) {
            partition.not_before = now;
            partition.doubts_leader = false;
        }
    }

    /// Reports `error` and stops fetching the partition until the application seeks.
    fn stop(&mut self, key: PartitionKey, version: u64, error: Error) {
        let mut holding = self.shared.holding.lock();
        if let Some(partition) = holding.unmoved(key, version) {
            partition.is_stuck = true;
            let error = error.in_partition(&partition.topic, partition.index);
            holding.report(error);
        }
    }

    fn take_layout(&mut self, topics: &[TopicName], answer: &Topics, now: Duration) {
        for topic in topics {
            let is_known = answer.topics.iter().any(|info| info.name == *topic);
            let layouts = &self.shared.client.core.layouts;
            if is_known {
                self.missing_since.remove(topic);
                self.gone(topic);
            } else if !layouts.is_stale(topic, answer.metadata_version) {
                let since = *self.missing_since.entry(topic.clone()).or_insert(now);
                if now >= since + GONE_AFTER {
                    layouts.forget(topic, answer.metadata_version);
                    self.missing_since.remove(topic);
                    self.gone(topic);
                    continue;
                }
                self.unknown.insert(topic.clone());
            }
        }
        self.follow_new_leaders(now);
    }

    /// Retries fetching immediately for partitions that have a new leader. Keeps refreshing the metadata for
    /// partitions that still wait for a new leader.
    fn follow_new_leaders(&mut self, now: Duration) {
        let layouts = &self.shared.client.core.layouts;
        let mut holding = self.shared.holding.lock();
        let going_on = holding.partitions.iter_mut().filter(|(_, p)| !p.is_stuck);
        for (key, partition) in going_on {
            let epoch = layouts.leader(*key).map(|(_, epoch, _)| epoch);
            let is_new = epoch.is_some_and(|epoch| epoch > partition.asked_epoch);
            if is_new && partition.look_up.is_none() {
                let is_slow = partition.asked.is_some_and(|id| {
                    let fetch = self.fetches.get(&id);
                    fetch.is_some_and(|fetch| now >= fetch.sent_at + fetch.wait + SLOW_AFTER)
                });
                if is_slow {
                    partition.asked = None;
                }
                partition.not_before = partition.not_before.min(now);
                partition.doubts_leader = false;
            } else if partition.doubts_leader || epoch.is_none() {
                self.unknown.insert(TopicName::clone(&partition.topic));
            }
        }
    }

    /// Stops reading the partitions of a deleted topic, for a consumer without a group. A group
    /// member keeps retrying instead, because the group itself revokes deleted partitions.
    fn gone(&mut self, topic: &TopicName) {
        if self.shared.group.is_some() {
            return;
        }
        let present = self.shared.client.core.layouts.topic(topic);
        let present = present.map(|layout| layout.topic_id);
        let mut holding = self.shared.holding.lock();
        let mut is_news = false;
        for (key, partition) in &mut holding.partitions {
            let is_gone = *partition.topic == *topic && Some(key.topic_id) != present;
            if is_gone && !partition.is_stuck {
                partition.is_stuck = true;
                partition.doubts_leader = false;
                is_news = true;
            }
        }
        if is_news {
            let error = Error::code_error(ErrorCode::UnknownTopicOrPartition);
            holding.report(error.in_topic(topic));
        }
    }

    fn looked_up(
        &mut self,
        id: u64,
        keys: &[PartitionKey],
        outcome: &Result<BTreeMap<PartitionKey, Offset>, Error>,
        now: Duration,
    ) {
        if let Err(error) = outcome {
            self.report_rejected_login(error);
        }
        let rng = self.shared.client.core.env.rng.clone();
        let mut holding = self.shared.holding.lock();
        let mut gone = None;
        for key in keys {
            let Some(partition) = holding.partitions.get_mut(key) else {
                continue;
            };
            if partition.asked != Some(id) {
                continue;
            }
            partition.asked = None;
            match outcome {
                Ok(found) => match found.get(key) {
                    Some(offset) => partition.begin_at(*offset),
                    None => {
                        partition.not_before =
                            now + rng.equal_jitter(partition.backoff.next_delay());
                    }
                },
                Err(error) => {
                    partition.not_before = now + rng.equal_jitter(partition.backoff.next_delay());
                    if error.kind() == ErrorKind::NotFound {
                        gone = Some(TopicName::clone(&partition.topic));
                    }
                }
            }
        }
        drop(holding);
        if let Some(topic) = gone {
            self.gone(&topic);
        }
    }
}

#[cfg(test)]
mod tests;
