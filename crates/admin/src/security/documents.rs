//! The documents for users, ACLs and quotas. They contain no credentials.

use floe_client::{
    Acl, Mechanism, NamePattern, Operation, Permission, QuotaEntity, QuotaInfo, QuotaName,
    ResourceKind, UserInfo,
};
use serde::Serialize;

/// A user.
#[derive(Clone, Debug, Serialize)]
pub struct UserRow {
    /// The user name.
    pub user: String,
    /// Whether the user bypasses ACLs.
    pub superuser: bool,
    /// The SCRAM mechanisms for which the user has a password.
    pub mechanisms: Vec<&'static str>,
}

impl UserRow {
    /// Builds the row of a user.
    #[must_use]
    pub fn new(user: &UserInfo) -> Self {
        let mechanisms = user.mechanisms.iter().copied();
        Self {
            user: user.name.to_string(),
            superuser: user.is_superuser,
            mechanisms: mechanisms.map(Mechanism::name).collect(),
        }
    }
}

/// An ACL.
#[derive(Clone, Debug, Serialize)]
pub struct AclRow {
    /// The principal, or `*` for every user.
    pub user: String,
    /// `allow` or `deny`.
    pub permission: &'static str,
    /// The operation, by Kafka's name.
    pub operation: &'static str,
    /// The resource type.
    pub resource: &'static str,
    /// `literal` or `prefixed`, as in Kafka.
    pub pattern: &'static str,
    /// The resource name or prefix, or `*` for every name.
    pub name: String,
    /// The client address or address range, or `*` for every address.
    pub from: String,
}

impl AclRow {
    /// Builds the row of an ACL.
    #[must_use]
    pub fn new(acl: &Acl) -> Self {
        let (pattern, name) = match &acl.name {
            NamePattern::Any => ("literal", "*"),
            NamePattern::Exactly(name) => ("literal", name.as_str()),
            NamePattern::Prefix(prefix) => ("prefixed", prefix.as_str()),
        };
        let user = acl.user.as_ref();
        Self {
            user: user.map_or_else(|| "*".to_owned(), ToString::to_string),
            permission: match acl.permission {
                Permission::Allow => "allow",
                Permission::Deny => "deny",
            },
            operation: acl.operation.map_or("All", Operation::name),
            resource: match acl.kind {
                ResourceKind::Topic => "topic",
                ResourceKind::Group => "group",
                ResourceKind::Cluster => "cluster",
                ResourceKind::TransactionalId => "transactional-id",
            },
            pattern,
            name: name.to_owned(),
            from: acl.host.to_string(),
        }
    }
}

/// A quota. The name `default` stands for every user, client id or address without a quota of its own.
#[derive(Clone, Debug, Serialize)]
pub struct QuotaRow {
    /// The user, if the quota applies per user.
    pub user: Option<String>,
    /// The client id, if the quota applies per client id.
    pub client_id: Option<String>,
    /// The client address, if the quota applies per address.
    pub address: Option<String>,
    /// The limited quantity, by Kafka's name.
    pub quota: &'static str,
    /// The limit, in the unit of the quantity.
    pub limit: f64,
}

impl QuotaRow {
    /// Builds the row of a quota.
    #[must_use]
    pub fn new(quota: &QuotaInfo) -> Self {
        let default = || "default".to_owned();
        let name = |name: &Option<QuotaName>| {
            name.as_ref().map(|name| match name {
                QuotaName::Named(name) => name.clone(),
                QuotaName::Default => default(),
            })
        };
        let (user, client_id, address) = match &quota.entity {
            QuotaEntity::Client { user, client_id } => (name(user), name(client_id), None),
            QuotaEntity::Address(ip) => {
                let address = ip.map_or_else(default, |ip| ip.to_string());
                (None, None, Some(address))
            }
        };
        Self {
            user,
            client_id,
            address,
            quota: quota.key.name(),
            limit: quota.rate.get(),
        }
    }
}
