//! Compares the ACLs, users and quotas of a source with those of this cluster.

mod acls;
mod authority;
mod defaults;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_access::{Access, Acl, AclEdit, Permission, UserName};
use floe_kafka_client::{Layout, SourceAcl, SourceQuota};
use floe_metadata::State;
use floe_model::{Level, MirrorName, TopicName};
use floe_rpc::{AccessComparison, MissingQuota, SourceProblem, SourceReport};

use self::acls::{AclDifferences, Terms, describe};
use self::authority::Authority;
use super::Mirroring;
use super::failback::is_failing_back;
use super::link::Link;
use super::peers::shortened;
use super::plan::{listed, problem};
use crate::error::Error;

/// A comparison, and the edits that would remove its differences in ACLs.
pub(crate) struct AccessPlan {
    pub(crate) comparison: AccessComparison,
    pub(crate) source_cluster: String,
    pub(crate) edits: Vec<AclEdit>,
    /// The local ACLs to remove after those edits.
    pub(crate) removals: Vec<Acl>,
}

/// The ACLs of a source at one time.
pub(super) struct SourceAcls {
    source_cluster: String,
    /// `None` if the source has no authorizer.
    acls: Option<Vec<SourceAcl>>,
    topics: BTreeSet<TopicName>,
}

impl SourceAcls {
    fn compare(&self, state: &State, terms: &Terms) -> AclDifferences {
        AclDifferences::new(state, &self.source_cluster, self.acls.as_deref(), terms)
    }
}

impl Link {
    pub(super) async fn acls(
        &self,
        layout: &Layout,
    ) -> Result<SourceAcls, floe_kafka_client::Error> {
        Ok(SourceAcls {
            source_cluster: shortened(&layout.cluster_id),
            acls: self.source.acls(layout).await?,
            topics: layout.topics.keys().cloned().collect(),
        })
    }
}

impl Mirroring {
    fn terms(&self, state: &State, name: &MirrorName, source: &SourceAcls) -> Terms {
        Terms {
            authority: Authority::new(state, name, source),
            has_tokens: self.core.config.tokens.is_some(),
            is_failback: is_failing_back(state, name),
            removes_local: false,
        }
    }

    pub(super) fn compare_acls(
        &self,
        state: &State,
        name: &MirrorName,
        source: &SourceAcls,
    ) -> AclDifferences {
        source.compare(state, &self.terms(state, name, source))
    }

    /// With `removes_local`, the allow ACLs that only this cluster has count as revoked.
    pub(crate) async fn compare_access(
        &self,
        name: &MirrorName,
        removes_local: bool,
    ) -> Result<AccessPlan, Error> {
        let link = self.link(name)?;
        let state = self.core.confirmed_metadata().await?;
        let layout = link.layout(&state, Duration::ZERO).await?;
        let source = link.acls(&layout).await?;

        let terms = Terms {
            removes_local,
            ..self.terms(&state, name, &source)
        };
        let found = source.compare(&state, &terms);
        let edits = found.edits();
        let mut comparison = AccessComparison {
            problems: found.problems(&state),
            missing_acls: found.missing,
            revoked_acls: [found.revoked, found.removed_local.clone()].concat(),
            withheld_acls: [found.withheld, found.outdated].concat(),
            local_acls: found.local,
            ..AccessComparison::default()
        };

        let users = link.source.users(&layout).await.unwrap_or_else(|error| {
            let text = format!("the source's users are not compared: {error}");
            comparison.problems.push(problem("unchecked", false, text));
            Vec::new()
        });
        compare_users(state.access(), &users, &mut comparison);
        comparison
            .problems
            .extend(stale_users(state.access(), &users));
        compare_principals(state.access(), &source, &mut comparison);

        let lacks_users =
            !comparison.missing_users.is_empty() || !comparison.unknown_principals.is_empty();
        if lacks_users
            && (matches!(terms.authority, Authority::Local)
                || Box::pin(link.may_have_swapped_roles(&state, &layout)).await)
        {
            withhold_users(&mut comparison);
        }

        let quotas = link.source.quotas(&layout).await.unwrap_or_else(|error| {
            let text = format!("the source's quotas are not compared: {error}");
            comparison.problems.push(problem("unchecked", false, text));
            Vec::new()
        });
        compare_quotas(state.access(), quotas, &mut comparison);

        Ok(AccessPlan {
            comparison,
            source_cluster: source.source_cluster,
            edits,
            removals: found.removed_local,
        })
    }

    /// Adds the ACLs to the report of a check, whose selected groups are `groups`.
    pub(super) async fn examine_acls(
        &self,
        link: &Link,
        state: &State,
        layout: &Layout,
        groups: &[String],
        report: &mut SourceReport,
    ) {
        let source = match link.acls(layout).await {
            Ok(source) => source,
            Err(error) => {
                let text = format!("the ACLs cannot be read: {error}");
                report.problems.push(problem("acl", true, text));
                return;
            }
        };

        let found = self.compare_acls(state, &link.name, &source);
        report.problems.extend(found.problems(state));
        for text in found.changes(&link.name, true) {
            report.problems.push(problem("acl", false, text));
        }
        if let Some(text) = found.stale_grants(state, &link.name) {
            report.problems.push(problem("acl", false, text));
        }
        report.refuses_deny_acl = found.has_lost_denial;
        report.missing_acls = found.missing;

        let uncovered = defaults::Uncovered::new(state.access(), &source, &report.topics, groups);
        let difference = defaults::compare(link, layout, state.access(), &source, &uncovered).await;
        report.problems.extend(difference);
    }
}

impl AclDifferences {
    fn problems(&self, state: &State) -> Vec<SourceProblem> {
        let warnings = self.warnings.iter();
        let mut problems = Vec::from_iter(warnings.map(|text| problem("acl", false, text)));

        for acl in &self.withheld {
            let text = format!(
                "{} is withheld, because it could admit a user whom an unusable ACL denies",
                describe(acl)
            );
            problems.push(problem("acl", true, text));
        }

        // If nothing was copied before the cutover, the applications have no rights here at all.
        if let Some(users) = allowed_users(&self.outdated) {
            let text = format!(
                "the source's ACLs that allow {users} are withheld, because they may have been revoked here since the cutover; add those that you need:  floe acl add"
            );
            problems.push(problem("acl", !self.has_copies, text));
        }

        if state.level() < Level::MIRRORED_ACLS && !self.missing.is_empty() {
            let text = "ACLs that are copied below feature level 17 count as local, so a revocation does not remove them";
            problems.push(problem("acl", false, text));
        }
        problems
    }

    /// Names the principals to whom only this cluster allows something.
    pub(super) fn local_grants(&self) -> Option<String> {
        let users = allowed_users(&self.local)?;
        Some(format!(
            "when the source's ACLs were last read, only this cluster had some that allow {users}"
        ))
    }

    /// In a failback, names the principals whose rights the source may have revoked while it was the active cluster.
    pub(super) fn stale_grants(&self, state: &State, name: &MirrorName) -> Option<String> {
        if !is_failing_back(state, name) {
            return None;
        }

        let users = allowed_users(&self.local)?;
        Some(format!(
            "the source lacks ACLs that allow {users} here, and may have revoked them:  floe mirror acls {name} --apply --remove-local"
        ))
    }

    /// One sentence for each difference by which this cluster may admit a user whom the source no longer does.
    pub(super) fn changes(
        &self,
        name: &MirrorName,
        is_source_readable: bool,
    ) -> impl Iterator<Item = String> {
        let sentence = move |verb: &str, command: &str, acl: &Acl| {
            let change = format!("the source has {verb} {}", describe(acl));
            if is_source_readable {
                format!("{change}:  floe mirror acls {name} --apply")
            } else {
                format!("{change}; do the same here with floe acl {command}")
            }
        };

        let revoked = self
            .revoked
            .iter()
            .map(move |acl| sentence("revoked", "remove", acl));
        let denied = self
            .new_denials
            .iter()
            .map(move |acl| sentence("added", "add", acl));
        revoked.chain(denied)
    }
}

/// Names the principals whom copied ACLs admit. While the source cannot be read, it may have revoked any of them.
pub(super) fn unconfirmed_grants(state: &State, source_cluster: &str) -> Option<String> {
    let source_cluster = shortened(source_cluster);
    let mut copied = Vec::from_iter(state.access().acls());
    copied.retain(|acl| state.copied_acls().is_from(acl, &source_cluster));

    let users = allowed_users(&copied)?;
    Some(format!(
        "the copied ACLs that allow {users} cannot be compared, and stay in force even if the source has revoked them:  floe acl list"
    ))
}

/// Lists the principals of the allow ACLs, if there are any.
fn allowed_users(acls: &[Acl]) -> Option<String> {
    let users: BTreeSet<_> = acls
        .iter()
        .filter(|acl| acl.permission == Permission::Allow)
        .map(|acl| acl.user.as_ref().map_or("*", UserName::as_str))
        .collect();
    if users.is_empty() {
        return None;
    }

    Some(listed(users.iter().map(|user| format!("'{user}'"))))
}

fn compare_users(access: &Access, users: &[String], comparison: &mut AccessComparison) {
    for name in BTreeSet::from_iter(users) {
        match UserName::new(name.as_str()) {
            Ok(user) if access.user(&user).is_some() => {}
            Ok(user) => comparison.missing_users.push(user),
            Err(error) => {
                let text = format!("Floe cannot have the user {:?}: {error}", shortened(name));
                comparison.problems.push(problem("user", false, text));
            }
        }
    }
}

/// A cluster that has been the active one may lack a user because it has deleted it. Nothing records that, so such users are
/// named in problems, and not listed as users to create.
fn withhold_users(comparison: &mut AccessComparison) {
    let quoted = |user: UserName| format!("'{}'", user.as_str());

    let users = Vec::from_iter(comparison.missing_users.drain(..).map(quoted));
    if !users.is_empty() {
        let text = format!(
            "only the source has the users {}; if this cluster has deleted them, do the same at the source, and create only new users here",
            users.join(", ")
        );
        comparison.problems.push(problem("user", false, text));
    }

    let principals = Vec::from_iter(comparison.unknown_principals.drain(..).map(quoted));
    if !principals.is_empty() {
        let text = format!(
            "the source's ACLs name {}, who may have a certificate or a token, or may have been deleted here",
            listed(principals)
        );
        comparison.problems.push(problem("unchecked", false, text));
    }
}

/// Reports the passwords that are valid here, and may no longer be at the source, which has the SCRAM users `users`.
fn stale_users(access: &Access, users: &[String]) -> Vec<SourceProblem> {
    let at_source = BTreeSet::from_iter(users.iter().map(String::as_str));
    let mut shared = Vec::new();
    let mut local = Vec::new();

    for (name, user) in access.users() {
        if at_source.contains(name.as_str()) {
            shared.push(format!("'{}'", name.as_str()));
        } else if !user.records.is_empty() {
            local.push(format!("'{}'", name.as_str()));
        }
    }

    let mut problems = Vec::new();
    // A source without any does not use SCRAM, or has refused to list its users.
    if !local.is_empty() && !at_source.is_empty() {
        let text = format!(
            "only this cluster has the users {}; if the source has deleted them, do the same here:  floe user delete",
            local.join(", ")
        );
        problems.push(problem("user", false, text));
    }
    if !shared.is_empty() {
        let text = format!(
            "the passwords and the superuser status of {} cannot be compared; repeat the source's changes of them here",
            listed(shared)
        );
        problems.push(problem("unchecked", false, text));
    }
    problems
}

/// Kafka lists no user who logs in with PLAIN, a certificate or a token, so only their ACLs reveal them.
fn compare_principals(access: &Access, source: &SourceAcls, comparison: &mut AccessComparison) {
    let mut unknown = BTreeSet::new();
    let mut numeric = BTreeSet::new();

    for acl in source.acls.iter().flatten() {
        if let SourceAcl::Valid(acl) = acl
            && let Some(user) = &acl.user
            && !user.is_group()
            && access.user(user).is_none()
            && comparison.missing_users.binary_search(user).is_err()
        {
            if user.as_str().bytes().all(|byte| byte.is_ascii_digit()) {
                numeric.insert(user);
            }
            if acl.permission == Permission::Allow {
                unknown.insert(user.clone());
            }
        }
    }
    comparison.unknown_principals.extend(unknown);

    if !numeric.is_empty() {
        let text = format!(
            "ACLs name the numeric principals {}, as Confluent Cloud does for its accounts; they apply only to users of exactly these names",
            listed(numeric)
        );
        comparison.problems.push(problem("user", false, text));
    }
}

fn compare_quotas(access: &Access, quotas: Vec<SourceQuota>, comparison: &mut AccessComparison) {
    let local: BTreeMap<_, _> = access.quotas().collect();

    for quota in quotas {
        match quota {
            SourceQuota::Valid(entity, key, rate) => {
                if local.get(&entity).and_then(|rates| rates.get(&key)) != Some(&rate) {
                    comparison
                        .missing_quotas
                        .push(MissingQuota { entity, key, rate });
                }
            }
            SourceQuota::Unsupported(quota) => {
                let text = format!("Floe does not support the quota {}", shortened(&quota));
                comparison.problems.push(problem("quota", false, text));
            }
        }
    }
}
