//! Which entries and snapshots end a session.

use floe_access::ScramRecord;
use floe_metadata::{Command, NodeRegistration};
use floe_model::{ClusterId, Incarnation, Level, LogIndex, NodeId, NodeUuid, Offset, Term};
use floe_raft::StateMachine as _;
use floe_record::{Entry, EntryBody};

use super::*;
use crate::metadata::{MetadataMachine, MetadataWatch, publisher};

/// The metadata of one node of a cluster that has the users `app` and `other`.
struct Replica {
    machine: MetadataMachine,
    watch: MetadataWatch,
}

impl Replica {
    fn new() -> Self {
        let (publisher, watch) = publisher();
        let machine = MetadataMachine::new(publisher);
        let mut replica = Self { machine, watch };
        let seed = NodeRegistration {
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(1),
            client_addr: "host:1".to_owned(),
            peer_addr: "host:2".to_owned(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
        };
        replica.apply(&Command::Form {
            cluster_id: ClusterId([1; 16]),
            name: "floe".to_owned(),
            seeds: vec![seed],
            at_ms: 1,
        });
        let level = Level::ACCESS;
        replica.apply(&Command::RaiseLevel { level, at_ms: 1 });
        replica.alter([password("app", 1), password("other", 1)].concat());
        assert_eq!(replica.watch.state().access().users().count(), 2);
        replica
    }

    fn apply(&mut self, command: &Command) {
        let entry = Entry {
            term: Term(1),
            index: LogIndex(self.watch.state().version()),
            base_offset: Offset(0),
            appended_at_ms: 1,
            body: EntryBody::Control(floe_metadata::encode(command).into()),
        };
        self.machine.apply(&entry).unwrap();
    }

    fn alter(&mut self, edits: Vec<AccessEdit>) {
        let seed = [0; 32];
        self.apply(&Command::AlterAccess { edits, seed });
    }

    fn open(&self, name: &str, mechanism: Option<Mechanism>) -> CancellationToken {
        let ended = CancellationToken::new();
        let tracked = TrackedSession {
            session: Arc::new(Session::new(None)),
            mechanism,
            ended: ended.clone(),
        };
        self.watch.sessions().open(&user(name), tracked, || true);
        ended
    }
}

fn user(name: &str) -> UserName {
    UserName::new(name).unwrap()
}

fn password(name: &str, salt: u8) -> Vec<AccessEdit> {
    let set = |mechanism: Mechanism| AccessEdit::SetPassword {
        user: user(name),
        mechanism,
        record: ScramRecord {
            salt: vec![salt],
            iterations: 4096,
            stored_key: vec![0; mechanism.key_bytes()],
            server_key: vec![0; mechanism.key_bytes()],
        },
    };
    Mechanism::ALL.map(set).into()
}

fn delete_app() -> Vec<AccessEdit> {
    vec![AccessEdit::RemoveUser { user: user("app") }]
}

#[test]
fn a_deletion_ends_sessions_even_if_the_same_command_creates_the_user_again() {
    let mut replica = Replica::new();
    let (app, other) = (replica.open("app", None), replica.open("other", None));
    replica.alter(password("app", 2));
    assert!(!app.is_cancelled(), "a password change is no deletion");
    replica.alter([delete_app(), vec![AccessEdit::OnlyFirst]].concat());
    assert!(!app.is_cancelled(), "a refused command deletes nothing");
    replica.alter([delete_app(), password("app", 2)].concat());
    assert!(app.is_cancelled() && !other.is_cancelled());
}

#[test]
fn a_snapshot_that_hides_a_deletion_ends_the_sessions() {
    let (mut leader, mut lagging) = (Replica::new(), Replica::new());
    let (app, other) = (lagging.open("app", None), lagging.open("other", None));
    leader.alter(delete_app());
    leader.alter(password("app", 2));
    let snapshot = leader.machine.snapshot();
    lagging.machine.restore(Some(&snapshot)).unwrap();
    assert!(app.is_cancelled() && !other.is_cancelled());
}

#[test]
fn deleting_a_credential_ends_its_sessions_and_deleting_the_last_ends_all() {
    let mut replica = Replica::new();
    let [first, second] = Mechanism::ALL;
    let sessions = [Some(first), Some(second), None].map(|one| replica.open("app", one));
    for (mechanism, ended) in [(first, [true, false, false]), (second, [true; 3])] {
        let user = user("app");
        replica.alter(vec![AccessEdit::RemovePassword { user, mechanism }]);
        let found = sessions.each_ref().map(CancellationToken::is_cancelled);
        assert_eq!(found, ended, "{mechanism}");
    }
}
