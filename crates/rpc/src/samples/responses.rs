//! Sample responses of the client protocol.

use super::acls::{access_report, acl_listing};
use super::*;

fn moves() -> MovePlan {
    let topic = TopicName::try_from("orders".to_owned()).unwrap();
    MovePlan {
        moves: vec![PlannedMove {
            copy: CopyOf::Partition(topic, PartitionIndex(3)),
            from: vec![NodeId(4), NodeId(1)],
            to: vec![NodeId(2), NodeId(1)],
            bytes: 1 << 33,
        }],
        moves_total: 1,
        stuck: vec![StuckCopy {
            copy: CopyOf::Coordinator(7),
            node: NodeId(4),
            why: Excerpt::new("no room"),
        }],
        ..MovePlan::default()
    }
}

pub(crate) fn client_responses() -> Vec<ClientApiResponse> {
    let failure = Failure::elsewhere(
        ErrorCode::NotLeader,
        Some(LeaderHint {
            node: NodeId(3),
            epoch: LeaderEpoch(8),
        }),
    );
    let detailed = Failure::new(
        ErrorCode::InvalidReplication,
        FailureDetail::Replication { given: 5, max: 3 },
    );
    vec![
        ClientApiResponse::DescribeCluster(Err(failure.clone())),
        ClientApiResponse::Produce(Ok(vec![ProducePartReply {
            key: key(),
            outcome: Err(failure),
        }])),
        fetched(&[10, 70_000]),
        ClientApiResponse::CreateTopic(Err(detailed)),
        ClientApiResponse::Trim(Ok(())),
        ClientApiResponse::NodeStats(Ok(NodeStats::default())),
        ClientApiResponse::Chaos(Ok(ChaosState {
            allowed: true,
            supervised: true,
            ready: false,
            broken: true,
            incarnation: Incarnation(7),
            hits: ChaosHits {
                cut: 1,
                disk: 2,
                clock: 3,
            },
        })),
        ClientApiResponse::Findings(Ok(NodeFindings {
            node: NodeId(3),
            hears_controller: true,
            findings: vec![FindingReport {
                severity: Severity::Warning,
                name: "nodes_silent".into(),
                node: None,
                what: "node 2 is silent".into(),
                advice: "start it".into(),
                command: Some("floe cluster nodes".into()),
            }],
        })),
        ClientApiResponse::OrderMoves(Ok(moves())),
        ClientApiResponse::GroupPositions(Ok(PositionsPage {
            groups: vec![GroupPositions {
                group: GroupName::try_from("billing".to_owned()).unwrap(),
                phase: GroupPhase::Stable,
                members: 2,
                active_at_ms: Some(1_700_000_000_000),
                offsets: vec![CommittedOffset {
                    key: key(),
                    offset: Offset(17),
                    leader_epoch: LeaderEpoch(-1),
                }],
            }],
            has_more: true,
        })),
        ClientApiResponse::RecordTimes(Ok(vec![RecordTime {
            key: key(),
            outcome: Ok(Some(1_700_000_000_000)),
        }])),
        ClientApiResponse::DescribeAccess(Ok(access_report())),
        ClientApiResponse::AlterAccess(Ok(())),
        ClientApiResponse::DescribeUser(Ok(access_report())),
        ClientApiResponse::ListAcls(Ok(acl_listing())),
    ]
}
