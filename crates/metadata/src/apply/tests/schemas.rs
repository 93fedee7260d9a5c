//! The ids, limits and bytes of the schema registry.

use floe_model::schema::{
    Compatibility, REGISTRY_BYTES_MAX, RegistryErrorKind as Kind, RegistryMode, Schema, SchemaGuid,
    SchemaId, SchemaReference, SchemaType, Subject, VERSIONS_MAX,
};
use floe_model::{Level, to_hex};
use proptest::prelude::*;

use super::*;
use crate::{NewVersion, SchemaEdit, StoredSchema, VersionRecord};

fn subject(number: u32) -> Subject {
    number.to_string().parse().unwrap()
}

fn at_level(level: Level) -> State {
    let mut state = formed(1);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 1 }).unwrap();
    state
}

/// A version whose schema is identified by `content`.
fn new(of: u32, content: u32) -> NewVersion {
    let fingerprint = std::array::from_fn(|at| content.to_be_bytes()[at % 4]);
    let schema = Schema {
        schema_type: SchemaType::Json,
        text: content.to_string().into(),
        references: Vec::new(),
    };
    NewVersion {
        subject: subject(of),
        schema: StoredSchema {
            schema,
            fingerprint,
            imported_guid: None,
        },
        referenced: Vec::new(),
    }
}

/// Returns the id of a new version, or 0 for another change.
fn edit(state: &mut State, edit: SchemaEdit) -> Result<u32, Kind> {
    match apply(state, Command::EditSchemas(Box::new(edit))) {
        Ok(MetadataEffect::SchemaRegistered { id, .. }) => Ok(id.0),
        Ok(_) => Ok(0),
        Err(MetadataRefusal::Schemas(refusal)) => Err(refusal.kind),
        Err(other) => panic!("{other}"),
    }
}

fn registration(state: &State, new: NewVersion) -> SchemaEdit {
    SchemaEdit::Register {
        revision: state.schemas().revision(&new.subject),
        compatibility: Compatibility::Backward,
        new,
    }
}

fn register(state: &mut State, new: NewVersion) -> Result<u32, Kind> {
    edit(state, registration(state, new))
}

fn import(state: &mut State, new: NewVersion, id: u32) -> Result<u32, Kind> {
    let record = VersionRecord {
        id: SchemaId(id),
        is_deleted: false,
    };
    edit(
        state,
        SchemaEdit::Import {
            new,
            number: None,
            record,
        },
    )
}

fn delete(
    state: &mut State,
    of: u32,
    version: Option<u32>,
    is_permanent: bool,
) -> Result<u32, Kind> {
    let (subject, revision) = (subject(of), state.schemas().revision(&subject(of)));
    edit(
        state,
        SchemaEdit::Delete {
            subject,
            version,
            is_permanent,
            revision,
        },
    )
}

fn purge(state: &mut State, of: u32) {
    delete(state, of, None, false).unwrap();
    delete(state, of, None, true).unwrap();
}

/// Lets a version reference the first version of another subject, if that exists.
fn referencing(state: &State, mut new: NewVersion, target: u32) -> NewVersion {
    if let Some(version) = state.schemas().version(&subject(target), 1) {
        new.schema.schema.references.push(SchemaReference {
            name: "r".to_owned(),
            subject: subject(target),
            version: 1,
        });
        new.referenced.push(version.id);
        new.schema.fingerprint[14..16].copy_from_slice(&[target as u8 + 1, version.id.0 as u8]);
    }
    new
}

#[test]
fn a_check_is_outdated_by_a_new_version_a_new_level_or_a_replaced_reference() {
    let mut base = at_level(Level::SCHEMAS);
    register(&mut base, new(0, 1)).unwrap();
    let checked = registration(&base, referencing(&base, new(1, 2), 0));
    let changes: [fn(&mut State); 3] = [
        |state| assert_eq!(register(state, new(1, 3)), Ok(2)),
        |state| {
            assert_eq!(
                edit(
                    state,
                    SchemaEdit::SetCompatibility {
                        subject: None,
                        level: Some(Compatibility::Full)
                    }
                ),
                Ok(0)
            )
        },
        |state| {
            purge(state, 0);
            register(state, new(0, 4)).unwrap();
        },
    ];
    for change in changes {
        let mut state = base.clone();
        change(&mut state);
        assert_eq!(edit(&mut state, checked.clone()), Err(Kind::Outdated));
    }
    assert_eq!(edit(&mut base, checked.clone()), Ok(2));
    assert_eq!(edit(&mut base, checked), Ok(2));
}

#[test]
fn a_deleted_id_can_be_imported_only_as_what_it_was_and_only_while_that_is_remembered() {
    let mut state = at_level(Level::SCHEMAS);
    for content in 1..=10_001 {
        assert_eq!(register(&mut state, new(0, content)), Ok(content));
    }
    purge(&mut state, 0);
    assert_eq!(
        (state.schemas().size_bytes(), state.schemas().retired.size()),
        (0, 10_000)
    );
    assert_eq!(import(&mut state, new(0, 1), 1), Err(Kind::Forbidden));
    assert_eq!(import(&mut state, new(0, 3), 2), Err(Kind::Forbidden));
    assert_eq!(import(&mut state, new(0, 2), 2), Ok(2));
    assert_eq!(
        import(&mut state, new(1, 3), i32::MAX as u32),
        Err(Kind::Forbidden)
    );
}

#[test]
fn a_recovery_skips_the_ids_of_lost_imports_even_below_the_feature_level() {
    for level in [Level::MIRRORS, Level::SCHEMAS] {
        let mut state = at_level(level);
        state.skip_lost_ids();
        assert_eq!(
            **state.schemas() == crate::Schemas::default(),
            level == Level::MIRRORS
        );
        apply(
            &mut state,
            Command::RaiseLevel {
                level: Level::SCHEMAS,
                at_ms: 2,
            },
        )
        .unwrap();
        let first = register(&mut state.clone(), new(0, 1)).unwrap();
        state.skip_lost_ids();
        assert!(first > 100_000_000 && register(&mut state, new(0, 2)).unwrap() > first + 99_000);
    }
}

#[test]
fn reserved_ids_stay_unused_and_recoveries_of_one_state_allocate_different_ones() {
    let mut state = at_level(Level::SCHEMAS);
    for highest in [50, 7] {
        edit(&mut state, SchemaEdit::ReserveIds(SchemaId(highest))).unwrap();
    }
    assert_eq!(register(&mut state, new(0, 1)), Ok(51));
    assert_eq!(import(&mut state, new(1, 2), 9), Ok(9));
    let first_id = |number: u64| {
        let mut state = state.clone();
        state.skip_random_schema_ids(number * 2_000);
        register(&mut state, new(2, 3)).unwrap()
    };
    let first_ids = std::collections::BTreeSet::from_iter((0..2_500).map(first_id));
    assert_eq!(first_ids.len(), 2_500);
}

#[test]
fn a_full_registry_refuses_growth_and_accepts_deletions() {
    let mut state = at_level(Level::SCHEMAS);
    let large = |of| {
        let mut large = new(of, of);
        large.schema.schema.text = "x".repeat(REGISTRY_BYTES_MAX / 2).into();
        large
    };
    register(&mut state, large(1)).unwrap();
    assert_eq!(register(&mut state, large(2)), Err(Kind::Forbidden));
    for of in 2..=VERSIONS_MAX as u32 {
        register(&mut state, new(of, 0)).unwrap();
    }
    assert_eq!(register(&mut state, new(1, 0)), Err(Kind::Forbidden));
    purge(&mut state, 1);
    assert_eq!(register(&mut state, large(2)), Ok(3));
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn the_commands_and_the_section_have_fixed_bytes() {
    let mut state = at_level(Level::SCHEMAS);
    register(&mut state, new(0, 1)).unwrap();
    let mut imported = referencing(&state, new(1, 2), 0);
    imported.schema.imported_guid = Some(SchemaGuid([9; 16]));
    let edits = [
        registration(&state, new(2, 3)),
        SchemaEdit::Import {
            new: imported,
            number: Some(4),
            record: VersionRecord {
                id: SchemaId(7),
                is_deleted: true,
            },
        },
        SchemaEdit::Delete {
            subject: subject(2),
            version: Some(1),
            is_permanent: false,
            revision: 2,
        },
        SchemaEdit::Delete {
            subject: subject(2),
            version: None,
            is_permanent: true,
            revision: 4,
        },
        SchemaEdit::SetCompatibility {
            subject: Some(subject(1)),
            level: Some(Compatibility::FullTransitive),
        },
        SchemaEdit::SetMode {
            subject: None,
            mode: Some(RegistryMode::Import),
            force: true,
        },
        SchemaEdit::ReserveIds(SchemaId(7)),
    ];
    let mut bytes = Vec::new();
    for edit in edits {
        let command = Command::EditSchemas(Box::new(edit));
        bytes.push(to_hex(&crate::encode(&command)));
        apply(&mut state, command).unwrap();
    }
    let outcomes = [
        Ok(MetadataEffect::SchemaRegistered {
            version: 1,
            id: SchemaId(2),
        }),
        Err(MetadataRefusal::Schemas(Kind::Outdated.because("x"))),
    ];
    bytes.extend(
        outcomes
            .iter()
            .map(|outcome| to_hex(&crate::encode_outcome(outcome))),
    );
    bytes.push(to_hex(&crate::versioned::encode(&**state.schemas())));
    assert_eq!(
        bytes,
        [
            "012900013202013300000000030000000300000003000000030000000300000003000000030000000300000001",
            "012901013102013201017201300100000002000000020000000200000101000000020000000200000002000000020109090909090909090909090909090909010101040701",
            "012902013201010002",
            "0129020132000104",
            "0129030101310106",
            "01290400010201",
            "01290507",
            "0100060102",
            "010128120178",
            "010201020131000000000100000001000000010000000100000001000000010000000100000001000702013201017201300100000002000000020000000200000101000000020000000200000002000000020109090909090909090909090909090909020130010101000000010131010407010106000700010201020000000300000003000000030000000300000003000000030000000300000003000707"
        ]
    );
}

proptest! {
    #[test]
    fn an_id_keeps_its_meaning_no_reference_dangles_and_the_index_equals_a_rebuilt_one(
        steps in prop::collection::vec((0..6_u8, 0..3_u32, 0..4_u32, 1..8_u32), 0..60),
    ) {
        let (mut state, mut meanings) = (at_level(Level::SCHEMAS), BTreeMap::new());
        for (action, of, content, number) in steps {
            let before = state.clone();
            let version = referencing(&state, new(of, content), number % 6);
            let fingerprint = version.schema.fingerprint;
            let outcome = match action {
                0 | 1 => register(&mut state, version),
                2 => import(&mut state, version, number),
                _ => delete(&mut state, of, Some(content).filter(|it| *it > 0), action > 3),
            };
            match outcome {
                Ok(0) => {}
                Ok(id) => prop_assert_eq!(*meanings.entry(id).or_insert(fingerprint), fingerprint),
                Err(_) => prop_assert_eq!(&state, &before),
            }
            let schemas = state.schemas();
            for (_, version) in schemas.subjects().flat_map(|it| schemas.versions(it)) {
                let references = &schemas.get(version.id).unwrap().schema.references;
                prop_assert!(references.iter().all(|it| schemas.referenced(it).is_some()));
            }
        }
        let restored = State::from_snapshot(&state.snapshot()).unwrap();
        prop_assert_eq!(restored.schemas(), state.schemas());
    }
}

#[test]
fn undeleting_needs_its_level_and_the_id_of_the_version() {
    let mut state = at_level(Level::SCHEMA_UNDELETION);
    register(&mut state, new(0, 1)).unwrap();
    delete(&mut state, 0, None, false).unwrap();
    let undelete = |id| SchemaEdit::Undelete {
        subject: subject(0),
        version: 1,
        id: SchemaId(id),
    };

    assert_eq!(
        Command::EditSchemas(Box::new(undelete(1))).level(),
        Level::SCHEMA_UNDELETION
    );
    assert_eq!(edit(&mut state, undelete(2)), Err(Kind::Outdated));
    assert_eq!(edit(&mut state, undelete(1)), Ok(1));
    assert!(state.schemas().find(&subject(0), Some(1), false).is_ok());

    purge(&mut state, 0);
    assert_eq!(edit(&mut state, undelete(1)), Err(Kind::Outdated));
}
