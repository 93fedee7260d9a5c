//! OffsetFetch: returns the committed offsets of a group, or of several groups from version 8 on.
//!
//! A request that names a member of a KIP-848 group must carry that member's current epoch. A partition without
//! a committed offset gets offset -1 and no error. Version 1 of the response has no top-level error field, so
//! an error is set on each partition instead.
//!
//! With `require_stable`, a partition whose offset an unfinished transaction has staged gets `UNSTABLE_OFFSET_COMMIT`.
//! The client retries, so the partition's new owner waits for the outcome of that transaction (KIP-447).

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{Claim, CommittedOffset, StableOffsets};
use floe_kafka_codec::messages::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Generation, GroupName, TopicIdPartition, TopicName};

use crate::context::RequestContext;
use crate::errors::group::{group_error, group_name, member_id};
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::topic_lookup::{self, TopicNames};

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    drop_repetitions(&mut request);

    let require_stable = request.require_stable;
    if version >= 8 {
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in request.groups {
            let may = cx.may_use_group(ApiKey::OffsetFetch, &group.group_id).await;
            let checked = match may {
                Ok(()) => check_member(cx, &group).await,
                Err(error) => Err(error),
            };
            let topics = match checked {
                Ok(()) => of_group(cx, &group.group_id, group.topics, require_stable).await,
                Err(error) => Err(error),
            };
            let (topics, error_code) = match topics {
                Ok(topics) => (topics, KafkaError::NONE),
                Err(error) => (Vec::new(), error),
            };
            groups.push(OffsetFetchResponseGroup {
                group_id: group.group_id,
                topics,
                error_code,
            });
        }
        return OffsetFetchResponse {
            groups,
            ..OffsetFetchResponse::default()
        };
    }
    let asked = request.topics.clone().filter(|_| version == 1);
    let may = cx.may_use_group(ApiKey::OffsetFetch, &request.group_id);
    let topics = match may.await {
        Ok(()) => of_group(cx, &request.group_id, request.topics, require_stable).await,
        Err(error) => Err(error),
    };
    match topics {
        Ok(topics) => OffsetFetchResponse {
            topics,
            ..OffsetFetchResponse::default()
        },
        Err(error_code) => OffsetFetchResponse {
            topics: none_of(asked.unwrap_or_default(), error_code),
            error_code,
            ..OffsetFetchResponse::default()
        },
    }
}

/// Keeps each question only once, because an answer can have thousands of offsets, or 4 KiB of metadata.
fn drop_repetitions(request: &mut OffsetFetchRequest) {
    let mut asked_for_all = BTreeSet::new();
    request
        .groups
        .retain(|group| group.topics.is_some() || asked_for_all.insert(group.group_id.clone()));

    let groups = request.groups.iter_mut();
    let groups = groups.map(|group| (&group.group_id, &mut group.topics));

    let mut asked = BTreeMap::<&str, BTreeMap<&str, BTreeSet<i32>>>::new();
    for (group_id, topics) in groups.chain([(&request.group_id, &mut request.topics)]) {
        let asked = asked.entry(group_id).or_default();
        for topic in topics.iter_mut().flatten() {
            let asked = asked.entry(&topic.name).or_default();
            topic.partition_indexes.retain(|index| asked.insert(*index));
        }
    }
}

async fn check_member(
    cx: &RequestContext,
    group: &OffsetFetchRequestGroup,
) -> Result<(), KafkaError> {
    let member = group.member_id.as_deref().unwrap_or_default();
    if member.is_empty() && group.member_epoch < 0 {
        return Ok(());
    }
    let claim = Claim {
        member_id: member_id(member)?,
        instance_id: None,
        generation: Generation(group.member_epoch),
    };
    let name = group_name(&group.group_id)?;
    let checked = cx.broker().check_offsets_reader(name, claim);
    checked.await.map_err(|failure| group_error(&failure))
}

/// Returns the offsets of one group, for the given topics or for all.
async fn of_group(
    cx: &RequestContext,
    group_id: &str,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopic>, KafkaError> {
    let group = group_name(group_id)?;
    match topics {
        None => Ok(all(cx, &read(cx, &group, None, require_stable).await?)),
        Some(topics) => some(cx, &group, topics, require_stable).await,
    }
}

async fn read(
    cx: &RequestContext,
    group: &GroupName,
    wanted: Option<&BTreeSet<TopicIdPartition>>,
    require_stable: bool,
) -> Result<StableOffsets, KafkaError> {
    let stored = cx.broker().stable_offsets(group, wanted).await;
    let mut stored = cx
        .counted(stored)
        .map_err(|failure| kafka_error(&failure, RequestFamily::Group))?;
    if !require_stable {
        stored.staged.clear();
    }
    Ok(stored)
}

fn all(cx: &RequestContext, stored: &StableOffsets) -> Vec<OffsetFetchResponseTopic> {
    let mut names = TopicNames::new(cx);
    let mut topics: BTreeMap<TopicName, Vec<OffsetFetchResponsePartition>> = BTreeMap::new();
    let ids: BTreeSet<&TopicIdPartition> = stored.committed.keys().chain(&stored.staged).collect();
    for &id in ids {
        // Skip a deleted topic, whose offsets are about to be removed.
        let Some(name) = names.of(id.topic_id) else {
            continue;
        };
        if !cx.sees_topic(name.as_str()) {
            continue;
        }
        let index = i32::try_from(id.partition.0).unwrap_or(i32::MAX);
        let partitions = topics.entry(name.clone()).or_default();
        partitions.push(looked_up(index, Some(id), stored));
    }
    let topic = |(name, partitions): (TopicName, _)| OffsetFetchResponseTopic {
        name: name.into(),
        partitions,
    };
    topics.into_iter().map(topic).collect()
}

/// Returns the committed offsets for specific topics. A topic is treated as missing only after the controller
/// confirms that the topic does not exist, because a client that receives no offset resets its position.
async fn some(
    cx: &RequestContext,
    group: &GroupName,
    topics: Vec<OffsetFetchRequestTopic>,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopic>, KafkaError> {
    let names = || topics.iter().map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(ApiKey::OffsetFetch, names()).await;
    let mut topic_ids = BTreeMap::new();
    let mut has_failed_lookup = false;
    let known = names().filter(|name| allowed.check(name).is_ok());
    for (name, found) in topic_lookup::by_names(cx, known.collect::<Vec<_>>()).await {
        match found {
            Ok(topic_id) => drop(topic_ids.insert(name.to_owned(), topic_id)),
            Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION | KafkaError::INVALID_TOPIC_EXCEPTION) => {}
            Err(_) => has_failed_lookup = true,
        }
    }

    let mut wanted = BTreeSet::new();
    for topic in &topics {
        if let Some(&topic_id) = topic_ids.get(&topic.name) {
            let indexes = topic.partition_indexes.iter();
            wanted.extend(indexes.flat_map(|&index| topic_lookup::partition_key(topic_id, index)));
        }
    }

    // The coordinator's error comes first, because it sends the client away from an isolated node.
    let stored = read(cx, group, Some(&wanted), require_stable).await?;
    if has_failed_lookup {
        // This is the only code that all clients retry for this API.
        return Err(KafkaError::COORDINATOR_LOAD_IN_PROGRESS);
    }

    let answer = |topic: OffsetFetchRequestTopic| {
        let topic_id = topic_ids.get(&topic.name).copied();
        let id_of = |index| topic_lookup::partition_key(topic_id?, index).ok();
        let indexes = topic.partition_indexes.into_iter();
        let denied = allowed.check(&topic.name).err();
        let partition = |index| match denied {
            Some(error_code) => failed(index, error_code),
            None => looked_up(index, id_of(index), &stored),
        };
        OffsetFetchResponseTopic {
            partitions: indexes.map(partition).collect(),
            name: topic.name,
        }
    };
    Ok(topics.into_iter().map(answer).collect())
}

/// Returns the response for one partition. `id` is `None` if the partition cannot exist.
fn looked_up(
    index: i32,
    id: Option<TopicIdPartition>,
    stored: &StableOffsets,
) -> OffsetFetchResponsePartition {
    match id {
        Some(id) if stored.staged.contains(&id) => {
            failed(index, KafkaError::UNSTABLE_OFFSET_COMMIT)
        }
        Some(id) => found(index, stored.committed.get(&id)),
        None => found(index, None),
    }
}

fn failed(index: i32, error_code: KafkaError) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        error_code,
        ..found(index, None)
    }
}

fn found(partition_index: i32, stored: Option<&CommittedOffset>) -> OffsetFetchResponsePartition {
    let epoch = stored.and_then(|one| one.leader_epoch);
    OffsetFetchResponsePartition {
        partition_index,
        committed_offset: stored.map_or(-1, |one| one.offset.0),
        committed_leader_epoch: epoch.map_or(-1, |epoch| epoch.0),
        metadata: Some(stored.map(|one| one.metadata.clone()).unwrap_or_default()),
        error_code: KafkaError::NONE,
    }
}

fn none_of(
    topics: Vec<OffsetFetchRequestTopic>,
    error_code: KafkaError,
) -> Vec<OffsetFetchResponseTopic> {
    let failed = |index| failed(index, error_code);
    let topics = topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partition_indexes.into_iter().map(failed).collect(),
    });
    topics.collect()
}
