//! Authorization of principals that authenticated with a token.
#![allow(clippy::unwrap_used)]

use std::net::IpAddr;
use std::sync::Arc;

use crate::{
    Access, AccessChange, AccessEdit, Acl, AclEdit, NamePattern, Operation, Permission, Principal,
    Resource, ResourceKind, UserName, VerifiedToken,
};

const ADDRESS: [u8; 4] = [10, 0, 0, 1];

fn with_token(user: &str, groups: &[&str]) -> Principal {
    let groups = groups.iter().map(|name| UserName::group(name).unwrap());
    let token = VerifiedToken {
        user: UserName::new(user).unwrap(),
        groups: groups.collect(),
        expires_at_ms: 0,
        not_before_ms: None,
    };
    Principal::with_token(Arc::new(token), IpAddr::from(ADDRESS))
}

fn acl(permission: Permission, principal: &str, host: &str) -> AclEdit {
    AclEdit::Add(Acl {
        kind: ResourceKind::Topic,
        name: NamePattern::Prefix("orders".to_owned()),
        user: Some(UserName::new(principal).unwrap()),
        permission,
        operation: Some(Operation::Write),
        host: host.parse().unwrap(),
    })
}

fn may_write(access: &Access, principal: &Principal) -> bool {
    let may = access.may(principal, Operation::Write, Resource::Topic("orders.eu"));
    let any = access.may_with_any(principal, Operation::Write, ResourceKind::Topic);
    assert_eq!(may, any, "{principal:?}");
    may
}

#[test]
fn an_acl_for_a_group_applies_to_its_members_and_a_denial_wins() {
    let acls = vec![
        acl(Permission::Allow, "Group:devs", "*"),
        acl(Permission::Allow, "carol", "*"),
        acl(Permission::Deny, "Group:interns", "*"),
        acl(Permission::Deny, "mallory", "*"),
    ];
    let access = Access::default().edited(acls, [0; 32]).unwrap();
    for (user, groups, expected) in [
        ("alice", &["sales", "devs"][..], true),
        ("alice", &["sales"], false),
        ("alice", &["devs", "interns"], false),
        ("carol", &[], true),
        ("carol", &["interns"], false),
        ("mallory", &["devs"], false),
        // Users and groups have separate names.
        ("devs", &[], false),
        ("alice", &["carol"], false),
    ] {
        let principal = with_token(user, groups);
        assert_eq!(may_write(&access, &principal), expected, "{principal:?}");
    }
}

#[test]
fn an_acl_for_a_group_respects_its_address_range() {
    let acls = vec![
        acl(Permission::Allow, "Group:inside", "10.0.0.0/8"),
        acl(Permission::Allow, "Group:outside", "192.168.0.0/16"),
        acl(Permission::Deny, "Group:guests", "10.0.0.0/24"),
    ];
    let access = Access::default().edited(acls, [0; 32]).unwrap();
    assert!(may_write(&access, &with_token("a", &["inside"])));
    assert!(!may_write(&access, &with_token("a", &["outside"])));
    assert!(access.denies_by_address(&with_token("a", &["guests"])));
    assert!(!access.denies_by_address(&with_token("a", &["inside"])));
}

#[test]
fn a_token_with_the_name_of_a_superuser_has_no_privileges() {
    let (user, is_superuser) = (UserName::new("admin").unwrap(), true);
    let local = Principal::user(user.clone(), IpAddr::from(ADDRESS));
    let edits = vec![AccessEdit::SetSuperuser { user, is_superuser }];
    let access = Access::default().edited(edits, [0; 32]).unwrap();
    let token = with_token("admin", &[]);
    let open = AccessChange::Plain(AccessEdit::SetClosed { is_closed: false });
    assert!(access.is_superuser(&local) && access.may_change(&local, &open));
    assert!(!access.is_superuser(&token) && !access.may_change(&token, &open));
    assert!(!may_write(&access, &token));
}

#[test]
fn a_group_is_listed_with_kafkas_principal_syntax() {
    let group = UserName::group("devs").unwrap();
    assert_eq!(group.principal(), "Group:devs");
    assert_eq!(UserName::new("devs").unwrap().principal(), "User:devs");
    assert!(UserName::group("").is_err());
}
