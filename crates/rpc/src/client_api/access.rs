//! Messages about users, rules and quotas.

use floe_access::{
    AccessEdit, Mechanism, Operation, Phase, QuotaEntity, QuotaKey, QuotaRate, Rule, UserName,
};
use floe_model::NodeId;
use serde::{Deserialize, Serialize};

/// What to tell of who may do what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessQuestion {
    /// Whether to list rules and quotas, of which there may be many.
    pub wants_rules: bool,
}

/// Who may do what, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The node.
    pub answered_by: NodeId,
    /// How far the cluster has come with users and rules.
    pub phase: Phase,
    /// Whether every user may do everything with what no rule is about.
    pub allows_without_rules: bool,
    /// Every user, by name.
    pub users: Vec<UserInfo>,
    /// Every rule, if wanted.
    pub rules: Vec<Rule>,
    /// Every quota, if wanted.
    pub quotas: Vec<QuotaInfo>,
    /// What this node let through since its start though a closed cluster would have refused it.
    pub let_through: Vec<LetThroughInfo>,
    /// Live nodes whose peer port accepts any caller as a node. The cluster cannot be closed while there are any.
    pub unguarded: Vec<NodeId>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// The name.
    pub name: UserName,
    /// Whether the user may do everything.
    pub is_superuser: bool,
    /// How the user can log in.
    pub mechanisms: Vec<Mechanism>,
}

/// A quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaInfo {
    /// Who is limited.
    pub entity: QuotaEntity,
    /// What is limited.
    pub key: QuotaKey,
    /// To how much.
    pub rate: QuotaRate,
}

/// Something that the rules do not allow and nobody refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetThroughInfo {
    /// Who did it, such as `User:alice`.
    pub asker: String,
    /// What.
    pub operation: Operation,
    /// With what.
    pub resource: String,
    /// How often.
    pub count: u64,
    /// When last, ms since 1970.
    pub last_ms: i64,
}

/// Changes of users, rules and quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEdits {
    /// All of them, or none.
    pub edits: Vec<AccessEdit>,
}
