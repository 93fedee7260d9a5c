//! Users, ACLs and quotas as every node stores them in the cluster metadata, and SCRAM authentication.
//!
//! Invariants:
//! - Everything is a pure function of its arguments. The crate uses no clock, randomness or I/O; random bytes are
//!   passed in.
//! - No password is ever stored. The state contains only the SCRAM credentials that verify passwords.

mod acl;
mod acl_index;
mod credential_file;
mod edit;
mod implied_edits;
mod ineffective;
mod principal;
mod quota;
mod rule;
mod scram;
mod scram_record;
mod secret;
mod session;
mod size;
mod state;
mod token;
mod user_name;
mod users;

#[cfg(test)]
mod tests;

pub use acl::{AccessChange, Acl, AclEdit, AclHost, AddressRange, InvalidHost};
pub use acl_index::ACLS_MAX;
pub use credential_file::credential_in;
pub use edit::{AccessEdit, EditRefusal, TooMany};
pub use ineffective::IneffectiveAcl;
pub use principal::{Principal, Protocol, StoredPrincipal};
pub use quota::{ClientQuota, QuotaEntity, QuotaKey, QuotaName, QuotaRate, QuotaShare};
pub use rule::{
    Grant, ImpossibleTopic, NamePattern, Operation, Permission, RequiredPermission, Resource,
    ResourceKind, Rule,
};
pub use scram::{
    ScramClient, ScramConfirmation, ScramError, ScramServer, VerifiedLogin, check_plain,
    password_edits,
};
pub use scram_record::{FoundRecord, Mechanism, ScramRecord};
pub use secret::Secret;
pub use session::{Credential, Session};
pub use state::{Access, Phase, QUOTAS_MAX, USERS_MAX, USERS_MAX_BEFORE_LEVEL_5, User};
pub use token::keys::{Fingerprint, KeyDownload, KeyDownloader, PublicKeys, TokenSettings};
pub use token::{TOKEN_BYTES_MAX, TokenError, TokenVerification, TokenVerifier, VerifiedToken};
pub use user_name::{InvalidUserName, UserName};
