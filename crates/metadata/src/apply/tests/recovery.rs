//! Generations and tokens after a disaster recovery.

use super::*;

#[test]
fn groups_continue_above_what_either_log_knows() {
    let mut state = formed(3);
    create(&mut state, 1, 1).unwrap();
    let owners = [(partition(1, 0), "a")];
    let before = tokens(apply(
        &mut state,
        Command::CompleteRebalance(rebalance(0, 0, &owners)),
    ));
    // The offsets log received generations, and a whole group, that the metadata did not.
    let unknown = GroupName::new("unknown").unwrap();
    let ahead = Generation(5_000_000);
    state.evict_all_members(&BTreeMap::from([
        (group(), ahead),
        (unknown.clone(), ahead),
    ]));
    assert!(state.group(&group()).unwrap().members.is_empty());
    assert!(state.generation_of(&unknown) > ahead);
    let generation = state.generation_of(&group());
    assert!(generation > ahead);
    let again = Command::CompleteRebalance(rebalance(generation.0, 0, &owners));
    assert!(tokens(apply(&mut state, again))[0] > before[0] + 1_000_000);
}

#[test]
fn a_restored_cluster_keeps_the_timeouts_of_its_groups() {
    let mut state = formed(3);
    let level = floe_model::Level::LARGE_GROUPS;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    let session = ("consumer.session.timeout.ms".into(), Some("7000".into()));
    let configure = Command::EditShareGroup {
        group: group(),
        edits: vec![crate::ShareEdit::Configure {
            replace: false,
            values: [session].into(),
        }],
        at_ms: 9,
    };
    apply(&mut state, configure).unwrap();

    let mut restored = State::from_snapshot(&state.snapshot()).unwrap();
    let disk = (NodeId(1), NodeUuid([99; 16]));
    restored.skip_lost_ids();
    restored
        .move_to_new_cluster(ClusterId([99; 16]), disk, Incarnation(1), 10)
        .unwrap();
    restored.evict_all_members(&[(group(), Generation(1))].into());

    let settings = restored.shares.settings(&group());
    assert_eq!(settings.consumer_session_timeout_ms, Some(7_000));
}

#[test]
fn the_manual_has_every_kind_of_replicated_state() {
    let manual = include_str!("../../../../../docs/recovery.md");
    let (_, rest) = manual.split_once("\n## What a recovery keeps\n").unwrap();
    let section = rest.split("\n## ").next().unwrap();
    let rows = section.lines().filter(|line| line.starts_with("| "));

    let expected: Vec<_> = floe_model::replicated::FATES
        .iter()
        .map(|it| {
            format!(
                "| {} | {} | {} | {} |",
                it.what, it.backup, it.survive, it.mirror
            )
        })
        .collect();
    assert_eq!(Vec::from_iter(rows.skip(1)), expected);
}
