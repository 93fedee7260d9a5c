//! Applies changes to users, ACLs, quotas and the identity provider's keys.

use std::sync::Arc;

use floe_access::{
    Access, AccessChange, AccessEdit, AclEdit, Credential, EditRefusal, Fingerprint, USERS_MAX,
    USERS_MAX_BEFORE_LEVEL_5, UserName,
};
use floe_model::Level;

use super::{Change, Reach};
use crate::{MetadataEffect, State, TokenKeys};

pub(super) fn alter(
    state: &mut State,
    edits: Vec<impl Into<AccessChange>>,
    seed: [u8; 32],
) -> Change {
    let users_max = match state.level() >= Level::PASSWORD_CHANGES {
        true => USERS_MAX,
        false => USERS_MAX_BEFORE_LEVEL_5,
    };
    let changes: Vec<AccessChange> = edits.into_iter().map(Into::into).collect();

    state.access = Arc::new(
        state
            .access
            .edited_within(changes.clone(), seed, users_max)?,
    );
    for change in &changes {
        state.copied_acls.forget(change);
    }
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// Whether an ACL counts as copied is decided here, so that an administrator's concurrent change is never undone.
pub(super) fn copy_acls(
    state: &mut State,
    source_cluster: &str,
    edits: Vec<AclEdit>,
    seed: [u8; 32],
) -> Change {
    let mut access = Access::clone(&state.access);
    let mut copied = state.copied_acls.clone();

    for edit in edits {
        let edited = access.edited(vec![edit.clone()], seed)?;
        let is_new = edited.counts() != access.counts();

        match edit {
            AclEdit::Add(acl) if is_new || copied.contains(&acl) => {
                copied.insert(acl, source_cluster)
            }
            AclEdit::Add(_) => {}
            AclEdit::Remove(acl) => {
                if !copied.revoke(&acl, source_cluster) {
                    continue;
                }
            }
        }
        access = edited;
    }

    state.access = Arc::new(access);
    state.copied_acls = copied;
    Ok((MetadataEffect::Done, Reach::Facts))
}

pub(super) fn change_own_password(
    state: &mut State,
    user: &UserName,
    current: &Credential,
    edits: Vec<AccessEdit>,
) -> Change {
    if !current.is_current(&state.access, user) {
        return Err(EditRefusal::StaleCredential.into());
    }
    // Pass zeros as the random seed, which is ignored here. Only a cluster's first change of users, ACLs or quotas
    // stores its seed, and this user was created by an earlier change.
    alter(state, edits, [0; 32])
}

/// A proposer learns from the state whether its keys were stored, so an outdated command is not refused.
pub(super) fn store_token_keys(
    state: &mut State,
    source: Fingerprint,
    keys: TokenKeys,
) -> (MetadataEffect, Reach) {
    match state.store_token_keys(source, keys) {
        true => (MetadataEffect::Done, Reach::Facts),
        false => (MetadataEffect::Done, Reach::Nothing),
    }
}
