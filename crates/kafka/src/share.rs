//! What the APIs of share groups have in common: sessions, acknowledgements and error codes.

pub(crate) mod acknowledgements;
pub(crate) mod offsets;
pub(crate) mod sessions;

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{Error, PartitionKey, ShareError};
use floe_kafka_codec::messages::LeaderIdAndEpoch;
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{GroupName, PartitionIndex, TopicId};

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::leader_hints::LeaderHints;

/// A negative index becomes one that no topic has, and [`index_of`] restores it.
pub(crate) fn key_of(topic_id: TopicId, index: i32) -> PartitionKey {
    PartitionKey {
        topic_id,
        partition: PartitionIndex(index.cast_unsigned()),
    }
}

pub(crate) fn index_of(key: PartitionKey) -> i32 {
    key.partition.0.cast_signed()
}

/// Why one partition has failed.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    Gateway(AdminError),
    Broker(Error),
}

impl Fault {
    /// Returns the code, the message and the current leader. The Java client retries only a few codes, and throws the
    /// others to the application.
    pub(crate) fn describe(
        self,
        cx: &RequestContext,
        key: PartitionKey,
        hints: &mut LeaderHints<'_>,
    ) -> (KafkaError, Option<String>, LeaderIdAndEpoch) {
        let failure = match self {
            Self::Gateway(error) => {
                return (error.code, Some(error.message), LeaderIdAndEpoch::default());
            }
            Self::Broker(failure) => failure,
        };

        let has_topic = || cx.broker().metadata_state().topic(&key.topic_id).is_some();
        let code = match kafka_error(&failure, RequestFamily::Read) {
            code @ KafkaError::UNKNOWN_TOPIC_OR_PARTITION if has_topic() => code,
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION => KafkaError::UNKNOWN_TOPIC_ID,
            code @ KafkaError::KAFKA_STORAGE_ERROR => code,
            _ if failure.is_retriable() => KafkaError::NOT_LEADER_OR_FOLLOWER,
            code => code,
        };
        (code, Some(failure.to_string()), hints.of(&failure))
    }
}

pub(crate) fn refusal_error(refusal: ShareError) -> KafkaError {
    match refusal {
        ShareError::NotLocked | ShareError::RenewalDisabled => KafkaError::INVALID_RECORD_STATE,
        ShareError::BelowLevel | ShareError::RedriveBelowLevel => KafkaError::UNSUPPORTED_VERSION,
    }
}

/// Refuses a change of committed offsets, which a share group does not have.
pub(crate) fn refuse_share_group(cx: &RequestContext, group: &GroupName) -> Result<(), KafkaError> {
    if cx.broker().metadata_state().is_share_group(group) {
        return Err(KafkaError::GROUP_ID_NOT_FOUND);
    }
    Ok(())
}

/// The topics that the client may not read, each with its error. On a cluster with ACLs, that includes those that this
/// node does not know yet.
pub(crate) async fn denied_topics(
    cx: &RequestContext,
    api: ApiKey,
    ids: impl Iterator<Item = TopicId>,
) -> BTreeMap<TopicId, Fault> {
    if cx.is_open() {
        return BTreeMap::new();
    }
    let (state, ids) = (cx.broker().metadata_state(), ids.collect::<BTreeSet<_>>());
    let name_of = |id| state.topic(id).map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(api, ids.iter().filter_map(name_of)).await;
    let fault_of = |id| match name_of(id).map(|name| allowed.check(name)) {
        Some(Ok(())) => None,
        Some(Err(code @ KafkaError::TOPIC_AUTHORIZATION_FAILED)) => Some(Fault::Gateway(
            AdminError::new(code, "this needs Read on the topic"),
        )),
        Some(Err(_)) => Some(Fault::Broker(Error::NotController(None))),
        None => Some(Fault::Broker(Error::UnknownTopicOrPartition)),
    };
    ids.iter()
        .filter_map(|id| Some((*id, fault_of(id)?)))
        .collect()
}

/// Groups the responses of partitions by topic.
pub(crate) fn by_topic<P, T>(
    partitions: BTreeMap<PartitionKey, P>,
    topic: impl Fn(TopicId, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics = Vec::<(TopicId, Vec<P>)>::new();
    for (key, partition) in partitions {
        match topics.last_mut().filter(|it| it.0 == key.topic_id) {
            Some((_, all)) => all.push(partition),
            None => topics.push((key.topic_id, vec![partition])),
        }
    }
    topics.into_iter().map(|(id, all)| topic(id, all)).collect()
}
