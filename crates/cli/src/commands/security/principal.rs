//! Reads the users that ACLs and quotas name, in Floe's or Kafka's syntax.
//!
//! Invariant: `billing` and `User:billing` are the same user in every command and file.

use floe_client::{QuotaEntity, QuotaName, UserName};
use floe_process::failure::CommandError;

use super::user::user_name;

const USER_PREFIX: &str = "User:";
/// The name that stands for all users, client ids or addresses without a quota of their own.
pub(crate) const DEFAULT: &str = "default";

/// Kafka's prefix is dropped once, so a user whose name starts with it can still be written.
fn name_in(text: &str) -> &str {
    text.strip_prefix(USER_PREFIX).unwrap_or(text)
}

/// The text that is read as the user with this name.
pub(crate) fn spelled(name: &str) -> String {
    if name.starts_with(USER_PREFIX) {
        return format!("{USER_PREFIX}{name}");
    }
    name.to_owned()
}

/// The user or group of an ACL, or `None` for all users.
pub(crate) fn of_acl(text: &str) -> Result<Option<UserName>, CommandError> {
    match name_in(text) {
        "*" => Ok(None),
        name => user_name(name).map(Some),
    }
}

/// The user of a quota.
pub(crate) fn of_quota(text: &str) -> QuotaName {
    match text {
        DEFAULT => QuotaName::Default,
        _ => QuotaName::Named(name_in(text).to_owned()),
    }
}

/// Where earlier releases, which kept Kafka's prefix, stored the quota of `entity` whose user was written as `text`.
pub(crate) fn former_entity(entity: &QuotaEntity, text: &str) -> Option<QuotaEntity> {
    let QuotaEntity::Client { client_id, .. } = entity else {
        return None;
    };

    text.starts_with(USER_PREFIX).then(|| QuotaEntity::Client {
        user: Some(QuotaName::Named(text.to_owned())),
        client_id: client_id.clone(),
    })
}

/// Why a quota probably applies to no client. Its name is not reinterpreted, because that could throttle all of them.
pub(crate) fn quota_warning(entity: &QuotaEntity) -> Option<String> {
    let QuotaEntity::Client { user, client_id } = entity else {
        return None;
    };

    for name in [user, client_id] {
        if let Some(QuotaName::Named(name)) = name
            && (name.contains('*') || name == "<default>")
        {
            return Some(format!(
                "this quota applies only to the literal name '{name}'; for all that have no quota of their own, write '{DEFAULT}'"
            ));
        }
    }

    match user {
        Some(QuotaName::Named(name)) if name.starts_with("Group:") => Some(format!(
            "this quota does not apply to the members of '{name}'; each user needs a quota of its own"
        )),
        Some(QuotaName::Named(name)) if name.starts_with(USER_PREFIX) => Some(format!(
            "this quota applies only to the literal name '{name}', and not to user '{}'",
            name_in(name)
        )),
        Some(_) | None => None,
    }
}
