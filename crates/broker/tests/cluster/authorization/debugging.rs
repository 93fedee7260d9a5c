//! The permissions for a node's log level, its recent log lines and its metrics.

use floe_model::ErrorCode;
use floe_rpc::tagged::Tagged;
use floe_rpc::{LogLevel, LogOverride, SetLogLevel};

use super::*;

/// The reason that an authorized client gets, because the nodes of these tests have no logger.
const NO_LOGGER: &str = "does not give it access to the log";

fn set_level(node: u32, module: &str) -> Request {
    let modules = vec![module.to_owned()];
    let log_override = LogOverride::new(LogLevel::Off, modules, Duration::from_secs(60));

    let mut request = SetLogLevel::default();
    request.node = NodeId(node);
    request.log_override = Some(log_override);
    Request::SetLogLevel {
        request: Tagged::new(&request),
    }
}

pub(super) fn requests() -> [Request; 4] {
    let empty = || Tagged::new(&());
    [
        Request::NodeDiagnostics { request: empty() },
        Request::LogLevel { request: empty() },
        set_level(1, "floe_raft"),
        Request::RecentLog { request: empty() },
    ]
}

/// Whether the ACLs let each of the [`requests`] pass.
async fn authorized(client: &DirectClient) -> Vec<bool> {
    let mut verdicts = Vec::new();
    for request in requests() {
        let response = ask(client, request).await;
        let is_authorized = match failure_of(&response) {
            Some(failure) if failure.denial().is_some() => false,
            Some(failure) if failure.code == ErrorCode::NotController => false,
            Some(failure) => {
                assert!(failure.to_string().contains(NO_LOGGER), "{failure}");
                true
            }
            None => true,
        };
        verdicts.push(is_authorized);
    }
    verdicts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_debugging_request_needs_its_own_permission_on_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let broker = node.broker();
    let cases = [
        (Operation::Describe, [true, false, false, false]),
        (Operation::DescribeConfigs, [false, true, false, false]),
        (Operation::AlterConfigs, [false, true, true, false]),
        (Operation::Alter, [true, false, false, true]),
    ];
    let holder = |operation: Operation| UserName::new(operation.name()).unwrap();

    let mut edits = vec![AccessEdit::OnlyFirst];
    for (operation, _) in cases {
        edits.push(AccessEdit::AddRule(Rule {
            kind: ResourceKind::Cluster,
            name: NamePattern::Any,
            user: Some(holder(operation)),
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(operation),
                address: None,
            },
        }));
    }
    edits.push(AccessEdit::SetClosed { is_closed: true });
    broker.alter_access(&owner(), edits).await.unwrap();
    broker.known_access_phase().await;

    for (operation, expected) in cases {
        let client = DirectClient::new(&broker, Caller::Certified(holder(operation)));
        assert_eq!(authorized(&client).await, expected, "{operation}");
    }
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_refuses_a_log_override_of_the_audit_log_or_for_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let client = DirectClient::new(&node.broker(), Caller::LocalAdministrator);

    for (request, reason) in [
        (set_level(1, "audit"), "audit log cannot be changed"),
        (set_level(1, "floe=off,audit"), "not a module of Floe"),
        (set_level(2, "floe_raft"), "node 1 has received it"),
    ] {
        let response = ask(&client, request).await;
        let failure = failure_of(&response).unwrap();
        assert_eq!(failure.code, ErrorCode::InvalidRequest);
        assert!(failure.to_string().contains(reason), "{failure}");
    }
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}
