//! Detects ACLs that can never match a request.
//!
//! A deny ACL that matches nothing looks like protection and is none, so a node refuses to add it.
//!
//! Invariant: these checks are not part of applying a change. ACLs that an earlier release accepted still load and can
//! be removed.

use std::net::IpAddr;

use floe_model::{GroupName, InvalidName, TopicName, TransactionalId};

use crate::{
    Access, Acl, AclHost, ImpossibleTopic, NamePattern, Operation, Permission, Resource,
    ResourceKind, UserName,
};

/// Why an ACL can never match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IneffectiveAcl {
    /// A topic name uses `*` like a glob.
    #[error(transparent)]
    Glob(#[from] ImpossibleTopic),
    /// The name `*` was given as an exact name.
    #[error("the exact name '*' is not a wildcard; use the pattern for any name")]
    LiteralWildcard,
    /// No resource can have the name or the prefix.
    #[error(
        "no {} can match '{}': {cause}{}",
        noun(*.kind),
        .name.escape_debug(),
        if .name.contains(',') { "; add one ACL for each name" } else { "" }
    )]
    Name {
        /// The resource type.
        kind: ResourceKind,
        /// The name or prefix.
        name: String,
        /// The naming rule that it violates.
        cause: InvalidName,
    },
    /// The pattern does not match the name of the cluster resource.
    #[error("the cluster resource must be named {}", Resource::CLUSTER_NAME)]
    ClusterName,
    /// No request needs the denied operation on this type of resource.
    #[error(
        "denying {operation} on a {} has no effect, because no request needs that permission",
        noun(*.kind)
    )]
    Operation {
        /// The resource type.
        kind: ResourceKind,
        /// The operation.
        operation: Operation,
    },
    /// No client can connect from the address.
    #[error(
        "no client has the address {0}; use '*' for every host, and IPv4 notation for an IPv4 address"
    )]
    Host(IpAddr),
    /// The principal is a misspelling of another one.
    #[error("the principal '{}' matches nobody: {advice}", .name.as_str().escape_debug())]
    Principal {
        /// The principal's name in the ACL.
        name: UserName,
        /// What to write instead.
        advice: &'static str,
    },
}

fn noun(kind: ResourceKind) -> &'static str {
    match kind {
        ResourceKind::Topic => "topic",
        ResourceKind::Group => "consumer group",
        ResourceKind::Cluster => "cluster",
        ResourceKind::TransactionalId => "transactional id",
    }
}

impl Acl {
    /// Checks that the resource, the operation and the host can occur in a request.
    ///
    /// # Errors
    /// The ACL can never match.
    pub fn check_effective(&self) -> Result<(), IneffectiveAcl> {
        self.check_wildcard()?;
        check_name(self.kind, &self.name)?;
        check_host(self.host)?;
        // An allow ACL is not checked, because it can imply Describe, and otherwise only grants too little.
        match (self.permission, self.operation) {
            (Permission::Deny, Some(operation)) if !applies_to(operation, self.kind) => {
                let kind = self.kind;
                Err(IneffectiveAcl::Operation { kind, operation })
            }
            _ => Ok(()),
        }
    }
}

impl Access {
    /// Like [`Acl::check_effective`], and also checks the principal. `has_groups` says whether names that begin with
    /// `Group:` are reserved for the groups in tokens.
    ///
    /// # Errors
    /// The ACL can never match.
    pub fn check_acl(&self, acl: &Acl, has_groups: bool) -> Result<(), IneffectiveAcl> {
        acl.check_effective()?;
        let Some(name) = &acl.user else {
            return Ok(());
        };
        let advice = match name.as_str() {
            "Group:*" if has_groups => "it is not a wildcard; use '*' for every user",
            "Group:" if has_groups => "it must be followed by the name of a group",
            text if text.starts_with("User:") => "'User:' is not part of a user's name",
            text if text.contains('\u{feff}') => "remove the byte order mark",
            _ => return Ok(()),
        };
        match self.user(name) {
            Some(_) => Ok(()),
            None => Err(IneffectiveAcl::Principal {
                name: name.clone(),
                advice,
            }),
        }
    }
}

fn check_name(kind: ResourceKind, pattern: &NamePattern) -> Result<(), IneffectiveAcl> {
    let name = match pattern {
        NamePattern::Any => return Ok(()),
        NamePattern::Exactly(name) if name == "*" => return Err(IneffectiveAcl::LiteralWildcard),
        NamePattern::Exactly(name) | NamePattern::Prefix(name) => name.as_str(),
    };
    let checked = match kind {
        ResourceKind::Topic => TopicName::new(name).map(drop),
        ResourceKind::Group => GroupName::new(name).map(drop),
        ResourceKind::TransactionalId => TransactionalId::new(name).map(drop),
        ResourceKind::Cluster if pattern.fits(Resource::CLUSTER_NAME) => Ok(()),
        ResourceKind::Cluster => return Err(IneffectiveAcl::ClusterName),
    };
    match checked {
        Ok(()) => Ok(()),
        // Longer names can begin with dots.
        Err(InvalidName::Dots) if matches!(pattern, NamePattern::Prefix(_)) => Ok(()),
        Err(cause) => Err(IneffectiveAcl::Name {
            kind,
            name: name.to_owned(),
            cause,
        }),
    }
}

fn check_host(host: AclHost) -> Result<(), IneffectiveAcl> {
    let address = match host {
        AclHost::Any => return Ok(()),
        AclHost::Address(address) => address,
        AclHost::Range(range) => match <(IpAddr, u8)>::from(range) {
            (address @ IpAddr::V4(_), 32) | (address @ IpAddr::V6(_), 128) => address,
            _ => return Ok(()),
        },
    };
    match address.is_unspecified() || address.is_multicast() || address != address.to_canonical() {
        true => Err(IneffectiveAcl::Host(address)),
        false => Ok(()),
    }
}

/// Whether the operation is ever authorized on this type of resource.
fn applies_to(operation: Operation, kind: ResourceKind) -> bool {
    use Operation as O;
    match kind {
        ResourceKind::Topic => !matches!(operation, O::ClusterAction | O::IdempotentWrite),
        ResourceKind::Group => matches!(
            operation,
            O::Read | O::Delete | O::Describe | O::DescribeConfigs | O::AlterConfigs
        ),
        ResourceKind::Cluster => !matches!(operation, O::Read | O::Write),
        ResourceKind::TransactionalId => matches!(operation, O::Write | O::Describe),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NamePattern::{Any, Exactly, Prefix};
    use crate::ResourceKind::{Cluster, Group, Topic};
    use crate::{AccessEdit, AclEdit};

    fn deny(kind: ResourceKind, name: NamePattern) -> Acl {
        Acl {
            kind,
            name,
            user: UserName::new("eve").ok(),
            permission: Permission::Deny,
            operation: None,
            host: AclHost::Any,
        }
    }

    fn changed(change: impl FnOnce(&mut Acl)) -> Acl {
        let mut acl = deny(Group, Any);
        change(&mut acl);
        acl
    }

    fn of(name: &str) -> Acl {
        changed(|acl| acl.user = UserName::new(name).ok())
    }

    fn from(address: &str) -> Acl {
        changed(|acl| acl.host = AclHost::Address(address.parse().unwrap()))
    }

    #[test]
    fn an_acl_that_can_never_match_is_refused_but_can_be_stored_and_removed() {
        let id = ResourceKind::TransactionalId;
        for (acl, cause) in [
            (deny(Topic, Exactly("a,b".into())), "one ACL for each name"),
            (deny(Topic, Exactly("a ".into())), "contains ' '"),
            (deny(Topic, Exactly("..".into())), "reserved"),
            (deny(Topic, Prefix("a/".into())), "contains '/'"),
            (deny(Topic, Prefix("a*".into())), "wildcard"),
            (deny(Topic, Prefix("a".repeat(250))), "limit is 249"),
            (deny(Group, Exactly("a".repeat(250))), "limit is 249"),
            (deny(Group, Exactly("*".into())), "not a wildcard"),
            (deny(id, Prefix("a\r".into())), "'a\\r'"),
            (deny(Cluster, Exactly("prod".into())), "kafka-cluster"),
            (
                changed(|acl| acl.operation = Some(Operation::Write)),
                "Write",
            ),
            (from("0.0.0.0"), "no client"),
            (from("::ffff:10.0.0.1"), "IPv4 notation"),
            (
                changed(|acl| acl.host = "::/128".parse().unwrap()),
                "no client",
            ),
            (of("User:eve"), "not part of"),
            (of("Group:*"), "not a wildcard"),
            (of("Group:"), "must be followed"),
            (of("\u{feff}eve"), "'\\u{feff}eve'"),
        ] {
            let empty = Access::default();
            let error = empty.check_acl(&acl, true).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
            let stored = empty.edited(vec![AclEdit::Add(acl.clone())], [0; 32]);
            let stored = stored.unwrap();
            assert_eq!(stored.acls().count(), 1);
            let removed = stored.edited(vec![AclEdit::Remove(acl)], [0; 32]);
            assert_eq!(removed.unwrap().acls().count(), 0);
        }
    }

    #[test]
    fn unusual_names_that_can_match_are_accepted() {
        let user = UserName::new("\u{feff}admin").unwrap();
        let is_superuser = true;
        let edits = vec![AccessEdit::SetSuperuser { user, is_superuser }];
        let access = Access::default().edited(edits, [0; 32]).unwrap();
        for acl in [
            deny(Topic, Prefix("..".into())),
            deny(Topic, Exactly("a".repeat(249))),
            deny(Group, Exactly("a, b*".into())),
            deny(Cluster, Prefix("kafka".into())),
            changed(|acl| acl.host = "0.0.0.0/0".parse().unwrap()),
            of("CN=eve,O=Example"),
            of("Group:*"),
            of("\u{feff}admin"),
        ] {
            assert_eq!(access.check_acl(&acl, false), Ok(()), "{acl:?}");
        }
    }
}
