//! Golden bytes of every command and of a small snapshot. They are the log and disk format, so a
//! change here breaks every existing cluster.

use super::*;
use floe_access::{
    AccessEdit, Grant, Mechanism, NamePattern, Operation, Permission, QuotaEntity, QuotaKey,
    QuotaName, QuotaRate, ResourceKind, Rule, ScramRecord, UserName,
};
use floe_model::Level;

use crate::{ConfigEdit, decode, decode_outcome, encode, encode_outcome, encode_request};
use crate::{DesiredNodeState, MoveRate};

#[expect(clippy::too_many_lines, reason = "a table")]
fn every_command() -> Vec<Command> {
    let membership = MembershipReport {
        epoch: LeaderEpoch(4),
        log_index: LogIndex(300),
        voters: vec![ReplicaId(1000)],
        learners: vec![ReplicaId(1001)],
    };
    let moved = membership.clone();
    let registration = NodeRegistration {
        kafka_addr: Some("k:1".to_owned()),
        http_addr: Some("h:1".to_owned()),
        rack: Some("r".to_owned()),
        ..node(1, 1)
    };
    let text = |text: &str| text.to_owned();
    vec![
        form(1),
        Command::RegisterNode {
            node: registration,
            at_ms: 3,
        },
        Command::CreateTopic(NewTopic {
            replication: Some(3),
            configs: BTreeMap::from([(text("retention.ms"), text("1"))]),
            if_not_exists: true,
            ..new_topic(1, 12)
        }),
        Command::DeleteTopic {
            topic_id: topic_id(1),
            at_ms: 4,
        },
        Command::AlterTopic {
            topic_id: topic_id(1),
            configs: BTreeMap::from([(text("a"), None), (text("b"), Some(text("c")))]),
            partitions: Some(13),
        },
        Command::ReportLeaders {
            leaders: vec![(RaftGroupId(1000), led(2, 7))],
        },
        Command::ReportMembership {
            raft_group: RaftGroupId(1000),
            membership,
        },
        Command::ConfirmDeleted {
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            raft_groups: vec![RaftGroupId(1000)],
        },
        Command::CoordinatorEpoch {
            offsets_partition: 3,
            epoch: LeaderEpoch(2),
        },
        Command::AllocateProducerIds { count: 1000 },
        Command::CompleteRebalance(rebalance(1, 2, &[(partition(1, 5), "m")])),
        Command::StoreAssignment {
            group: group(),
            generation: Generation(2),
            coordinator_epoch: LeaderEpoch(2),
            assignments: BTreeMap::from([(member("m"), vec![1, 2])]),
        },
        Command::DeleteGroup {
            group: group(),
            coordinator_epoch: LeaderEpoch(2),
        },
        Command::ReplaceMember {
            group: group(),
            generation: Generation(2),
            coordinator_epoch: LeaderEpoch(2),
            former: member("m"),
            heir: member("n"),
            record: MemberRecord {
                instance_id: Some(text("i")),
                ..record()
            },
        },
        Command::EditTopicConfig {
            topic_id: topic_id(1),
            replace: true,
            edits: BTreeMap::from([
                (text("a"), ConfigEdit::Set(text("1"))),
                (text("b"), ConfigEdit::Reset),
                (text("c"), ConfigEdit::Append(text("2"))),
                (text("d"), ConfigEdit::Subtract(text("3"))),
            ]),
        },
        Command::CreateTopicAt {
            topic: new_topic(1, 1),
            nodes: vec![vec![NodeId(2), NodeId(1)]],
        },
        Command::AddPartitionsAt {
            topic_id: topic_id(1),
            partitions: 2,
            nodes: vec![vec![NodeId(1)]],
        },
        Command::ReportDamaged {
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(2),
            replicas: vec![(RaftGroupId(1000), ReplicaId(1001))],
        },
        Command::MoveReplicas {
            partition: partition(1, 5),
            nodes: Some(vec![NodeId(2), NodeId(1)]),
        },
        Command::MoveReplicas {
            partition: partition(1, 5),
            nodes: None,
        },
        Command::ReportMoved {
            raft_group: RaftGroupId(1000),
            number: 77,
            membership: moved,
        },
        Command::AlterTopicAt {
            topic_id: topic_id(1),
            configs: BTreeMap::from([(text("b"), Some(text("c")))]),
            partitions: 2,
            nodes: vec![vec![NodeId(1)]],
        },
        Command::RaiseLevel {
            level: Level(2),
            at_ms: 5,
        },
        Command::SetVoters {
            nodes: vec![NodeId(2), NodeId(1), NodeId(3)],
        },
        Command::MoveGroup {
            raft_group: RaftGroupId(1000),
            from: vec![NodeId(1)],
            to: vec![NodeId(2)],
        },
        Command::SetDesiredState {
            node_id: NodeId(1),
            desired: DesiredNodeState::Remove,
        },
        Command::RemoveNode {
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            at_ms: 6,
        },
        Command::SetBalancing { is_on: true },
        Command::SetMoveRate {
            node_id: Some(NodeId(1)),
            rate: Some(MoveRate {
                sent_bytes: Some(7),
                received_bytes: None,
            }),
        },
        Command::AlterAccess {
            edits: every_access_edit(),
            seed: [4; 32],
        },
        Command::ChangeOwnPassword {
            user: UserName::new("u").unwrap(),
            current: floe_access::Credential {
                mechanism: Mechanism::ScramSha512,
                record: ScramRecord {
                    salt: vec![1],
                    iterations: 4096,
                    stored_key: vec![2],
                    server_key: vec![3],
                },
            },
            edits: Vec::new(),
        },
        Command::AlterAccessWithRanges {
            changes: vec![AccessEdit::OnlyFirst.into(), super::access::add_range_acl()],
            seed: [0; 32],
        },
        Command::WaiveCompactionOptIn,
        super::listeners::command(1, 1, &[("x", "k:1")]),
        super::damage::restored(Some(ReplicaId(7))),
        super::token_keys::command(7, 1, "k"),
        super::topic_defaults::command("k", "v"),
    ]
}

fn every_access_edit() -> Vec<AccessEdit> {
    let user = UserName::new("u").unwrap();
    let mechanism = Mechanism::ScramSha512;
    let rule = |name, address, operation, permission| Rule {
        kind: ResourceKind::Group,
        name,
        user: None,
        grant: Grant {
            permission,
            operation,
            address,
        },
    };
    vec![
        AccessEdit::SetPassword {
            user: user.clone(),
            mechanism,
            record: ScramRecord {
                salt: vec![1],
                iterations: 4096,
                stored_key: vec![2],
                server_key: vec![3],
            },
        },
        AccessEdit::RemovePassword {
            user: user.clone(),
            mechanism,
        },
        AccessEdit::RemoveUser { user: user.clone() },
        AccessEdit::SetSuperuser {
            user,
            is_superuser: true,
        },
        AccessEdit::AddRule(rule(
            NamePattern::Prefix("p".to_owned()),
            Some([127, 0, 0, 1].into()),
            Some(Operation::IdempotentWrite),
            Permission::Deny,
        )),
        AccessEdit::RemoveRule(rule(NamePattern::Any, None, None, Permission::Allow)),
        AccessEdit::SetClosed { is_closed: true },
        AccessEdit::SetWithoutRules { is_allowed: true },
        AccessEdit::SetQuota {
            entity: QuotaEntity::Client {
                user: Some(QuotaName::Default),
                client_id: Some(QuotaName::Named("c".to_owned())),
            },
            key: QuotaKey::RequestPercentage,
            rate: QuotaRate::new(1.5),
        },
        AccessEdit::SetQuota {
            entity: QuotaEntity::Address(None),
            key: QuotaKey::ConnectionCreationRate,
            rate: None,
        },
        AccessEdit::OnlyFirst,
    ]
}

const GOLDEN: [&str; 37] = [
    "01000909090909090909090909090909090904666c6f65010101010101010101010101010101010101010a686f7374313a393139320a686f7374313a3932393200000002",
    "01010101010101010101010101010101010101010a686f7374313a393139320a686f7374313a3932393201036b3a310103683a3101017206",
    "01020101010101010101010101010101010107746f7069632d310c0103010c726574656e74696f6e2e6d7301310401",
    "01030101010101010101010101010101010108",
    "010401010101010101010101010101010101020161000162010163010d",
    "010501fbe803020e",
    "0106fbe80308fb2c0101fbe80301fbe903",
    "0107010101010101010101010101010101010101fbe803",
    "01080304",
    "0109fbe803",
    "010a07726561646572730204020572616e676501016d00fb1027fb60ea02010200010101010101010101010101010101010105016d",
    "010b0772656164657273040401016d020102",
    "010c077265616465727304",
    "010d07726561646572730404016d016e010169fb1027fb60ea02010200",
    "010e010101010101010101010101010101010104016100013101620101630201320164030133",
    "010f0101010101010101010101010101010107746f7069632d31010000040001020201",
    "01100101010101010101010101010101010102010101",
    "011101010101010101010101010101010101010201fbe803fbe903",
    "0112010101010101010101010101010101010501020201",
    "0112010101010101010101010101010101010500",
    "0113fbe8034d08fb2c0101fbe80301fbe903",
    "01140101010101010101010101010101010101016201016302010101",
    "0115020a",
    "011603020103",
    "0117fbe80301010102",
    "01180102",
    "011901010101010101010101010101010101010c",
    "011a01",
    "011b010101010700",
    "011c0b000175010101fb001001020103010175010201750301750104010201700001010901007f000001050100000000000601070108000101010001630201fd000000000000f83f0801000300090404040404040404040404040404040404040404040404040404040404040404",
    "011d0175010101fb00100102010300",
    "011e0200090100000000010002000a000000080000000000000000000000000000000000000000000000000000000000000000",
    "011f",
    "012001010101010101010101010101010101010101017801036b3a3100",
    "01210202020202020202020202020202020202010a686f7374323a393139320a686f7374323a393239320000005a0107",
    "01220707070707070707010e01016b",
    "01230001016b000176",
];

#[test]
fn golden_bytes_of_commands() {
    for (command, golden) in every_command().iter().zip(GOLDEN) {
        assert_eq!(floe_model::to_hex(&encode(command)), golden, "{command:?}");
        assert_eq!(decode(&encode(command)).unwrap(), (None, command.clone()));
    }
    let (id, command) = (
        RequestId([7; 16]),
        Command::AllocateProducerIds { count: 1 },
    );
    let request = encode_request(id, &command);
    let golden = format!("02{}010901", "07".repeat(16));
    assert_eq!(floe_model::to_hex(&request), golden);
    assert_eq!(decode(&request).unwrap(), (Some(id), command));
    for length in 0..request.len() {
        assert!(decode(&request[..length]).is_err());
    }
}

#[test]
fn golden_bytes_of_outcomes() {
    let outcomes: [(Outcome, &str); 4] = [
        (Ok(MetadataEffect::Done), "010000"),
        (
            Ok(MetadataEffect::TopicCreated {
                topic_id: topic_id(1),
                created: true,
            }),
            "0100020101010101010101010101010101010101",
        ),
        (
            Err(MetadataRefusal::InvalidReplication { given: 4, max: 3 }),
            "01010c0403",
        ),
        (
            Err(MetadataRefusal::DiskReplaced {
                node_id: NodeId(2),
                node_uuid: NodeUuid([2; 16]),
                current: NodeUuid([22; 16]),
                since_ms: 3,
            }),
            "01011d02020202020202020202020202020202021616161616161616161616161616161606",
        ),
    ];
    for (outcome, golden) in outcomes {
        assert_eq!(
            floe_model::to_hex(&encode_outcome(&outcome)),
            golden,
            "{outcome:?}"
        );
        assert_eq!(decode_outcome(&encode_outcome(&outcome)).unwrap(), outcome);
    }
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let mut state = formed(1);
    create(&mut state, 1, 1).unwrap();
    coordinate(&mut state, 1).unwrap();
    let owners = [(partition(1, 0), "m")];
    apply(
        &mut state,
        Command::CompleteRebalance(rebalance(0, 1, &owners)),
    )
    .unwrap();
    let snapshot = state.snapshot();
    // The snapshot is long, so only its length and checksum are pinned.
    let checksum = snapshot.iter().fold(0_u64, |sum, &byte| {
        (sum.rotate_left(5) ^ u64::from(byte)).wrapping_mul(0x517c_c1b7_2722_0a95)
    });
    assert_eq!((snapshot.len(), checksum), (673, 1_107_664_320_113_321_689));
    assert_eq!(State::from_snapshot(&snapshot).unwrap(), state);
    // At the next feature level, the same state is encoded in sections and includes the new fields.
    let (level, at_ms) = (Level::REASSIGNMENT, 9);
    apply(&mut state, Command::RaiseLevel { level, at_ms }).unwrap();
    let desired = DesiredNodeState::Drain;
    let node_id = NodeId(1);
    apply(&mut state, Command::SetDesiredState { node_id, desired }).unwrap();
    let sections = state.snapshot();
    assert_eq!(sections[..3], [3, 1, 0]);
    let operations = "030009000000010212000101010000";
    assert!(
        floe_model::to_hex(&sections).ends_with(operations),
        "{}",
        floe_model::to_hex(&sections)
    );
    assert_eq!(State::from_snapshot(&sections).unwrap(), state);
    for length in 0..sections.len() {
        assert!(State::from_snapshot(&sections[..length]).is_err());
    }
    state = State::from_snapshot(&snapshot).unwrap();
    // Snapshots of the oldest format do not end with the answered requests.
    assert_eq!(State::from_snapshot(&snapshot[1..672]).unwrap(), state);
}
