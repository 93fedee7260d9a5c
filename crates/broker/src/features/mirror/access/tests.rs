//! Copies ACLs into a metadata state, and asks that state whom it admits.

use floe_access::{
    AccessChange, AccessEdit, Acl, AclHost, NamePattern, Operation, Principal, Resource,
    ResourceKind,
};
use floe_kafka_client::AclScope;
use floe_metadata::{Command, NodeRegistration, apply};
use floe_model::{ClusterId, Incarnation, NodeId, NodeUuid};

use super::*;

struct Standby(State);

fn terms(authority: Authority, removes_local: bool) -> Terms {
    Terms {
        authority,
        has_tokens: false,
        is_failback: false,
        removes_local,
    }
}

impl Standby {
    fn new() -> Self {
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

        let mut standby = Self(State::default());
        standby.apply(Command::Form {
            cluster_id: ClusterId([1; 16]),
            name: "floe".to_owned(),
            seeds: vec![seed],
            at_ms: 1,
        });
        standby.apply(Command::RaiseLevel {
            level: Level::MIRRORED_ACLS,
            at_ms: 1,
        });
        standby
    }

    /// Every command is followed by a restart from a snapshot.
    fn apply(&mut self, command: Command) {
        apply(&mut self.0, command).unwrap();
        self.0 = State::from_snapshot(&self.0.snapshot()).unwrap();
    }

    fn alter(&mut self, change: impl Into<AccessChange>) {
        self.apply(Command::AlterAccessWithRanges {
            changes: vec![change.into()],
            seed: [1; 32],
        });
    }

    fn edit(&mut self, source: &str, edit: AclEdit) {
        self.apply(Command::CopyAcls {
            source_cluster: source.to_owned(),
            edits: vec![edit],
            seed: [1; 32],
        });
    }

    fn compare(&self, source: &str, acls: &[SourceAcl]) -> AclDifferences {
        AclDifferences::new(
            &self.0,
            source,
            Some(acls),
            &terms(Authority::Source, false),
        )
    }

    fn copy(&mut self, source: &str, acls: &[SourceAcl]) -> AclDifferences {
        let found = self.compare(source, acls);
        for edit in found.edits() {
            self.edit(source, edit);
        }

        assert_eq!(self.compare(source, acls).edits(), []);
        found
    }

    /// Makes the changes of `floe mirror acls east --apply` under these terms.
    fn copy_under(&mut self, terms: &Terms, acls: &[Acl]) {
        let acls = Vec::from_iter(acls.iter().cloned().map(SourceAcl::Valid));
        let found = AclDifferences::new(&self.0, "east", Some(&acls), terms);

        for edit in found.edits() {
            self.edit("east", edit);
        }
        for acl in found.removed_local {
            self.alter(AclEdit::Remove(acl));
        }
    }

    fn admits(&self, user: &str, topic: &str) -> bool {
        let mut principal = Principal::anonymous([10, 0, 0, 1].into());
        principal.user = UserName::new(user).ok();
        self.0
            .access()
            .may(&principal, Operation::Read, Resource::Topic(topic))
    }
}

fn allow(user: &str, topic: &str) -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        name: match topic.strip_suffix('*') {
            Some(prefix) => NamePattern::Prefix(prefix.to_owned()),
            None => NamePattern::Exactly(topic.to_owned()),
        },
        user: UserName::new(user).ok(),
        permission: Permission::Allow,
        operation: Some(Operation::Read),
        host: AclHost::Any,
    }
}

fn deny(user: &str, topic: &str) -> Acl {
    Acl {
        permission: Permission::Deny,
        ..allow(user, topic)
    }
}

fn unusable(acl: Acl) -> SourceAcl {
    let scope = AclScope {
        kind: acl.kind,
        name: acl.name.clone(),
        denial: (acl.permission == Permission::Deny).then_some(acl),
    };
    SourceAcl::Refused {
        text: String::new(),
        scope: Some(scope),
    }
}

#[test]
fn a_revocation_removes_only_what_was_copied_from_that_source() {
    let users = ["copied", "earlier", "adopted", "shared"];
    let acls = users.map(|user| SourceAcl::Valid(allow(user, "pay")));
    let mut standby = Standby::new();

    standby.alter(AclEdit::Add(allow("earlier", "pay")));
    standby.copy("east", &acls);
    standby.copy("west", &acls[3..]);
    assert_eq!(
        AclDifferences::new(&standby.0, "east", None, &terms(Authority::Source, true)).edits(),
        []
    );

    // The administrator's change comes between the comparison and its edits.
    let revocation = standby.compare("east", &[]);
    standby.alter(AclEdit::Add(allow("adopted", "pay")));
    for edit in revocation.edits() {
        standby.edit("east", edit);
    }
    assert_eq!(revocation.local, [allow("earlier", "pay")]);
    assert_eq!(
        users.map(|it| standby.admits(it, "pay")),
        [false, true, true, true]
    );

    standby.copy("west", &[]);
    assert!(!standby.admits("shared", "pay"));
    assert_eq!(standby.0.copied_acls(), State::default().copied_acls());
}

#[test]
fn a_removed_acl_is_forgotten() {
    let mut standby = Standby::new();

    standby.copy("east", &[SourceAcl::Valid(allow("ann", "pay"))]);
    standby.alter(AclEdit::Remove(allow("ann", "pay")));

    assert_eq!(standby.0.copied_acls(), State::default().copied_acls());
}

#[test]
fn an_unusable_denial_withholds_only_what_it_may_restrict() {
    let allowed = [
        allow("*", "pay*"),
        allow("ann", "payroll"),
        allow("bob", "news"),
    ];
    let mut acls = allowed.map(SourceAcl::Valid).to_vec();
    let mut standby = Standby::new();
    standby.copy("east", &acls);

    acls.push(unusable(deny("bob", "payroll")));
    assert_eq!(standby.copy("east", &acls).withheld, [allow("*", "pay*")]);
    assert!(!standby.admits("bob", "payroll"));
    assert!(standby.admits("ann", "payroll") && standby.admits("bob", "news"));

    standby.alter(AclEdit::Add(allow("*", "pay*")));
    assert_eq!(standby.copy("east", &acls).withheld, []);

    acls.push(SourceAcl::Valid(deny("Group:interns", "news")));
    assert_eq!(standby.copy("east", &acls).withheld, [allow("bob", "news")]);
}

#[test]
fn no_step_of_a_copy_admits_a_user_whom_the_source_has_always_denied() {
    let versions = [
        vec![SourceAcl::Valid(allow("ann", "pay"))],
        vec![unusable(allow("ann", "pay"))],
        vec![
            SourceAcl::Valid(allow("*", "pay")),
            SourceAcl::Valid(deny("eve", "p*")),
        ],
        vec![
            SourceAcl::Valid(allow("*", "p*")),
            unusable(deny("eve", "pay")),
        ],
        Vec::new(),
    ];

    for is_allowed in [false, true] {
        for first in &versions[..4] {
            for second in &versions {
                let mut standby = Standby::new();
                standby.alter(AccessEdit::SetWithoutRules { is_allowed });
                standby.copy("east", first);
                assert!(!standby.admits("eve", "pay"), "{first:?}");

                for edit in standby.compare("east", second).edits() {
                    standby.edit("east", edit);
                    assert!(!standby.admits("eve", "pay"), "{first:?} to {second:?}");
                }
            }
        }
    }
}

#[test]
fn a_resource_with_only_skipped_acls_stays_closed_when_the_default_changes() {
    let mut standby = Standby::new();
    standby.copy("east", &[unusable(allow("ann", "pay"))]);
    standby.alter(AccessEdit::SetWithoutRules { is_allowed: true });

    assert!(standby.admits("eve", "news"));
    assert!(!standby.admits("eve", "pay"));
}

#[test]
fn the_metadata_alone_names_the_grants_that_a_lost_source_may_have_revoked() {
    let mut standby = Standby::new();
    standby.alter(AclEdit::Add(allow("local", "pay")));
    standby.copy(
        "east",
        &[allow("ann", "pay"), deny("eve", "pay")].map(SourceAcl::Valid),
    );

    let warning = unconfirmed_grants(&standby.0, "east").unwrap();
    assert!(
        warning.contains("allow 'ann' cannot be compared"),
        "{warning}"
    );
    assert_eq!(unconfirmed_grants(&standby.0, "west"), None);
}

#[test]
fn after_a_cutover_a_copy_only_restricts() {
    for is_allowed in [false, true] {
        let mut standby = Standby::new();
        standby.alter(AccessEdit::SetWithoutRules { is_allowed });
        let mut acls = vec![
            allow("ann", "pay"),
            allow("bob", "pay"),
            allow("*", "news"),
            deny("eve", "news"),
        ];
        standby.copy_under(&terms(Authority::Source, false), &acls);

        standby.alter(AclEdit::Remove(allow("ann", "pay")));
        standby.alter(AclEdit::Add(allow("new", "pay")));
        acls.retain(|acl| *acl != deny("eve", "news") && *acl != allow("bob", "pay"));
        acls.push(deny("joe", "news"));
        standby.copy_under(&terms(Authority::Local, true), &acls);

        assert!(!standby.admits("ann", "pay") && !standby.admits("bob", "pay"));
        assert!(!standby.admits("eve", "news") && !standby.admits("joe", "news"));
        assert!(standby.admits("new", "pay") && standby.admits("ann", "news"));
    }
}

#[test]
fn after_a_partial_cutover_only_the_following_topics_get_new_grants() {
    let mut standby = Standby::new();
    let of_group = Acl {
        kind: ResourceKind::Group,
        ..allow("ann", "news")
    };
    let acls = [
        allow("ann", "pay"),
        allow("bob", "p*"),
        allow("joe", "ne*"),
        allow("eve", "news"),
        of_group.clone(),
    ];

    let authority = Authority::Divided(["pay".to_owned()].into());
    standby.copy_under(&terms(authority, false), &acls);

    assert!(!standby.admits("ann", "pay") && !standby.admits("bob", "pay"));
    assert!(standby.admits("joe", "news") && standby.admits("eve", "news"));
    assert!(standby.0.access().acls().all(|acl| acl != of_group));
}

#[test]
fn a_failback_removes_local_grants_but_keeps_denials_and_opens_no_resource() {
    for is_allowed in [false, true] {
        let mut first = Standby::new();
        first.alter(AccessEdit::SetWithoutRules { is_allowed });
        first.copy("retired", &[SourceAcl::Valid(allow("bob", "pay"))]);
        for acl in [allow("ann", "pay"), allow("*", "news"), deny("eve", "news")] {
            first.alter(AclEdit::Add(acl));
        }

        let acls = [allow("*", "news"), deny("joe", "news")];
        first.copy_under(&terms(Authority::Source, true), &acls);

        assert!(!first.admits("ann", "pay") && !first.admits("bob", "pay"));
        assert!(!first.admits("eve", "news") && !first.admits("joe", "news"));
        assert!(first.admits("ann", "news"));
    }
}
