//! Transactions: ListTransactions.

use crate::KafkaError;
use crate::describe::messages;

messages! {
    /// Asks for the transactions of a coordinator that match every filter.
    struct ListTransactionsRequest {
        state_filters: Vec<String>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
        transactional_id_pattern: Option<String> [2..],
    }

    /// The transactions, and the requested state filters that are unknown.
    struct ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        unknown_state_filters: Vec<String>,
        transaction_states: Vec<TransactionState>,
    }

    struct TransactionState {
        transactional_id: String,
        producer_id: i64,
        transaction_state: String,
    }
}
