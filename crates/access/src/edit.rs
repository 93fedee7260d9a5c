//! Changes of users, rules and quotas, and why one is refused.

use serde::{Deserialize, Serialize};

use crate::quota::QuotaKey;
use crate::{Mechanism, QuotaEntity, QuotaRate, Rule, ScramRecord, UserName};

/// One change. What is so already stays so: an edit that comes twice is no error. Append-only: it stands in
/// the log of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessEdit {
    /// Sets a user's password, and creates the user if necessary. The node that proposes this edit removes the
    /// credentials of mechanisms that the same request does not set, because they may be of an earlier password.
    SetPassword {
        /// The user.
        user: UserName,
        /// For which way to log in.
        mechanism: Mechanism,
        /// What the password is checked against.
        record: ScramRecord,
    },
    /// Takes one away. A user without any, who is no superuser, is gone.
    RemovePassword {
        /// The user.
        user: UserName,
        /// For which way to log in.
        mechanism: Mechanism,
    },
    /// Deletes a user. The node that proposes this edit also removes the ACLs that allow the user something.
    RemoveUser {
        /// The user.
        user: UserName,
    },
    /// Says whether a user may do everything.
    SetSuperuser {
        /// The user; made if there is none.
        user: UserName,
        /// Whether he may.
        is_superuser: bool,
    },
    /// Adds a rule.
    AddRule(Rule),
    /// Takes a rule away.
    RemoveRule(Rule),
    /// Closes the cluster to everybody who does not log in and to whom no rule allows what he wants, or
    /// takes that back.
    SetClosed {
        /// Whether it is closed.
        is_closed: bool,
    },
    /// Says what counts where no rule is about a resource.
    SetWithoutRules {
        /// Whether every user may do everything with it.
        is_allowed: bool,
    },
    /// Limits a client.
    SetQuota {
        /// Whom.
        entity: QuotaEntity,
        /// What.
        key: QuotaKey,
        /// How much; `None` takes the quota away.
        rate: Option<QuotaRate>,
    },
    /// Refuses the other edits if the cluster ever had a user.
    OnlyFirst,
}

/// Why edits were refused; nothing of them happened. Append-only: it travels to the proposer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EditRefusal {
    /// Too many users, rules or quotas.
    #[error("there can be {max} {what} at most")]
    TooMany {
        /// Of what.
        what: TooMany,
        /// Most.
        max: usize,
    },
    /// Nobody would be left who may change users and rules.
    #[error("no superuser with a password would be left: make another one first")]
    LastSuperuser,
    /// A cluster without a superuser cannot be closed.
    #[error("there is no superuser yet: make one first")]
    NoSuperuser,
    /// A record that no login can be checked with.
    #[error(
        "the password of '{user}' is hashed in a way that cannot be checked: {} to {} iterations, \
         a salt, and keys of {mechanism}",
        ScramRecord::ITERATIONS_MIN,
        ScramRecord::ITERATIONS_MAX
    )]
    UnsoundRecord {
        /// The user.
        user: UserName,
        /// For which way to log in.
        mechanism: Mechanism,
    },
    /// A name in a rule is empty or too long.
    #[error("a name in a rule has 1 to {max} bytes")]
    RuleName {
        /// Most.
        max: usize,
    },
    /// The quota is none that this entity can have.
    #[error("{} cannot be limited for this entity", key.name())]
    QuotaOfOthers {
        /// The quota.
        key: QuotaKey,
    },
    /// A quota for nobody, or for a name that is too long.
    #[error("a quota is for a user, a client id or an address, with a name of at most {max} bytes")]
    QuotaEntity {
        /// Most.
        max: usize,
    },
    /// [`AccessEdit::OnlyFirst`] was not met.
    #[error("the cluster has had users")]
    HadUsers,
    /// A user tried to change their own password on a connection that was authenticated with an earlier one.
    #[error(
        "the password has changed since this connection was authenticated: connect again with the current password"
    )]
    StaleCredential,
}

/// What there is too much of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the words say it")]
pub enum TooMany {
    Users,
    Rules,
    Quotas,
}

impl std::fmt::Display for TooMany {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Users => "users",
            Self::Rules => "rules",
            Self::Quotas => "quotas",
        })
    }
}
