//! A node that does not know whether its users are current.

use super::*;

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
    let admin = client(&broker, Caller::User(name));
    assert!(admin.as_superuser("change_mirror").is_ok());
    broker.core().metadata.trust_access(false);
    for caller in [admin, client(&broker, Caller::Anonymous)] {
        let refused = caller.as_superuser("change_mirror").err();
        assert!(matches!(refused, Some(Error::NotController(_))));
    }
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}
