//! Authorizes, proposes and audits changes of users, ACLs, quotas and the access mode.
//!
//! Invariant: every such change, from any protocol, passes through `change_access`, which authorizes it against
//! metadata that the controller has confirmed.

use std::sync::Arc;

use floe_access::{
    Access, AccessChange, AccessEdit, Acl, AclEdit, AclHost, Credential, NamePattern, Operation,
    Phase, Principal, QuotaEntity, QuotaName, Resource, UserName,
};
use floe_metadata::Command;
use floe_model::Level;

use super::Security;
use crate::error::Error;
use crate::features::security::audit::AuditedChange;
use crate::features::security::authorization::CONFIRM_LIMIT;
use crate::features::security::enforcement::refused;
use crate::features::security::sessions::SESSION_ENDED;
use crate::metadata::METADATA_TIMEOUT;

/// With this many ACLs, a command fits into a control message.
const COPIED_ACLS_PER_COMMAND: usize = 1_000;

impl Security {
    /// Changes users, ACLs and quotas atomically, together with any changes that the edits imply.
    ///
    /// # Errors
    /// The principal is not authorized, an edit is refused, or the controller did not respond.
    pub(crate) async fn alter_access(
        &self,
        principal: &Principal,
        edits: Vec<AccessEdit>,
    ) -> Result<(), Error> {
        self.change_access(principal, edits.into_iter().map(Into::into).collect(), None)
            .await
    }

    /// Adds and removes ACLs atomically. ACLs for address ranges require feature level 6.
    ///
    /// # Errors
    /// The same as for `alter_access`.
    pub(crate) async fn alter_acls(
        &self,
        principal: &Principal,
        edits: Vec<AclEdit>,
    ) -> Result<(), Error> {
        self.change_access(principal, edits.into_iter().map(Into::into).collect(), None)
            .await
    }

    /// Adds and removes the ACLs of a mirror's source, in their order. From feature level 17 on, they count as copied.
    ///
    /// # Errors
    /// The same as for `alter_access`. The first edits may then have been applied.
    pub(crate) async fn copy_acls(
        &self,
        principal: &Principal,
        source_cluster: &str,
        edits: &[AclEdit],
    ) -> Result<(), Error> {
        for part in edits.chunks(COPIED_ACLS_PER_COMMAND) {
            let changes = part.iter().cloned().map(Into::into).collect();
            let remembers = self.core.metadata.state().level() >= Level::MIRRORED_ACLS;
            let copy = remembers.then(|| Command::CopyAcls {
                source_cluster: source_cluster.to_owned(),
                edits: part.to_vec(),
                seed: self.seed(),
            });

            self.change_access(principal, changes, copy).await?;
        }
        Ok(())
    }

    /// `copy` is the command that makes the `edits`, if they come from the source of a mirror.
    async fn change_access(
        &self,
        principal: &Principal,
        mut edits: Vec<AccessChange>,
        copy: Option<Command>,
    ) -> Result<(), Error> {
        self.core.check_serving_metadata()?;
        let is_setup = edits.contains(&AccessEdit::OnlyFirst.into());
        if !is_setup {
            self.await_founding().await?;
        }

        let confirmed = self.confirmed_for(principal, &edits).await;
        let access = confirmed.inspect_err(|failure| {
            // Any client can cause this failure to confirm the metadata. The failure is therefore written to the audit
            // log only for changes that the principal may make according to the local metadata.
            let local = self.access();
            let allowed = edits
                .iter()
                .filter(|edit| local.may_change(principal, edit));
            for change in allowed.filter_map(|edit| audited(&local, principal, edit)) {
                change.failed(failure);
            }
        })?;
        let own_password = self.authorize_edits(&access, principal, &edits)?;
        // An empty list of changes passes authorization for any client, so it must not be written to the metadata log.
        if edits.is_empty() {
            return Ok(());
        }
        check_new_user_names(self, &edits)?;
        // The implied edits are not checked, because they can repeat a stored ACL that never matches.
        let mut added = edits.iter().filter_map(AccessChange::added_acl);
        let checked = added.try_for_each(|acl| self.check_acl(&acl));
        edits.extend(access.implied_edits(&edits));
        let changes = edits
            .iter()
            .filter_map(|edit| audited(&access, principal, edit));
        let changes: Vec<_> = changes.collect();
        let command = copy.unwrap_or_else(|| self.command_for(edits, own_password));
        let result = match checked {
            Ok(()) => self.propose(&command).await,
            Err(error) => Err(error),
        };
        for change in changes {
            change.record_ref(&result);
        }
        result
    }

    /// Returns the users and ACLs after confirming with the controller that they are current.
    ///
    /// Any client can trigger this round trip, so it is normally shared between requests and rate-limited. If the local
    /// metadata already authorizes the principal, the request gets its own round trip, so that consecutive changes are
    /// fast.
    async fn confirmed_for(
        &self,
        principal: &Principal,
        edits: &[AccessChange],
    ) -> Result<Arc<Access>, Error> {
        let local = self.access();
        if !edits.is_empty() && edits.iter().all(|edit| local.may_change(principal, edit)) {
            let view = self.core.controller.confirm(CONFIRM_LIMIT).await;
            let view = view.map_err(|_| Error::NotController(None))?;
            return Ok(Arc::clone(view.state.access()));
        }
        self.newest_access().await
    }

    /// Checks that the principal may make these changes to users, ACLs and quotas. If the changes are allowed only
    /// because they change the principal's own password, returns the user and the user's current credential.
    fn authorize_edits(
        &self,
        access: &Access,
        principal: &Principal,
        edits: &[AccessChange],
    ) -> Result<Option<(UserName, Credential)>, Error> {
        let has_ended = principal.has_session_ended();
        let is_denied = |edit: &&AccessChange| has_ended || !access.may_change(principal, edit);
        let Some(denied) = edits.iter().find(is_denied) else {
            return Ok(None);
        };
        let reason = match own_password_change(principal, edits) {
            _ if has_ended => SESSION_ENDED.to_owned(),
            Some(own) => return Ok(Some(own)),
            None if principal.token.is_some() => {
                let reason = denial_reason(access, principal, denied);
                format!("{reason}; the holder of a token is never a superuser")
            }
            None => denial_reason(access, principal, denied),
        };
        let (action, resource) = action_and_resource(access, denied);
        self.audit_denial(principal, action, &resource, &reason);
        Err(Error::Denied(reason))
    }

    /// Checks an ACL that is about to be added.
    ///
    /// # Errors
    /// The ACL can never match a request.
    pub(crate) fn check_acl(&self, acl: &Acl) -> Result<(), Error> {
        let checked = self
            .access()
            .check_acl(acl, self.core.config.tokens.is_some());
        checked.map_err(|error| refused(error.to_string()))
    }

    fn seed(&self) -> [u8; 32] {
        let rng = &self.core.env.rng;
        let mut seed = [0; 32];
        seed[..16].copy_from_slice(&rng.bytes16());
        seed[16..].copy_from_slice(&rng.bytes16());
        seed
    }

    fn command_for(
        &self,
        edits: Vec<AccessChange>,
        own_password: Option<(UserName, Credential)>,
    ) -> Command {
        let seed = self.seed();
        match (AccessChange::all_plain(&edits), own_password) {
            (Some(edits), Some((user, current))) => Command::ChangeOwnPassword {
                user,
                current,
                edits,
            },
            (Some(edits), None) => Command::AlterAccess { edits, seed },
            // The changes include an ACL for an address range. They cannot be a change of the principal's own password,
            // so `own_password` is ignored.
            (None, _) => Command::AlterAccessWithRanges {
                changes: edits,
                seed,
            },
        }
    }

    async fn propose(&self, command: &Command) -> Result<(), Error> {
        self.core.propose_once(command, METADATA_TIMEOUT).await?;
        Ok(())
    }
}

/// Refuses to create a user with the name of a group, who would get the ACLs of that group, or with an invisible byte
/// order mark in the name.
fn check_new_user_names(security: &Security, edits: &[AccessChange]) -> Result<(), Error> {
    let named = edits.iter().filter_map(|edit| match edit.plain()? {
        AccessEdit::SetPassword { user, .. } | AccessEdit::SetSuperuser { user, .. } => Some(user),
        _ => None,
    });
    for name in named {
        if security.is_reserved_for_group(name) {
            return Err(refused(format!(
                "'{name}' names a group in ACLs, and cannot be the name of a user"
            )));
        }
        if name.as_str().contains('\u{feff}') && security.access().user(name).is_none() {
            let name = name.as_str().escape_debug();
            return Err(refused(format!(
                "remove the byte order mark from the user name '{name}'"
            )));
        }
    }
    Ok(())
}

/// Returns the principal's user name and current credential, if the principal authenticated with a password and the
/// edits change only that password.
fn own_password_change(
    principal: &Principal,
    edits: &[AccessChange],
) -> Option<(UserName, Credential)> {
    let (own, credential) = (
        principal.user.as_ref()?,
        principal.session.as_ref()?.credential()?,
    );
    let are_own = edits.iter().all(|edit| match edit.plain() {
        Some(AccessEdit::SetPassword { user, .. }) => user == own,
        _ => false,
    });
    are_own.then(|| (own.clone(), credential.clone()))
}

fn denial_reason(access: &Access, principal: &Principal, edit: &AccessChange) -> String {
    let is_quota = matches!(edit.plain(), Some(AccessEdit::SetQuota { .. }));
    match access.phase() {
        Phase::Open => {
            "the cluster has no superuser yet; create the first one on the host of a node:  \
             floe user create NAME --superuser --local DATA_DIR"
                .to_owned()
        }
        Phase::Prepared if is_quota => {
            "an anonymous client cannot change quotas once a superuser exists: authenticate first"
                .to_owned()
        }
        Phase::Prepared => format!(
            "{principal} is not a superuser, and only superusers can change users and ACLs until ACLs are enforced"
        ),
        Phase::Closed if is_quota => {
            format!("{principal} is not allowed: AlterConfigs on the cluster")
        }
        Phase::Closed => format!(
            "{principal} is not allowed: changing ACLs and users requires the Alter permission for the cluster, and only a superuser can change superusers or the access mode"
        ),
    }
}

/// Starts the audit record of an edit, unless the edit is known to change nothing.
fn audited(access: &Access, principal: &Principal, edit: &AccessChange) -> Option<AuditedChange> {
    let (action, resource) = action_and_resource(access, edit);
    let change = || AuditedChange::begin(principal, action, &resource);
    let edit = match edit {
        AccessChange::Plain(edit) => edit,
        AccessChange::Range(AclEdit::Add(acl) | AclEdit::Remove(acl)) => {
            return Some(with_acl(change(), acl));
        }
    };
    Some(match edit {
        AccessEdit::OnlyFirst => return None,
        AccessEdit::SetPassword { mechanism, .. } => change().with("mechanism", mechanism.name()),
        AccessEdit::RemovePassword { user, mechanism } => {
            access.user(user)?.records.get(mechanism)?;
            change().with("mechanism", mechanism.name())
        }
        AccessEdit::SetSuperuser { is_superuser, .. } => change().with("superuser", is_superuser),
        AccessEdit::AddRule(rule) | AccessEdit::RemoveRule(rule) => {
            with_acl(change(), &rule.clone().into())
        }
        AccessEdit::SetWithoutRules { is_allowed } => change().with("allow", is_allowed),
        AccessEdit::SetQuota { key, rate, .. } => change()
            .with("quota", key.name())
            .with_some("value", rate.map(|rate| rate.get())),
        AccessEdit::RemoveUser { .. } | AccessEdit::SetClosed { .. } => change(),
    })
}

fn with_acl(change: AuditedChange, acl: &Acl) -> AuditedChange {
    let change = change
        .with("user", acl.user.as_ref().map_or("*", UserName::as_str))
        .with("permission", acl.permission)
        .with("operation", acl.operation.map_or("All", Operation::name));
    match acl.host {
        AclHost::Any => change,
        host => change.with("host", format_args!("{host}")),
    }
}

fn action_and_resource(access: &Access, edit: &AccessChange) -> (&'static str, String) {
    let edit = match edit {
        AccessChange::Plain(edit) => edit,
        AccessChange::Range(AclEdit::Add(acl)) => return ("create_acl", pattern(acl)),
        AccessChange::Range(AclEdit::Remove(acl)) => return ("delete_acl", pattern(acl)),
    };
    let named = |user: &UserName| format!("user '{user}'");
    let cluster = Resource::Cluster.to_string();
    match edit {
        AccessEdit::SetPassword { user, .. } => match access.user(user) {
            Some(_) => ("set_password", named(user)),
            None => ("create_user", named(user)),
        },
        AccessEdit::RemovePassword { user, .. } => ("delete_credential", named(user)),
        AccessEdit::RemoveUser { user } => ("delete_user", named(user)),
        AccessEdit::SetSuperuser { user, .. } => ("set_superuser", named(user)),
        AccessEdit::AddRule(rule) => ("create_acl", pattern(&rule.clone().into())),
        AccessEdit::RemoveRule(rule) => ("delete_acl", pattern(&rule.clone().into())),
        AccessEdit::SetClosed { is_closed: true } => ("close_cluster", cluster),
        AccessEdit::SetClosed { is_closed: false } => ("open_cluster", cluster),
        AccessEdit::SetWithoutRules { .. } => ("set_default_access", cluster),
        AccessEdit::SetQuota { entity, rate, .. } => match rate {
            Some(_) => ("set_quota", quota_entity(entity)),
            None => ("delete_quota", quota_entity(entity)),
        },
        AccessEdit::OnlyFirst => ("initialize_users", cluster),
    }
}

/// The resources of an ACL, as the audit log and `floe doctor` name them.
pub(crate) fn pattern(acl: &Acl) -> String {
    let kind = format!("{:?}", acl.kind).to_lowercase();
    match &acl.name {
        NamePattern::Any => format!("{kind} '*'"),
        NamePattern::Exactly(name) => format!("{kind} '{name}'"),
        NamePattern::Prefix(prefix) => format!("{kind} prefix '{prefix}'"),
    }
}

fn quota_entity(entity: &QuotaEntity) -> String {
    match entity {
        QuotaEntity::Address(Some(address)) => format!("address {address}"),
        QuotaEntity::Address(None) => "default address".to_owned(),
        QuotaEntity::Client { user, client_id } => {
            let parts = [("user", user), ("client id", client_id)].into_iter();
            let parts = parts.filter_map(|(kind, name)| match name.as_ref()? {
                QuotaName::Named(name) => Some(format!("{kind} '{name}'")),
                QuotaName::Default => Some(format!("default {kind}")),
            });
            parts.collect::<Vec<_>>().join(", ")
        }
    }
}
