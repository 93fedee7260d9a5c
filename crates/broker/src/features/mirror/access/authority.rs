//! Decides whether the source's ACLs are still the current ones.
//!
//! After a cutover, administrators revoke rights in this cluster, and the source's ACLs are outdated. Nothing records an
//! ACL that was removed here, so every grant that could undo such a revocation is left out (ADR 123).

use std::collections::BTreeSet;

use floe_access::{Acl, NamePattern, ResourceKind};
use floe_metadata::State;
use floe_model::{MirrorName, TopicId};

use super::SourceAcls;

/// The cluster whose ACLs are current.
pub(super) enum Authority {
    /// No topic has been cut over.
    Source,
    /// Some topics still follow the source. These are the names of all other topics of this cluster.
    Divided(BTreeSet<String>),
    /// All topics have been cut over.
    Local,
}

impl Authority {
    pub(super) fn new(state: &State, name: &MirrorName, source: &SourceAcls) -> Self {
        if state.mirrors().get(name).is_none() {
            return Self::without_mirror(state, source);
        }

        let mut following = BTreeSet::<TopicId>::new();
        let mut has_cutover = false;
        for (topic, record) in state.mirrored_topics(name) {
            if record.is_promoted() {
                has_cutover = true;
            } else {
                following.insert(topic.topic_id);
            }
        }

        if !has_cutover {
            return Self::Source;
        }
        if following.is_empty() {
            return Self::Local;
        }
        let others = state
            .topics()
            .filter(|topic| !following.contains(&topic.topic_id));
        Self::Divided(others.map(|topic| topic.name.to_string()).collect())
    }

    /// A timer can outlive the mirror. The topics of a deleted mirror do not name their cluster, and a failback changes
    /// their ids there, so the source is recognized by their names or by the ACLs that were copied from it.
    fn without_mirror(state: &State, source: &SourceAcls) -> Self {
        let has_copies = state
            .access()
            .acls()
            .any(|acl| state.copied_acls().is_from(&acl, &source.source_cluster));

        for topic in state.topics() {
            if let Some(record) = state.mirrors().topic(&topic.topic_id)
                && record.mirror.is_none()
                && (has_copies || source.topics.contains(&topic.name))
            {
                return Self::Local;
            }
        }
        Self::Source
    }

    /// Whether the ACL can apply to an application that runs in this cluster.
    pub(super) fn is_local(&self, acl: &Acl) -> bool {
        match self {
            Self::Source => false,
            // Any group or transactional id may have moved with the first topic.
            Self::Divided(topics) if acl.kind == ResourceKind::Topic => match &acl.name {
                NamePattern::Any => true,
                NamePattern::Exactly(name) => topics.contains(name),
                NamePattern::Prefix(prefix) => {
                    let first = topics.range(prefix.clone()..).next();
                    first.is_some_and(|name| name.starts_with(prefix.as_str()))
                }
            },
            Self::Divided(_) | Self::Local => true,
        }
    }
}
