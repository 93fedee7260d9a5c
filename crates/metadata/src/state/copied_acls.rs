//! Remembers which ACLs were copied from the source of a mirror, so that a revocation there removes no local ACL.
//!
//! Sources are known by their cluster ids, because ACLs can be copied before a mirror exists, and remain after it.
//!
//! Invariants:
//! - Only an ACL that exists is remembered, so the limit on ACLs bounds this state too.
//! - An ACL that an administrator adds is local from then on, even if it was copied before.

use std::collections::BTreeSet;

use floe_access::{AccessChange, AccessEdit, Acl, AclEdit};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::State;

/// An ACL that more sources have in common becomes local. A cluster cannot have more mirrors than this at once.
const SOURCES_MAX: usize = 16;

/// The copied ACLs, each with the clusters that it came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedAcls(RedBlackTreeMapSync<Acl, BTreeSet<String>>);

impl CopiedAcls {
    /// Whether the ACL was copied from any source.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.0.contains_key(acl)
    }

    /// Whether the ACL was copied from this cluster.
    #[must_use]
    pub fn is_from(&self, acl: &Acl, source_cluster: &str) -> bool {
        self.0
            .get(acl)
            .is_some_and(|sources| sources.contains(source_cluster))
    }

    pub(crate) fn insert(&mut self, acl: Acl, source_cluster: &str) {
        let mut sources = self.0.get(&acl).cloned().unwrap_or_default();
        sources.insert(source_cluster.to_owned());

        if sources.len() > SOURCES_MAX {
            self.0.remove_mut(&acl);
        } else {
            self.0.insert_mut(acl, sources);
        }
    }

    /// Returns whether this was the ACL's last source.
    pub(crate) fn revoke(&mut self, acl: &Acl, source_cluster: &str) -> bool {
        let Some(sources) = self.0.get_mut(acl) else {
            return false;
        };

        sources.remove(source_cluster);
        sources.is_empty() && self.0.remove_mut(acl)
    }

    /// Forgets the ACL that an administrator's change adds or removes.
    pub(crate) fn forget(&mut self, change: &AccessChange) {
        match change {
            AccessChange::Plain(AccessEdit::AddRule(rule) | AccessEdit::RemoveRule(rule)) => {
                self.0.remove_mut(&Acl::from(rule.clone()));
            }
            AccessChange::Range(AclEdit::Add(acl) | AclEdit::Remove(acl)) => {
                self.0.remove_mut(acl);
            }
            AccessChange::Plain(_) => {}
        }
    }
}

impl State {
    /// The ACLs that were copied from the sources of mirrors.
    #[must_use]
    pub fn copied_acls(&self) -> &CopiedAcls {
        &self.copied_acls
    }
}
