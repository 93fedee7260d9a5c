//! One of each request of queues.

use floe_model::{GroupName, Offset};
use floe_rpc::{
    AlterQueue, ClientApiRequest as Request, JobOutcome, PartitionKey, QueueAcknowledge,
    QueueFetch, QueueHeartbeat, QueueMember, QueueReopen,
};

#[expect(clippy::too_many_lines, reason = "one of each request")]
pub(super) fn requests(key: PartitionKey) -> Vec<Request> {
    let group = || GroupName::new("mailer").unwrap();
    let member = || QueueMember {
        group: group(),
        member_id: "m".to_owned(),
    };
    vec![
        Request::QueueHeartbeat {
            request: QueueHeartbeat {
                member: member(),
                topics: Some(Vec::new()),
            },
        },
        Request::QueueFetch {
            request: QueueFetch {
                member: member(),
                partitions: vec![key],
                records_max: 1,
                bytes_max: 1000,
                wait_ms_max: 0,
            },
        },
        Request::QueueAcknowledge {
            request: QueueAcknowledge {
                member: member(),
                outcomes: vec![(key, Offset(0), JobOutcome::Accept)],
            },
        },
        Request::QueueReopen {
            request: QueueReopen {
                group: group(),
                key,
                offsets: vec![Offset(0)],
            },
        },
        Request::QueueClaim {
            request: floe_rpc::QueueClaim {
                member: member(),
                jobs: vec![floe_rpc::ClaimedJob {
                    key,
                    offset: Offset(3),
                    delivery: 1,
                }],
            },
        },
        Request::QueueRedrive {
            request: floe_rpc::QueueRedrive {
                group: group(),
                key,
                letters_key: key,
                pass: 1,
                letters: vec![floe_rpc::RedrivenLetter {
                    letter_offset: Offset(0),
                    record_offset: Offset(3),
                }],
            },
        },
        Request::AlterQueue {
            request: AlterQueue {
                group: group(),
                creates: true,
                settings: [].into(),
                topics: Vec::new(),
                is_dry_run: false,
            },
        },
        Request::RemoveQueueTopics {
            request: floe_rpc::RemoveQueueTopics {
                group: group(),
                topics: Vec::new(),
                is_dry_run: false,
            },
        },
        Request::QueuePurge {
            request: floe_rpc::QueuePurge {
                group: group(),
                key,
                before: Offset(1),
            },
        },
        Request::ResetQueue {
            request: floe_rpc::ResetQueue {
                group: group(),
                offsets: vec![(key, Offset(0))],
            },
        },
        Request::MarkRedrive {
            request: floe_rpc::MarkRedrive {
                group: group(),
                key,
                reached: None,
            },
        },
        Request::LookUpRecords {
            request: floe_rpc::LookUpRecords {
                key,
                offsets: vec![Offset(0)],
            },
        },
        Request::ListQueues {},
        Request::SchemaRegistry {
            request: floe_rpc::SchemaQuery::Settings(None).into(),
        },
        Request::WriteBackup {
            id: floe_model::RequestId([7; 16]),
        },
        Request::DescribeBackup { before_ms: 0 },
        Request::Mirrors {},
        Request::CheckSource {
            name: "old".parse().unwrap(),
            topics: Vec::new(),
            groups: Vec::new(),
        },
        Request::MirrorAccess {
            name: "old".parse().unwrap(),
            copies_acls: true,
        },
        Request::ReconcileAcls {
            name: "old".parse().unwrap(),
        },
        Request::MirrorOmissions {
            name: "old".parse().unwrap(),
        },
        Request::ChangeMirror {
            name: "old".parse().unwrap(),
            action: floe_rpc::MirrorAction::Delete,
        },
        Request::DescribeQueue { group: group() },
    ]
}
