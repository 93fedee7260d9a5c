//! Finds out whether both clusters treat a resource without ACLs alike.
//!
//! Kafka hides the value of `allow.everyone.if.no.acl.found`, so what the source's user can see counts as evidence too.

use std::collections::BTreeSet;

use floe_access::{Access, NamePattern, Operation, Phase, ResourceKind};
use floe_kafka_client::{DefaultAccess, Layout, SourceAcl};
use floe_model::TopicName;
use floe_rpc::SourceProblem;

use super::SourceAcls;
use crate::features::mirror::link::Link;
use crate::features::mirror::plan::{listed, problem};

/// The selected resources that have no ACL in either cluster.
pub(super) struct Uncovered {
    names: Vec<String>,
    /// Whether the source has shown its user a topic for which it has no ACL.
    has_visible_topic: bool,
}

type Patterns = BTreeSet<(ResourceKind, NamePattern)>;

/// Whether one of the patterns matches the resource.
fn covers(patterns: &Patterns, kind: ResourceKind, name: &str) -> bool {
    let prefixes = (1..=name.len()).filter_map(|end| name.get(..end));

    [NamePattern::Any, NamePattern::Exactly(name.to_owned())]
        .into_iter()
        .chain(prefixes.map(|prefix| NamePattern::Prefix(prefix.to_owned())))
        .any(|pattern| patterns.contains(&(kind, pattern)))
}

impl Uncovered {
    pub(super) fn new(
        access: &Access,
        source: &SourceAcls,
        topics: &[TopicName],
        groups: &[String],
    ) -> Self {
        let of_source = source.acls.iter().flatten().filter_map(|acl| match acl {
            SourceAcl::Valid(acl) => Some((acl.kind, acl.name.clone())),
            SourceAcl::Refused { scope, .. } => scope.clone().map(|scope| (scope.kind, scope.name)),
        });
        let mut patterns = Patterns::from_iter(of_source);
        let has_visible_topic = topics
            .iter()
            .any(|topic| !covers(&patterns, ResourceKind::Topic, topic.as_str()));

        // The ACLs of a monitoring user cover everything, but admit no application.
        let admitting = access.acls().filter(|acl| {
            matches!(
                acl.operation,
                None | Some(Operation::Read | Operation::Write)
            )
        });
        patterns.extend(admitting.map(|acl| (acl.kind, acl.name)));

        let mut names = Vec::new();
        for topic in topics {
            if !covers(&patterns, ResourceKind::Topic, topic.as_str()) {
                names.push(format!("the topic '{topic}'"));
            }
        }
        for group in groups {
            if !covers(&patterns, ResourceKind::Group, group) {
                names.push(format!("the group {group:?}"));
            }
        }

        Self {
            names,
            has_visible_topic,
        }
    }
}

async fn default_access(link: &Link, layout: &Layout, uncovered: &Uncovered) -> DefaultAccess {
    let permissions = link.source.cluster_permissions(layout).await;

    // A user who lacks any permission is no superuser.
    if uncovered.has_visible_topic && permissions.lacks(Operation::Alter) {
        return DefaultAccess::Allowed;
    }
    if permissions.lacks(Operation::DescribeConfigs) {
        return DefaultAccess::Unknown;
    }

    let read = link.source.default_access(layout).await;
    read.unwrap_or(DefaultAccess::Unknown)
}

/// Reports it if one cluster admits everybody to a resource without ACLs, and the other may not.
pub(super) async fn compare(
    link: &Link,
    layout: &Layout,
    access: &Access,
    source: &SourceAcls,
    uncovered: &Uncovered,
) -> Option<SourceProblem> {
    let is_secured = access.phase() != Phase::Open;
    let has_uncovered = !uncovered.names.is_empty();
    let at_source = match source.acls {
        Some(_) => Some(default_access(link, layout, uncovered).await),
        None => None,
    };

    if access.allows_without_rules() {
        if !matches!(
            at_source,
            Some(DefaultAccess::Denied | DefaultAccess::Unknown)
        ) {
            return None;
        }
        let text = "this cluster admits every user to a resource without ACLs, and the source is not known to:  floe access set --without-rules deny";
        return Some(problem("acl", false, text));
    }

    let cause = match at_source {
        Some(DefaultAccess::Allowed) => {
            "admits users without an ACL (allow.everyone.if.no.acl.found)"
        }
        Some(DefaultAccess::Hidden) => {
            "sets allow.everyone.if.no.acl.found to a value that it hides"
        }
        Some(DefaultAccess::Unknown) if has_uncovered => {
            "does not reveal allow.everyone.if.no.acl.found"
        }
        None if is_secured && has_uncovered => "has no ACLs",
        Some(DefaultAccess::Denied | DefaultAccess::Unknown) | None => return None,
    };
    let denied = if has_uncovered {
        listed(&uncovered.names)
    } else {
        "any resource without ACLs".to_owned()
    };

    let is_likely = matches!(
        at_source,
        Some(DefaultAccess::Allowed | DefaultAccess::Hidden)
    );
    let text = format!(
        "the source {cause}, and a closed Floe cluster denies access to {denied}; add ACLs, or if the source admits everybody there:  floe access set --without-rules allow"
    );
    let is_blocking = is_likely && is_secured && has_uncovered;
    Some(problem("acl", is_blocking, text))
}
