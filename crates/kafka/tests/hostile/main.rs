//! Hundreds of requests that no client sends, through sockets to a whole node: each gets a typed error or loses
//! its connection, and a client beside them notices nothing. A process of its own, so that its memory
//! is that of these requests.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests")]

mod amplified;
mod bystander;
mod damaged;
mod expanding;
#[path = "../../../kafka-codec/fuzz/memory.rs"]
mod memory;
mod out_of_range;
#[path = "../gateway/server.rs"]
mod server;
#[path = "../../../kafka-codec/fuzz/target.rs"]
mod target;

/// One after the other: the memory of the process is measured.
#[tokio::test]
async fn hostile_requests_get_a_typed_error_or_a_disconnect_and_affect_no_other_client() {
    damaged::cut_and_forged_requests_of_every_version().await;
    out_of_range::values_out_of_range().await;

    amplified::names_are_not_copied_for_each_element().await;
    amplified::a_request_has_a_limited_number_of_elements().await;
    amplified::a_produce_request_has_only_the_elements_that_its_size_justifies().await;
    amplified::a_repeated_name_is_answered_once().await;

    expanding::batches_are_read_without_decoding_them_at_once().await;
    expanding::the_key_index_takes_a_batch_in_steps().await;
    expanding::a_request_grows_by_a_limited_amount_when_it_is_decompressed().await;
}
