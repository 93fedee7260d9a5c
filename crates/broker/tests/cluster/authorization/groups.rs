//! What the description of a group shows to a user who may describe only some of its topics.

use floe_rpc::{GroupDescription, GroupMember, GroupPhase};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hidden_topic_is_omitted_but_its_members_are_shown() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let broker = node.broker();
    let secret = broker.create_topic(a_topic()).await.unwrap();
    let public = CreateTopic {
        name: TopicName::new("public").unwrap(),
        ..a_topic()
    };
    let public = broker.create_topic(public).await.unwrap();
    let describe = AccessEdit::AddRule(Rule {
        kind: ResourceKind::Topic,
        name: NamePattern::Prefix("public".to_owned()),
        user: None,
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Describe),
            address: None,
        },
    });
    let close = AccessEdit::SetClosed { is_closed: true };
    let edits = vec![AccessEdit::OnlyFirst, describe, close];
    broker.alter_access(&owner(), edits).await.unwrap();

    let member = |id: &str, topics: &[&floe_rpc::TopicInfo]| GroupMember {
        member_id: id.to_owned(),
        instance_id: None,
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        partitions: Vec::from_iter(topics.iter().map(|it| PartitionKey {
            topic_id: it.topic_id,
            partition: PartitionIndex(0),
        })),
    };
    let group = GroupDescription {
        group: GroupName::new("billing").unwrap(),
        phase: GroupPhase::Stable,
        generation: Generation(1),
        assignor: Assignor::default(),
        coordinator: NodeId(1),
        members: vec![member("a", &[&public, &secret]), member("b", &[&secret])],
        offsets: Vec::new(),
    };
    let alice = DirectClient::new(&broker, Caller::Certified(UserName::new("alice").unwrap()));
    let expected = [member("a", &[&public]), member("b", &[])];
    assert_eq!(alice.shown_group(group).members, expected);
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}
