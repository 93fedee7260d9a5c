//! Sources that lose the end of their log, and then decide a copied transaction the other way.
//!
//! The source's log is the one after the loss. Until then, a relay shows a shorter log with another outcome.

use bytes::Bytes;
use floe_kafka_codec::messages::{AbortedTransaction, FetchPartitionResponse};
use floe_model::TransactionOutcome::{self, Abort, Commit};
use floe_record::StampedBatch;

use super::relay::Relay;
use super::*;

/// The transaction has the offset 1, and the ordinary records of other producers follow it up to its marker.
const MARKER: i64 = 7;
const SOURCE_END: i64 = MARKER + 2;
const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// What the relay shows.
#[derive(Clone, Copy)]
struct View {
    outcome: TransactionOutcome,
    /// Later offsets cannot be fetched.
    end: i64,
}

impl View {
    fn apply(self, from: i64, response: &mut FetchPartitionResponse, producer_id: &mut i64) {
        if from >= self.end {
            response.error_code = KafkaError::NOT_LEADER_OR_FOLLOWER;
        }

        let records = response.records.take().map(|it| it.slices().concat());
        let mut rest = Bytes::from(records.unwrap_or_default());
        let mut kept = Vec::new();
        while !rest.is_empty() {
            let batch = StampedBatch::split(rest.split_to(batch_bytes(&rest))).unwrap();
            if batch.header().is_transactional() {
                *producer_id = batch.header().producer_id.0;
            }
            if batch.base_offset().0 < self.end {
                kept.extend(batch.to_bytes());
            }
        }
        response.records = Some(Bytes::from(kept).into());

        let aborted = AbortedTransaction {
            producer_id: *producer_id,
            first_offset: 1,
        };
        response.aborted_transactions = Some(Vec::new());
        if self.outcome == Abort && from <= MARKER {
            response.aborted_transactions = Some(vec![aborted]);
        }
    }
}

fn batch_bytes(records: &[u8]) -> usize {
    12 + u32::from_be_bytes(records[8..12].try_into().unwrap()) as usize
}

async fn write_around_transaction(source: &Site, outcome: TransactionOutcome) {
    source.write(&["first"]).await;

    let builder = source.client.transactional_producer("t");
    let mut producer = builder.build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let record = Record::new("decided").key("decided");
    let written = transaction.enqueue(TOPIC, record).await;
    written.unwrap().await.unwrap();

    source.write(&["a", "b", "c", "d", "e"]).await;
    match outcome {
        Commit => transaction.commit().await.unwrap(),
        Abort => transaction.abort().await.unwrap(),
    }

    eventually("the marker", async || {
        let stable = source.admin().last_stable_offsets(TOPIC).await.unwrap();
        stable[&PartitionIndex(0)] == Some(Offset(MARKER + 1))
    })
    .await;
    source.write(&["last"]).await;
}

/// Copies the offsets of `before` in two steps. A new leader then meets the source with the outcome `after`.
async fn resume(settings: &[(&str, &str)], before: View, after: TransactionOutcome) {
    let (old, mut new) = Site::pair(1, settings).await;
    write_around_transaction(&old, after).await;

    let view = Arc::new(Mutex::new(Some(View { end: 3, ..before })));
    let shown = Arc::clone(&view);
    let producer_id = Mutex::new(-1);
    let relay = Relay::changing(&old, move |request, response| {
        if let Some(view) = *shown.lock() {
            let from = request.topics[0].partitions[0].fetch_offset;
            let partition = &mut response.responses[0].partitions[0];
            view.apply(from, partition, &mut producer_id.lock());
        }
    })
    .await;

    relay.mirror_into(&new).await;
    new.reaches("the first step", |it| {
        it.end == Offset(3) && it.fault.is_some()
    })
    .await;
    *view.lock() = Some(before);
    new.reaches("the second step", |it| it.end == Offset(before.end))
        .await;

    new.kill(1).await;
    *view.lock() = None;
    new.restart(1).await;
    new.reaches("a decision", |it| {
        it.is_stopped || it.end == Offset(SOURCE_END)
    })
    .await;

    let progress = new.status().await.partitions.remove(0).unwrap();
    if before.outcome == after {
        assert_eq!(new.read().await, old.read().await);
    } else {
        assert_eq!(progress.end, Offset(before.end), "{progress:?}");
        new.stops_with("from offset 1 on").await;
    }
    old.stop(new).await;
}

/// The copy ends before the marker, or with it.
async fn resume_around_marker(
    settings: &[(&str, &str)],
    outcome: TransactionOutcome,
    after: TransactionOutcome,
) {
    for end in [MARKER, MARKER + 1] {
        Box::pin(resume(settings, View { outcome, end }, after)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_transaction_that_the_source_then_aborts_stops_the_mirror() {
    resume_around_marker(&[], Commit, Abort).await;
    resume_around_marker(COMPACTED, Commit, Abort).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_transaction_that_the_source_then_commits_stops_the_mirror() {
    resume_around_marker(&[], Abort, Commit).await;
    resume_around_marker(COMPACTED, Abort, Commit).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_resumes_inside_a_transaction_whose_outcome_is_unchanged() {
    resume_around_marker(&[], Commit, Commit).await;
    resume_around_marker(COMPACTED, Abort, Abort).await;
}
