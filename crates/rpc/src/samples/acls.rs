//! Sample ACLs and reports on access.

use super::*;

pub(super) fn acl_listing() -> AclListing {
    AclListing {
        acls: vec![range_acl()],
        quotas: Vec::new(),
    }
}

pub(super) fn range_acl() -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        name: NamePattern::Any,
        user: None,
        permission: Permission::Allow,
        operation: None,
        host: "2001:db8::/32".parse().unwrap(),
    }
}

pub(super) fn access_report() -> AccessReport {
    let name = UserName::new("alice").unwrap();
    AccessReport {
        answered_by: NodeId(2),
        phase: Phase::Prepared,
        allows_without_rules: false,
        users: vec![UserInfo {
            name: name.clone(),
            is_superuser: true,
            mechanisms: vec![Mechanism::ScramSha512],
        }],
        rules: vec![Rule {
            kind: ResourceKind::Topic,
            name: NamePattern::Prefix("orders".to_owned()),
            user: Some(name),
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(Operation::Read),
                address: None,
            },
        }],
        quotas: vec![QuotaInfo {
            entity: QuotaEntity::Address(None),
            key: QuotaKey::ConnectionCreationRate,
            rate: QuotaRate::new(10.0).unwrap(),
        }],
        let_through: vec![LetThroughInfo {
            asker: "User:ANONYMOUS".to_owned(),
            operation: Operation::Write,
            resource: "topic 'orders'".to_owned(),
            count: 3,
            last_ms: 1_700_000_000_000,
        }],
        unguarded: vec![NodeId(3)],
    }
}
