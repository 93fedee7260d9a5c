use floe_model::LeaderEpoch;

use super::*;

fn name(text: &str) -> Payload {
    text.as_bytes().to_vec().into()
}

fn keys(names: &[&str]) -> KeySelection {
    KeySelection::Keys(names.iter().map(|text| name(text)).collect())
}

/// A last page. A key that starts with `-` stands for a tombstone.
fn page(records: &[(&str, i64)], next_offset: i64) -> LatestPage {
    let record = |&(key, offset): &(&str, i64)| LatestRecord {
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(1),
        timestamp_ms: 0,
        key: name(key.trim_start_matches('-')),
        value: (!key.starts_with('-')).then(|| name("value")),
        headers: Vec::new(),
    };
    LatestPage {
        records: records.iter().map(record).collect(),
        next_offset: Offset(next_offset),
        ..LatestPage::default()
    }
}

fn expired() -> LatestPage {
    LatestPage {
        is_expired: true,
        ..LatestPage::default()
    }
}

fn steps(tracker: &mut Tracker) -> String {
    let text = |key: &[u8]| String::from_utf8(key.to_vec()).unwrap();
    let steps = tracker.steps.drain(..).map(|step| match step {
        Step::Record(_, record) => format!("{}@{}", text(&record.key), record.offset),
        Step::Deleted(_, key) => format!("-{}", text(&key)),
        Step::Recheck(_, key) => format!("?{}", text(&key)),
        Step::Restart => "restart".to_owned(),
        Step::Advance(partition, offset) => format!("{partition}:{offset}"),
    });
    steps.collect::<Vec<_>>().join(" ")
}

fn from(tracker: &Tracker, partition: u32) -> Option<i64> {
    let question = tracker.question(partition).unwrap();
    question.from.map(|offset| offset.0)
}

#[test]
fn a_watch_continues_from_the_first_page_and_repeats_nothing() {
    let mut tracker = Tracker::new(KeySelection::Prefix(name("")), 1, false);
    let first = LatestPage {
        resume_after: Some(name("a")),
        ..page(&[("a", 3)], 10)
    };
    tracker.accept(0, first);
    assert_eq!(tracker.question(0).unwrap().after, Some(name("a")));
    tracker.accept(0, page(&[("b", 12)], 13));
    assert_eq!(steps(&mut tracker), "a@3 b@12 0:10");
    assert_eq!(from(&tracker, 0), Some(10));
    tracker.accept(0, page(&[("-a", 11), ("b", 12)], 13));
    assert_eq!(steps(&mut tracker), "-a 0:13");
    assert!(tracker.partitions[0].delivered.is_empty());
}

#[test]
fn a_prefix_starts_again_when_a_deletion_may_have_been_missed() {
    let mut tracker = Tracker::new(KeySelection::Prefix(name("")), 2, false);
    tracker.resume(&[(0, Offset(4)), (1, Offset(7))].into());
    assert_eq!((from(&tracker, 0), from(&tracker, 1)), (Some(4), Some(7)));
    assert!(tracker.accept(1, expired()));
    assert_eq!(steps(&mut tracker), "restart");
    assert_eq!((from(&tracker, 0), from(&tracker, 1)), (None, None));

    let mut unfinished = Tracker::new(KeySelection::Prefix(name("")), 2, false);
    unfinished.resume(&[(0, Offset(4))].into());
    assert_eq!(steps(&mut unfinished), "restart");
    assert_eq!(from(&unfinished, 0), None);
}

#[test]
fn a_named_key_whose_tombstone_is_gone_is_reported_as_deleted() {
    let mut tracker = Tracker::new(keys(&["a", "b", "c", "d", "e"]), 1, false);
    tracker.accept(0, page(&[("a", 1), ("b", 2), ("c", 3), ("-d", 4)], 5));
    assert_eq!(steps(&mut tracker), "a@1 b@2 c@3 0:5");
    assert!(!tracker.accept(0, expired()));
    assert_eq!(from(&tracker, 0), None);
    tracker.accept(0, page(&[("a", 1), ("c", 80)], 90));
    assert_eq!(steps(&mut tracker), "c@80 -b 0:90");
}

#[test]
fn a_resumed_watch_reports_absence_once_all_partitions_have_responded() {
    let mut tracker = Tracker::new(keys(&["a", "b", "c"]), 2, false);
    tracker.resume(&[(0, Offset(5))].into());
    tracker.accept(0, page(&[("a", 1)], 6));
    assert_eq!(steps(&mut tracker), "0:6");
    tracker.accept(1, page(&[("b", 0)], 1));
    assert_eq!(steps(&mut tracker), "b@0 -c 1:1");
}

#[test]
fn a_position_beyond_the_log_hides_no_record() {
    let mut tracker = Tracker::new(keys(&["a"]), 1, false);
    tracker.resume(&[(0, Offset(50))].into());
    tracker.accept(0, page(&[("a", 1)], 2));
    assert_eq!(steps(&mut tracker), "a@1 0:2");
}

#[test]
fn a_key_is_watched_everywhere_unless_the_partitioner_is_known() {
    let asked = |tracker: &Tracker| {
        (0..8)
            .filter(|one| tracker.question(*one).is_some())
            .count()
    };
    let mut tracker = Tracker::new(keys(&["a"]), 8, false);
    assert_eq!(asked(&tracker), 8);
    let elsewhere = (partition_for_key(b"a", 8) + 1) % 8;
    tracker.accept(elsewhere, page(&[("a", 0)], 1));
    assert_eq!(asked(&tracker), 8);
    assert_eq!(from(&tracker, elsewhere), Some(1));
    assert_eq!(asked(&Tracker::new(keys(&["a"]), 8, true)), 1);
}

#[test]
fn a_named_key_is_unique_once_all_other_partitions_are_known_to_lack_it() {
    let mut tracker = Tracker::new(keys(&["a", "b"]), 2, false);
    let unique = |tracker: &Tracker| ["a", "b"].map(|key| tracker.unique_keys()(&name(key).0));
    tracker.accept(0, page(&[("a", 0), ("b", 1)], 2));
    assert_eq!(unique(&tracker), [false, false]);
    assert!(tracker.is_following(0) && !tracker.is_following(1));
    tracker.accept(1, page(&[("-b", 0)], 1));
    assert_eq!(unique(&tracker), [true, false]);
}

#[test]
fn a_tombstone_that_is_written_between_the_first_pages_is_a_change() {
    let mut tracker = Tracker::new(keys(&["a", "b", "c"]), 2, false);
    tracker.accept(0, page(&[("c", 0)], 1));
    let first = LatestPage {
        resume_after: Some(name("a")),
        ..page(&[("a", 3)], 10)
    };
    tracker.accept(1, first);
    assert_eq!(steps(&mut tracker), "c@0 0:1 a@3");
    tracker.accept(1, page(&[("-b", 9), ("-c", 10)], 11));
    tracker.accept(1, page(&[("-c", 10)], 11));
    assert_eq!(steps(&mut tracker), "-c 1:10 1:11");
}

#[test]
fn a_new_history_restarts_a_prefix_and_reports_named_keys_again() {
    let mut tracker = Tracker::new(KeySelection::Prefix(name("")), 1, false);
    assert!(!tracker.forget(0), "nothing was read yet");
    tracker.resume(&[(0, Offset(5))].into());
    assert!(tracker.forget(0));
    assert_eq!(
        (steps(&mut tracker), from(&tracker, 0)),
        ("restart".to_owned(), None)
    );

    let mut tracker = Tracker::new(keys(&["a", "b"]), 1, false);
    tracker.accept(0, page(&[("a", 3), ("b", 4)], 5));
    assert_eq!(steps(&mut tracker), "a@3 b@4 0:5");
    assert!(!tracker.forget(0));
    tracker.accept(0, page(&[("a", 1)], 9));
    assert_eq!(steps(&mut tracker), "a@1 -b 0:9");
}
