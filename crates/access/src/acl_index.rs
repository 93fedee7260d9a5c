//! Indexes all ACLs by resource, so that the cost of authorizing a request barely depends on their number.
//!
//! Invariant: empty entries are removed, so equal sets of ACLs are encoded as equal bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::acl::network_of;
use crate::rule::Grant;
use crate::{
    Acl, NamePattern, Operation, Permission, Principal, Resource, ResourceKind, Rule, UserName,
};

/// The maximum number of ACLs in a cluster.
pub const ACLS_MAX: usize = 100_000;

/// The ACLs for one resource pattern, by user or group. The key `None` holds the ACLs that apply to every user.
type Grants = RedBlackTreeMapSync<Option<UserName>, BTreeSet<Grant>>;
/// The ACLs by resource name or name prefix. The maps are persistent (structurally shared), so cloning all ACLs is
/// cheap.
type NamedGrants = RedBlackTreeMapSync<String, Grants>;

/// The ACLs of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AclIndex {
    /// The ACLs for any host or for a single address.
    plain: Table,
    /// The ACLs for address ranges, by prefix length. Each ACL is stored under its range's network address, so a lookup
    /// truncates the client's address to the prefix length. These ACLs have their own section in the metadata snapshot.
    #[serde(skip)]
    ranges: BTreeMap<u8, Table>,
}

/// A set of ACLs in which a host matches only if it equals the address that is looked up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Table {
    count: usize,
    by_kind: BTreeMap<ResourceKind, ByName>,
}

/// The ACLs for one resource type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ByName {
    any: Grants,
    exactly: NamedGrants,
    prefixes: NamedGrants,
}

/// The result of evaluating the ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied,
    /// No ACL of any user matches the resource.
    NoAcls,
}

impl Table {
    fn add(&mut self, rule: Rule) {
        let of_kind = self.by_kind.entry(rule.kind).or_default();
        let add =
            |grants: &mut Grants| update(grants, rule.user, |of_user| of_user.insert(rule.grant));
        let is_new = match rule.name {
            NamePattern::Any => add(&mut of_kind.any),
            NamePattern::Exactly(name) => update(&mut of_kind.exactly, name, add),
            NamePattern::Prefix(prefix) => update(&mut of_kind.prefixes, prefix, add),
        };
        self.count += usize::from(is_new);
    }

    fn remove(&mut self, rule: &Rule) {
        let Some(of_kind) = self.by_kind.get_mut(&rule.kind) else {
            return;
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
    }

    /// Every ACL, ordered by resource type and then by name.
    fn iter(&self) -> impl Iterator<Item = Rule> {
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
}

impl AclIndex {
    pub(crate) fn len(&self) -> usize {
        let ranges = self.ranges.values().map(|table| table.count);
        self.plain.count + ranges.sum::<usize>()
    }

    pub(crate) fn add(&mut self, acl: Acl) {
        match acl.into_parts() {
            (rule, None) => self.plain.add(rule),
            (rule, Some(prefix_bits)) => self.ranges.entry(prefix_bits).or_default().add(rule),
        }
    }

    pub(crate) fn remove(&mut self, acl: Acl) {
        let (rule, prefix_bits) = acl.into_parts();
        let Some(prefix_bits) = prefix_bits else {
            self.plain.remove(&rule);
            return;
        };
        if let Some(table) = self.ranges.get_mut(&prefix_bits) {
            table.remove(&rule);
            if table.count == 0 {
                self.ranges.remove(&prefix_bits);
            }
        }
    }

    /// Every ACL. Those for address ranges come last.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Acl> {
        self.plain.iter().map(Acl::from).chain(self.iter_ranges())
    }

    /// The ACLs for address ranges.
    pub(crate) fn iter_ranges(&self) -> impl Iterator<Item = Acl> {
        self.ranges.iter().flat_map(|(&prefix_bits, table)| {
            let rules = table.iter();
            rules.map(move |rule| Acl::from_parts(rule, Some(prefix_bits)))
        })
    }

    /// Every table of ACLs, paired with the address to look up in that table. For a table of address ranges, the
    /// client's `address` is truncated to the table's prefix length.
    fn tables(&self, address: IpAddr) -> impl Iterator<Item = (&Table, IpAddr)> {
        let ranges = self.ranges.iter();
        let ranges = ranges.map(move |(&bits, table)| (table, network_of(address, bits)));
        std::iter::once((&self.plain, address)).chain(ranges)
    }

    /// Like `tables`, restricted to the ACLs for one resource type.
    fn of_kind(
        &self,
        kind: ResourceKind,
        address: IpAddr,
    ) -> impl Iterator<Item = (&ByName, IpAddr)> {
        let tables = self.tables(address);
        tables.filter_map(move |(table, host)| Some((table.by_kind.get(&kind)?, host)))
    }

    /// Whether the principal has a deny ACL, on any resource, whose host is the principal's address or a range that
    /// contains that address.
    pub(crate) fn denies_by_address(&self, principal: &Principal) -> bool {
        self.tables(principal.address).any(|(table, host)| {
            let all = table.by_kind.values().flat_map(|of_kind| {
                let named = of_kind.exactly.values().chain(of_kind.prefixes.values());
                named.chain([&of_kind.any])
            });
            let mut own = all.flat_map(|grants| applicable(grants, principal));
            own.any(|grant| grant.permission == Permission::Deny && grant.address == Some(host))
        })
    }

    /// Evaluates the ACLs for one resource. A matching deny ACL overrides every allow ACL.
    pub(crate) fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Verdict {
        let mut verdict = Verdict::NoAcls;
        for (of_kind, host) in self.of_kind(resource.kind(), principal.address) {
            for grants in of_kind.matching(resource.name()) {
                match permission(grants, principal, host, operation) {
                    Some(Permission::Deny) => return Verdict::Denied,
                    Some(Permission::Allow) => verdict = Verdict::Allowed,
                    None if verdict == Verdict::NoAcls => verdict = Verdict::Denied,
                    None => {}
                }
            }
        }
        verdict
    }

    /// Whether a deny ACL matches an operation on a resource.
    pub(crate) fn denies(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.of_kind(resource.kind(), principal.address)
            .any(|(of_kind, host)| {
                let mut matching = of_kind.matching(resource.name());
                matching.any(|grants| {
                    permission(grants, principal, host, operation) == Some(Permission::Deny)
                })
            })
    }

    /// Evaluates whether the operation is allowed on at least one possible resource of a type.
    pub(crate) fn authorize_any(
        &self,
        principal: &Principal,
        operation: Operation,
        kind: ResourceKind,
    ) -> Verdict {
        let tables = || self.of_kind(kind, principal.address);
        let evaluate = |grants: &Grants, host| permission(grants, principal, host, operation);
        let wildcards = tables().filter_map(|(of_kind, host)| evaluate(&of_kind.any, host));
        match wildcards.max() {
            Some(Permission::Deny) => return Verdict::Denied,
            // Deny ACLs for particular names still leave other names allowed.
            Some(Permission::Allow) => return Verdict::Allowed,
            None => {}
        }
        let is_denied = |name: &str| {
            tables().any(|(of_kind, host)| {
                let mut prefixes = of_kind.prefixes_of(name);
                prefixes.any(|grants| evaluate(grants, host) == Some(Permission::Deny))
            })
        };
        let is_allowed = tables().any(|(of_kind, host)| {
            let mut named = of_kind.exactly.iter().chain(&of_kind.prefixes);
            named.any(|(name, grants)| {
                evaluate(grants, host) == Some(Permission::Allow) && !is_denied(name)
            })
        });
        match is_allowed {
            true => Verdict::Allowed,
            false => Verdict::NoAcls,
        }
    }
}

impl ByName {
    /// The ACLs, of all users, whose resource pattern (wildcard, literal or prefix) matches the resource `name`.
    fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Grants> {
        let any = Some(&self.any).filter(|grants| !grants.is_empty());
        let exactly = self.exactly.get(name);
        any.into_iter().chain(exactly).chain(self.prefixes_of(name))
    }

    /// The ACLs of every prefix pattern that matches `name`, longest prefix first. Each step finds the last map key
    /// that sorts at or before the name. If that key is not a prefix of the name, the search continues with the longest
    /// common prefix of the key and the name.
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

/// The length in bytes of the longest common prefix of two strings.
fn shared_length(one: &str, other: &str) -> usize {
    let pairs = one.chars().zip(other.chars());
    let shared = pairs.take_while(|(one, other)| one == other);
    shared.map(|(one, _)| one.len_utf8()).sum()
}

/// The ACLs for every user, for the principal's user, and for the principal's groups.
fn applicable<'a>(grants: &'a Grants, principal: &'a Principal) -> impl Iterator<Item = &'a Grant> {
    let own = principal
        .user
        .as_ref()
        .and_then(|_| grants.get(&principal.user));
    let groups = principal.groups().iter();
    let of_groups = groups.filter_map(move |group| grants.get(&Some(group.clone())));
    let for_all = grants.get(&None).into_iter();
    for_all.chain(own).chain(of_groups).flatten()
}

fn permission(
    grants: &Grants,
    principal: &Principal,
    host: IpAddr,
    operation: Operation,
) -> Option<Permission> {
    // `Allow` sorts before `Deny`, so `max` lets a denial win.
    applicable(grants, principal)
        .filter_map(|grant| grant.permission_for(host, operation))
        .max()
}

/// Applies `change` to the value of `key`. If the key is missing, `change` receives the default value.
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
