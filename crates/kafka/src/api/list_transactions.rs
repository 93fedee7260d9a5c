//! ListTransactions: always returns an empty list, because Floe has no transactions.

use floe_kafka_codec::messages::{ListTransactionsRequest, ListTransactionsResponse};

use crate::context::RequestContext;

/// The states that a transaction has on Kafka.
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
    _cx: &RequestContext,
    _version: i16,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let mut unknown_state_filters = request.state_filters;
    unknown_state_filters.retain(|state| !STATES.contains(&state.as_str()));
    ListTransactionsResponse {
        unknown_state_filters,
        ..ListTransactionsResponse::default()
    }
}
