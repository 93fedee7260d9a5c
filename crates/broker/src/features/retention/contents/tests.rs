use floe_model::LogIndex;

use super::*;

/// A partition whose segments have ten records each, with these sizes and newest timestamps.
fn contents(sizes_and_times: &[(u64, i64)]) -> Contents {
    let segment = |(place, &(size_bytes, max_timestamp_ms)): (i64, &(u64, i64))| SegmentInfo {
        base_offset: Offset(place * 10),
        first_index: LogIndex(place.unsigned_abs()),
        next_offset: Offset(place * 10 + 10),
        size_bytes,
        record_bytes: size_bytes,
        max_timestamp_ms,
        last_appended_at_ms: max_timestamp_ms,
    };
    let segments: Vec<_> = (0_i64..).zip(sizes_and_times).map(segment).collect();
    Contents {
        first_offset: Offset(0),
        log_start: Offset(0),
        high_watermark: segments.last().map_or(Offset(0), |last| last.next_offset),
        segments,
    }
}

fn moment(now_ms: i64) -> Moment {
    Moment::at(now_ms)
}

/// Keeps what is younger than 10 ms at `now_ms`.
fn age(now_ms: i64) -> RetentionBounds {
    RetentionBounds {
        moment: moment(now_ms),
        age_ms: Some(10),
        bytes: None,
    }
}

fn size(bytes: u64) -> RetentionBounds {
    RetentionBounds {
        moment: moment(1_000),
        age_ms: None,
        bytes: Some(bytes),
    }
}

#[test]
fn age_and_size_drop_segments_from_the_front_only() {
    let all = contents(&[(100, 1), (100, 50), (100, 2), (100, 53)]);
    assert_eq!(all.next_start(&age(11)), None);
    assert_eq!(all.next_start(&age(12)), Some(Offset(10)));
    let protected = "a younger one protects those behind";
    assert_eq!(all.next_start(&age(60)), Some(Offset(10)), "{protected}");
    assert_eq!(all.next_start(&age(61)), Some(Offset(30)));
    assert_eq!(all.next_start(&size(400)), None);
    assert_eq!(all.next_start(&size(301)), None, "never below the limit");
    assert_eq!(all.next_start(&size(300)), Some(Offset(10)));
    let growing = "size spares what still grows";
    assert_eq!(all.next_start(&size(0)), Some(Offset(30)), "{growing}");
    assert_eq!(contents(&[]).next_start(&size(0)), None);
}

#[test]
fn the_growing_segment_goes_when_all_of_it_is_written_and_too_old() {
    let mut all = contents(&[(100, 1), (100, 53)]);
    assert_eq!(all.next_start(&age(63)), Some(Offset(10)));
    assert_eq!(all.next_start(&age(64)), Some(Offset(20)));
    all.high_watermark = Offset(21);
    assert_eq!(all.next_start(&age(64)), Some(Offset(10)));
    assert_eq!(
        contents(&[(100, 53)]).next_start(&age(64)),
        Some(Offset(10))
    );
}

#[test]
fn records_without_a_time_or_of_the_future_are_as_old_as_their_segment() {
    for stated_ms in [-1, 1_800_000_000_000_000] {
        let mut all = contents(&[(100, stated_ms), (100, stated_ms), (100, 9)]);
        all.segments[0].last_appended_at_ms = 4;
        all.segments[1].last_appended_at_ms = 6;
        assert_eq!(all.next_start(&age(14)), None);
        assert_eq!(all.next_start(&age(15)), Some(Offset(10)));
    }
}

#[test]
fn records_of_the_past_go_by_their_own_time() {
    let mut all = contents(&[(100, 50), (100, 51)]);
    // The clock of the node that appended them began in 1970.
    all.segments[0].last_appended_at_ms = 1;
    assert_eq!(all.next_start(&age(60)), None);
}

#[test]
fn a_partition_is_due_when_its_oldest_segment_is_too_old() {
    let mut all = contents(&[(100, 50), (100, 70)]);
    assert_eq!(all.next_check_ms(&age(55)), Some(60));
    assert_eq!(
        all.next_check_ms(&age(61)),
        Some(NOW),
        "another replica leads"
    );
    all.log_start = Offset(10);
    assert_eq!(
        all.next_check_ms(&age(61)),
        Some(NOW),
        "a file is to be dropped"
    );
    all.segments.remove(0);
    assert_eq!(all.next_check_ms(&age(61)), Some(80));
    assert_eq!(all.next_check_ms(&size(100)), None);
}

#[test]
fn a_partition_without_records_is_not_due() {
    let mut emptied = contents(&[(100, 50)]);
    emptied.log_start = Offset(10);
    assert_eq!(
        emptied.next_check_ms(&age(61)),
        Some(NOW),
        "its file is left"
    );
    emptied.segments[0].base_offset = Offset(10);
    emptied.segments[0].max_timestamp_ms = i64::MIN;
    assert_eq!(emptied.next_check_ms(&age(61)), None);
    emptied.segments.clear();
    emptied.first_offset = Offset(10);
    assert_eq!(emptied.next_check_ms(&age(61)), None);
    emptied.high_watermark = Offset(11);
    assert_eq!(
        emptied.next_check_ms(&age(61)),
        Some(NOW),
        "not written yet"
    );
}

#[test]
fn a_segment_that_compaction_has_emptied_expires_by_its_append_time() {
    let mut emptied = contents(&[(100, i64::MIN)]);
    emptied.segments[0].last_appended_at_ms = 50;
    assert_eq!(emptied.next_start(&age(60)), None);
    assert_eq!(emptied.next_start(&age(61)), Some(Offset(10)));
}
