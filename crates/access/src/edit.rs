//! Changes of users, ACLs and quotas, and the reasons for refusing them.

use serde::{Deserialize, Serialize};

use crate::quota::QuotaKey;
use crate::{Mechanism, QuotaEntity, QuotaRate, Rule, ScramRecord, UserName};

/// One change of users, ACLs or quotas. Edits are idempotent, so repeating one is not an error. The enum is stored
/// in the metadata log, so the order of its variants must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessEdit {
    /// Sets a user's password for one SCRAM mechanism, and creates the user if necessary. The user's credentials for
    /// other mechanisms are deleted, because they may belong to an earlier password. Credentials that the same request
    /// sets are kept.
    SetPassword {
        /// The user.
        user: UserName,
        /// The SCRAM mechanism.
        mechanism: Mechanism,
        /// The credential that verifies the password.
        record: ScramRecord,
    },
    /// Deletes a user's credential for one SCRAM mechanism. If that was the user's last credential, the user is deleted
    /// too. Superusers are kept even without a credential.
    RemovePassword {
        /// The user.
        user: UserName,
        /// The SCRAM mechanism.
        mechanism: Mechanism,
    },
    /// Deletes a user and that user's allow ACLs.
    RemoveUser {
        /// The user.
        user: UserName,
    },
    /// Grants or revokes superuser status. A superuser is not subject to ACLs.
    SetSuperuser {
        /// The user, who is created if necessary.
        user: UserName,
        /// Whether the user is a superuser.
        is_superuser: bool,
    },
    /// Adds an ACL.
    AddRule(Rule),
    /// Removes an ACL.
    RemoveRule(Rule),
    /// Starts or stops requiring authentication and enforcing ACLs.
    SetClosed {
        /// Whether authentication is required and ACLs are enforced.
        is_closed: bool,
    },
    /// Sets the default for resources that no ACL matches, like Kafka's `allow.everyone.if.no.acl.found`.
    SetWithoutRules {
        /// Whether every authenticated user has full access to resources that no ACL matches.
        is_allowed: bool,
    },
    /// Sets or removes a quota.
    SetQuota {
        /// The user, client id or address to which the quota applies.
        entity: QuotaEntity,
        /// The type of quota.
        key: QuotaKey,
        /// The limit, or `None` to remove the quota.
        rate: Option<QuotaRate>,
    },
    /// Makes the whole request fail if the cluster has ever had a user.
    OnlyFirst,
}

/// Why a list of edits was refused. None of the edits was applied. The enum is sent between nodes, so variants can
/// only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EditRefusal {
    /// Too many users, ACLs or quotas.
    #[error("a cluster can have at most {max} {what}")]
    TooMany {
        /// The kind of item.
        what: TooMany,
        /// The maximum.
        max: usize,
    },
    /// The change would leave no superuser who can authenticate with a password.
    #[error("no superuser with a password would be left: create another one first")]
    LastSuperuser,
    /// Authentication cannot be required before a superuser exists.
    #[error("there is no superuser yet: create one first")]
    NoSuperuser,
    /// A SCRAM credential has invalid parameters.
    #[error(
        "the credential of user '{user}' is invalid: it must have {} to {} iterations, \
         a salt, and keys of the length that {mechanism} uses",
        ScramRecord::ITERATIONS_MIN,
        ScramRecord::ITERATIONS_MAX
    )]
    UnsoundRecord {
        /// The user.
        user: UserName,
        /// The SCRAM mechanism.
        mechanism: Mechanism,
    },
    /// The resource name of an ACL is empty or too long.
    #[error("the resource name of an ACL must have 1 to {max} bytes")]
    RuleName {
        /// The maximum.
        max: usize,
    },
    /// The type of quota does not apply to this type of entity.
    #[error("{} cannot be limited for this entity", key.name())]
    QuotaOfOthers {
        /// The quota.
        key: QuotaKey,
    },
    /// The quota has no entity, or the entity's name is too long.
    #[error(
        "a quota must apply to a user, a client id or an address, with a name of at most {max} bytes"
    )]
    QuotaEntity {
        /// The maximum.
        max: usize,
    },
    /// [`AccessEdit::OnlyFirst`] was not met.
    #[error("the cluster already has or once had users")]
    HadUsers,
    /// A user tried to change their own password on a connection that was authenticated with an earlier password.
    #[error(
        "the password has changed since this connection was authenticated: connect again with the current password"
    )]
    StaleCredential,
}

/// The kind of item whose limit was exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum TooMany {
    Users,
    Rules,
    Quotas,
}

impl std::fmt::Display for TooMany {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Users => "users",
            Self::Rules => "ACLs",
            Self::Quotas => "quotas",
        })
    }
}
