//! After a repair or a disaster recovery, only the reported loss is excused.

use super::*;
use crate::Loss;

/// The values 10 to 13, acknowledged and read.
fn written() -> Story {
    let mut story = Story::new();
    story.plan.whole_logs = true;
    let story = story.send(10, 0).send(11, 1).send(12, 2).send(13, 3);
    story.poll(&[(0, 10), (1, 11), (2, 12), (3, 13)])
}

fn gap(from: i64, to: i64) -> Loss {
    Loss {
        gaps: [(key(), vec![(Offset(from), Offset(to))])].into(),
        ..Loss::default()
    }
}

fn truncation(end: i64, coordinators: bool) -> Loss {
    Loss {
        ends: at(&[("t/0", end)]),
        coordinators,
        ..Loss::default()
    }
}

fn lose(story: Story, loss: Loss) -> Story {
    story.act(20, Stage::Ok, Action::Loss(loss))
}

#[track_caller]
fn finds(story: Story, kind: AnomalyKind) {
    let report = check(&story.history());
    assert!(report.anomalies.contains_key(&kind), "{report:#?}");
}

#[test]
fn a_gap_excuses_its_own_records_and_no_others() {
    let left = [(0, 10), (3, 13)];
    let read = |loss| lose(written(), loss).drain_reading(&key(), 4, &left);
    read(gap(1, 3)).is(&[]);
    finds(read(gap(1, 2)), AnomalyKind::Unseen);
    finds(read(gap(2, 3)), AnomalyKind::Unseen);
    finds(read(Loss::default()), AnomalyKind::Unseen);
}

#[test]
fn offsets_may_be_missing_only_in_a_reported_gap() {
    let story = lose(written(), gap(1, 3)).send(14, 5);
    let story = story.drain_reading(&key(), 6, &[(0, 10), (3, 13), (5, 14)]);
    story.is(&[AnomalyKind::OffsetGap]);
}

#[test]
fn a_log_is_longer_than_its_sends_by_at_most_its_gaps() {
    let retried = |high| {
        let story = lose(written(), gap(4, 5)).send(14, 5);
        let report = check(&story.watermarks(watermarks(0, high, None)).history());
        report.anomalies.contains_key(&AnomalyKind::BeyondTheEnd)
    };
    assert!(!retried(6) && retried(7));
}

#[test]
fn a_truncated_log_may_reuse_only_the_reported_offsets() {
    let reuse = |loss| {
        let story = lose(written(), loss).send(14, 2);
        story.drain_reading(&key(), 3, &[(0, 10), (1, 11), (2, 14)])
    };
    reuse(truncation(2, true)).is(&[]);
    finds(reuse(truncation(3, true)), AnomalyKind::InconsistentOffset);
}

#[test]
fn a_record_that_is_acknowledged_after_the_loss_is_never_excused() {
    let story = lose(written(), truncation(2, true)).send(14, 2);
    let story = story.drain_reading(&key(), 2, &[(0, 10), (1, 11)]);
    story.is(&[AnomalyKind::Unseen]);
}

#[test]
fn an_anomaly_before_the_loss_is_not_excused() {
    let story = lose(written().send(14, 3), truncation(2, true));
    let story = story.drain_reading(&key(), 2, &[(0, 10), (1, 11)]);
    finds(story, AnomalyKind::InconsistentOffset);
}

#[test]
fn each_of_two_losses_excuses_only_what_preceded_it() {
    let read = |second| {
        let story = lose(written(), truncation(2, true)).send(14, 2).send(15, 3);
        lose(story, second).drain_reading(&key(), 4, &[(0, 10), (1, 11), (3, 15)])
    };
    read(gap(2, 3)).is(&[]);
    finds(read(gap(1, 2)), AnomalyKind::Unseen);
}

/// Three transactions of one id, with their records at the offsets 0, 2 and 4. The second one has this outcome.
fn transactions(second: Stage) -> Story {
    let mut story = Story::new();
    story.plan.transactional_topics = vec!["t".to_owned()];
    story = story.act(1, Stage::Ok, Action::Init("id".to_owned()));
    for (outcome, value, offset) in [(Stage::Ok, 10, 0), (second, 11, 2), (Stage::Ok, 12, 4)] {
        let steps = vec![Step::Send(sent(&key(), value, Some(offset)))];
        story = story.act(1, outcome, Action::Txn(steps));
    }
    story
}

#[test]
fn a_transaction_is_excused_only_if_its_marker_can_be_lost() {
    let read = |loss, left: &[(i64, Value)]| {
        lose(transactions(Stage::Ok), loss).drain_reading(&key(), 6, left)
    };
    read(gap(3, 4), &[(0, 10), (4, 12)]).is(&[]);
    finds(read(gap(3, 4), &[(4, 12)]), AnomalyKind::Unseen);
    finds(read(gap(3, 4), &[(0, 10)]), AnomalyKind::Unseen);
    let coordinators = || Loss {
        coordinators: true,
        ..Loss::default()
    };
    read(coordinators(), &[(0, 10), (2, 11)]).is(&[]);
    finds(read(coordinators(), &[(0, 10)]), AnomalyKind::Unseen);
}

#[test]
fn a_gap_must_not_expose_an_aborted_transaction() {
    let story = lose(transactions(Stage::Fail), gap(3, 4));
    let story = story.drain_reading(&key(), 6, &[(0, 10), (2, 11), (4, 12)]);
    story.is(&[AnomalyKind::AbortedRead]);
}

/// A group that has committed the offsets 1 and 4 before the loss, and resumes at `resumed`.
fn resumed_at(loss: Loss, resumed: i64) -> Story {
    let story = written().join(3, "a", 1, &[key()]);
    let story = story.poll_as(3, Stage::Ok, &[(0, 10), (1, 11), (2, 12), (3, 13)]);
    let story = story.commit_at(1, Stage::Ok, 1).commit_at(1, Stage::Ok, 4);
    lose(story, loss).committed(&[("t/0", resumed)])
}

#[test]
fn a_group_resumes_within_the_log_at_an_offset_that_it_has_committed() {
    let left = [(0, 10), (1, 11), (2, 12)];
    let read = |coordinators, resumed| {
        resumed_at(truncation(3, coordinators), resumed).drain_reading(&key(), 3, &left)
    };
    read(false, 3).is(&[]);
    read(true, 1).is(&[]);
    read(false, 1).is(&[AnomalyKind::CommitRegression]);
    read(true, 2).is(&[AnomalyKind::PhantomCommit]);
    read(true, 4).is(&[AnomalyKind::GroupSkip]);
}

#[test]
fn a_group_must_read_everything_from_where_it_resumes() {
    let left = [(0, 10), (1, 11), (2, 12)];
    let consume = |from: usize| {
        let story = resumed_at(truncation(3, true), 1).join(4, "b", 2, &[key()]);
        let story = story.poll_as(4, Stage::Ok, &left[from..]);
        let story = story.commit_as(4, 2, Stage::Ok, 3);
        story.drain_reading(&key(), 3, &left)
    };
    consume(1).is(&[]);
    finds(consume(2), AnomalyKind::GroupSkip);
}
