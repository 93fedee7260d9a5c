//! Compares the source's ACLs with this cluster's, and plans the edits that copy the differences.
//!
//! Invariants:
//! - No copied ACL admits a request that the source may deny, also if only the first edits are applied.
//! - Only an ACL that was copied from this source is removed, unless the operator asks to remove local grants too.
//! - After a cutover, no edit widens the access to what has been cut over.

use std::collections::BTreeSet;

use floe_access::{
    Acl, AclEdit, AclHost, NamePattern, Operation, Permission, ResourceKind, UserName,
};
use floe_kafka_client::SourceAcl;
use floe_metadata::State;

use super::authority::Authority;
use crate::features::mirror::peers::shortened;
use crate::features::security::changes::pattern;

/// The principal of a deny ACL whose only purpose is that its resource has an ACL.
const PLACEHOLDER: &str = "floe-mirror-placeholder";

/// What a comparison depends on, besides the ACLs of both clusters.
pub(super) struct Terms {
    pub(super) authority: Authority,
    /// Whether this cluster accepts tokens, which name a user's groups.
    pub(super) has_tokens: bool,
    /// Whether this cluster was active before its source, and so has outdated ACLs of its own.
    pub(super) is_failback: bool,
    /// Whether the allow ACLs that only this cluster has count as revoked.
    pub(super) removes_local: bool,
}

/// How the ACLs of both clusters differ. See [`floe_rpc::AccessComparison`] for the lists.
#[derive(Debug, Default)]
pub(in crate::features::mirror) struct AclDifferences {
    pub(in crate::features::mirror) missing: Vec<Acl>,
    pub(super) revoked: Vec<Acl>,
    pub(in crate::features::mirror) withheld: Vec<Acl>,
    /// The source's allow ACLs that are not copied, because they may have been revoked here since the cutover.
    pub(in crate::features::mirror) outdated: Vec<Acl>,
    pub(super) local: Vec<Acl>,
    /// The allow ACLs that are removed although they were not copied from this source.
    pub(super) removed_local: Vec<Acl>,
    /// Whether both clusters have any ACL in common, or any was copied.
    pub(super) has_copies: bool,
    /// The missing deny ACLs, once any of the source's ACLs were copied, and in a failback.
    pub(super) new_denials: Vec<Acl>,
    /// The ACLs that were copied from another source, and must now outlast a revocation there.
    shared: Vec<Acl>,
    pub(super) warnings: Vec<String>,
    pub(super) has_lost_denial: bool,
}

/// The source's ACLs, sorted by what this cluster can do with them.
#[derive(Default)]
struct Sorted {
    usable: BTreeSet<Acl>,
    /// The widest meaning of each deny ACL that would have no effect here.
    lost_denials: Vec<Acl>,
    /// The resources that have any ACL.
    resources: BTreeSet<(ResourceKind, NamePattern)>,
    warnings: Vec<String>,
}

impl Sorted {
    fn new(state: &State, acls: &[SourceAcl], has_tokens: bool) -> Self {
        let mut sorted = Self::default();

        for acl in acls {
            match acl {
                SourceAcl::Valid(acl) => sorted.add(state, acl, has_tokens),
                SourceAcl::Refused { text, scope } => {
                    sorted.warnings.push(format!("Floe would refuse {text}"));
                    if let Some(scope) = scope.clone() {
                        sorted.resources.insert((scope.kind, scope.name));
                        sorted.lost_denials.extend(scope.denial);
                    }
                }
            }
        }
        sorted
    }

    fn add(&mut self, state: &State, acl: &Acl, has_tokens: bool) {
        let is_deny = acl.permission == Permission::Deny;
        self.resources.insert((acl.kind, acl.name.clone()));

        if let Err(error) = state.access().check_acl(acl, has_tokens) {
            let text = format!("Floe would refuse {}: {error}", describe(acl));
            self.warnings.push(text);
            if is_deny {
                self.lost_denials.push(acl.clone());
            }
            return;
        }

        if is_deny && !has_tokens && acl.user.as_ref().is_some_and(UserName::is_group) {
            self.warnings.push(format!(
                "{} has no effect, because this cluster accepts no tokens, which name a user's groups",
                describe(acl)
            ));
            self.lost_denials.push(Acl {
                user: None,
                ..acl.clone()
            });
        }
        self.usable.insert(acl.clone());
    }
}

impl AclDifferences {
    /// `acls` is `None` for a source without an authorizer, which has therefore revoked nothing.
    pub(super) fn new(
        state: &State,
        source_cluster: &str,
        acls: Option<&[SourceAcl]>,
        terms: &Terms,
    ) -> Self {
        let mut found = Self::default();
        let Some(acls) = acls else {
            found.local.extend(state.access().acls());
            return found;
        };

        let mut source = Sorted::new(state, acls, terms.has_tokens);
        let present: BTreeSet<_> = state.access().acls().collect();
        let copied = state.copied_acls();
        let is_own = |acl: &Acl| copied.is_from(acl, source_cluster);
        let has_own = present.iter().any(is_own);
        found.warnings = std::mem::take(&mut source.warnings);
        found.has_lost_denial = !source.lost_denials.is_empty();
        found.has_copies = has_own || !present.is_disjoint(&source.usable);

        let mut wanted = found.choose(state, &mut source, &present, &terms.authority);
        let is_removable = |acl: &Acl| {
            terms.removes_local
                && acl.permission == Permission::Allow
                && !terms.authority.is_local(acl)
                && !is_mirrored(state, acl)
        };

        // A revocation must not leave a resource without ACLs, and so open it.
        if state.access().allows_without_rules() {
            let at_risk = present
                .iter()
                .filter(|acl| is_own(acl) || is_removable(acl));
            source
                .resources
                .extend(at_risk.map(|acl| (acl.kind, acl.name.clone())));
        }
        found.keep_closed(source.resources, &mut wanted);

        for acl in present.union(&wanted) {
            // Removing a deny ACL is a grant.
            let is_kept = acl.permission == Permission::Deny && terms.authority.is_local(acl);
            if !present.contains(acl) {
                found.missing.push(acl.clone());
            } else if wanted.contains(acl) {
                if !is_own(acl) && copied.contains(acl) {
                    found.shared.push(acl.clone());
                }
            } else if is_own(acl) && !is_kept {
                found.revoked.push(acl.clone());
            } else if is_removable(acl) {
                found.removed_local.push(acl.clone());
            } else {
                found.local.push(acl.clone());
            }
        }

        if has_own || terms.is_failback {
            let placeholder = UserName::new(PLACEHOLDER).ok();
            found.new_denials.clone_from(&found.missing);
            found
                .new_denials
                .retain(|acl| acl.permission == Permission::Deny && acl.user != placeholder);
        }
        found
    }

    /// Returns the source's usable ACLs that this cluster should have, and lists the others.
    fn choose(
        &mut self,
        state: &State,
        source: &mut Sorted,
        present: &BTreeSet<Acl>,
        authority: &Authority,
    ) -> BTreeSet<Acl> {
        let mut wanted = BTreeSet::new();

        for acl in std::mem::take(&mut source.usable) {
            let is_present = present.contains(&acl);
            // An administrator who has added the ACL has decided that it is safe.
            let is_local = is_present && !state.copied_acls().contains(&acl);
            let mut denials = source.lost_denials.iter();

            if !is_present && acl.permission == Permission::Allow && authority.is_local(&acl) {
                // Otherwise, every resource whose last ACL was revoked here would get a placeholder.
                if !state.access().allows_without_rules() {
                    source.resources.remove(&(acl.kind, acl.name.clone()));
                }
                self.outdated.push(acl);
            } else if !is_local && denials.any(|denial| restricts(denial, &acl)) {
                self.withheld.push(acl);
            } else {
                wanted.insert(acl);
            }
        }
        wanted
    }

    /// Gives each resource at least one ACL, because `--without-rules allow` opens one that has none, also if it is set later.
    fn keep_closed(
        &mut self,
        mut resources: BTreeSet<(ResourceKind, NamePattern)>,
        wanted: &mut BTreeSet<Acl>,
    ) {
        for acl in wanted.iter() {
            resources.remove(&(acl.kind, acl.name.clone()));
        }

        for (kind, name) in resources {
            let placeholder = Acl {
                kind,
                name,
                user: UserName::new(PLACEHOLDER).ok(),
                permission: Permission::Deny,
                operation: None,
                host: AclHost::Any,
            };
            self.warnings.push(format!(
                "without an ACL, the {} would be open to all users under --without-rules allow, so it gets one for '{PLACEHOLDER}'",
                pattern(&placeholder)
            ));
            wanted.insert(placeholder);
        }
    }

    /// The edits, in an order that adds deny ACLs first and removes them last.
    pub(super) fn edits(&self) -> Vec<AclEdit> {
        let mut edits = Vec::new();

        for permission in [Permission::Deny, Permission::Allow] {
            let added = self.missing.iter().chain(&self.shared);
            let added = added.filter(|acl| acl.permission == permission);
            edits.extend(added.cloned().map(AclEdit::Add));
        }

        for permission in [Permission::Allow, Permission::Deny] {
            let removed = self
                .revoked
                .iter()
                .filter(|acl| acl.permission == permission);
            edits.extend(removed.cloned().map(AclEdit::Remove));
        }
        edits
    }
}

/// Whether the ACL was copied from the source of an existing mirror, which decides when it is revoked.
fn is_mirrored(state: &State, acl: &Acl) -> bool {
    let mirrors = state.mirrors();
    mirrors
        .names()
        .filter_map(|name| mirrors.get(name))
        .any(|mirror| {
            let source_cluster = shortened(&mirror.source_cluster);
            state.copied_acls().is_from(acl, &source_cluster)
        })
}

/// Whether `denial` may forbid a request that `acl` allows, from any host.
fn restricts(denial: &Acl, acl: &Acl) -> bool {
    let shares_name = match (&denial.name, &acl.name) {
        (NamePattern::Any, _) | (_, NamePattern::Any) => true,
        (NamePattern::Exactly(name), other) | (other, NamePattern::Exactly(name)) => {
            other.fits(name)
        }
        (NamePattern::Prefix(one), NamePattern::Prefix(other)) => {
            one.starts_with(other) || other.starts_with(one)
        }
    };
    let shares_user = match (&denial.user, &acl.user) {
        (Some(one), Some(other)) => one == other || one.is_group() || other.is_group(),
        (None, _) | (_, None) => true,
    };
    let shares_operation = match (denial.operation, acl.operation) {
        // Other operations imply these two.
        (None | Some(Operation::Describe | Operation::DescribeConfigs), _) | (_, None) => true,
        (Some(denied), Some(allowed)) => denied == allowed,
    };

    acl.permission == Permission::Allow
        && acl.kind == denial.kind
        && shares_name
        && shares_user
        && shares_operation
}

/// An ACL as a part of a sentence.
pub(super) fn describe(acl: &Acl) -> String {
    let verb = match acl.permission {
        Permission::Allow => "allows",
        Permission::Deny => "denies",
    };
    let user = acl.user.as_ref().map_or("*", UserName::as_str);
    let operation = acl.operation.map_or("All", Operation::name);

    format!(
        "the ACL that {verb} '{user}' {operation} on the {}",
        pattern(acl)
    )
}
