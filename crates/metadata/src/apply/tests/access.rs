use floe_access::{Access, AccessEdit, EditRefusal, Mechanism, Phase, ScramRecord, UserName};
use floe_model::Level;

use super::*;

fn first_superuser() -> Command {
    let user = UserName::new("admin").unwrap();
    let record = ScramRecord {
        salt: vec![1; 16],
        iterations: 4096,
        stored_key: vec![2; 32],
        server_key: vec![3; 32],
    };
    let edits = vec![
        AccessEdit::SetPassword {
            user: user.clone(),
            mechanism: Mechanism::ScramSha256,
            record,
        },
        AccessEdit::SetSuperuser {
            user,
            is_superuser: true,
        },
    ];
    let seed = [5; 32];
    Command::AlterAccess { edits, seed }
}

fn raise(state: &mut State, level: Level) {
    apply(state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
}

#[test]
fn users_wait_for_their_level_and_stand_in_the_snapshot_from_then_on() {
    let mut state = formed(1);
    raise(&mut state, Level::KAFKA_TOPIC_SETTINGS);
    let refused = apply(&mut state, first_superuser()).unwrap_err();
    assert!(refused.to_string().contains("floe cluster upgrade"));
    let before = state.snapshot();
    raise(&mut state, Level::ACCESS);
    assert_eq!(state.access().phase(), Phase::Open);
    apply(&mut state, first_superuser()).unwrap();
    assert_eq!(state.access().phase(), Phase::Prepared);
    let snapshot = state.snapshot();
    assert_eq!(State::from_snapshot(&snapshot).unwrap(), state);
    for length in 0..snapshot.len() {
        assert!(State::from_snapshot(&snapshot[..length]).is_err());
    }
    let before = State::from_snapshot(&before).unwrap();
    assert_eq!(**before.access(), Access::default());
}

#[test]
fn edits_happen_all_or_none() {
    let mut state = formed(1);
    raise(&mut state, Level::ACCESS);
    apply(&mut state, first_superuser()).unwrap();
    let before = state.clone();
    let edits = vec![
        AccessEdit::SetClosed { is_closed: true },
        AccessEdit::RemoveUser {
            user: UserName::new("admin").unwrap(),
        },
    ];
    let refused = apply(
        &mut state,
        Command::AlterAccess {
            edits,
            seed: [0; 32],
        },
    );
    assert_eq!(
        refused,
        Err(MetadataRefusal::Access(EditRefusal::LastSuperuser))
    );
    assert_eq!(state, before);
}

#[test]
fn a_change_of_ones_own_password_cannot_bring_a_deleted_user_back() {
    let (user, mechanism) = (UserName::new("app").unwrap(), Mechanism::ScramSha256);
    let record = |salt| ScramRecord {
        salt: vec![salt; 16],
        iterations: 4096,
        stored_key: vec![2; 32],
        server_key: vec![3; 32],
    };
    let set = |salt| AccessEdit::SetPassword {
        user: user.clone(),
        mechanism,
        record: record(salt),
    };
    let alter = |edit| Command::AlterAccess {
        edits: vec![edit],
        seed: [0; 32],
    };
    let change = |from, to| Command::ChangeOwnPassword {
        user: user.clone(),
        current: floe_access::Credential {
            mechanism,
            record: record(from),
        },
        edits: vec![set(to)],
    };
    let mut state = formed(1);
    raise(&mut state, Level::ACCESS);
    apply(&mut state, alter(set(1))).unwrap();
    let too_early = apply(&mut state, change(1, 2));
    assert!(matches!(too_early, Err(MetadataRefusal::BelowLevel { .. })));
    raise(&mut state, Level::PASSWORD_CHANGES);
    apply(&mut state, change(1, 2)).unwrap();
    let stale = Err(MetadataRefusal::Access(EditRefusal::StaleCredential));
    assert_eq!(apply(&mut state, change(1, 3)), stale);
    apply(
        &mut state,
        alter(AccessEdit::RemoveUser { user: user.clone() }),
    )
    .unwrap();
    assert_eq!(apply(&mut state, change(2, 3)), stale);
    assert_eq!(state.access().user(&user), None);
}

#[test]
fn more_than_ten_thousand_users_require_level_five() {
    let create = |number| AccessEdit::SetSuperuser {
        user: UserName::new(format!("user-{number}")).unwrap(),
        is_superuser: true,
    };
    let command = Command::AlterAccess {
        edits: (0..=10_000).map(create).collect(),
        seed: [0; 32],
    };
    let mut state = formed(1);
    raise(&mut state, Level::ACCESS);
    let refused = apply(&mut state, command.clone());
    assert!(matches!(
        refused,
        Err(MetadataRefusal::Access(EditRefusal::TooMany {
            max: 10_000,
            ..
        }))
    ));
    raise(&mut state, Level::PASSWORD_CHANGES);
    apply(&mut state, command).unwrap();
}

pub(super) fn add_range_acl() -> floe_access::AccessChange {
    let acl = floe_access::Acl {
        kind: floe_access::ResourceKind::Topic,
        name: floe_access::NamePattern::Any,
        user: None,
        permission: floe_access::Permission::Deny,
        operation: None,
        host: "10.0.0.0/8".parse().unwrap(),
    };
    floe_access::AclEdit::Add(acl).into()
}

#[test]
fn range_acls_require_level_six_and_survive_a_snapshot() {
    let command = Command::AlterAccessWithRanges {
        changes: vec![add_range_acl()],
        seed: [0; 32],
    };
    let mut state = formed(1);
    raise(&mut state, Level::PASSWORD_CHANGES);
    let too_early = apply(&mut state, command.clone());
    assert!(matches!(too_early, Err(MetadataRefusal::BelowLevel { .. })));
    raise(&mut state, Level::ACL_RANGES);
    apply(&mut state, command).unwrap();
    let snapshot = state.snapshot();
    let restored = State::from_snapshot(&snapshot).unwrap();
    assert_eq!(restored, state);
    assert_eq!(restored.access().acls().next(), add_range_acl().added_acl());
    for length in 0..snapshot.len() {
        assert!(State::from_snapshot(&snapshot[..length]).is_err());
    }
}
