//! Decides how closely an ACL that the files lack concerns them, so that other teams' ACLs bury no warning.

use std::collections::BTreeSet;

use floe_client::{Acl, NamePattern, Operation, ResourceKind};

use super::Resources;
use super::plan::Relevance;
use super::removals::Removals;

pub(super) struct Ownership<'a> {
    removals: &'a Removals,
    /// The resources that the files declare, and the prefixes of the removals.
    names: BTreeSet<(ResourceKind, &'a str)>,
    /// The users that the files' ACLs name.
    users: BTreeSet<&'a str>,
}

impl<'a> Ownership<'a> {
    pub(super) fn new(resources: &'a Resources, removals: &'a Removals) -> Self {
        let mut names = BTreeSet::new();
        for topic in &resources.topics {
            names.insert((ResourceKind::Topic, topic.name.as_str()));
        }
        for queue in &resources.queues {
            names.insert((ResourceKind::Group, queue.name.as_str()));
            names.extend(queue.target().map(|it| (ResourceKind::Topic, it)));
        }
        for version in &resources.schemas {
            names.insert((ResourceKind::Topic, version.guarding_topic()));
        }

        for prefix in &removals.prefixes {
            let kinds = [
                ResourceKind::Topic,
                ResourceKind::Group,
                ResourceKind::TransactionalId,
            ];
            names.extend(kinds.map(|kind| (kind, prefix.as_str())));
        }

        let mut users = BTreeSet::new();
        for acl in resources.acls.keys() {
            users.extend(acl.user.as_ref().map(|it| it.as_str()));

            // Without a prefix, nothing else tells which groups and transactional ids are the files' own.
            if let NamePattern::Exactly(name) | NamePattern::Prefix(name) = &acl.name
                && acl.kind != ResourceKind::Cluster
                && !removals.is_limited()
            {
                names.insert((acl.kind, name.as_str()));
            }
        }

        Self {
            removals,
            names,
            users,
        }
    }

    pub(super) fn relevance(&self, acl: &Acl) -> Relevance {
        let is_direct = match &acl.name {
            _ if self.removals.is_limited() && self.removals.covers_acl(acl) => true,
            NamePattern::Exactly(name) | NamePattern::Prefix(name) => {
                self.names.contains(&(acl.kind, name.as_str()))
            }
            NamePattern::Any => false,
        };
        let user = acl.user.as_ref().map(|it| it.as_str());

        if is_direct {
            Relevance::OwnResource
        } else if self.is_reached_by(acl) {
            Relevance::Wider
        } else if user.is_some_and(|it| self.users.contains(it)) {
            Relevance::SameUser
        } else {
            Relevance::Unrelated
        }
    }

    /// Whether an ACL for many resources applies to one of the files'.
    fn is_reached_by(&self, acl: &Acl) -> bool {
        if acl.kind == ResourceKind::Cluster {
            let applies_to_topics = matches!(
                acl.operation,
                None | Some(Operation::Create | Operation::Delete)
            );
            return applies_to_topics && self.has_name_with(ResourceKind::Topic, "");
        }

        match &acl.name {
            NamePattern::Any => self.has_name_with(acl.kind, ""),
            NamePattern::Prefix(prefix) => self.has_name_with(acl.kind, prefix),
            NamePattern::Exactly(_) => false,
        }
    }

    fn has_name_with(&self, kind: ResourceKind, prefix: &str) -> bool {
        let names: &BTreeSet<(ResourceKind, &str)> = &self.names;
        let next = names.range((kind, prefix)..).next();
        next.is_some_and(|&(found, name)| found == kind && name.starts_with(prefix))
    }
}
