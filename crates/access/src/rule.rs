//! One rule: who may do, or may not do, what with which resource. The words are Kafka's.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Principal, UserName};

/// Something to be done with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the words say it")]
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
    /// All of them.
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

    /// Kafka's name.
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

    /// Whether a rule that allows this allows `wanted`, too.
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

/// What rules are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ResourceKind {
    /// Topics.
    Topic,
    /// Consumer groups.
    Group,
    /// The cluster as a whole.
    Cluster,
    /// Producers with transactions.
    TransactionalId,
}

/// One thing that somebody wants to do something with. Nobody has to know whether it exists.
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
    /// The name of the cluster in rules, Kafka's.
    pub const CLUSTER_NAME: &'static str = "kafka-cluster";

    /// Its kind.
    #[must_use]
    pub fn kind(self) -> ResourceKind {
        match self {
            Self::Topic(_) => ResourceKind::Topic,
            Self::Group(_) => ResourceKind::Group,
            Self::Cluster => ResourceKind::Cluster,
            Self::TransactionalId(_) => ResourceKind::TransactionalId,
        }
    }

    /// Its name in rules.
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

/// What a request needs to be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission<'a> {
    /// To do this with one resource.
    On(Operation, Resource<'a>),
    /// To do this with one resource, or with the cluster.
    OnResourceOrCluster(Operation, Resource<'a>),
    /// To delete a topic. As in Kafka, that requires Delete on the cluster, or Delete and Describe on the topic.
    DeleteTopic(&'a str),
    /// To do this with some resource of a kind, whichever.
    OnAny(Operation, ResourceKind),
}

impl RequiredPermission<'_> {
    /// What is to be done.
    #[must_use]
    pub fn operation(&self) -> Operation {
        match self {
            Self::On(operation, _)
            | Self::OnResourceOrCluster(operation, _)
            | Self::OnAny(operation, _) => *operation,
            Self::DeleteTopic(_) => Operation::Delete,
        }
    }

    /// With what, for people.
    #[must_use]
    pub fn resource(&self) -> String {
        match self {
            Self::On(_, resource) | Self::OnResourceOrCluster(_, resource) => resource.to_string(),
            Self::DeleteTopic(name) => Resource::Topic(name).to_string(),
            Self::OnAny(_, kind) => format!("any {kind:?}").to_lowercase(),
        }
    }
}

impl fmt::Display for RequiredPermission<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.operation(), self.resource())
    }
}

/// Which resources of a kind a rule is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NamePattern {
    /// All.
    Any,
    /// The one with this name.
    Exactly(String),
    /// Those whose names begin so.
    Prefix(String),
}

impl NamePattern {
    /// Whether a name fits.
    #[must_use]
    pub fn fits(&self, name: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exactly(one) => one == name,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()),
        }
    }
}

/// What a rule says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the words say it")]
pub enum Permission {
    Allow,
    Deny,
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// The kind of resources.
    pub kind: ResourceKind,
    /// Which of them.
    pub name: NamePattern,
    /// For whom; `None` is every user.
    pub user: Option<UserName>,
    /// What it says about whom and from where.
    pub grant: Grant,
}

/// A topic name or prefix in an ACL that no topic can match.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no topic can match '{name}': '*' is a wildcard only as the whole name of a literal pattern; for names that \
     begin alike, use a prefix without '*'"
)]
pub struct ImpossibleTopic {
    /// The name or prefix.
    pub name: String,
}

impl Rule {
    /// Refuses a topic pattern that uses `*` like a glob. Topic names cannot contain it, so the ACL would allow or
    /// deny nothing.
    ///
    /// # Errors
    /// The pattern contains `*`.
    pub fn check_wildcard(&self) -> Result<(), ImpossibleTopic> {
        match &self.name {
            NamePattern::Exactly(name) | NamePattern::Prefix(name)
                if self.kind == ResourceKind::Topic && name.contains('*') =>
            {
                Err(ImpossibleTopic { name: name.clone() })
            }
            NamePattern::Any | NamePattern::Exactly(_) | NamePattern::Prefix(_) => Ok(()),
        }
    }
}

/// What a rule says to those it is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// Whether it allows.
    pub permission: Permission,
    /// What; `None` is everything.
    pub operation: Option<Operation>,
    /// For connections from where; `None` is from everywhere.
    pub address: Option<IpAddr>,
}

impl Grant {
    /// What it says about an operation, if anything. Whoever may change something may see it; whoever may not
    /// change it may still see it.
    pub(crate) fn judge(&self, principal: &Principal, wanted: Operation) -> Option<Permission> {
        if self
            .address
            .is_some_and(|address| address != principal.address)
        {
            return None;
        }
        let is_about = match (self.operation, self.permission) {
            (None, _) => true,
            (Some(operation), Permission::Allow) => operation.includes(wanted),
            (Some(operation), Permission::Deny) => operation == wanted,
        };
        is_about.then_some(self.permission)
    }
}
