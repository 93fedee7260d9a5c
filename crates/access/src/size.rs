//! Estimates the memory of users, ACLs and quotas, including their copies in snapshots.

use floe_model::limits::STATE_COPIES;

use crate::{Acl, NamePattern, QuotaEntity, QuotaName, User, UserName};

/// A user with a credential for each SCRAM mechanism, so that changing a password does not add to the estimate.
const USER_BYTES: usize = 1280;
/// The part of a salt that [`USER_BYTES`] covers.
const USUAL_SALT_BYTES: usize = 64;
const ACL_BYTES: usize = 640;
const QUOTA_BYTES: usize = 384;

pub(crate) fn of_user(name: &UserName, user: &User) -> usize {
    let salts = user.records.values().map(|record| record.salt.len());
    let long_salts: usize = salts.map(|len| len.saturating_sub(USUAL_SALT_BYTES)).sum();
    USER_BYTES + STATE_COPIES * (name.as_str().len() + long_salts)
}

pub(crate) fn of_acl(acl: &Acl) -> usize {
    let resource = match &acl.name {
        NamePattern::Any => 0,
        NamePattern::Exactly(name) | NamePattern::Prefix(name) => name.len(),
    };
    let user = acl.user.as_ref().map_or(0, |user| user.as_str().len());
    ACL_BYTES + STATE_COPIES * (resource + user)
}

pub(crate) fn of_quota(entity: &QuotaEntity) -> usize {
    let len = |name: &Option<QuotaName>| match name {
        Some(QuotaName::Named(name)) => name.len(),
        Some(QuotaName::Default) | None => 0,
    };
    match entity {
        QuotaEntity::Client { user, client_id } => {
            QUOTA_BYTES + STATE_COPIES * (len(user) + len(client_id))
        }
        QuotaEntity::Address(_) => QUOTA_BYTES,
    }
}
