//! ListTransactions: lists the transactional ids that this node coordinates and the client may describe.
//!
//! Invariant: the list is complete, or the request fails with `COORDINATOR_LOAD_IN_PROGRESS`, which is the only code
//! that the Java client retries here. Flink aborts the transactions that it finds, and would leave the others open.

use std::collections::BTreeSet;

use floe_broker::api::consumer::TopicPattern;
use floe_broker::api::{TransactionInfo, TransactionPhase};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};

use crate::context::RequestContext;
use crate::errors::NO_TRANSACTIONS;

/// The states that a transaction can have in Kafka. The last two never occur in Floe.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let listed = list(cx, &request).await;
    let mut unknown_state_filters = request.state_filters;
    unknown_state_filters.retain(|state| !STATES.contains(&state.as_str()));
    let state = |one: TransactionInfo| TransactionState {
        transactional_id: one.transactional_id,
        producer_id: one.producer_id.0,
        transaction_state: state_name(one.phase).to_owned(),
    };
    ListTransactionsResponse {
        throttle_time_ms: 0,
        error_code: listed.as_ref().err().copied().unwrap_or(KafkaError::NONE),
        unknown_state_filters,
        transaction_states: listed.unwrap_or_default().into_iter().map(state).collect(),
    }
}

/// Returns Kafka's name for a state.
pub(crate) fn state_name(phase: TransactionPhase) -> &'static str {
    match phase {
        TransactionPhase::Empty => "Empty",
        TransactionPhase::Ongoing => "Ongoing",
        TransactionPhase::PrepareCommit => "PrepareCommit",
        TransactionPhase::PrepareAbort => "PrepareAbort",
        TransactionPhase::CompleteCommit => "CompleteCommit",
        TransactionPhase::CompleteAbort => "CompleteAbort",
        _ => "Unknown",
    }
}

async fn list(
    cx: &RequestContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionInfo>, KafkaError> {
    let filter = Filter::of(request)?;
    match cx.require_transactions().await {
        Ok(()) => {}
        Err(NO_TRANSACTIONS) => return Ok(Vec::new()),
        Err(_) => return Err(KafkaError::COORDINATOR_LOAD_IN_PROGRESS),
    }
    let keep = |one: &TransactionInfo| {
        filter.matches(one) && cx.sees_transactional_id(&one.transactional_id)
    };
    let listed = cx.broker().listed_transactions(keep).await;
    listed.map_err(|_| KafkaError::COORDINATOR_LOAD_IN_PROGRESS)
}

/// The conditions of a request, all of which a transactional id must meet.
struct Filter {
    /// An empty set matches every state.
    states: BTreeSet<String>,
    /// An empty set matches every producer.
    producer_ids: BTreeSet<i64>,
    open_longer_than_ms: Option<u64>,
    pattern: Option<TopicPattern>,
}

impl Filter {
    fn of(request: &ListTransactionsRequest) -> Result<Self, KafkaError> {
        let pattern = request.transactional_id_pattern.as_deref();
        let pattern = pattern
            .filter(|text| !text.is_empty())
            .map(TopicPattern::new)
            .transpose();
        Ok(Self {
            states: request.state_filters.iter().cloned().collect(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            // Go clients send 0 if the field is unset, and Kafka then lists finished transactions too.
            open_longer_than_ms: u64::try_from(request.duration_filter)
                .ok()
                .filter(|&ms| ms > 0),
            pattern: pattern.map_err(|_| KafkaError::INVALID_REGULAR_EXPRESSION)?,
        })
    }

    fn matches(&self, one: &TransactionInfo) -> bool {
        let (limit_ms, pattern) = (self.open_longer_than_ms, self.pattern.as_ref());
        (self.states.is_empty() || self.states.contains(state_name(one.phase)))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&one.producer_id.0))
            && limit_ms.is_none_or(|limit_ms| one.open_for_ms > Some(limit_ms))
            && pattern.is_none_or(|pattern| pattern.matches(&one.transactional_id))
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{NodeId, ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn a_transaction_must_match_every_filter() {
        let open = TransactionInfo {
            transactional_id: "billing-1".to_owned(),
            phase: TransactionPhase::Ongoing,
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            coordinator: NodeId(1),
            timeout_ms: 60_000,
            open_for_ms: Some(500),
            began_at_ms: Some(1_000),
            partitions: Vec::new(),
            has_offsets: false,
        };
        let matches = |state: &str, producer_id, duration_filter, pattern: &str| {
            let request = ListTransactionsRequest {
                state_filters: vec![state.to_owned()],
                producer_id_filters: vec![producer_id],
                duration_filter,
                transactional_id_pattern: Some(pattern.to_owned()),
            };
            Filter::of(&request).map(|filter| filter.matches(&open))
        };
        assert!(
            Filter::of(&ListTransactionsRequest::default())
                .unwrap()
                .matches(&open)
        );
        assert_eq!(matches("Ongoing", 7, 499, "billing-.*"), Ok(true));
        assert_eq!(matches("Ongoing", 7, -1, ""), Ok(true));
        assert_eq!(matches("Sleeping", 7, -1, ""), Ok(false));
        assert_eq!(matches("Ongoing", 8, -1, ""), Ok(false));
        assert_eq!(matches("Ongoing", 7, 500, ""), Ok(false));
        assert_eq!(matches("Ongoing", 7, -1, "billing"), Ok(false));
        assert_eq!(
            matches("Ongoing", 7, -1, "("),
            Err(KafkaError::INVALID_REGULAR_EXPRESSION)
        );
        let finished = TransactionInfo {
            phase: TransactionPhase::CompleteCommit,
            open_for_ms: None,
            ..open
        };
        for (duration_filter, is_listed) in [(-1, true), (0, true), (1, false)] {
            let request = ListTransactionsRequest {
                duration_filter,
                ..ListTransactionsRequest::default()
            };
            assert_eq!(Filter::of(&request).unwrap().matches(&finished), is_listed);
        }
    }
}
