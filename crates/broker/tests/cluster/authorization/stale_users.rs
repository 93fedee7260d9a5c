//! A node that does not know whether its users are current.

use floe_model::ErrorCode;
use floe_rpc::MirrorAction;

use super::*;

/// Sends a request that only a superuser may send, about a mirror that does not exist.
async fn change_unknown_mirror(client: &DirectClient) -> ErrorCode {
    let request = Request::ChangeMirror {
        name: "unknown".parse().unwrap(),
        action: MirrorAction::FailOver(Vec::new()),
    };
    let response = ask(client, request).await;

    let failure = failure_of(&response).unwrap();
    assert!(failure.denial().is_none(), "{failure}");
    failure.code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_superuser_must_retry_until_the_node_has_reached_the_controller() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let (broker, name) = (node.broker(), UserName::new("admin").unwrap());
    let mut edits = Vec::from_iter(password_edits(&name, &Secret::new("x"), [[1; 16], [2; 16]]));
    edits.push(AccessEdit::SetSuperuser {
        user: name.clone(),
        is_superuser: true,
    });
    broker.alter_access(&owner(), edits).await.unwrap();
    broker.known_access_phase().await;
    let admin = DirectClient::new(&broker, Caller::User(name));
    assert_ne!(
        change_unknown_mirror(&admin).await,
        ErrorCode::NotController
    );
    distrust_access(&broker);
    for caller in [admin, DirectClient::new(&broker, Caller::Anonymous)] {
        assert_eq!(
            change_unknown_mirror(&caller).await,
            ErrorCode::NotController
        );
    }
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}
