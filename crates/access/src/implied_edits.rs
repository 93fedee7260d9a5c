//! Computes the edits that a requested change of users implies.
//!
//! The proposing node appends them to the same command. They are ordinary edits, so nodes of earlier releases
//! apply them too.
//!
//! Invariants:
//! - After a password change, no earlier password of the user is valid.
//! - Deleting a user never widens the access of any principal.

use std::collections::BTreeSet;

use crate::{Access, AccessEdit, Mechanism, Permission, Rule, UserName};

impl Access {
    /// The edits that must be applied together with `edits`, after them.
    #[must_use]
    pub fn implied_edits(&self, edits: &[AccessEdit]) -> Vec<AccessEdit> {
        let mut implied = stale_credentials(edits);
        implied.extend(self.rules_of_deleted_users(edits));
        implied
    }

    /// Removes the allow rules of deleted users, so that a new user of the same name does not inherit them. Deny
    /// rules stay, because a certificate can authenticate the same principal.
    fn rules_of_deleted_users(&self, edits: &[AccessEdit]) -> Vec<AccessEdit> {
        let (mut deleted, mut added) = (BTreeSet::<&UserName>::new(), BTreeSet::new());
        for edit in edits {
            match edit {
                AccessEdit::RemoveUser { user } => drop(deleted.insert(user)),
                AccessEdit::AddRule(rule) => drop(added.insert(rule)),
                _ => {}
            }
        }
        if deleted.is_empty() {
            return Vec::new();
        }
        let (removed, kept): (Vec<Rule>, Vec<Rule>) = self.rules().partition(|rule| {
            rule.grant.permission == Permission::Allow
                && rule
                    .user
                    .as_ref()
                    .is_some_and(|user| deleted.contains(user))
                && !added.contains(rule)
        });
        let mut implied = Vec::new();
        // In this mode a resource without ACLs is open to every user, so its last ACL must leave one behind.
        if self.allows_without_rules() {
            let mut covered: BTreeSet<_> = kept.iter().map(|one| (one.kind, &one.name)).collect();
            for rule in &removed {
                if covered.insert((rule.kind, &rule.name)) {
                    let mut denial = rule.clone();
                    denial.grant.permission = Permission::Deny;
                    implied.push(AccessEdit::AddRule(denial));
                }
            }
        }
        implied.extend(removed.into_iter().map(AccessEdit::RemoveRule));
        implied
    }
}

/// Removes the credentials that a password change does not replace. A node receives only salted hashes, so it
/// cannot tell whether they belong to the new password. They are removed whether or not they exist now, which
/// keeps the result right if another change is committed first.
fn stale_credentials(edits: &[AccessEdit]) -> Vec<AccessEdit> {
    let set = edits.iter().filter_map(|edit| match edit {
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
        .collect()
}
