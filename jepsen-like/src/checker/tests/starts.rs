//! Where members of a group begin to read.

use super::order::moved;
use super::*;

/// Process 5 has read everything for the group.
fn first() -> Story {
    let joined = sound().join(5, "a", 1, &[key()]);
    joined.poll_as(5, Stage::Ok, &[(0, 10), (1, 11), (2, 12)])
}

fn second(story: Story, values: &[(i64, Value)]) -> Story {
    let joined = story.join(6, "b", 2, &[key()]);
    joined.poll_as(6, Stage::Ok, values)
}

#[test]
fn a_new_owner_begins_where_the_group_had_committed() {
    let wrong = [AnomalyKind::WrongStart];
    let committed = |outcome| first().commit_at(1, outcome, 1);
    second(committed(Stage::Ok), &[(1, 11)]).is(&[]);
    second(committed(Stage::Ok), &[(0, 10)]).is(&wrong);
    second(committed(Stage::Ok), &[(2, 12)]).is(&wrong);
    second(first(), &[(0, 10)]).is(&[]);
    second(first(), &[(1, 11)]).is(&wrong);
    // Nobody knows whether it was carried out.
    second(committed(Stage::Info), &[(0, 10)]).is(&[]);
    second(committed(Stage::Info), &[(1, 11)]).is(&[]);
    second(committed(Stage::Info), &[(2, 12)]).is(&wrong);
    second(committed(Stage::Fail), &[(1, 11)]).is(&wrong);
}

#[test]
fn what_was_committed_since_it_was_given_the_log_does_not_bind_a_member() {
    let late = first().join(6, "b", 2, &[key()]);
    let late = late.commit_at(2, Stage::Ok, 1);
    late.poll_as(6, Stage::Ok, &[(0, 10)]).is(&[]);
    // Nor does it when the member was slow, and others have taken its place.
    let slow = |keys: &[Key]| {
        let joined = first().join(6, "b", 2, keys).commit_at(2, Stage::Ok, 1);
        let empty = joined.poll_as(6, Stage::Ok, &[]);
        empty.poll_as(6, Stage::Ok, &[(0, 10)])
    };
    slow(&[key()]).is(&[]);
    slow(&[]).is(&[AnomalyKind::WrongStart, AnomalyKind::ForeignRead]);
}

#[test]
fn a_member_reads_on_whatever_was_committed() {
    let story = || sound().join(5, "a", 1, &[key()]);
    let half = story().poll_as(5, Stage::Ok, &[(0, 10), (1, 11)]);
    half.poll_as(5, Stage::Ok, &[(2, 12)]).is(&[]);
    // But it leaves nothing out.
    let some = story().poll_as(5, Stage::Ok, &[(0, 10)]);
    some.poll_as(5, Stage::Ok, &[(2, 12)])
        .is(&[AnomalyKind::WrongStart]);
}

/// A member of which nobody knows what it is given, with two values read.
fn unknown() -> Story {
    let joined = sound().join(5, "a", 0, &[]);
    joined.poll_as(5, Stage::Ok, &[(0, 10), (1, 11)])
}

#[test]
fn a_member_does_not_fall_back_by_itself() {
    let wrong = [AnomalyKind::WrongStart];
    let again = |story: Story| story.poll_as(5, Stage::Ok, &[(0, 10), (1, 11), (2, 12)]);
    again(unknown().commit_as(5, 0, Stage::Ok, 2)).is(&wrong);
    again(unknown()).is(&wrong);
    // A rebalance took the log, perhaps before the commit was carried out.
    moved(again(unknown().commit_as(5, 0, Stage::Ok, 2))).is(&[]);
    again(moved(unknown())).is(&[]);
    again(moved(unknown().poll_as(5, Stage::Ok, &[]))).is(&[]);
    let other = unknown()
        .commit_as(5, 0, Stage::Ok, 2)
        .poll_as(5, Stage::Ok, &[]);
    // It was still its own when the commit had been acknowledged.
    moved(again(other)).is(&wrong);
    again(unknown().subscribe(5)).is(&[]);
    // Nobody knows what the poll read.
    again(unknown().poll_as(5, Stage::Info, &[])).is(&[]);
}

#[test]
fn what_a_member_had_committed_binds_it_when_it_is_given_the_log_again() {
    let wrong = [AnomalyKind::WrongStart];
    let own = |outcome| {
        let joined = sound().join(5, "a", 1, &[key()]);
        let read = joined.poll_as(5, Stage::Ok, &[(0, 10), (1, 11)]);
        read.commit_as(5, 1, outcome, 2).join(5, "a", 2, &[])
    };
    let again = |story: Story, values: &[(i64, Value)]| {
        let joined = story.join(5, "a", 3, &[key()]);
        joined.poll_as(5, Stage::Ok, values)
    };
    again(own(Stage::Ok), &[(0, 10)]).is(&wrong);
    again(own(Stage::Ok), &[(2, 12)]).is(&[]);
    again(own(Stage::Info), &[(0, 10)]).is(&[]);
    // A commit that nobody heard of may have come late.
    again(own(Stage::Ok).commit_as(5, 1, Stage::Info, 1), &[(1, 11)]).is(&[]);
    again(own(Stage::Ok).commit_as(5, 1, Stage::Info, 1), &[(0, 10)]).is(&wrong);
    again(own(Stage::Ok).reset(Stage::Ok, 0), &[(0, 10)]).is(&[]);
}

#[test]
fn a_new_owner_begins_where_the_group_was_set_by_hand() {
    let wrong = [AnomalyKind::WrongStart];
    let reset = || first().commit_at(1, Stage::Ok, 3).reset(Stage::Ok, 1);
    second(reset(), &[(1, 11)]).is(&[]);
    second(reset(), &[(2, 12)]).is(&wrong);
    second(reset(), &[(0, 10)]).is(&wrong);
    // Somebody moved it since, or may have.
    for outcome in [Stage::Ok, Stage::Info] {
        second(reset().commit_at(1, outcome, 2), &[(2, 12)]).is(&[]);
    }
    let unsure = first().commit_at(1, Stage::Ok, 2).reset(Stage::Info, 1);
    second(unsure, &[(2, 12)]).is(&[]);
    // It had looked up where to begin before.
    let early = first().commit_at(1, Stage::Ok, 2).join(6, "b", 2, &[key()]);
    let early = early.reset(Stage::Ok, 1);
    early.poll_as(6, Stage::Ok, &[(2, 12)]).is(&[]);
}

#[test]
fn a_recorded_trouble_message_is_an_anomaly() {
    let trouble = Action::Trouble("a node stopped by itself".to_owned());
    sound()
        .act(20, Stage::Ok, trouble)
        .is(&[AnomalyKind::Trouble]);
}
