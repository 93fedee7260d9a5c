//! Decides whether a partition of a Fetch request may be read: checks the ACLs, finds the topic, validates the
//! consumer's position, and redirects it to its rack.
//!
//! Invariant: a client that may not read a topic receives the same error whether or not its name exists.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{
    Admission, EpochEnd, Error, FetchPart, FetchProtocol, LeaderHint, LogEnds, PartitionKey,
    PartitionRead, Wanted as _,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{LeaderEpoch, NodeId, Offset, TopicId};

use super::locality::Locality;
use super::sessions::{FetchedTopic, PartitionFetch};
use crate::context::RequestContext;
use crate::lookup::topic_lookup::{self, partition_key};
use crate::offsets_topic;

/// Why a partition returns no records.
pub(super) enum Fault {
    /// The gateway detected the error.
    Here(KafkaError),
    /// The broker returned the error.
    Node(Error),
    /// The client's leader epoch is outdated. The current leader saves it a Metadata request (KIP-951).
    Fenced(Option<LeaderHint>),
    /// The client's log has diverged from the leader's.
    Diverged { end: EpochEnd, log: LogEnds },
    /// The client should fetch from the follower on this node.
    Redirected { node: NodeId, log: LogEnds },
}

/// The checks of one request.
pub(super) struct Checks<'a> {
    pub(super) cx: &'a RequestContext,
    pub(super) locality: Locality,
    /// The share of the response that each partition of `__consumer_offsets` may fill.
    pub(super) view_bytes_max: u32,
}

impl FetchProtocol for Checks<'_> {
    type Wanted = PartitionFetch;
    type Fault = Fault;

    async fn admit(&self, wanted: Vec<PartitionFetch>) -> Vec<Admission<Fault>> {
        let keys = find_keys(self.cx, &wanted, &self.locality).await;

        let mut admissions = Vec::with_capacity(wanted.len());
        let mut viewed = BTreeSet::new();
        for (one, key) in wanted.iter().zip(keys) {
            let part = key.map(|key| FetchPart {
                key,
                offset: Offset(one.position.offset),
                bytes_max: one.bytes_max(),
                owner: None,
            });

            admissions.push(match part {
                Err(fault) => Admission::Refused(fault),
                Ok(part) if part.key.topic_id != offsets_topic::ID => Admission::Granted(part),
                Ok(part) if viewed.insert(part.key) => Box::pin(self.read_view(one, part)).await,
                // Repeating a partition must not multiply the work.
                Ok(_) => Admission::Refused(Fault::Node(Error::InvalidRequest(None))),
            });
        }
        admissions
    }

    /// Only the read shows the epoch in which a follower serves, and the leader may have changed since the admission.
    fn reject(&self, one: &PartitionFetch, read: &PartitionRead) -> Option<Fault> {
        let epoch = read.outcome.is_ok().then_some(read.leader_epoch);
        check_epoch(self.cx, one, read.key, epoch).err()
    }
}

impl Checks<'_> {
    async fn read_view(&self, one: &PartitionFetch, part: FetchPart) -> Admission<Fault> {
        let read = offsets_topic::read(self.cx, &part, self.view_bytes_max).await;
        match self.reject(one, &read) {
            Some(fault) => Admission::Refused(fault),
            None => Admission::Polled(read),
        }
    }
}

async fn find_keys(
    cx: &RequestContext,
    wanted: &[PartitionFetch],
    locality: &Locality,
) -> Vec<Result<PartitionKey, Fault>> {
    // A topic that appears after this moment must count as unknown, because it has not been authorized.
    let state = cx.broker().metadata_state();
    let identify = |kafka_id: &TopicId| state.topic(&state.kafka_ids().topic_id(*kafka_id));
    let allowed = allowed_topics(cx, wanted, |id| Some(identify(id)?.name.as_str())).await;

    let mut topics = BTreeMap::new();
    let mut keys = Vec::with_capacity(wanted.len());
    for one in wanted {
        let (topic, index) = &one.partition;
        let topic_id = match topics.get(topic) {
            Some(&found) => found,
            None => {
                let found = match topic {
                    _ if !allowed.contains(topic) => Err(allowed.error),
                    FetchedTopic::Named(name) if &**name == offsets_topic::NAME => {
                        Ok(offsets_topic::ID)
                    }
                    FetchedTopic::Identified(offsets_topic::ID) => Ok(offsets_topic::ID),
                    FetchedTopic::Named(name) => topic_lookup::by_name(cx, name).await,
                    FetchedTopic::Identified(id) => identify(id)
                        .map(|topic| topic.topic_id)
                        .ok_or(KafkaError::UNKNOWN_TOPIC_ID),
                };
                topics.insert(topic, found);
                found
            }
        };

        let key = topic_id.and_then(|topic_id| partition_key(topic_id, *index));
        keys.push(match key {
            Ok(key) => check_position(cx, one, key, locality).await.map(|()| key),
            Err(error) => Err(Fault::Here(error)),
        });
    }

    keys
}

/// The topics that the client may read.
struct ReadableTopics {
    denied: BTreeSet<FetchedTopic>,
    error: KafkaError,
}

impl ReadableTopics {
    fn contains(&self, topic: &FetchedTopic) -> bool {
        !self.denied.contains(topic)
    }
}

async fn allowed_topics<'a>(
    cx: &RequestContext,
    wanted: &'a [PartitionFetch],
    name_of: impl Fn(&TopicId) -> Option<&'a str>,
) -> ReadableTopics {
    let mut readable = ReadableTopics {
        denied: BTreeSet::new(),
        error: KafkaError::NONE,
    };
    if cx.is_open() {
        return readable;
    }

    let topics: BTreeSet<&FetchedTopic> = wanted.iter().map(|one| &one.partition.0).collect();
    let named = topics.into_iter().filter_map(|topic| {
        let name = match topic {
            FetchedTopic::Named(name) => &**name,
            FetchedTopic::Identified(offsets_topic::ID) => offsets_topic::NAME,
            // An unknown topic id needs no authorization, and is reported as unknown.
            FetchedTopic::Identified(id) => name_of(id)?,
        };
        Some((topic, name))
    });
    let named: Vec<(&FetchedTopic, &str)> = named.collect();

    let names = named.iter().map(|(_, name)| *name);
    let allowed = cx.may_use_topics(ApiKey::Fetch, names).await;
    for (topic, name) in named {
        if let Err(error) = allowed.check(name) {
            readable.error = error;
            readable.denied.insert(topic.clone());
        }
    }
    readable
}

/// Fails if the client's leader epoch is not the current one, if its log has diverged from the
/// leader's, or if a follower in its rack should serve it.
async fn check_position(
    cx: &RequestContext,
    one: &PartitionFetch,
    key: PartitionKey,
    locality: &Locality,
) -> Result<(), Fault> {
    let Some(log) = cx.broker().log_ends(key) else {
        return Ok(());
    };
    check_epoch(cx, one, key, log.serving_epoch)?;
    let offset = Offset(one.position.offset);
    if let Some(last) = topic_lookup::stated_epoch(one.position.last_fetched_epoch)
        && !(locality.is_same_rack() && cx.broker().follower_confirms(key, last, offset))
    {
        let diverging = cx.broker().diverging_epoch(key, last, offset).await;
        if let Some(end) = diverging.map_err(Fault::Node)? {
            return Err(Fault::Diverged { end, log });
        }
    }
    match locality.preferred_replica(cx, key, offset) {
        Some(node) => Err(Fault::Redirected { node, log }),
        None => Ok(()),
    }
}

/// Fails if the leader epoch in the client's request differs from `serving`, the partition's current leader
/// epoch.
fn check_epoch(
    cx: &RequestContext,
    one: &PartitionFetch,
    key: PartitionKey,
    serving: Option<LeaderEpoch>,
) -> Result<(), Fault> {
    let asked = topic_lookup::stated_epoch(one.position.current_leader_epoch);
    match serving.zip(asked) {
        Some((epoch, asked)) if asked < epoch => Err(Fault::Fenced(leader_of(cx, key, epoch))),
        Some((epoch, asked)) if asked > epoch => Err(Fault::Here(KafkaError::UNKNOWN_LEADER_EPOCH)),
        Some(_) | None => Ok(()),
    }
}

/// The leader of a partition that this node serves in `epoch`.
fn leader_of(cx: &RequestContext, key: PartitionKey, epoch: LeaderEpoch) -> Option<LeaderHint> {
    // No follower serves the view.
    if key.topic_id == offsets_topic::ID {
        let node = cx.broker().node_id();
        return Some(LeaderHint { node, epoch });
    }
    cx.broker().leader_of_replica(key)
}
