//! Adds and removes ACLs that are given in the format of `GET /api/v1/acls`.
//!
//! Invariants:
//! - A request is applied completely or not at all.
//! - Every field is required, so that an omission cannot widen an ACL.
//! - Every listed ACL can be removed, including one that is no longer valid to add.

use std::collections::BTreeSet;

use floe_admin::security::{AclRow, acl_warnings};
use floe_client::{
    Acl, AclEdit, AclHost, Admin, NamePattern, Operation, Permission, ResourceKind, UserName,
};
use floe_web::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AclChanges {
    #[serde(default)]
    add: Vec<AclFields>,
    #[serde(default)]
    remove: BTreeSet<AclFields>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct AclFields {
    user: String,
    permission: String,
    operation: String,
    resource: String,
    pattern: String,
    name: String,
    from: String,
}

impl AclFields {
    fn of(acl: &Acl) -> Self {
        let row = AclRow::new(acl);
        Self {
            user: row.user,
            permission: row.permission.to_owned(),
            operation: row.operation.to_owned(),
            resource: row.resource.to_owned(),
            pattern: row.pattern.to_owned(),
            name: row.name,
            from: row.from,
        }
    }

    fn parse(self) -> Result<Acl, ApiError> {
        let kinds = [
            ("topic", ResourceKind::Topic),
            ("group", ResourceKind::Group),
            ("transactional-id", ResourceKind::TransactionalId),
            ("cluster", ResourceKind::Cluster),
        ];
        let permissions = [("allow", Permission::Allow), ("deny", Permission::Deny)];
        let mut operations = vec![("All", None)];
        operations.extend(Operation::ALL.map(|one| (one.name(), Some(one))));
        let is_prefix = choose(
            "pattern",
            &self.pattern,
            &[("literal", false), ("prefixed", true)],
        )?;
        Ok(Acl {
            kind: choose("resource", &self.resource, &kinds)?,
            name: match is_prefix {
                true => NamePattern::Prefix(self.name),
                false if self.name == "*" => NamePattern::Any,
                false => NamePattern::Exactly(self.name),
            },
            user: match self.user.strip_prefix("User:").unwrap_or(&self.user) {
                "*" => None,
                name => Some(UserName::new(name).map_err(ApiError::invalid)?),
            },
            permission: choose("permission", &self.permission, &permissions)?,
            operation: choose("operation", &self.operation, &operations)?,
            host: self.from.parse::<AclHost>().map_err(ApiError::invalid)?,
        })
    }
}

fn choose<T: Copy>(field: &str, word: &str, choices: &[(&str, T)]) -> Result<T, ApiError> {
    let found = choices.iter().find(|(name, _)| *name == word);
    found.map(|&(_, choice)| choice).ok_or_else(|| {
        let names: Vec<_> = choices.iter().map(|&(name, _)| name).collect();
        ApiError::invalid(format!("{field} must be one of: {}", names.join(", ")))
    })
}

pub(super) async fn alter(admin: &Admin, changes: AclChanges) -> Result<Value, ApiError> {
    let added = changes.add.into_iter().map(AclFields::parse);
    let added = added.collect::<Result<Vec<_>, _>>()?;
    let removed = match changes.remove.is_empty() {
        true => Vec::new(),
        false => find(admin.acls().await?, &changes.remove)?,
    };
    let answer =
        json!({ "added": added.len(), "removed": removed.len(), "warnings": acl_warnings(&added) });
    let edits = removed.into_iter().map(AclEdit::Remove);
    let edits = edits.chain(added.into_iter().map(AclEdit::Add)).collect();
    admin.alter_acls(edits).await?;
    Ok(answer)
}

/// Selects the stored ACLs that are listed as `wanted`. A missing one is an error, because a typing mistake must not
/// look like revoked access.
fn find(mut stored: Vec<Acl>, wanted: &BTreeSet<AclFields>) -> Result<Vec<Acl>, ApiError> {
    stored.retain(|acl| wanted.contains(&AclFields::of(acl)));
    let found: BTreeSet<_> = stored.iter().map(AclFields::of).collect();
    let Some(acl) = wanted.difference(&found).next() else {
        return Ok(stored);
    };
    let error = format!(
        "no such ACL: {} {} {} on {} {} from host {}",
        acl.permission, acl.user, acl.operation, acl.resource, acl.name, acl.from
    );
    Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", error).next("floe acl list"))
}
