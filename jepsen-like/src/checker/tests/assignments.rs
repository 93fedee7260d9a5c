//! What members are given, what they read of it, and how their generations go on.

use super::order::moved;
use super::*;

const ALL: [(i64, Value); 3] = [(0, 10), (1, 11), (2, 12)];

#[test]
fn a_member_reads_what_its_generation_gave_to_it() {
    let foreign = [AnomalyKind::ForeignRead];
    let other = || named("t/1");
    let second = |keys: &[Key]| {
        let first = sound().join(5, "a", 1, &[key()]);
        let first = first.poll_as(5, Stage::Ok, &ALL);
        first.join(6, "b", 1, keys).poll_as(6, Stage::Ok, &ALL)
    };
    second(&[other()]).is(&foreign);
    second(&[]).is(&foreign);
    second(&[key()]).is(&[AnomalyKind::SharedAssignment]);
    // It had the log once.
    let lost = || {
        let first = sound().join(5, "a", 1, &[key()]);
        first.join(5, "a", 2, &[other()])
    };
    lost().poll_as(5, Stage::Ok, &ALL).is(&foreign);
    lost()
        .join(5, "a", 3, &[key()])
        .poll_as(5, Stage::Ok, &ALL)
        .is(&[]);
    // Nothing was there to be read, or it says that the log was moved while it read.
    lost().poll_as(5, Stage::Ok, &[]).is(&[]);
    moved(lost().poll_as(5, Stage::Ok, &ALL)).is(&[]);
    // The client library keeps assignments to itself.
    let silent = sound().join(5, "a", 0, &[]);
    silent.poll_as(5, Stage::Ok, &ALL).is(&[]);
    // It left and reads by itself.
    let alone = lost().act(5, Stage::Ok, Action::Assign(vec![key()]));
    alone.poll_as(5, Stage::Ok, &ALL).is(&[]);
}

#[test]
fn a_members_generation_never_falls() {
    let falls = [AnomalyKind::GenerationRegression];
    let join = |story: Story, process, member, generation, keys: &[Key]| {
        story.join_by(Protocol::Consumer, process, member, generation, keys)
    };
    let first = || join(sound(), 5, "a", 7, &[key()]);
    join(first(), 5, "a", 3, &[key()]).is(&falls);
    join(first(), 5, "a", 7, &[key()]).is(&[]);
    join(first(), 5, "a", 8, &[key()]).is(&[]);
    join(first(), 5, "a", 0, &[]).is(&[]);
    // A coordinator that was deposed may say what it still knows.
    let classic = sound().join_by(Protocol::Classic, 5, "a", 7, &[key()]);
    let classic = classic.join_by(Protocol::Classic, 5, "a", 3, &[key()]);
    classic.is(&[]);
    // Another member may not have been told yet.
    join(first(), 6, "b", 3, &[]).is(&[]);
    // Nobody knows what it was told.
    let mut unheard = join(first(), 5, "a", 3, &[key()]);
    unheard.operations.last_mut().unwrap().outcome = Stage::Info;
    unheard.is(&[]);
}

#[test]
fn a_classic_group_takes_no_commit_of_a_former_generation() {
    let zombie = [AnomalyKind::ZombieCommit];
    // The one that goes on has none of the logs, and the other was not told.
    let gone_on = |protocol| {
        let first = sound().join_by(protocol, 5, "a", 1, &[key()]);
        let first = first.poll_as(5, Stage::Ok, &ALL);
        first.join_by(protocol, 6, "b", 2, &[named("t/1")])
    };
    let commit = |story: Story, generation, outcome| story.commit_as(5, generation, outcome, 3);
    commit(gone_on(Protocol::Classic), 1, Stage::Ok).is(&zombie);
    commit(gone_on(Protocol::Classic), 1, Stage::Info).is(&[]);
    commit(gone_on(Protocol::Classic), 2, Stage::Ok).is(&[]);
    // In other groups members go on one by one.
    commit(gone_on(Protocol::Consumer), 1, Stage::Ok).is(&[]);
    // It was under way when the other was told.
    let early = sound().join_by(Protocol::Classic, 5, "a", 1, &[key()]);
    let early = commit(early.poll_as(5, Stage::Ok, &ALL), 1, Stage::Ok);
    let early = early.until(40);
    early.join_by(Protocol::Classic, 6, "b", 2, &[]).is(&[]);
}

#[test]
fn a_refused_commit_to_a_classic_group_explains_no_position() {
    let position = |protocol| {
        let first = sound().join_by(protocol, 5, "a", 1, &[key()]);
        let first = first.poll_as(5, Stage::Ok, &ALL);
        let first = first.commit_as(5, 1, Stage::Ok, 1);
        let second = first.join_by(protocol, 6, "b", 2, &[]);
        let late = second.commit_as(5, 1, Stage::Info, 2);
        late.committed(&[("t/0", 2)])
    };
    position(Protocol::Classic).is(&[AnomalyKind::PhantomCommit]);
    position(Protocol::Consumer).is(&[]);
}

#[test]
fn a_member_commits_in_a_former_epoch_only_what_it_has_had_since() {
    let zombie = [AnomalyKind::ZombieCommit];
    let join = |story: Story, generation, keys: &[Key]| {
        story.join_by(Protocol::Consumer, 5, "a", generation, keys)
    };
    let read = || join(sound(), 1, &[key()]).poll_as(5, Stage::Ok, &ALL);
    let commit = |story: Story| story.commit_as(5, 1, Stage::Ok, 3);
    commit(join(read(), 2, &[key()])).is(&[]);
    commit(join(read(), 2, &[])).is(&zombie);
    commit(join(join(read(), 2, &[]), 3, &[key()])).is(&zombie);
    let given_away = join(read(), 2, &[key()]).join_by(Protocol::Consumer, 6, "b", 3, &[key()]);
    commit(given_away).is(&zombie);
}

#[test]
fn a_conversion_keeps_only_the_logs_of_their_owner() {
    let zombie = [AnomalyKind::ZombieCommit];
    let classic = || {
        let joined = sound().join_by(Protocol::Classic, 5, "a", 1, &[key()]);
        joined.poll_as(5, Stage::Ok, &ALL)
    };
    let upgraded = |process, member, keys: &[Key]| {
        classic().join_by(Protocol::Consumer, process, member, 2, keys)
    };
    let commit = |story: Story, generation| story.commit_as(5, generation, Stage::Ok, 3);

    commit(upgraded(5, "a", &[key()]), 1).is(&[]);
    commit(upgraded(6, "b", &[]), 1).is(&[]);
    commit(upgraded(5, "a", &[]), 1).is(&zombie);
    commit(upgraded(6, "b", &[key()]), 1).is(&zombie);

    let downgraded = || upgraded(5, "a", &[key()]).join_by(Protocol::Classic, 5, "a", 3, &[key()]);
    commit(downgraded(), 3).is(&[]);
    commit(downgraded(), 2).is(&zombie);
}
