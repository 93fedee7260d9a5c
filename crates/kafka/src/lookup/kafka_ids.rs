//! Lets Kafka clients keep the id of a topic that was restored with all its records (ADR 80).
//!
//! Invariant: handlers see only the topics' own ids, and clients only Kafka ids. Fetch is the exception, because its
//! sessions outlast a restore. It keeps the client's ids, and resolves them whenever it admits a partition.

use floe_broker::api::KafkaIds;
use floe_kafka_codec::{ApiKey, Message};

use crate::context::RequestContext;

/// The ids with which a request was translated, if there were any.
pub(crate) struct Translation(Option<Box<KafkaIds>>);

fn current(cx: &RequestContext, api: ApiKey) -> Option<Box<KafkaIds>> {
    if api == ApiKey::Fetch {
        return None;
    }

    let state = cx.broker().metadata_state();
    let ids = state.kafka_ids();
    (!ids.is_empty()).then(|| Box::new(ids.clone()))
}

impl Translation {
    pub(crate) fn of_request<M: Message>(cx: &RequestContext, request: &mut M) -> Self {
        let ids = current(cx, M::API);
        if let Some(ids) = &ids {
            request.replace_topic_ids(&|kafka_id| ids.topic_id(kafka_id));
        }
        Self(ids)
    }

    /// The response can name a topic that was deleted or restored during the request.
    pub(crate) fn apply_to_response<M: Message>(self, cx: &RequestContext, response: &mut M) {
        for ids in [self.0, current(cx, M::API)].into_iter().flatten() {
            response.replace_topic_ids(&|topic_id| ids.kafka_id(topic_id));
        }
    }
}
