//! All rules, by what they are about, so that a question costs no more where there are many.
//!
//! Invariant: no empty list is kept, so that equal rules are equal bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::rule::Grant;
use crate::{
    NamePattern, Operation, Permission, Principal, Resource, ResourceKind, Rule, UserName,
};

/// Most rules of a cluster.
pub const RULES_MAX: usize = 100_000;

/// What is granted by user; `None` is every user.
type Grants = RedBlackTreeMapSync<Option<UserName>, BTreeSet<Grant>>;
/// Grants by resource name or prefix. The maps are persistent, so a clone of all ACLs is cheap.
type NamedGrants = RedBlackTreeMapSync<String, Grants>;

/// The rules of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rules {
    count: usize,
    by_kind: BTreeMap<ResourceKind, ByName>,
}

/// Those about one kind of resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ByName {
    any: Grants,
    exactly: NamedGrants,
    prefixes: NamedGrants,
}

/// What the rules say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied,
    /// There is no rule about the resource, whoever it is for.
    NoRules,
}

impl Rules {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Adds a rule; tells whether it is new.
    pub(crate) fn add(&mut self, rule: Rule) -> bool {
        let of_kind = self.by_kind.entry(rule.kind).or_default();
        let add =
            |grants: &mut Grants| update(grants, rule.user, |of_user| of_user.insert(rule.grant));
        let is_new = match rule.name {
            NamePattern::Any => add(&mut of_kind.any),
            NamePattern::Exactly(name) => update(&mut of_kind.exactly, name, add),
            NamePattern::Prefix(prefix) => update(&mut of_kind.prefixes, prefix, add),
        };
        self.count += usize::from(is_new);
        is_new
    }

    /// Takes a rule away; tells whether there was one.
    pub(crate) fn remove(&mut self, rule: &Rule) -> bool {
        let Some(of_kind) = self.by_kind.get_mut(&rule.kind) else {
            return false;
        };
        let was_there = match &rule.name {
            NamePattern::Any => take(&mut of_kind.any, rule),
            NamePattern::Exactly(name) => take_named(&mut of_kind.exactly, name, rule),
            NamePattern::Prefix(prefix) => take_named(&mut of_kind.prefixes, prefix, rule),
        };
        if *of_kind == ByName::default() {
            self.by_kind.remove(&rule.kind);
        }
        self.count -= usize::from(was_there);
        was_there
    }

    /// Every rule, by kind, then by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Rule> {
        self.by_kind.iter().flat_map(|(&kind, of_kind)| {
            let any = std::iter::once((NamePattern::Any, &of_kind.any));
            let exactly = of_kind.exactly.iter();
            let exactly =
                exactly.map(|(name, grants)| (NamePattern::Exactly(name.clone()), grants));
            let prefixes = of_kind.prefixes.iter();
            let prefixes =
                prefixes.map(|(name, grants)| (NamePattern::Prefix(name.clone()), grants));
            let all = any.chain(exactly).chain(prefixes);
            all.flat_map(move |(name, grants)| {
                grants.iter().flat_map(move |(user, grants)| {
                    let name = name.clone();
                    grants.iter().map(move |&grant| Rule {
                        kind,
                        name: name.clone(),
                        user: user.clone(),
                        grant,
                    })
                })
            })
        })
    }

    /// Whether a deny rule for the principal, on any resource, names the principal's address.
    pub(crate) fn denies_by_address(&self, principal: &Principal) -> bool {
        let all = self.by_kind.values().flat_map(|of_kind| {
            let named = of_kind.exactly.values().chain(of_kind.prefixes.values());
            named.chain([&of_kind.any])
        });
        let his = all.flat_map(|grants| [grants.get(&None), grants.get(&principal.user)]);
        his.flatten().flatten().any(|grant| {
            grant.permission == Permission::Deny && grant.address == Some(principal.address)
        })
    }

    /// A rule that denies counts before those that allow, whatever they are about.
    pub(crate) fn judge(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Verdict {
        let Some(of_kind) = self.by_kind.get(&resource.kind()) else {
            return Verdict::NoRules;
        };
        let (mut is_allowed, mut is_about) = (false, false);
        for grants in of_kind.about(resource.name()) {
            is_about = true;
            match judge(grants, principal, operation) {
                Some(Permission::Deny) => return Verdict::Denied,
                Some(Permission::Allow) => is_allowed = true,
                None => {}
            }
        }
        match (is_allowed, is_about) {
            (true, _) => Verdict::Allowed,
            (false, true) => Verdict::Denied,
            (false, false) => Verdict::NoRules,
        }
    }

    /// What they say about some resource of a kind, whichever: allowed if there can be one with which the
    /// principal may do this.
    pub(crate) fn judge_any(
        &self,
        principal: &Principal,
        operation: Operation,
        kind: ResourceKind,
    ) -> Verdict {
        let Some(of_kind) = self.by_kind.get(&kind) else {
            return Verdict::NoRules;
        };
        let says = |grants: &Grants| judge(grants, principal, operation);
        match says(&of_kind.any) {
            Some(Permission::Deny) => return Verdict::Denied,
            // Deny rules for particular names still leave other names allowed.
            Some(Permission::Allow) => return Verdict::Allowed,
            None => {}
        }
        let is_denied = |name: &str| {
            let mut about = of_kind.prefixes_of(name);
            about.any(|grants| says(grants) == Some(Permission::Deny))
        };
        let mut named = of_kind.exactly.iter().chain(&of_kind.prefixes);
        let is_allowed =
            named.any(|(name, grants)| says(grants) == Some(Permission::Allow) && !is_denied(name));
        match is_allowed {
            true => Verdict::Allowed,
            false => Verdict::NoRules,
        }
    }
}

impl ByName {
    /// What is granted about a name, for whomever.
    fn about<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Grants> {
        let any = Some(&self.any).filter(|grants| !grants.is_empty());
        let exactly = self.exactly.get(name);
        any.into_iter().chain(exactly).chain(self.prefixes_of(name))
    }

    /// The grants of every prefix of a name. Each step looks for the last entry that is no larger than what is
    /// left of the name: it is a prefix, or shares a shorter one with every prefix that remains.
    fn prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Grants> {
        let mut left = Some(name);
        std::iter::from_fn(move || {
            while let Some(name) = left {
                let range = (Bound::Unbounded, Bound::Included(name));
                let (entry, grants) = self.prefixes.range::<str, _>(range).next_back()?;
                let shared = shared_length(entry, name);
                if shared == entry.len() {
                    let last = entry.char_indices().next_back();
                    left = last.map(|(end, _)| &name[..end]);
                    return Some(grants);
                }
                left = Some(&name[..shared]);
            }
            None
        })
    }
}

/// Bytes of the longest beginning that two texts share.
fn shared_length(one: &str, other: &str) -> usize {
    let pairs = one.chars().zip(other.chars());
    let shared = pairs.take_while(|(one, other)| one == other);
    shared.map(|(one, _)| one.len_utf8()).sum()
}

fn judge(grants: &Grants, principal: &Principal, operation: Operation) -> Option<Permission> {
    let for_all = grants.get(&None);
    let own = principal
        .user
        .as_ref()
        .and_then(|_| grants.get(&principal.user));
    let judged = for_all.into_iter().chain(own).flatten();
    // `Allow` sorts before `Deny`, so `max` lets a denial win.
    judged
        .filter_map(|grant| grant.judge(principal, operation))
        .max()
}

/// Changes the value of `key`, which starts as the default if it is missing.
fn update<K: Ord, V: Clone + Default, T>(
    map: &mut RedBlackTreeMapSync<K, V>,
    key: K,
    change: impl FnOnce(&mut V) -> T,
) -> T {
    let mut value = map.get(&key).cloned().unwrap_or_default();
    let outcome = change(&mut value);
    map.insert_mut(key, value);
    outcome
}

fn take(grants: &mut Grants, rule: &Rule) -> bool {
    let Some(of_user) = grants.get_mut(&rule.user) else {
        return false;
    };
    let was_there = of_user.remove(&rule.grant);
    if of_user.is_empty() {
        grants.remove_mut(&rule.user);
    }
    was_there
}

fn take_named(by_name: &mut NamedGrants, name: &str, rule: &Rule) -> bool {
    let Some(grants) = by_name.get_mut(name) else {
        return false;
    };
    let was_there = take(grants, rule);
    if grants.is_empty() {
        by_name.remove_mut(name);
    }
    was_there
}
