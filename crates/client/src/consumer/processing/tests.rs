//! Tests of concurrent processing in virtual time, on prefetched records.

use std::cell::Cell;

use floe_model::{LeaderEpoch, Offset};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};

use super::*;
use crate::ErrorKind;
use crate::consumer::tests::{ORDERS, assign, consumer, member};
use crate::consumer::unfinished::UNFINISHED_MAX;

const SECOND: Duration = Duration::from_secs(1);

fn member_with(keys: impl Iterator<Item = u64>) -> Arc<ConsumerCore> {
    let mut builder = BatchBuilder::new(Compression::None);
    for key in keys {
        builder.push(&Record {
            key: Some(key.to_string().into()),
            ..Record::default()
        });
    }
    let mut batch = StampedBatch::split(builder.build()).unwrap();
    batch.stamp(Offset(0), LeaderEpoch(1));

    let shared = member(Some(SECOND));
    assign(&shared, 1, 0);
    shared.holding.lock().buffer_batches(ORDERS, vec![batch]);
    shared
}

/// Counts the handlers of 10 ms that finish in one second. Each of them calls `effect`.
async fn rate(shared: &Arc<ConsumerCore>, concurrency: usize, effect: &dyn Fn()) -> u32 {
    let handled = Cell::new(0);
    let processing = consumer(shared).process(concurrency, |_| async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        handled.set(handled.get() + 1);
        effect();
        Ok::<_, Error>(())
    });

    tokio::time::timeout(SECOND, processing).await.unwrap_err();
    handled.get()
}

#[tokio::test(start_paused = true)]
async fn a_hundred_keys_in_random_order_reach_fifty_times_the_sequential_rate() {
    let rng = floe_env::Rng::from_seed(1);
    let keys = || (0..15_000).map(|_| rng.below(100));

    let sequential = rate(&member_with(keys()), 1, &|| {}).await;
    let concurrent = rate(&member_with(keys()), 100, &|| {}).await;
    assert!(
        sequential > 0 && concurrent >= 50 * sequential,
        "{concurrent} and {sequential}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_waiting_message_does_not_start_after_the_lease_has_expired() {
    let shared = member_with([7, 7].into_iter());
    let expire = || shared.holding.lock().renew_lease(Duration::ZERO);

    assert_eq!(rate(&shared, 2, &expire).await, 1);
    assert_eq!(
        shared.holding.lock().partitions[&ORDERS].to_commit(),
        Some(Offset(1))
    );
}

#[tokio::test]
async fn messages_that_are_never_stored_end_in_an_error() {
    let shared = member_with(0..1);
    if let Some(partition) = shared.holding.lock().partitions.get_mut(&ORDERS) {
        partition.unfinished.offsets = (0..).map(Offset).take(UNFINISHED_MAX).collect();
    }

    let error = consumer(&shared).next().await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().contains("OffsetStore::store"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_running_handler_waits_while_the_lease_has_expired() {
    for is_lost in [false, true] {
        let shared = member_with(0..1);
        let has_continued = Cell::new(false);
        let handler = |_| async {
            shared.holding.lock().renew_lease(Duration::ZERO);
            tokio::time::sleep(SECOND).await;
            has_continued.set(true);
            Ok::<_, Error>(())
        };

        let heartbeat = async {
            tokio::time::sleep(5 * SECOND).await;
            assert!(!has_continued.get());
            if is_lost {
                shared.lose_all();
            }
            shared.holding.lock().renew_lease(Duration::MAX);
        };
        let processing = consumer(&shared).process_until(1, heartbeat, handler);
        processing.await.unwrap();
        assert_eq!(has_continued.get(), !is_lost);
    }
}
