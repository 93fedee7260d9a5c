//! DeleteTopics: deletes topics and their records, by name or by id.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::Resource;
use floe_kafka_codec::messages::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicId;
use futures::stream::{self, StreamExt as _};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, is_unknown, repeated, topic_name};
use crate::security::permissions::denied;

/// The maximum number of topics that one request deletes concurrently. Only those share a final backup, and the broker
/// limits their proposals itself.
const CONCURRENT: usize = 10_000;
/// From this version on topics may be named by id.
const IDS_FROM: i16 = 6;
/// The value of the id field when a topic is identified by its name.
const NO_TOPIC: TopicId = TopicId([0; 16]);

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let mut topics = request.topics;
    if version < IDS_FROM {
        let named = request.topic_names.into_iter();
        topics = named
            .map(|name| DeleteTopicState {
                name: Some(name),
                topic_id: NO_TOPIC,
            })
            .collect();
    }

    let refusals = refusals(cx, &topics).await;
    let named = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    let repeated = repeated(topics.iter().map(named));
    let mut answered = BTreeSet::new();
    let once = topics
        .into_iter()
        .filter(|topic| answered.insert(named(topic)));

    let results = once.map(|topic| {
        let is_duplicate = repeated.contains(&named(&topic));
        let refused = refusals.get(&named(&topic)).cloned();
        async move {
            if let Some(refused) = refused {
                result::<()>(topic.name, topic.topic_id, &Err(refused))
            } else if is_duplicate {
                refuse(
                    cx,
                    topic.name,
                    topic.topic_id,
                    AdminError::duplicate("the topic"),
                )
            } else {
                delete(cx, topic).await
            }
        }
    });
    let results: Vec<_> = results.collect();

    DeleteTopicsResponse {
        responses: stream::iter(results).buffered(CONCURRENT).collect().await,
        ..DeleteTopicsResponse::default()
    }
}

/// Authorizes the deletions. Returns the errors, keyed by the name or id in the request.
async fn refusals(
    cx: &RequestContext,
    topics: &[DeleteTopicState],
) -> BTreeMap<(Option<String>, TopicId), AdminError> {
    let mut refusals = BTreeMap::new();
    if cx.is_open() {
        return refusals;
    }

    let mut named = Vec::with_capacity(topics.len());
    for topic in topics {
        let key = (topic.name.clone(), topic.topic_id);
        match &topic.name {
            Some(name) => named.push((key, name.clone())),
            None => match cx.broker().known_topic_name(&topic.topic_id).await {
                Ok(name) => named.push((key, name.into())),
                // ACLs apply to topic names, so there is nothing to authorize for an id that matches no topic.
                Err(failure) if is_unknown(&failure) => {}
                Err(failure) => drop(refusals.insert(key, failure.into())),
            },
        }
    }

    let names = named.iter().map(|(_, name)| name.as_str());
    let allowed = cx.may_use_topics(ApiKey::DeleteTopics, names).await;
    for (key, name) in named {
        if let Err(error) = allowed.check(&name) {
            refusals.insert(key, denied(error));
        }
    }

    refusals
}

async fn delete(cx: &RequestContext, topic: DeleteTopicState) -> DeletableTopicResult {
    let DeleteTopicState { name, topic_id } = topic;
    match name {
        Some(name) if topic_id == NO_TOPIC => {
            let outcome = delete_named(cx, &name).await;
            let topic_id = *outcome.as_ref().unwrap_or(&NO_TOPIC);
            result(Some(name), topic_id, &outcome)
        }
        None if topic_id != NO_TOPIC => {
            let outcome = delete_with_id(cx, topic_id).await;
            let name = outcome.as_ref().ok().cloned();
            result(name, topic_id, &outcome)
        }
        name @ (Some(_) | None) => {
            let neither_or_both = AdminError::invalid("specify either a topic name or a topic id");
            refuse(cx, name, topic_id, neither_or_both)
        }
    }
}

/// Returns the error result for an invalid entry of a `DeleteTopics` request, and records the refusal in the
/// audit log.
fn refuse(
    cx: &RequestContext,
    name: Option<String>,
    topic_id: TopicId,
    error: AdminError,
) -> DeletableTopicResult {
    let resource = match &name {
        Some(name) => Resource::Topic(name).to_string(),
        None => format!("topic id {topic_id}"),
    };
    // Skip the audit record for a topic id that matches no topic. No ACL applies to such an id, so any client
    // could use it to flood the audit log.
    if name.is_some() || cx.broker().has_topic(&topic_id) {
        cx.audit_refusal("delete_topic", resource, &error);
    }
    result::<()>(name, topic_id, &Err(error))
}

async fn delete_named(cx: &RequestContext, name: &str) -> Result<TopicId, AdminError> {
    let refused =
        |error: &AdminError| cx.audit_refusal("delete_topic", Resource::Topic(name), error);
    let name = topic_name(name).inspect_err(refused)?;
    Ok(cx.admin().delete_topic(name).await?)
}

async fn delete_with_id(cx: &RequestContext, topic_id: TopicId) -> Result<String, AdminError> {
    match cx.admin().delete_topic_with_id(topic_id).await {
        Ok(name) => Ok(name.as_str().to_owned()),
        Err(failure) if is_unknown(&failure) => Err(AdminError::new(
            KafkaError::UNKNOWN_TOPIC_ID,
            format!("there is no topic with id {topic_id}"),
        )),
        Err(failure) => Err(failure.into()),
    }
}

fn result<T>(
    name: Option<String>,
    topic_id: TopicId,
    outcome: &Result<T, AdminError>,
) -> DeletableTopicResult {
    let (error_code, error_message) = code_and_text(outcome);
    DeletableTopicResult {
        name,
        topic_id,
        error_code,
        error_message,
    }
}
