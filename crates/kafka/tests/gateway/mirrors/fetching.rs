//! Sources that throttle, read slowly, lose their bootstrap address, end in a gap or have records of old formats.

use std::io::Write as _;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};

use bytes::{BufMut as _, Bytes};
use floe_kafka_codec::messages::{FetchRequest, FetchResponse};

use super::relay::Relay;
use super::*;

fn offset_of(request: &FetchRequest) -> i64 {
    request.topics[0].partitions[0].fetch_offset
}

fn set_records(response: &mut FetchResponse, records: Vec<u8>) {
    response.responses[0].partitions[0].records = Some(Bytes::from(records).into());
}

/// A message of format 1 without a key.
fn message(offset: i64, codec: u8, value: &[u8]) -> Vec<u8> {
    let mut fields = vec![1, codec];
    fields.put_i64(-1);
    fields.put_i32(-1);
    fields.put_u32(value.len() as u32);
    fields.put_slice(value);

    let mut crc = flate2::Crc::new();
    crc.update(&fields);

    let mut encoded = offset.to_be_bytes().to_vec();
    encoded.put_u32(fields.len() as u32 + 4);
    encoded.put_u32(crc.sum());
    encoded.put_slice(&fields);
    encoded
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn throttled_fetches_are_repeated_after_their_pause_and_old_records_get_time() {
    const THROTTLE: Duration = Duration::from_millis(30);
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a", "b"]).await;

    let fetches = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&fetches);
    let clock = Env::real().unwrap().clock;
    let relay = Relay::changing(&old, move |request, response| {
        let mut seen = seen.lock();
        seen.push((clock.now(), offset_of(request)));

        if offset_of(request) < 2 && request.max_wait_ms < 2000 {
            set_records(response, Vec::new());
        }
        if seen.len() % 2 == 1 {
            response.responses.clear();
            response.throttle_time_ms = THROTTLE.as_millis() as i32;
        }
    })
    .await;

    relay.mirror_into(&new).await;
    new.reaches_offset(2).await;
    old.write(&["c"]).await;
    new.reaches_offset(3).await;

    let fetches = fetches.lock().clone();
    assert!(
        fetches
            .as_chunks::<2>()
            .0
            .iter()
            .all(|it| it[1].0 >= it[0].0 + THROTTLE),
        "{fetches:?}"
    );
    // A partition that starts again would compare its last batch.
    assert!(fetches.iter().all(|it| it.1 != 1), "{fetches:?}");

    assert_eq!(new.verify().await, MirrorVerification::Equal(3));
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_outlives_its_bootstrap_address() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    let relay = Relay::bootstrap(&old).await;
    relay.mirror_into(&new).await;
    new.reaches_offset(1).await;

    drop(relay);
    old.admin()
        .create_topic("oranges")
        .partitions(1)
        .send()
        .await
        .unwrap();
    eventually("the new topic", async || {
        new.admin().mirrors().await.unwrap()[0].topics.len() == 2
    })
    .await;

    old.commit(1).await;
    eventually("the group's offset", async || {
        new.committed().await == Some(1)
    })
    .await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_responses_are_neither_a_gap_nor_a_difference() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;

    let unreadable = Arc::new(Mutex::new(0..0));
    let offsets = Arc::clone(&unreadable);
    let relay = Relay::changing(&old, move |request, response| {
        if offsets.lock().contains(&offset_of(request)) {
            set_records(response, Vec::new());
        }
    })
    .await;
    relay.mirror_into(&new).await;
    new.reaches_offset(1).await;

    // At first nothing can be read, and then only the newest record.
    *unreadable.lock() = 0..3;
    old.write(&["b", "c"]).await;
    let is_reported = |it: &MirrorProgress| {
        it.fault
            .as_ref()
            .is_some_and(|it| it.contains("no records at offset 1"))
    };
    new.reaches("the report", is_reported).await;
    *unreadable.lock() = 0..2;

    let result = new.verify().await;
    assert!(
        matches!(result, MirrorVerification::Failed(_)),
        "{result:?}"
    );

    *unreadable.lock() = 0..0;
    new.reaches_offset(3).await;
    assert_eq!(new.read().await, old.read().await);
    new.reaches("no need to verify", |it| !it.needs_verification)
        .await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_at_the_end_of_a_log_is_skipped() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a", "b", "c"]).await;
    let relay = Relay::changing(&old, |request, response| match offset_of(request) {
        0 => set_records(response, message(0, 0, b"a")),
        _ => set_records(response, Vec::new()),
    })
    .await;

    relay.mirror_into(&new).await;
    new.reaches_offset(3).await;
    assert_eq!(new.verify().await, MirrorVerification::Equal(1));
    new.reaches("no need to verify", |it| !it.needs_verification)
        .await;
    assert_eq!(new.fail_over().await, 3);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn converted_records_are_compared_however_the_source_divides_them() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a", "b", "c"]).await;

    // The source returns one wrapper of all records, or else one message at a time.
    let is_wrapped = Arc::new(AtomicBool::new(true));
    let altered = Arc::new(AtomicI64::new(-1));
    let elects = Arc::new(AtomicBool::new(false));
    let shared = (
        Arc::clone(&is_wrapped),
        Arc::clone(&altered),
        Arc::clone(&elects),
    );
    let relay = Relay::changing(&old, move |request, response| {
        let (is_wrapped, altered, elects) = &shared;
        let plain = |offset| {
            message(
                offset,
                0,
                if offset == altered.load(Relaxed) {
                    b"new"
                } else {
                    b"old"
                },
            )
        };
        let partition = &mut response.responses[0].partitions[0];
        let end = partition.high_watermark;

        if elects.swap(false, Relaxed) {
            partition.error_code = KafkaError::NOT_LEADER_OR_FOLLOWER;
        } else if offset_of(request) < end && is_wrapped.load(Relaxed) {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(&Vec::from_iter((0..end).flat_map(plain)))
                .unwrap();
            set_records(response, message(end - 1, 1, &gzip.finish().unwrap()));
        } else if offset_of(request) < end {
            set_records(response, plain(offset_of(request)));
        }
    })
    .await;
    relay.mirror_into(&new).await;
    new.reaches_offset(3).await;

    for (end, wraps) in [(4, false), (5, true)] {
        is_wrapped.store(wraps, Relaxed);
        elects.store(true, Relaxed);
        old.write(&["more"]).await;
        new.reaches_offset(end).await;
        assert_eq!(
            new.verify().await,
            MirrorVerification::Equal(end.unsigned_abs())
        );
    }
    assert_eq!(
        new.read().await,
        Vec::from_iter((0..5).map(|it| (it, "old".to_owned())))
    );

    altered.store(4, Relaxed);
    elects.store(true, Relaxed);
    new.stops_with("from offset 4 on").await;
    assert!(matches!(
        new.verify().await,
        MirrorVerification::Different(Offset(4), _)
    ));
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_looked_like_a_final_gap_prevent_a_promotion() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;

    let is_hiding = Arc::new(AtomicBool::new(true));
    let hides = Arc::clone(&is_hiding);
    let relay = Relay::changing(&old, move |request, response| {
        if hides.load(Relaxed) && offset_of(request) > 0 {
            set_records(response, Vec::new());
        }
    })
    .await;
    relay.mirror_into(&new).await;
    new.reaches_offset(1).await;

    old.write(&["b"]).await;
    new.reaches_offset(2).await;
    new.refuses_to_promote("verify must succeed").await;

    is_hiding.store(false, Relaxed);
    let result = new.verify().await;
    assert!(
        matches!(result, MirrorVerification::Different(Offset(1), _)),
        "{result:?}"
    );
    old.stop(new).await;
}
