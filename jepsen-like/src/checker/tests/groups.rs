//! Consumer groups: zombies, lost commits, skipped records, shared assignments.

use super::order::moved;
use super::*;

/// A member of the group that read everything.
fn member() -> Story {
    let member = sound().subscribe(5);
    member.poll_as(5, Stage::Ok, &[(0, 10), (1, 11), (2, 12)])
}

#[test]
fn a_commit_that_falls_behind_an_acknowledged_one_is_a_regression() {
    let lost = [AnomalyKind::CommitRegression];
    let committed = |offset| {
        let first = member().commit_at(1, Stage::Ok, 2);
        first.commit_at(2, Stage::Ok, offset)
    };
    committed(1).is(&lost);
    committed(3).committed(&[("t/0", 2)]).is(&lost);
    committed(3).committed(&[]).is(&lost);
    committed(2).is(&[]);
    committed(3).committed(&[("t/0", 3)]).is(&[]);
    // What was not acknowledged may be gone, and two at once may stand in any order.
    member().commit_at(1, Stage::Info, 2).committed(&[]).is(&[]);
    let concurrent = member().commit_at(1, Stage::Ok, 2).until(40);
    concurrent.commit_at(1, Stage::Ok, 1).is(&[]);
}

#[test]
fn a_refused_commit_of_an_old_generation_explains_no_position() {
    let all = [(0, 10), (1, 11), (2, 12)];
    let first = || {
        let first = sound().join(3, "a", 1, &[key()]);
        let first = first.poll_as(3, Stage::Ok, &all);
        first.commit_at(1, Stage::Ok, 1)
    };
    let position = |process, generation, outcome| {
        let second = first().join(4, "b", 2, &[key()]);
        let second = second.poll_as(4, Stage::Ok, &[(1, 11), (2, 12)]);
        let second = second.commit_as(process, generation, outcome, 2);
        second.committed(&[("t/0", 2)])
    };
    position(3, 1, Stage::Info).is(&[AnomalyKind::PhantomCommit]);
    position(4, 2, Stage::Info).is(&[]);
    // It began before the newer one had the log.
    let early = first().commit_at(1, Stage::Info, 2);
    let early = early.join(4, "b", 2, &[key()]);
    early.committed(&[("t/0", 2)]).is(&[]);
}

#[test]
fn a_group_has_no_position_in_a_new_topic_from_before() {
    let create = Action::Topic {
        change: TopicChange::Create,
        topic: "t".to_owned(),
        incarnation: 2,
    };
    let position = |key: &str| {
        let committed = member().commit_at(1, Stage::Ok, 3);
        let made = committed.act(5, Stage::Ok, create.clone());
        made.committed(&[("t/0", 3), (key, 2)])
    };
    position("t#2/0").is(&[AnomalyKind::PhantomCommit]);
    position("t#1/0").is(&[]);
}

#[test]
fn a_reset_may_set_a_group_back() {
    let lost = [AnomalyKind::CommitRegression];
    let reset = |outcome| member().commit_at(1, Stage::Ok, 3).reset(outcome, 1);
    reset(Stage::Ok).committed(&[("t/0", 1)]).is(&[]);
    reset(Stage::Info).committed(&[("t/0", 1)]).is(&[]);
    reset(Stage::Info).committed(&[("t/0", 3)]).is(&[]);
    // But not behind where it set it, nor if it did not happen.
    reset(Stage::Ok).committed(&[("t/0", 0)]).is(&lost);
    reset(Stage::Info).committed(&[]).is(&lost);
    reset(Stage::Fail).committed(&[("t/0", 1)]).is(&lost);
    // After it commits count again.
    let again = reset(Stage::Ok).commit_at(1, Stage::Ok, 2);
    again.committed(&[("t/0", 1)]).is(&lost);
    // A reading that was under way may have seen it.
    let reading = member()
        .commit_at(1, Stage::Ok, 3)
        .committed(&[("t/0", 1)])
        .until(60);
    reading.reset(Stage::Ok, 1).is(&[]);
}

#[test]
fn a_group_stays_at_its_reset_offset_until_the_offset_is_changed() {
    let lost = [AnomalyKind::LostReset];
    let reset = |from, to| {
        let member = member().commit_at(1, Stage::Ok, from);
        member.reset(Stage::Ok, to)
    };
    reset(3, 1).committed(&[("t/0", 3)]).is(&lost);
    reset(3, 1).committed(&[("t/0", 1)]).is(&[]);
    reset(1, 3).committed(&[("t/0", 1)]).is(&lost);
    reset(1, 3).committed(&[("t/0", 3)]).is(&[]);
    member().reset(Stage::Ok, 1).committed(&[]).is(&lost);
    let moved = reset(3, 1).commit_at(1, Stage::Ok, 3);
    moved.committed(&[("t/0", 3)]).is(&[]);
    // A commit of unknown outcome may come late, and one at the same time come second.
    let late = member().commit_at(1, Stage::Info, 3).reset(Stage::Ok, 1);
    late.committed(&[("t/0", 3)]).is(&[]);
    let at_once = member().commit_at(1, Stage::Ok, 3).until(30);
    let at_once = at_once.reset(Stage::Ok, 1).wait(20);
    at_once.committed(&[("t/0", 3)]).is(&[]);
}

#[test]
fn a_position_that_was_replaced_does_not_explain_what_nobody_committed() {
    let committed = |outcome| member().commit_at(1, outcome, 2);
    let phantom = [AnomalyKind::PhantomCommit];
    committed(Stage::Ok).committed(&[("t/0", 3)]).is(&phantom);
    committed(Stage::Ok).committed(&[("t/0", 2)]).is(&[]);
    // What the group had committed before the history may stand there still.
    committed(Stage::Info).committed(&[("t/0", 3)]).is(&[]);
    let other = committed(Stage::Ok).committed(&[("t/0", 2), ("t/1", 3)]);
    other.is(&[]);
}

#[test]
fn a_group_must_have_read_what_it_committed_past() {
    let skip = [AnomalyKind::GroupSkip];
    let read = |values: &[(i64, Value)]| sound().subscribe(5).poll_as(5, Stage::Ok, values);
    let commit = |story: Story, offset| story.commit_at(1, Stage::Ok, offset);
    let late = [AnomalyKind::GroupSkip, AnomalyKind::WrongStart];
    commit(read(&[(1, 11)]), 2).is(&late);
    commit(read(&[]), 1).is(&skip);
    commit(read(&[(0, 10), (1, 11)]), 3).is(&skip);
    commit(read(&[(0, 10), (1, 11)]), 2).is(&[]);
    // Two members together, and a poll of unknown outcome.
    let two = read(&[(0, 10)])
        .commit_at(1, Stage::Ok, 1)
        .subscribe(6)
        .poll_as(6, Stage::Info, &[(1, 11)]);
    commit(two, 2).is(&[]);
    read(&[(0, 10)]).commit_at(1, Stage::Info, 2).is(&[]);
    commit(read(&[(1, 11)]).reset(Stage::Ok, 1), 2).is(&[]);
}

#[test]
fn a_group_reads_before_it_commits() {
    let skip = [AnomalyKind::GroupSkip];
    let first = || sound().subscribe(5).poll_as(5, Stage::Ok, &[(0, 10)]);
    let rest = |story: Story| story.poll_as(5, Stage::Ok, &[(1, 11), (2, 12)]);
    rest(first().commit_at(1, Stage::Ok, 2)).is(&skip);
    rest(first().commit_at(1, Stage::Ok, 1)).is(&[]);
    rest(first()).commit_at(1, Stage::Ok, 3).is(&[]);
    // The poll had begun before the commit ended, whatever else was written down late.
    rest(first().commit_at(1, Stage::Ok, 3).until(40)).is(&[]);
    // One that nobody heard of may have come after the poll.
    rest(first().commit_at(1, Stage::Info, 3)).is(&[]);
}

#[test]
fn members_are_known_by_their_joins_where_there_are_several_groups() {
    let skip = [AnomalyKind::GroupSkip, AnomalyKind::WrongStart];
    let other = |story: Story| {
        let (group, offsets) = ("h".to_owned(), at(&[("t/0", 3)]));
        let generation = 1;
        story.act(
            6,
            Stage::Ok,
            Action::Commit {
                group,
                generation,
                offsets,
            },
        )
    };
    let joined = |values: &[(i64, Value)]| {
        let story = sound().join(5, "a", 1, &[key()]);
        other(
            story
                .poll_as(5, Stage::Ok, values)
                .commit_at(1, Stage::Ok, 2),
        )
    };
    joined(&[(1, 11)]).is(&skip);
    joined(&[(0, 10), (1, 11)]).is(&[]);
    // Nobody can tell whose reads these are.
    let unknown = sound().subscribe(5).commit_at(1, Stage::Ok, 2);
    other(unknown).is(&[]);
}

#[test]
fn a_commit_of_an_old_generation_is_a_zombies() {
    let zombie = [AnomalyKind::ZombieCommit];
    let commits = |late| {
        let commits = sound().commit(1, Stage::Ok).commit(2, Stage::Ok);
        commits.commit(1, late)
    };
    commits(Stage::Ok).is(&zombie);
    commits(Stage::Fail).is(&[]);
    commits(Stage::Info).is(&[]);
    // The key was given away, though its new owner has not committed yet.
    let given = || sound().join(4, "a", 1, &[key()]).join(5, "b", 2, &[key()]);
    given().commit(1, Stage::Ok).is(&zombie);
    given()
        .commit(1, Stage::Ok)
        .commit(2, Stage::Ok)
        .is(&zombie);
    given().commit(2, Stage::Ok).is(&[]);
    let other = sound()
        .join(4, "a", 1, &[key()])
        .join(5, "b", 2, &[named("t/1")]);
    other.commit(1, Stage::Ok).is(&[]);
    // Concurrent commits may go either way.
    let concurrent = sound().commit(1, Stage::Ok).commit(2, Stage::Ok).until(30);
    concurrent.commit(1, Stage::Ok).is(&[]);
}

#[test]
fn a_member_that_has_gone_on_commits_no_more_in_its_old_generation() {
    let zombie = [AnomalyKind::ZombieCommit];
    let read = || {
        let joined = sound().join(5, "a", 1, &[key()]);
        joined.poll_as(5, Stage::Ok, &[(0, 10), (1, 11), (2, 12)])
    };
    let gone_on = || read().join(5, "a", 2, &[]);
    gone_on().commit_as(5, 1, Stage::Ok, 3).is(&zombie);
    gone_on().commit_as(5, 1, Stage::Info, 3).is(&[]);
    gone_on().commit_as(5, 2, Stage::Ok, 3).is(&[]);
    // It was told while the commit was under way.
    let at_once = gone_on().until(40).commit_as(5, 1, Stage::Ok, 3);
    at_once.is(&[]);
    // Who speaks for it did not join. It may speak for another member that is in that generation still.
    gone_on().commit_as(3, 1, Stage::Ok, 3).is(&zombie);
    let other = read().join(6, "b", 1, &[]).join(5, "a", 2, &[]);
    other.commit_as(3, 1, Stage::Ok, 3).is(&[]);
}

#[test]
fn a_member_commits_in_its_generation_until_it_is_told_of_the_next() {
    let joined = sound().join(5, "a", 1, &[key()]);
    let read = joined.poll_as(5, Stage::Ok, &[(0, 10), (1, 11), (2, 12)]);
    let waiting = read.join(6, "b", 2, &[]);
    waiting.commit_as(5, 1, Stage::Ok, 3).is(&[]);
}

#[test]
fn one_generation_gives_a_log_to_one_member() {
    let shared = [AnomalyKind::SharedAssignment];
    let both = [key(), named("t/1")];
    let first = || sound().join(4, "a", 3, &both);
    first().join(5, "b", 3, &[key()]).is(&shared);
    first().join(5, "b", 3, &both[1..]).is(&shared);
    first()
        .join(6, "c", 4, &[])
        .join(5, "b", 3, &both)
        .is(&shared);
    first().join(5, "b", 4, &both).is(&[]);
    first().join(4, "a", 3, &both).is(&[]);
    first().join(5, "b", 3, &[named("t/2")]).is(&[]);
}

#[test]
fn members_that_commit_a_log_in_turns_were_told_that_it_moved() {
    let shared = [AnomalyKind::SharedAssignment];
    let commit = |story: Story, process, offset| story.commit_as(process, 0, Stage::Ok, offset);
    let begin = || {
        let joined = sound().join(5, "a", 0, &[]).join(6, "b", 0, &[]);
        let first = commit(joined.poll_as(5, Stage::Ok, &[(0, 10)]), 5, 1);
        first.poll_as(6, Stage::Ok, &[(1, 11)])
    };
    let poll = |story: Story| story.poll_as(5, Stage::Ok, &[]);
    let turns = |between: fn(Story) -> Story| {
        let back = between(commit(begin(), 6, 2));
        commit(back, 5, 2)
    };
    poll(turns(|story| story)).is(&shared);
    poll(turns(|story| story.poll_as(5, Stage::Ok, &[]))).is(&shared);
    // It hears of it with its next poll, which may never come.
    turns(|story| story).is(&[]);
    moved(poll(turns(|story| story))).is(&[]);
    poll(turns(|story| moved(story.poll_as(5, Stage::Ok, &[])))).is(&[]);
    poll(turns(|story| story.join(5, "a", 0, &[]))).is(&[]);
    // The log went to another member for good, or its commit was under way for long.
    poll(commit(commit(begin(), 6, 2), 6, 2)).is(&[]);
    let late = sound().join(5, "a", 0, &[]).join(6, "b", 0, &[]);
    let late = commit(late.poll_as(5, Stage::Ok, &[(0, 10)]), 6, 1).until(30);
    poll(commit(commit(late, 5, 1).wait(20), 5, 1)).is(&[]);
}

#[test]
fn a_member_that_only_joins_is_a_member() {
    let (a, b) = (|story: Story| story.join(5, "a", 1, &[key()]), 6);
    let first = a(sound()).poll_as(5, Stage::Ok, &[(0, 10)]);
    let second = first.commit_at(1, Stage::Ok, 1).join(b, "b", 2, &[key()]);
    let second = second.poll_as(b, Stage::Ok, &[(1, 11)]);
    let third = second.commit_at(2, Stage::Ok, 2).join(5, "a", 3, &[key()]);
    third.poll_as(5, Stage::Ok, &[(2, 12)]).is(&[]);
}

#[test]
fn a_process_reads_for_the_group_that_it_is_in() {
    let skip = [AnomalyKind::GroupSkip];
    let join = |story: Story, group: &str| {
        let join = Join {
            group: group.to_owned(),
            member: "a".to_owned(),
            generation: 1,
            keys: vec![key()],
            protocol: None,
        };
        story.act(5, Stage::Ok, Action::Join(join))
    };
    let read = |story: Story| story.poll_as(5, Stage::Ok, &[(0, 10)]);
    join(read(join(sound(), "g")), "h")
        .commit_at(1, Stage::Ok, 1)
        .is(&[]);
    read(join(join(sound(), "g"), "h"))
        .commit_at(1, Stage::Ok, 1)
        .is(&skip);
    // Reading in a transaction is reading.
    let step = Step::Poll(polled(&key(), &[(0, 10)]));
    let transaction = join(sound(), "g").act(5, Stage::Ok, Action::Txn(vec![step]));
    transaction.commit_at(1, Stage::Ok, 1).is(&[]);
}
