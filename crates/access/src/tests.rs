#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::net::IpAddr;

use proptest::prelude::*;

use super::*;

/// Hosts that match the address of the test principals, 10.0.0.1, and hosts that do not.
const MATCHING_HOSTS: [&str; 6] = [
    "*",
    "10.0.0.1",
    "10.0.0.1/32",
    "10.0.0.0/31",
    "10.0.0.0/8",
    "0.0.0.0/0",
];
const OTHER_HOSTS: [&str; 6] = [
    "10.0.0.0",
    "10.0.0.0/32",
    "10.0.0.2/31",
    "11.0.0.0/8",
    "::/0",
    "a00:1::/64",
];

fn user(name: &str) -> UserName {
    UserName::new(name).unwrap()
}

fn principal(name: &str) -> Principal {
    Principal::user(user(name), IpAddr::from([10, 0, 0, 1]))
}

fn record(mechanism: Mechanism) -> ScramRecord {
    ScramRecord {
        salt: vec![200; 24],
        iterations: 8192,
        stored_key: vec![1; mechanism.key_bytes()],
        server_key: vec![2; mechanism.key_bytes()],
    }
}

fn password(name: &str) -> AccessEdit {
    let mechanism = Mechanism::ScramSha256;
    AccessEdit::SetPassword {
        user: user(name),
        mechanism,
        record: record(mechanism),
    }
}

fn superuser(name: &str, is_superuser: bool) -> AccessEdit {
    let user = user(name);
    AccessEdit::SetSuperuser { user, is_superuser }
}

fn edited<E: Into<AccessChange>>(access: &Access, edits: impl IntoIterator<Item = E>) -> Access {
    access.edited(edits.into_iter().collect(), [7; 32]).unwrap()
}

fn rule(name: NamePattern, user: Option<&str>, permission: Permission, what: Operation) -> Rule {
    Rule {
        kind: ResourceKind::Topic,
        name,
        user: user.map(self::user),
        grant: Grant {
            permission,
            operation: Some(what),
            address: None,
        },
    }
}

/// A naive evaluation of the ACLs as Kafka's documentation defines it, which the index must match.
fn plainly(rules: &BTreeSet<Acl>, principal: &Principal, wanted: Operation, topic: &str) -> bool {
    let about = |rule: &&Acl| rule.kind == ResourceKind::Topic && rule.name.fits(topic);
    let is_for = |rule: &&Acl| {
        let host = rule.host.to_string();
        (rule.user.is_none() || rule.user == principal.user)
            && MATCHING_HOSTS.contains(&host.as_str())
    };
    let says = |permission| {
        let mut rules = rules.iter().filter(about).filter(is_for);
        rules.any(|rule| {
            let implied: &[Operation] = match (permission, wanted) {
                (Permission::Allow, Operation::Describe) => &[
                    Operation::Read,
                    Operation::Write,
                    Operation::Delete,
                    Operation::Alter,
                ],
                (Permission::Allow, Operation::DescribeConfigs) => &[Operation::AlterConfigs],
                _ => &[],
            };
            let operation = rule.operation;
            let is_about = operation.is_none_or(|one| one == wanted || implied.contains(&one));
            rule.permission == permission && is_about
        })
    };
    !says(Permission::Deny) && says(Permission::Allow)
}

fn names() -> impl Strategy<Value = String> {
    "[abä]{1,4}"
}

fn patterns() -> impl Strategy<Value = NamePattern> {
    prop_oneof![
        1 => Just(NamePattern::Any),
        4 => names().prop_map(NamePattern::Exactly),
        8 => names().prop_map(NamePattern::Prefix),
    ]
}

fn rules() -> impl Strategy<Value = Acl> {
    let users = prop_oneof![Just(None), Just(Some(user("a"))), Just(Some(user("b")))];
    let permissions = prop_oneof![3 => Just(Permission::Allow), 1 => Just(Permission::Deny)];
    let operations = prop::option::of(prop::sample::select(Operation::ALL.to_vec()));
    let hosts = prop::sample::select([MATCHING_HOSTS, OTHER_HOSTS].concat());
    let hosts = prop_oneof![Just("*"), hosts];
    (patterns(), users, permissions, operations, hosts).prop_map(
        |(name, user, permission, operation, host)| Acl {
            kind: ResourceKind::Topic,
            name,
            user,
            permission,
            operation,
            host: host.parse().unwrap(),
        },
    )
}

proptest! {
    #[test]
    fn acl_decisions_match_the_reference_definition(
        rules in prop::collection::vec((rules(), any::<bool>()), 1..40),
        topics in prop::collection::vec(names(), 8),
    ) {
        let (mut access, mut plain) = (Access::default(), BTreeSet::new());
        for (rule, is_removed_again) in rules {
            access = edited(&access, [AclEdit::Add(rule.clone())]);
            plain.insert(rule.clone());
            if is_removed_again {
                access = edited(&access, [AclEdit::Remove(rule.clone())]);
                plain.remove(&rule);
            }
        }
        prop_assert_eq!(&access.acls().collect::<BTreeSet<_>>(), &plain);
        for name in ["a", "b", "c"] {
            for operation in Operation::ALL {
                let mut some = false;
                for topic in &topics {
                    let expected = plainly(&plain, &principal(name), operation, topic);
                    let may = access.may(&principal(name), operation, Resource::Topic(topic));
                    prop_assert_eq!(may, expected, "{} {} {}", name, operation, topic);
                    some |= expected;
                }
                let any = access.may_with_any(&principal(name), operation, ResourceKind::Topic);
                prop_assert!(any || !some, "{} {}", name, operation);
            }
        }
    }
}

#[test]
fn authorizing_many_topics_costs_no_more_with_many_acls() {
    let add = |number: u32| {
        let name = match number % 3 {
            0 => NamePattern::Any,
            1 => NamePattern::Exactly(format!("team-{number}")),
            _ => NamePattern::Prefix(format!("team-{number}.")),
        };
        let user = match name {
            NamePattern::Any => format!("all-{number}"),
            _ => format!("user-{}", number % 9_000),
        };
        AccessEdit::AddRule(rule(name, Some(&user), Permission::Allow, Operation::Read))
    };
    let access = edited(&Access::default(), (0..ACLS_MAX as u32).map(add));
    // Without the index this would take a billion comparisons, and the test would not finish.
    let topics = (0..10_000).map(|number| format!("team-{number}.orders"));
    let seen = topics.filter(|topic| {
        access.may(
            &principal("user-2"),
            Operation::Describe,
            Resource::Topic(topic),
        )
    });
    assert_eq!(seen.count(), 2, "team-2. and team-9002.");
    let one_more = add(ACLS_MAX as u32 + 1);
    let refused = access.edited(vec![one_more], [0; 32]);
    assert!(matches!(refused, Err(EditRefusal::TooMany { .. })));
}

#[test]
fn without_rules_applies_only_to_resources_that_have_no_acl() {
    let others = rule(
        NamePattern::Exactly("orders".to_owned()),
        Some("bob"),
        Permission::Allow,
        Operation::Read,
    );
    let access = edited(&Access::default(), [AccessEdit::AddRule(others)]);
    let may = |access: &Access, topic| {
        access.may(&principal("alice"), Operation::Read, Resource::Topic(topic))
    };
    assert!(!may(&access, "orders") && !may(&access, "other"));
    let is_allowed = true;
    let access = edited(&access, [AccessEdit::SetWithoutRules { is_allowed }]);
    assert!(!may(&access, "orders") && may(&access, "other"));
    let anonymous = Principal::anonymous([10, 0, 0, 1].into());
    assert!(!access.may(&anonymous, Operation::Read, Resource::Topic("other")));
}

#[test]
fn a_cluster_is_prepared_by_its_first_superuser_and_never_left_without_one() {
    let open = edited(&Access::default(), [password("alice")]);
    assert_eq!(open.phase(), Phase::Open);
    let close = AccessEdit::SetClosed { is_closed: true };
    let refused = open.edited(vec![close.clone()], [0; 32]);
    assert_eq!(refused, Err(EditRefusal::NoSuperuser));
    let prepared = edited(&open, [superuser("alice", true)]);
    assert_eq!(prepared.phase(), Phase::Prepared);
    let closed = edited(&prepared, [close]);
    assert_eq!(closed.phase(), Phase::Closed);
    let alice = user("alice");
    let mechanism = Mechanism::ScramSha256;
    for last in [
        superuser("alice", false),
        AccessEdit::RemoveUser {
            user: alice.clone(),
        },
        AccessEdit::RemovePassword {
            user: alice,
            mechanism,
        },
    ] {
        let refused = closed.edited(vec![last], [0; 32]);
        assert_eq!(refused, Err(EditRefusal::LastSuperuser));
    }
    let handed_over = [
        password("bob"),
        superuser("bob", true),
        superuser("alice", false),
    ];
    let handed_over = edited(&closed, handed_over);
    assert!(
        handed_over.is_superuser(&principal("bob"))
            && !handed_over.is_superuser(&principal("alice"))
    );
    let refused = handed_over.edited(vec![AccessEdit::OnlyFirst, password("eve")], [0; 32]);
    assert_eq!(refused, Err(EditRefusal::HadUsers));
}

#[test]
fn alter_on_the_cluster_allows_changing_acls_and_users_but_not_superusers() {
    let may_alter = Rule {
        kind: ResourceKind::Cluster,
        ..rule(
            NamePattern::Exactly(Resource::CLUSTER_NAME.to_owned()),
            Some("bob"),
            Permission::Allow,
            Operation::Alter,
        )
    };
    let add = AccessEdit::AddRule(may_alter);
    let open = edited(&Access::default(), [add.clone()]);
    let prepared = edited(&open, [password("admin"), superuser("admin", true)]);
    let closed = edited(&prepared, [AccessEdit::SetClosed { is_closed: true }]);
    let quota = AccessEdit::SetQuota {
        entity: QuotaEntity::Address(None),
        key: QuotaKey::ConnectionCreationRate,
        rate: None,
    };
    let may = |access: &Access, edit: &AccessEdit| {
        access.may_change(&principal("bob"), &edit.clone().into())
    };
    for access in [&open, &prepared] {
        assert!(may(access, &quota) && !may(access, &add) && !may(access, &password("eve")));
    }
    assert!(may(&closed, &add) && may(&closed, &password("eve")));
    assert!(!may(&closed, &quota), "that takes AlterConfigs");
    assert!(!may(&closed, &password("admin")) && !may(&closed, &superuser("bob", true)));
    assert!(closed.may_change(&principal("admin"), &superuser("bob", true).into()));
    let anonymous = Principal::anonymous(IpAddr::from([10, 0, 0, 1]));
    let quota = quota.into();
    assert!(open.may_change(&anonymous, &quota));
    assert!(!prepared.may_change(&anonymous, &quota) && !closed.may_change(&anonymous, &quota));
}

fn with_implied(access: &Access, edit: AccessEdit) -> Access {
    let edit = AccessChange::from(edit);
    let implied = access.implied_edits(std::slice::from_ref(&edit));
    edited(access, std::iter::once(edit).chain(implied))
}

fn on_topic(topic: &str, user: &str, permission: Permission, what: Operation) -> AccessEdit {
    let name = NamePattern::Exactly(topic.to_owned());
    AccessEdit::AddRule(rule(name, Some(user), permission, what))
}

#[test]
fn deleting_a_user_removes_its_grants_and_widens_no_access() {
    for is_allowed in [false, true] {
        let edits = [
            password("app"),
            AccessEdit::SetWithoutRules { is_allowed },
            on_topic("private", "app", Permission::Allow, Operation::Read),
            on_topic("shared", "app", Permission::Allow, Operation::Read),
            on_topic("shared", "bob", Permission::Allow, Operation::Read),
            on_topic("denied", "app", Permission::Deny, Operation::Read),
        ];
        let before = edited(&Access::default(), edits);
        let after = with_implied(&before, AccessEdit::RemoveUser { user: user("app") });
        let reads =
            |name, topic| after.may(&principal(name), Operation::Read, Resource::Topic(topic));
        for topic in ["private", "shared", "denied"] {
            assert!(!reads("app", topic), "{topic}");
            assert_eq!(reads("bob", topic), topic == "shared", "{topic}");
        }
        assert_eq!(after.acls().count(), 2 + usize::from(is_allowed));
    }
}

#[test]
fn deleting_a_topic_requires_describe_too() {
    let delete = on_topic("t", "app", Permission::Allow, Operation::Delete);
    let allowed = edited(&Access::default(), [delete]);
    let deny = on_topic("t", "app", Permission::Deny, Operation::Describe);
    let hidden = edited(&allowed, [deny]);
    let may = |access: &Access| {
        access.grants(
            &principal("app"),
            crate::RequiredPermission::DeleteTopic("t"),
        )
    };
    assert!(may(&allowed) && !may(&hidden));
}

#[test]
fn a_user_who_does_not_exist_has_a_record_that_stays_and_looks_like_those_of_others() {
    let mechanism = Mechanism::ScramSha256;
    let access = edited(&Access::default(), [password("alice")]);
    let alice = access.scram_record("alice", mechanism);
    assert!(alice.is_known);
    let nobody = access.scram_record("nobody", mechanism);
    assert!(!nobody.is_known && nobody.record.is_sound(mechanism));
    let shape = |record: &ScramRecord| (record.iterations, record.salt.len());
    assert_eq!(shape(&nobody.record), shape(&alice.record));
    let later = edited(&access, [password("bob")]);
    assert_eq!(
        later.scram_record("nobody", mechanism).record,
        nobody.record
    );
    assert_ne!(
        later.scram_record("no one", mechanism).record,
        nobody.record
    );
    // Alice has no credential for this mechanism, and the decoy does not reveal that.
    let other = access.scram_record("alice", Mechanism::ScramSha512);
    assert!(!other.is_known && other.record.is_sound(Mechanism::ScramSha512));
}

#[test]
fn the_first_of_kafkas_eight_levels_counts_and_says_who_shares_it() {
    let name = |name: &str| Some(QuotaName::Named(name.to_owned()));
    let default = Some(QuotaName::Default);
    let levels = [
        (name("u"), name("c")),
        (name("u"), default.clone()),
        (name("u"), None),
        (default.clone(), name("c")),
        (default.clone(), default.clone()),
        (default.clone(), None),
        (None, name("c")),
        (None, default),
    ];
    let key = QuotaKey::ProducerByteRate;
    let mut access = Access::default();
    for (rate, (user, client_id)) in (1..9).zip(levels).rev() {
        let shared = (user.is_some(), client_id.is_some());
        let entity = QuotaEntity::Client { user, client_id };
        let rate = QuotaRate::new(f64::from(rate));
        access = edited(&access, [AccessEdit::SetQuota { entity, key, rate }]);
        let found = access.client_quota(key, "u", "c").unwrap();
        let share = (found.share.user.is_some(), found.share.client_id.is_some());
        assert_eq!((Some(found.rate), share), (rate, shared));
    }
    assert_eq!(
        access.client_quota(QuotaKey::ConsumerByteRate, "u", "c"),
        None
    );
    let nobody = QuotaEntity::Client {
        user: None,
        client_id: None,
    };
    let rate = None;
    let edit = AccessEdit::SetQuota {
        entity: nobody,
        key,
        rate,
    };
    assert!(access.edited(vec![edit], [0; 32]).is_err());
}

#[test]
fn names_that_stand_for_others_are_no_users() {
    for bad in ["", "*", "ANONYMOUS", "a\nb", &"x".repeat(256)] {
        assert!(UserName::new(bad).is_err(), "{bad:?}");
    }
    for good in ["a,b=c", "CN=Größe, O=x", "User:a", &"x".repeat(255)] {
        assert_eq!(user(good).principal(), format!("User:{good}"));
    }
}

#[test]
fn range_acls_deny_by_address_and_are_removed_with_their_user() {
    let acl = |permission, host: &str| {
        let any = rule(NamePattern::Any, Some("app"), permission, Operation::Read);
        let host = host.parse().unwrap();
        Acl { host, ..any.into() }
    };
    let (allow, deny) = (
        acl(Permission::Allow, "2001:db8::/32"),
        acl(Permission::Deny, "2001:db8:1::/48"),
    );
    let access = edited(&Access::default(), [allow, deny.clone()].map(AclEdit::Add));
    for (address, may_read, is_denied) in [
        ("2001:db8:ffff::1", true, false),
        ("2001:db8:1:2::1", false, true),
        ("2001:db9::1", false, false),
    ] {
        let app = Principal::user(user("app"), address.parse().unwrap());
        assert_eq!(
            access.may(&app, Operation::Read, Resource::Topic("t")),
            may_read
        );
        assert_eq!(access.denies_by_address(&app), is_denied, "{address}");
    }
    assert!(!access.may_change(&principal("app"), &AclEdit::Remove(deny.clone()).into()));
    let after = with_implied(&access, AccessEdit::RemoveUser { user: user("app") });
    assert_eq!(after.range_acls(), [deny]);
}

#[test]
fn the_size_follows_each_change_and_a_new_password_adds_nothing() {
    let acl = rule(
        NamePattern::Prefix("t".repeat(500)),
        Some("ann"),
        Permission::Allow,
        Operation::Read,
    );
    let one = edited(&Access::default(), [password("ann")]);
    let both = edited(
        &one,
        [
            AccessEdit::AddRule(acl.clone()),
            AccessEdit::AddRule(acl.clone()),
        ],
    );
    assert!(one.size_bytes() > 0 && both.size_bytes() > one.size_bytes() + 500);
    assert_eq!(
        edited(&both, [password("ann")]).size_bytes(),
        both.size_bytes()
    );
    assert_eq!(both.clone().with_range_acls(Vec::new()), both);
    let removals = [
        AccessEdit::RemoveRule(acl.clone()),
        AccessEdit::RemoveRule(acl),
        AccessEdit::RemoveUser { user: user("ann") },
    ];
    assert_eq!(edited(&both, removals).size_bytes(), 0);
}
