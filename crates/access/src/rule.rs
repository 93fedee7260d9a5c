//! Kafka's ACL model: operations, resources, name patterns, and the permission that a request requires.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::UserName;

/// An operation that an ACL allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of Kafka")]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

impl Operation {
    /// Every operation.
    pub const ALL: [Self; 10] = [
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::ClusterAction,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
    ];

    /// The name of the operation in Kafka.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "Read",
            Self::Write => "Write",
            Self::Create => "Create",
            Self::Delete => "Delete",
            Self::Alter => "Alter",
            Self::Describe => "Describe",
            Self::ClusterAction => "ClusterAction",
            Self::DescribeConfigs => "DescribeConfigs",
            Self::AlterConfigs => "AlterConfigs",
            Self::IdempotentWrite => "IdempotentWrite",
        }
    }

    /// Whether an ACL that allows this operation also allows `wanted`.
    fn includes(self, wanted: Self) -> bool {
        match wanted {
            _ if self == wanted => true,
            Self::Describe => {
                matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter)
            }
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The type of resource to which an ACL applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ResourceKind {
    /// Topics.
    Topic,
    /// Consumer groups.
    Group,
    /// The cluster as a whole.
    Cluster,
    /// Transactional ids.
    TransactionalId,
}

/// The resource that a request accesses. It does not have to exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic by name.
    Topic(&'a str),
    /// A consumer group by name.
    Group(&'a str),
    /// The cluster.
    Cluster,
    /// A producer by its transactional id.
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource name of the cluster in ACLs, as in Kafka.
    pub const CLUSTER_NAME: &'static str = "kafka-cluster";

    /// The resource type.
    #[must_use]
    pub fn kind(self) -> ResourceKind {
        match self {
            Self::Topic(_) => ResourceKind::Topic,
            Self::Group(_) => ResourceKind::Group,
            Self::Cluster => ResourceKind::Cluster,
            Self::TransactionalId(_) => ResourceKind::TransactionalId,
        }
    }

    /// The resource name that ACLs are matched against.
    #[must_use]
    pub fn name(self) -> &'a str {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::TransactionalId(name) => name,
            Self::Cluster => Self::CLUSTER_NAME,
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic '{name}'"),
            Self::Group(name) => write!(f, "group '{name}'"),
            Self::Cluster => f.write_str("the cluster"),
            Self::TransactionalId(id) => write!(f, "transactional id '{id}'"),
        }
    }
}

/// The permission that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission<'a> {
    /// The operation on the resource.
    On(Operation, Resource<'a>),
    /// Requires permission for the operation on either the resource or the cluster.
    OnResourceOrCluster(Operation, Resource<'a>),
    /// The permission to delete a topic. As in Kafka, it requires Delete on the cluster, or Delete and Describe on the
    /// topic.
    DeleteTopic(&'a str),
    /// Requires permission for the operation on at least one resource of the given type.
    OnAny(Operation, ResourceKind),
}

impl RequiredPermission<'_> {
    /// The required operation.
    #[must_use]
    pub fn operation(&self) -> Operation {
        match self {
            Self::On(operation, _)
            | Self::OnResourceOrCluster(operation, _)
            | Self::OnAny(operation, _) => *operation,
            Self::DeleteTopic(_) => Operation::Delete,
        }
    }

    /// The resource, as it is named in error messages and in the audit log.
    #[must_use]
    pub fn resource(&self) -> String {
        match self {
            Self::On(_, resource) | Self::OnResourceOrCluster(_, resource) => resource.to_string(),
            Self::DeleteTopic(name) => Resource::Topic(name).to_string(),
            Self::OnAny(_, kind) => format!("any {kind:?}").to_lowercase(),
        }
    }
}

impl<'a> RequiredPermission<'a> {
    /// The inverse of `Display`, for the native protocol, which carries a denial only as text. Returns a permission that
    /// suffices, or `None` if the text is truncated or names no single permission.
    #[must_use]
    pub fn from_wire(text: &'a str) -> Option<Self> {
        let (operation, resource) = text.split_once(" on ")?;
        let operation = Operation::ALL
            .into_iter()
            .find(|known| known.name() == operation)?;
        let name = match resource.split_once('\'') {
            Some((_, rest)) => rest.strip_suffix('\'')?,
            None => "",
        };

        let candidates = [
            Self::On(operation, Resource::Topic(name)),
            Self::On(operation, Resource::Group(name)),
            Self::On(operation, Resource::TransactionalId(name)),
            Self::On(operation, Resource::Cluster),
            Self::OnAny(operation, ResourceKind::Topic),
        ];
        candidates
            .into_iter()
            .find(|candidate| candidate.resource() == resource)
    }
}

impl fmt::Display for RequiredPermission<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.operation(), self.resource())
    }
}

/// The resource names to which an ACL applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NamePattern {
    /// Every name.
    Any,
    /// Exactly this name.
    Exactly(String),
    /// Every name that starts with this prefix.
    Prefix(String),
}

impl NamePattern {
    /// Whether the pattern matches a resource name.
    #[must_use]
    pub fn fits(&self, name: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exactly(one) => one == name,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()),
        }
    }

    pub(crate) fn check_wildcard(&self, kind: ResourceKind) -> Result<(), ImpossibleTopic> {
        match self {
            Self::Exactly(name) | Self::Prefix(name)
                if kind == ResourceKind::Topic && name.contains('*') =>
            {
                Err(ImpossibleTopic { name: name.clone() })
            }
            Self::Any | Self::Exactly(_) | Self::Prefix(_) => Ok(()),
        }
    }
}

/// Whether an ACL allows or denies access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of Kafka")]
pub enum Permission {
    Allow,
    Deny,
}

/// An ACL for any host or for a single address. See [`Acl`](crate::Acl) for address ranges.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// The resource type.
    pub kind: ResourceKind,
    /// The resource names.
    pub name: NamePattern,
    /// The user or [group](UserName::group), or `None` for every user.
    pub user: Option<UserName>,
    /// The permission, the operation and the host.
    pub grant: Grant,
}

/// A topic name or prefix in an ACL that no topic can match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no topic can match '{name}': '*' is a wildcard only as the whole name of a literal pattern; for names that \
     share a prefix, use a prefix without '*'"
)]
pub struct ImpossibleTopic {
    /// The name or prefix.
    pub name: String,
}

impl Rule {
    /// Refuses a topic pattern that uses `*` like a glob. Topic names cannot contain `*`, so such an ACL would match no
    /// topic.
    ///
    /// # Errors
    /// The pattern contains `*`.
    pub fn check_wildcard(&self) -> Result<(), ImpossibleTopic> {
        self.name.check_wildcard(self.kind)
    }
}

/// The permission, operation and host of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// Whether the ACL allows or denies the operation.
    pub permission: Permission,
    /// The operation, or `None` for every operation.
    pub operation: Option<Operation>,
    /// The client address, or `None` for every address.
    pub address: Option<IpAddr>,
}

impl Grant {
    /// The permission that this grant gives a client at `host`, or `None` if the grant does not apply. Allowing an
    /// operation such as Write also allows Describe, but denying Write does not deny Describe.
    pub(crate) fn permission_for(&self, host: IpAddr, wanted: Operation) -> Option<Permission> {
        if self.address.is_some_and(|address| address != host) {
            return None;
        }
        let applies = match (self.operation, self.permission) {
            (None, _) => true,
            (Some(operation), Permission::Allow) => operation.includes(wanted),
            (Some(operation), Permission::Deny) => operation == wanted,
        };
        applies.then_some(self.permission)
    }
}
