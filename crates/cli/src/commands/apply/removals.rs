//! The flags of `floe apply` that select which ACLs and quotas are removed.
//!
//! Invariant: with a prefix, nothing is removed that also applies to a name without that prefix.

use clap::Args;
use floe_client::{Acl, NamePattern, QuotaEntity, QuotaName, ResourceKind};

#[derive(Args, Debug, Default)]
pub(super) struct Removals {
    /// Remove every ACL that the files lack, in the whole cluster unless --prefix is given
    #[arg(long)]
    pub(super) remove_acls: bool,
    /// Remove every quota that the files lack, in the whole cluster unless --prefix is given
    #[arg(long)]
    pub(super) remove_quotas: bool,
    /// Remove only the ACLs of resources, and the quotas of users or client ids, whose names start with this text; can be
    /// repeated
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = parse_prefix)]
    pub(super) prefixes: Vec<String>,
}

/// An unset variable in a script must not select the whole cluster.
fn parse_prefix(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('*') {
        return Err("expected the start of the names without a wildcard, such as pay.");
    }
    Ok(text.to_owned())
}

impl Removals {
    pub(super) fn is_limited(&self) -> bool {
        !self.prefixes.is_empty()
    }

    fn has_prefix(&self, name: &str) -> bool {
        self.prefixes.iter().any(|it| name.starts_with(it.as_str()))
    }

    /// Whether `--remove-acls` may remove this ACL.
    pub(super) fn covers_acl(&self, acl: &Acl) -> bool {
        if !self.is_limited() {
            return true;
        }

        match &acl.name {
            NamePattern::Exactly(name) | NamePattern::Prefix(name) => {
                acl.kind != ResourceKind::Cluster && self.has_prefix(name)
            }
            NamePattern::Any => false,
        }
    }

    /// Whether `--remove-quotas` may remove this quota. It belongs to its user, or else to its client id.
    pub(super) fn covers_quota(&self, entity: &QuotaEntity) -> bool {
        if !self.is_limited() {
            return true;
        }

        match entity {
            QuotaEntity::Client {
                user: Some(QuotaName::Named(name)),
                ..
            }
            | QuotaEntity::Client {
                client_id: Some(QuotaName::Named(name)),
                ..
            } => self.has_prefix(name),
            QuotaEntity::Client { .. } | QuotaEntity::Address(_) => false,
        }
    }
}
