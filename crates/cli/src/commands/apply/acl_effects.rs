//! What the changes of ACLs mean: which access remains or begins after a removal, and whether the caller locks itself out.
//!
//! Invariant: the work for one change does not grow with the ACLs of other users and resources.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::UserName;
use floe_admin::security::AclRow;
use floe_client::{
    AccessReport, Acl, AclHost, NamePattern, Operation, Permission, Phase, ResourceKind,
};

use super::plan::{Action, Change, ConsequenceKind};
use crate::commands::security::acl::in_words;
use crate::connect::identity::Caller;

/// A removed wildcard deny can uncover every grant of the cluster, which must not bury the other changes.
const GAINS_SHOWN_MAX: usize = 10;

/// The resources of an ACL. A wildcard is the empty prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern<'a> {
    kind: ResourceKind,
    name: &'a str,
    is_prefix: bool,
}

impl<'a> Pattern<'a> {
    fn of(acl: &'a Acl) -> Self {
        let name = match &acl.name {
            _ if acl.kind == ResourceKind::Cluster => "",
            NamePattern::Any => "",
            NamePattern::Exactly(name) | NamePattern::Prefix(name) => name.as_str(),
        };
        Self {
            kind: acl.kind,
            name,
            is_prefix: name.is_empty() || matches!(acl.name, NamePattern::Prefix(_)),
        }
    }

    /// The patterns that match every resource that this one matches.
    fn covering(self) -> impl Iterator<Item = Self> {
        let starts = (0..=self.name.len()).filter_map(move |length| self.name.get(..length));
        let prefixes = starts.map(move |name| Self {
            kind: self.kind,
            name,
            is_prefix: true,
        });
        prefixes.chain((!self.is_prefix).then_some(self))
    }
}

/// `None` stands for all users.
type ByUser<'a> = BTreeMap<Option<&'a UserName>, Vec<&'a Acl>>;

pub(super) struct Effects<'a> {
    report: &'a AccessReport,
    superusers: BTreeSet<&'a UserName>,
    caller: &'a Caller,
    /// The ACLs that the cluster has after all changes.
    remaining: BTreeMap<Pattern<'a>, ByUser<'a>>,
}

impl<'a> Effects<'a> {
    pub(super) fn new(
        report: &'a AccessReport,
        caller: &'a Caller,
        acls: impl Iterator<Item = &'a Acl>,
    ) -> Self {
        let mut remaining = BTreeMap::<_, ByUser<'a>>::new();
        for acl in acls {
            let by_user = remaining.entry(Pattern::of(acl)).or_default();
            by_user.entry(acl.user.as_ref()).or_default().push(acl);
        }

        let superusers = report.users.iter().filter(|it| it.is_superuser);
        Self {
            report,
            superusers: superusers.map(|it| &it.name).collect(),
            caller,
            remaining,
        }
    }

    /// The change that adds or removes an ACL, with its consequences.
    pub(super) fn change(&self, action: Action, acl: &'a Acl) -> Change {
        let mut change = Change::new(action, "acl", in_words(acl));

        if action == Action::Remove
            && let Some(message) = self.remaining_access(acl)
        {
            change.add_consequence(ConsequenceKind::AccessRemains, message);
        }

        if action == Action::Remove && acl.permission == Permission::Deny {
            for message in self.gained_access(acl) {
                change.add_consequence(ConsequenceKind::GrantsAccess, message);
            }
        }

        let restricts = (action == Action::Remove) == (acl.permission == Permission::Allow);
        if restricts && self.ends_administration(acl) {
            let user = acl.user.as_ref().map_or("*", UserName::as_str);
            let message = format!("'{user}' loses the permission to change ACLs");
            change.add_consequence(ConsequenceKind::LocksOut, message);
        }
        change
    }

    /// What the caller should know before it makes these changes.
    pub(super) fn warnings(&self, added: &'a [Acl], removed: &'a [Acl]) -> Vec<String> {
        let denies = added.iter().filter(|it| it.permission == Permission::Deny);
        let allows = removed
            .iter()
            .filter(|it| it.permission == Permission::Allow);
        let mut warnings = Vec::new();

        if self.report.phase == Phase::Closed {
            warnings.extend(self.own_loss(denies.chain(allows)));
        } else {
            warnings.extend(self.obstacle().map(str::to_owned));
            if denies.chain(allows).next().is_some() {
                warnings.push("this cluster does not enforce ACLs, so no user loses access".into());
            }
        }
        warnings
    }

    /// Why the caller cannot change the ACLs of a cluster that does not enforce them.
    fn obstacle(&self) -> Option<&'static str> {
        match (self.report.phase, self.caller) {
            (_, Caller::Local) => None,
            (Phase::Open, _) => Some(
                "only a superuser can change ACLs, and this cluster has none; to apply these changes, pass \
                 --local DATA_DIR, which floe dev prints when it starts",
            ),
            (_, Caller::User(user)) if self.superusers.contains(user) => None,
            (_, Caller::Unnamed) => None,
            (_, Caller::User(_) | Caller::Anonymous) => Some(
                "only a superuser can change ACLs until the cluster enforces them; to apply these changes, \
                 authenticate as one, or pass --local DATA_DIR",
            ),
        }
    }

    /// `restrictions` are added denies and removed allows.
    fn own_loss(&self, mut restrictions: impl Iterator<Item = &'a Acl>) -> Option<String> {
        let caller = match self.caller {
            Caller::User(user) if !self.superusers.contains(user) => user,
            Caller::Unnamed => {
                let acl = restrictions.find(|it| self.ends_administration(it))?;
                return Some(format!(
                    "if this ACL applies to your certificate or token, you lose your own permission to change ACLs: {}",
                    in_words(acl)
                ));
            }
            Caller::User(_) | Caller::Local | Caller::Anonymous => return None,
        };

        let own = restrictions.filter(|acl| match &acl.user {
            Some(user) => user == caller,
            None => acl.kind == ResourceKind::Cluster,
        });
        let lost = Vec::from_iter(own.filter(|it| self.is_lost(it, Some(caller), it.operation)));
        let gravest = lost.iter().min_by_key(|it| !administers(it))?;
        let more = match lost.len() - 1 {
            0 => String::new(),
            count => format!(", and {count} more"),
        };
        Some(format!(
            "these changes take away your own permissions as '{caller}', so the next run may be denied: {}{more}",
            in_words(gravest)
        ))
    }

    /// Whether a restriction leaves its user without the permission to change ACLs.
    fn ends_administration(&self, acl: &'a Acl) -> bool {
        administers(acl)
            && !self.is_of_superuser(acl)
            && self.is_lost(acl, acl.user.as_ref(), Some(Operation::Alter))
    }

    /// Whether a restriction takes `operation` from `user`, because no remaining ACL allows all of it.
    fn is_lost(
        &self,
        acl: &'a Acl,
        user: Option<&'a UserName>,
        operation: Option<Operation>,
    ) -> bool {
        let replaces = |other: &Acl| {
            covers_host(other, acl) && (other.operation.is_none() || operation.is_some())
        };
        acl.permission == Permission::Deny
            || !self
                .allowing(acl, user, operation)
                .into_iter()
                .any(replaces)
    }

    fn is_of_superuser(&self, acl: &Acl) -> bool {
        let user = acl.user.as_ref();
        user.is_some_and(|it| self.superusers.contains(it))
    }

    /// Why the removal of an ACL does not end the access to its resources.
    fn remaining_access(&self, removed: &'a Acl) -> Option<String> {
        let mut patterns = Pattern::of(removed).covering();
        if self.report.allows_without_rules && !patterns.any(|it| self.remaining.contains_key(&it))
        {
            return Some(
                "every user gains full access, because this cluster opens resources without ACLs"
                    .to_owned(),
            );
        }

        if removed.permission == Permission::Deny {
            return None;
        }
        if self.is_of_superuser(removed) {
            return Some("access remains, because the user is a superuser".to_owned());
        }

        let others = self.allowing(removed, removed.user.as_ref(), removed.operation);
        Some(format!(
            "access remains through: {}",
            in_words(others.first()?)
        ))
    }

    /// A sentence for each grant that the removal of a deny uncovers.
    fn gained_access(&self, removed: &'a Acl) -> Vec<String> {
        let mut messages = Vec::new();
        let mut count = 0;

        for allow in self.overlapping(removed) {
            let Some(gained) = self.uncovered(removed, allow) else {
                continue;
            };
            count += 1;
            if count > GAINS_SHOWN_MAX {
                continue;
            }

            let user = match &gained.user {
                Some(user) => format!("'{}'", user.as_str()),
                None => "every user".to_owned(),
            };
            messages.push(format!(
                "{user} gains {} access through: {}",
                AclRow::new(&gained).operation,
                in_words(allow)
            ));
        }

        if count > GAINS_SHOWN_MAX {
            messages.push(format!("in all, {count} ACLs now grant more access"));
        }
        messages
    }

    /// The remaining ACLs that share a user and a resource with `acl`, the wider patterns first.
    fn overlapping(&self, acl: &'a Acl) -> Vec<&'a Acl> {
        let own = Pattern::of(acl);
        let mut patterns = Vec::from_iter(own.covering());
        if own.is_prefix {
            let first = Pattern {
                is_prefix: false,
                ..own
            };
            let following = self.remaining.range(first..).map(|(it, _)| *it);
            let within =
                following.take_while(|it| it.kind == own.kind && it.name.starts_with(own.name));
            patterns.extend(within.filter(|it| *it != own));
        }

        let mut found: Vec<&'a Acl> = Vec::new();
        for by_user in patterns.iter().filter_map(|it| self.remaining.get(it)) {
            if acl.user.is_none() {
                found.extend(by_user.values().flatten().copied());
                continue;
            }
            for key in [acl.user.as_ref(), None] {
                found.extend(by_user.get(&key).into_iter().flatten().copied());
            }
        }
        found
    }

    /// `allow`, narrowed to the user and the operation that `removed` has denied, unless they gain nothing.
    fn uncovered(&self, removed: &'a Acl, allow: &'a Acl) -> Option<Acl> {
        let overlaps = allow.permission == Permission::Allow
            && grants(allow.operation, removed.operation)
            && may_share_host(allow, removed);
        if !overlaps || self.is_of_superuser(removed) || self.is_of_superuser(allow) {
            return None;
        }

        let user = removed.user.as_ref().or(allow.user.as_ref());
        let operation = removed.operation.or(allow.operation);
        let is_still_denied = [removed, allow].into_iter().any(|acl| {
            let others = self.applying(acl, user);
            others.into_iter().any(|it| {
                denies(it, operation) && (covers_host(it, removed) || covers_host(it, allow))
            })
        });

        (!is_still_denied).then(|| Acl {
            user: user.cloned(),
            operation,
            ..allow.clone()
        })
    }

    /// The remaining ACLs that apply to `user` on all resources of `acl`.
    fn applying(&self, acl: &'a Acl, user: Option<&'a UserName>) -> Vec<&'a Acl> {
        let mut found: Vec<&'a Acl> = Vec::new();
        for pattern in Pattern::of(acl).covering() {
            let Some(by_user) = self.remaining.get(&pattern) else {
                continue;
            };
            for key in BTreeSet::from([user, None]) {
                found.extend(by_user.get(&key).into_iter().flatten().copied());
            }
        }
        found
    }

    /// The remaining ACLs that allow `user` the `operation`, or any one for `None`, on all resources of `acl`.
    fn allowing(
        &self,
        acl: &'a Acl,
        user: Option<&'a UserName>,
        operation: Option<Operation>,
    ) -> Vec<&'a Acl> {
        let mut found = self.applying(acl, user);

        let is_denied = found
            .iter()
            .any(|it| denies(it, operation) && covers_host(it, acl));
        found.retain(|it| {
            !is_denied && it.permission == Permission::Allow && grants(it.operation, operation)
        });
        found
    }
}

/// Whether an ACL decides who may change ACLs.
fn administers(acl: &Acl) -> bool {
    acl.kind == ResourceKind::Cluster && matches!(acl.operation, None | Some(Operation::Alter))
}

fn covers_host(wider: &Acl, acl: &Acl) -> bool {
    wider.host == AclHost::Any || wider.host == acl.host
}

/// Ranges are not compared, so a gain is reported rather than missed.
fn may_share_host(one: &Acl, other: &Acl) -> bool {
    let is_address = |acl: &Acl| matches!(acl.host, AclHost::Address(_));
    one.host == other.host || !is_address(one) || !is_address(other)
}

/// Whether an ACL denies all of `operation`. `None` stands for all operations.
fn denies(acl: &Acl, operation: Option<Operation>) -> bool {
    acl.permission == Permission::Deny && (acl.operation.is_none() || acl.operation == operation)
}

/// Whether allowing one operation allows at least a part of another. `None` stands for all operations.
fn grants(allowed: Option<Operation>, wanted: Option<Operation>) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

    match allowed.zip(wanted) {
        None
        | Some((Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)) => true,
        Some((allowed, wanted)) => allowed == wanted,
    }
}
