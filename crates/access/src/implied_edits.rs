//! Computes the additional changes that a change of users implies.
//!
//! The node that receives a request appends these changes to the same metadata command. They are ordinary edits, so
//! nodes of earlier releases apply them too.
//!
//! Invariants:
//! - After a password change, no credential that the user had before the request is valid.
//! - Deleting a user never widens the access of any principal.

use std::collections::BTreeSet;

use crate::{Access, AccessChange, AccessEdit, Acl, AclEdit, Mechanism, Permission, UserName};

impl Access {
    /// The additional edits that `changes` imply, such as removing the ACLs of a deleted user. They must be applied
    /// after `changes`, in the same metadata command.
    #[must_use]
    pub fn implied_edits(&self, changes: &[AccessChange]) -> Vec<AccessChange> {
        let mut implied = stale_credentials(changes);
        implied.extend(
            self.acls_of_deleted_users(changes)
                .into_iter()
                .map(Into::into),
        );
        implied
    }

    /// Removes the allow ACLs of deleted users, so that a new user of the same name does not inherit them. Deny
    /// ACLs are kept, because a certificate can still authenticate the same principal.
    fn acls_of_deleted_users(&self, changes: &[AccessChange]) -> Vec<AclEdit> {
        let deleted = changes.iter().filter_map(|change| match change.plain()? {
            AccessEdit::RemoveUser { user } => Some(user),
            _ => None,
        });
        let deleted: BTreeSet<&UserName> = deleted.collect();
        if deleted.is_empty() {
            return Vec::new();
        }
        let added: BTreeSet<Acl> = changes.iter().filter_map(AccessChange::added_acl).collect();
        let (removed, kept): (Vec<Acl>, Vec<Acl>) = self.acls().partition(|acl| {
            acl.permission == Permission::Allow
                && acl.user.as_ref().is_some_and(|user| deleted.contains(user))
                && !added.contains(acl)
        });
        let mut implied = Vec::new();
        // In this mode, every user may access a resource that has no ACLs. Removing a resource's last ACL would
        // therefore give everyone access, so that ACL is replaced by a deny ACL.
        if self.allows_without_rules() {
            let mut covered: BTreeSet<_> = kept.iter().map(|one| (one.kind, &one.name)).collect();
            for acl in &removed {
                if covered.insert((acl.kind, &acl.name)) {
                    let mut denial = acl.clone();
                    denial.permission = Permission::Deny;
                    implied.push(AclEdit::Add(denial));
                }
            }
        }
        implied.extend(removed.into_iter().map(AclEdit::Remove));
        implied
    }
}

/// When `changes` set a user's password for only one SCRAM mechanism, returns the edit that removes the user's
/// credential for the other mechanism. The removal is returned even if that credential does not exist now, because a
/// concurrent change could create it first.
///
/// A node receives only salted hashes, so it cannot tell whether two credentials belong to the same password. If one
/// request sets the credentials of both mechanisms, the node therefore keeps both.
fn stale_credentials(changes: &[AccessChange]) -> Vec<AccessChange> {
    let set = changes.iter().filter_map(|change| match change.plain()? {
        AccessEdit::SetPassword {
            user, mechanism, ..
        } => Some((user, *mechanism)),
        _ => None,
    });
    let set: BTreeSet<_> = set.collect();
    let users: BTreeSet<_> = set.iter().map(|&(user, _)| user).collect();
    let all = users
        .into_iter()
        .flat_map(|user| Mechanism::ALL.map(|mechanism| (user, mechanism)));
    all.filter(|credential| !set.contains(credential))
        .map(|(user, mechanism)| AccessEdit::RemovePassword {
            user: user.clone(),
            mechanism,
        })
        .map(AccessChange::Plain)
        .collect()
}
