//! Converts ACLs between Kafka's messages and Floe's types, and matches them against filters.

use floe_access::{
    Acl, AclHost, InvalidHost, NamePattern, Operation, Permission, Resource, ResourceKind, UserName,
};

use crate::messages::{AclCreation, DeleteAclsFilter, DescribeAclsRequest};

/// Why an ACL or a filter is not valid in Floe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAcl(String);

impl InvalidAcl {
    fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// Matches any value. It is valid only in filters.
const ANY: i8 = 1;
/// The operation `All`.
const ALL_OPERATIONS: i8 = 2;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
/// Pattern types. `MATCH` is valid only in filters, and selects every ACL that applies to a name.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// The ACL wildcard: any resource, user or host.
const EVERY: &str = "*";
const USER: &str = "User:";
const GROUP: &str = "Group:";

const KINDS: [(i8, ResourceKind); 4] = [
    (2, ResourceKind::Topic),
    (3, ResourceKind::Group),
    (4, ResourceKind::Cluster),
    (5, ResourceKind::TransactionalId),
];

/// Returns Kafka's code for an operation.
fn operation_code(operation: Operation) -> i8 {
    match operation {
        Operation::Read => 3,
        Operation::Write => 4,
        Operation::Create => 5,
        Operation::Delete => 6,
        Operation::Alter => 7,
        Operation::Describe => 8,
        Operation::ClusterAction => 9,
        Operation::DescribeConfigs => 10,
        Operation::AlterConfigs => 11,
        Operation::IdempotentWrite => 12,
    }
}

/// Returns the bit of an operation in `authorized_operations`.
#[must_use]
pub fn operation_bit(operation: Operation) -> i32 {
    1 << operation_code(operation)
}

/// An ACL with the fields of Kafka's messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WireAcl {
    /// The code of the kind of resource.
    pub resource_type: i8,
    /// The name or prefix of the resource.
    pub resource_name: String,
    /// Whether the name is literal or a prefix.
    pub pattern_type: i8,
    /// The user, with its type.
    pub principal: String,
    /// The client address.
    pub host: String,
    /// The code of the operation.
    pub operation: i8,
    /// Whether the ACL allows or denies.
    pub permission_type: i8,
}

impl From<&Acl> for WireAcl {
    fn from(rule: &Acl) -> Self {
        let (resource_name, pattern_type) = match &rule.name {
            NamePattern::Any => (EVERY.to_owned(), LITERAL),
            NamePattern::Exactly(name) => (name.clone(), LITERAL),
            NamePattern::Prefix(prefix) => (prefix.clone(), PREFIXED),
        };
        let mut kinds = KINDS.iter();
        let kind = kinds.find(|(_, kind)| *kind == rule.kind);

        Self {
            resource_type: kind.map_or(0, |(code, _)| *code),
            resource_name,
            pattern_type,
            principal: match &rule.user {
                Some(user) => user.principal(),
                None => format!("{USER}{EVERY}"),
            },
            host: rule.host.to_string(),
            operation: rule.operation.map_or(ALL_OPERATIONS, operation_code),
            permission_type: match rule.permission {
                Permission::Allow => ALLOW,
                Permission::Deny => DENY,
            },
        }
    }
}

/// Validates and converts an ACL from a CreateAcls request.
///
/// # Errors
/// Floe does not support the ACL, or it could never apply.
pub fn rule(wanted: &AclCreation) -> Result<Acl, InvalidAcl> {
    let mut kinds = KINDS.iter();
    let kind = kinds.find(|(code, _)| *code == wanted.resource_type);
    let (_, kind) = kind.ok_or_else(|| {
        let text = format!(
            "ACLs are not supported for resource type {}",
            wanted.resource_type
        );
        InvalidAcl::new(text)
    })?;
    let name = wanted.resource_name.as_str();
    if *kind == ResourceKind::Cluster && name != Resource::CLUSTER_NAME {
        let text = format!(
            "the cluster resource must be named {}",
            Resource::CLUSTER_NAME
        );
        return Err(InvalidAcl::new(text));
    }
    let name = match wanted.resource_pattern_type {
        LITERAL if name == EVERY => NamePattern::Any,
        LITERAL => NamePattern::Exactly(name.to_owned()),
        PREFIXED => NamePattern::Prefix(name.to_owned()),
        other => {
            let text =
                format!("pattern type {other} is not valid in an ACL; use literal or prefixed");
            return Err(InvalidAcl::new(text));
        }
    };
    let rule = Acl {
        kind: *kind,
        name,
        user: user(&wanted.principal)?,
        permission: match wanted.permission_type {
            ALLOW => Permission::Allow,
            DENY => Permission::Deny,
            other => {
                let text =
                    format!("invalid permission type {other}; an ACL either allows or denies");
                return Err(InvalidAcl::new(text));
            }
        },
        operation: operation(wanted.operation)?,
        host: wanted
            .host
            .parse()
            .map_err(|error: InvalidHost| InvalidAcl::new(error.to_string()))?,
    };
    let checked = rule.check_effective();
    checked.map_err(|error| InvalidAcl::new(error.to_string()))?;
    Ok(rule)
}

/// The widest meaning that another authorizer could give to an ACL that [`rule`] refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The resource type.
    pub kind: ResourceKind,
    /// The resource names.
    pub name: NamePattern,
    /// What it may deny to a client of Floe. Each part that Floe cannot interpret matches everything.
    pub denial: Option<Acl>,
}

/// Returns the scope of an ACL, unless no resource of Floe can match it.
#[must_use]
pub fn scope(acl: &AclCreation) -> Option<Scope> {
    let mut widened = AclCreation {
        principal: format!("{USER}{EVERY}"),
        host: EVERY.to_owned(),
        operation: ALL_OPERATIONS,
        permission_type: DENY,
        ..acl.clone()
    };
    let is_known_pattern = [LITERAL, PREFIXED].contains(&acl.resource_pattern_type);
    if !is_known_pattern {
        // This name is valid for every type of resource.
        widened.resource_name = Resource::CLUSTER_NAME.to_owned();
        widened.resource_pattern_type = LITERAL;
    }

    let mut everything = rule(&widened).ok()?;
    if !is_known_pattern {
        everything.name = NamePattern::Any;
    }

    Some(Scope {
        kind: everything.kind,
        name: everything.name.clone(),
        denial: denial(acl, everything),
    })
}

/// Narrows the denial of everything on a resource to the user and the operation of `acl`.
fn denial(acl: &AclCreation, everything: Acl) -> Option<Acl> {
    if acl.permission_type == ALLOW {
        return None;
    }

    let user = match acl.principal.strip_prefix(USER) {
        // No client of a closed cluster is anonymous, or has an invalid name.
        Some(name) if name != EVERY => Some(UserName::new(name).ok()?),
        Some(_) | None => None,
    };
    let operation = match acl.operation {
        ..=ALL_OPERATIONS => None,
        code => operation(code).ok()?,
    };

    let denial = Acl {
        user,
        operation,
        ..everything
    };
    denial.check_effective().is_ok().then_some(denial)
}

fn operation(code: i8) -> Result<Option<Operation>, InvalidAcl> {
    if code == ALL_OPERATIONS {
        return Ok(None);
    }
    let mut operations = Operation::ALL.into_iter();
    let known = operations.find(|&one| operation_code(one) == code);
    let unknown = || InvalidAcl::new(format!("unknown operation {code}"));
    known.ok_or_else(unknown).map(Some)
}

fn user(principal: &str) -> Result<Option<UserName>, InvalidAcl> {
    if let Some(name) = principal.strip_prefix(GROUP) {
        if name == EVERY {
            let text =
                format!("{GROUP}{EVERY} is not a wildcard; use {USER}{EVERY} for every user");
            return Err(InvalidAcl::new(text));
        }
        let group = UserName::group(name).map(Some);
        return group.map_err(|error| InvalidAcl::new(error.to_string()));
    }
    let user_name = principal.strip_prefix(USER);
    let Some(name) = user_name.filter(|name| !name.starts_with(GROUP)) else {
        let text = format!(
            "the principal must have the form {USER}NAME or {GROUP}NAME, not '{principal}'"
        );
        return Err(InvalidAcl::new(text));
    };
    if name == EVERY {
        return Ok(None);
    }
    if name == UserName::ANONYMOUS {
        let text = "an ACL for the anonymous user has no effect: a cluster that enforces ACLs requires authentication";
        return Err(InvalidAcl::new(text));
    }
    let user = UserName::new(name);
    Ok(Some(
        user.map_err(|error| InvalidAcl::new(error.to_string()))?,
    ))
}

/// Converts a host to the canonical form in which ACLs list it, so that a filter matches an IPv6 address
/// regardless of how the address was written.
fn canonical_host(host: String) -> String {
    host.parse::<AclHost>()
        .map_or(host, |parsed| parsed.to_string())
}

/// An ACL filter. A field that is absent matches everything.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclFilter {
    resource_type: i8,
    resource_name: Option<String>,
    pattern_type: i8,
    principal: Option<String>,
    host: Option<String>,
    operation: i8,
    permission_type: i8,
}

impl From<DescribeAclsRequest> for AclFilter {
    fn from(request: DescribeAclsRequest) -> Self {
        Self {
            resource_type: request.resource_type_filter,
            resource_name: request.resource_name_filter,
            pattern_type: request.pattern_type_filter,
            principal: request.principal_filter,
            host: request.host_filter.map(canonical_host),
            operation: request.operation,
            permission_type: request.permission_type,
        }
    }
}

impl From<DeleteAclsFilter> for AclFilter {
    fn from(filter: DeleteAclsFilter) -> Self {
        Self {
            resource_type: filter.resource_type_filter,
            resource_name: filter.resource_name_filter,
            pattern_type: filter.pattern_type_filter,
            principal: filter.principal_filter,
            host: filter.host_filter.map(canonical_host),
            operation: filter.operation,
            permission_type: filter.permission_type,
        }
    }
}

impl AclFilter {
    /// Rejects a filter with unknown codes, which could never match anything.
    ///
    /// # Errors
    /// A code is unknown.
    pub fn check(&self) -> Result<(), InvalidAcl> {
        let is_known = [
            self.resource_type,
            self.pattern_type,
            self.operation,
            self.permission_type,
        ]
        .iter()
        .all(|&code| code >= ANY);
        match is_known {
            true => Ok(()),
            false => Err(InvalidAcl::new("the filter has an unknown type")),
        }
    }

    /// Whether the filter selects an ACL.
    #[must_use]
    pub fn fits(&self, rule: &WireAcl) -> bool {
        let is = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let is_named = |wanted: &Option<String>, found: &str| {
            wanted.as_deref().is_none_or(|wanted| wanted == found)
        };
        is(self.resource_type, rule.resource_type)
            && self.fits_name(rule)
            && is_named(&self.principal, &rule.principal)
            && is_named(&self.host, &rule.host)
            && is(self.operation, rule.operation)
            && is(self.permission_type, rule.permission_type)
    }

    fn fits_name(&self, rule: &WireAcl) -> bool {
        let found = rule.resource_name.as_str();
        match (self.pattern_type, self.resource_name.as_deref()) {
            (ANY | MATCH, None) => true,
            (wanted, None) => wanted == rule.pattern_type,
            (MATCH, Some(name)) => match rule.pattern_type {
                PREFIXED => name.starts_with(found),
                _ => name == found || found == EVERY,
            },
            (wanted, Some(name)) => (wanted == ANY || wanted == rule.pattern_type) && name == found,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn wanted(resource_name: &str, pattern: i8, principal: &str, host: &str) -> AclCreation {
        AclCreation {
            resource_type: 2,
            resource_name: resource_name.to_owned(),
            resource_pattern_type: pattern,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: 3,
            permission_type: ALLOW,
        }
    }

    #[test]
    fn a_refused_denial_covers_all_that_it_could_mean() {
        let deny = |name, pattern, principal, host| AclCreation {
            permission_type: DENY,
            ..wanted(name, pattern, principal, host)
        };
        let widest = |acl: AclCreation| scope(&acl).unwrap().denial;
        let valid = |name, principal| rule(&deny(name, LITERAL, principal, "*")).ok();

        assert_eq!(scope(&deny("pay*", LITERAL, "User:a", "*")), None);
        assert_eq!(widest(deny("pay", LITERAL, "User:ANONYMOUS", "*")), None);
        assert_eq!(widest(wanted("pay", LITERAL, "Role:a", "*")), None);

        assert_eq!(
            widest(deny("pay", LITERAL, "Role:a", "*")),
            valid("pay", "User:*")
        );
        assert_eq!(
            widest(deny("pay", LITERAL, "User:a", "db1")),
            valid("pay", "User:a")
        );
        assert_eq!(widest(deny("p.*", 9, "User:a", "*")), valid("*", "User:a"));
    }

    #[test]
    fn an_acl_round_trips() {
        for (name, pattern) in [("*", LITERAL), ("orders", LITERAL), ("team-", PREFIXED)] {
            let wanted = wanted(name, pattern, "User:a,b=c", "10.0.0.1");
            let told = WireAcl::from(&rule(&wanted).unwrap());
            assert_eq!(
                (
                    told.resource_name,
                    told.pattern_type,
                    told.principal,
                    told.host
                ),
                (name.to_owned(), pattern, wanted.principal, wanted.host)
            );
        }
    }

    #[test]
    fn an_acl_for_a_group_is_listed_as_it_was_created() {
        let acl = rule(&wanted("orders", LITERAL, "Group:devs", "*")).unwrap();
        assert_eq!(acl.user, UserName::group("devs").ok());
        assert_eq!(WireAcl::from(&acl).principal, "Group:devs");
    }

    #[test]
    fn acls_that_could_never_apply_are_refused_with_a_reason() {
        for (principal, host, reason) in [
            ("User:ANONYMOUS", "*", "requires authentication"),
            ("Role:admins", "*", "User:NAME or Group:NAME"),
            ("User:Group:admins", "*", "User:NAME or Group:NAME"),
            ("Group:*", "*", "not a wildcard"),
            ("User:alice", "db1.example", "host name"),
            ("User:alice", "10.0.0.1/8", "network address"),
        ] {
            let refused = rule(&wanted("orders", LITERAL, principal, host)).unwrap_err();
            assert!(refused.0.contains(reason), "{}", refused.0);
        }
        for (name, pattern) in [("*", PREFIXED), ("orders*", LITERAL)] {
            let refused = rule(&wanted(name, pattern, "User:alice", "*")).unwrap_err();
            assert!(refused.0.contains("wildcard"), "{}", refused.0);
        }
        let refused = rule(&wanted("a,b", LITERAL, "User:alice", "*")).unwrap_err();
        assert!(refused.0.contains("no topic can match 'a,b'"));
        assert!(rule(&wanted("orders", MATCH, "User:alice", "*")).is_err());
    }

    #[test]
    fn filters_choose_as_kafkas_do() {
        let filter = |name: Option<&str>, pattern_type| AclFilter {
            resource_type: ANY,
            resource_name: name.map(str::to_owned),
            pattern_type,
            principal: None,
            host: None,
            operation: ANY,
            permission_type: ANY,
        };
        let rules = [
            ("*", LITERAL),
            ("orders", LITERAL),
            ("ord", PREFIXED),
            ("x", PREFIXED),
        ];
        let found = |filter: AclFilter| {
            let fits = |&(name, pattern): &(&str, i8)| {
                let wanted = wanted(name, pattern, "User:alice", "*");
                filter.fits(&WireAcl::from(&rule(&wanted).unwrap()))
            };
            rules.map(|rule| fits(&rule))
        };
        assert_eq!(found(filter(None, ANY)), [true; 4]);
        assert_eq!(found(filter(None, PREFIXED)), [false, false, true, true]);
        assert_eq!(
            found(filter(Some("orders"), MATCH)),
            [true, true, true, false]
        );
        assert_eq!(
            found(filter(Some("orders"), LITERAL)),
            [false, true, false, false]
        );
        assert_eq!(found(filter(Some("ord"), ANY)), [false, false, true, false]);
    }
}
