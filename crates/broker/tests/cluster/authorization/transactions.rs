//! The permissions that the requests for transactions need.

use floe_model::{ProducerEpoch, ProducerId};
use floe_rpc::{
    AbortInPartition, EndTransaction, InitTransactions, ListTransactions, ProducerIdentity,
    StageOffsets, TransactionalProduce,
};

use super::*;

const ID: &str = "billing-1";

fn init(id: &str) -> Request {
    let request = InitTransactions {
        transactional_id: id.to_owned(),
        timeout_ms: 60_000,
        current: None,
    };
    Request::InitTransactions { request }
}

fn list() -> Request {
    let request = ListTransactions {
        includes_idle: true,
        after: None,
    };
    Request::ListTransactions { request }
}

/// Creates a transactional id, so that the list of ids has something to hide, and waits until the list is served.
pub(super) async fn create_id(broker: &Broker) {
    let anonymous = DirectClient::new(broker, Caller::Anonymous);
    let creating = async {
        loop {
            let id = floe_model::TransactionalId::new(ID).unwrap();
            drop(broker.find_transaction_coordinator(&id).await);
            drop(ask(&anonymous, init(ID)).await);
            let listed = ask(&anonymous, list()).await;
            if matches!(listed, Response::ListTransactions(Ok(page)) if !page.transactions.is_empty())
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), creating)
        .await
        .unwrap();
}

/// One of each request.
pub(super) fn requests(key: PartitionKey) -> Vec<Request> {
    let id = || ID.to_owned();
    let producer = ProducerIdentity {
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
    };
    let batches = Vec::new();
    let produce = Produce {
        acks: Acks::Quorum,
        timeout_ms: 1000,
        parts: vec![ProducePart { key, batches }],
    };
    let commit = CommitOffsets {
        group: GroupName::new("billing").unwrap(),
        member_id: "member".to_owned(),
        number: 1,
        offsets: Vec::new(),
    };
    vec![
        Request::FindTransactionCoordinator {
            transactional_id: id(),
        },
        init(ID),
        Request::ProduceInTransaction {
            request: TransactionalProduce {
                transactional_id: id(),
                produce,
            },
        },
        Request::StageOffsets {
            request: StageOffsets {
                transactional_id: id(),
                producer,
                commit,
            },
        },
        Request::EndTransaction {
            request: EndTransaction {
                transactional_id: id(),
                producer,
                is_commit: true,
            },
        },
        list(),
        Request::DescribeTransaction {
            transactional_id: id(),
        },
        Request::AbortTransaction {
            transactional_id: id(),
        },
        Request::OpenTransactions {},
        Request::AbortInPartition {
            request: AbortInPartition {
                key,
                producer_id: producer.producer_id,
                first_offset: Offset(0),
            },
        },
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_allows_its_transactional_ids_but_no_topic_or_group() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let broker = node.broker();
    let topic_id = broker.create_topic(a_topic()).await.unwrap().topic_id;
    create_id(&broker).await;
    let write = AccessEdit::AddRule(Rule {
        kind: ResourceKind::TransactionalId,
        name: NamePattern::Prefix("billing-".to_owned()),
        user: None,
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Write),
            address: None,
        },
    });
    let close = AccessEdit::SetClosed { is_closed: true };
    let edits = vec![AccessEdit::OnlyFirst, write, close];
    broker.alter_access(&owner(), edits).await.unwrap();

    let alice = DirectClient::new(&broker, Caller::Certified(UserName::new("alice").unwrap()));
    assert_eq!(answer_of(&ask(&alice, init(ID)).await), Answer::Anything);
    assert_eq!(answer_of(&ask(&alice, list()).await), Answer::Anything);
    assert_eq!(
        answer_of(&ask(&alice, init("payroll-1")).await),
        Answer::Refusal
    );
    let partition = PartitionIndex(0);
    for request in requests(PartitionKey {
        topic_id,
        partition,
    }) {
        match request {
            Request::ProduceInTransaction { .. } => {
                let Response::ProduceInTransaction(Ok(parts)) = ask(&alice, request).await else {
                    panic!("only the partition is refused");
                };
                assert!(parts[0].outcome.as_ref().unwrap_err().denial().is_some());
            }
            Request::StageOffsets { .. } | Request::AbortInPartition { .. } => {
                assert_eq!(answer_of(&ask(&alice, request).await), Answer::Refusal);
            }
            _ => {}
        }
    }
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}
