//! Messages about users, ACLs and quotas.

use floe_access::{
    AccessEdit, Acl, Mechanism, Operation, Phase, QuotaEntity, QuotaKey, QuotaRate, Rule, UserName,
};
use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::tagged::declaration::tagged_message;

/// Selects what an [`AccessReport`] contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessQuestion {
    /// Whether to list ACLs and quotas, which can be numerous.
    pub wants_rules: bool,
}

/// The users, ACLs and quotas of the cluster, as known to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The node that produced this report.
    pub answered_by: NodeId,
    /// Whether the cluster requires authentication and enforces ACLs.
    pub phase: Phase,
    /// Whether a resource without ACLs is open to all users, like Kafka's
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_rules: bool,
    /// All users, sorted by name.
    pub users: Vec<UserInfo>,
    /// All ACLs, if they were requested.
    pub rules: Vec<Rule>,
    /// All quotas, if they were requested.
    pub quotas: Vec<QuotaInfo>,
    /// The operations that this node has allowed since it started, but would have denied with ACLs
    /// enforced.
    pub let_through: Vec<LetThroughInfo>,
    /// Running nodes whose peer port does not authenticate its callers. ACL enforcement can be enabled only when this
    /// list is empty.
    pub unguarded: Vec<NodeId>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// The user name.
    pub name: UserName,
    /// Whether the user is a superuser, to whom ACLs do not apply.
    pub is_superuser: bool,
    /// The SCRAM mechanisms with which the user can authenticate.
    pub mechanisms: Vec<Mechanism>,
}

/// A quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaInfo {
    /// The user, client id or address that the quota applies to.
    pub entity: QuotaEntity,
    /// The quantity that is limited.
    pub key: QuotaKey,
    /// The limit.
    pub rate: QuotaRate,
}

/// An operation that the ACLs do not permit, but that succeeded because they were not enforced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetThroughInfo {
    /// The principal, such as `User:alice`.
    pub asker: String,
    /// The operation.
    pub operation: Operation,
    /// The resource that was accessed.
    pub resource: String,
    /// The number of occurrences.
    pub count: u64,
    /// The time of the last occurrence, in milliseconds since the Unix epoch.
    pub last_ms: i64,
}

/// Changes to users, ACLs and quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEdits {
    /// The edits, which are applied atomically.
    pub edits: Vec<AccessEdit>,
}

/// All ACLs and quotas of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclListing {
    /// The ACLs, including those for address ranges.
    pub acls: Vec<Acl>,
    /// The quotas.
    pub quotas: Vec<QuotaInfo>,
}

tagged_message! {
    /// What a node knows of the principal that asks.
    #[non_exhaustive]
    pub struct CallerAccess {
        /// Whether ACLs hide nothing from it, because it is a superuser or they are not enforced.
        1 optional bypasses_acls: bool,
    }
}

#[cfg(test)]
mod tests {
    use floe_model::to_hex;

    use super::*;
    use crate::tagged::Tagged;
    use crate::wire;

    #[test]
    fn golden_bytes() {
        let caller = CallerAccess {
            bypasses_acls: true,
        };

        let encoded = wire::encode(&Tagged::new(&caller)).unwrap();
        assert_eq!(to_hex(&encoded), "0103020101");
        assert_eq!(Tagged::new(&caller).read().unwrap(), caller);
    }
}
