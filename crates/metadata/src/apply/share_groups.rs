//! Applies the changes of share groups.
//!
//! Invariants:
//! - A group with subscriptions has a record of the kind `Share`, which only its deletion removes.
//! - Only a group without members is reset.
//! - A mirror changes a group only until a member joins it or a client resets it.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_access::StoredPrincipal;
use floe_model::limits::TOPIC_SHARE_GROUPS_MAX;
use floe_model::{
    GroupName, Level, MembershipKind, Offset, PartitionIndex, SubscriptionId, TopicId,
    TopicIdPartition, TopicName,
};
use serde::{Deserialize, Serialize};

use super::{Change, Reach, groups};
use crate::share_settings::{CONSUMER_SETTINGS, SHARE_SETTINGS};
use crate::{MetadataEffect, MetadataRefusal, ShareOrigin, ShareStart, State, Subscription};

/// One change of a share group. Variants are stored in the log, so they may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareEdit {
    /// Creates the group, unless it exists.
    Create,
    /// Changes settings. The group need not exist.
    Configure {
        /// Whether the settings that are not named return to their defaults.
        replace: bool,
        /// The new values by name. `None` is the default.
        values: BTreeMap<String, Option<String>>,
    },
    /// Refuses the command unless the group has members.
    RequireMembers,
    /// Subscribes to a topic, unless the group has done so.
    Subscribe {
        /// The topic.
        topic_id: TopicId,
        /// Where the group starts if its settings do not say.
        default_start: ShareStart,
    },
    /// Makes the group start again at these offsets, and subscribes to their topics.
    Reset(Vec<(TopicIdPartition, Offset)>),
    /// Deletes the group's progress in a topic.
    Unsubscribe(TopicId),
    /// Names the client whose ACLs decide which records the dead letters may contain. `None` allows all.
    SetDeadLetterOwner(Option<StoredPrincipal>),
    /// Copies progress from the source of a mirror. It refuses the command if the group is used in this cluster.
    Follow {
        /// The mirrored topic. A new subscription starts at its first record.
        topic_id: TopicId,
        /// The first unfinished offsets that have changed.
        starts: Vec<(PartitionIndex, Offset)>,
    },
    /// Keeps the group from reading a deleted topic again when it is re-created. If that has just happened, it is like
    /// [`Self::Unsubscribe`].
    ForgetTopic(TopicName),
}

impl ShareEdit {
    /// The lowest feature level at which this edit may be written to the log.
    pub(crate) fn level(&self) -> Level {
        match self {
            Self::Follow { .. } => Level::MIRRORED_QUEUES,
            Self::ForgetTopic(_) => Level::LIVE_RESTORES,
            _ => Level::QUEUES,
        }
    }
}

pub(super) fn edit(
    state: &mut State,
    group: &GroupName,
    edits: Vec<ShareEdit>,
    at_ms: i64,
) -> Change {
    // The copy shares everything that does not change, and keeps a refused command from having any effect.
    let mut next = state.clone();
    for edit in edits {
        apply(&mut next, group, edit, at_ms)?;
    }
    *state = next;
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// The number of members of a share group.
fn members(state: &State, group: &GroupName) -> Result<usize, MetadataRefusal> {
    let record = state
        .group(group)
        .filter(|it| it.kind == MembershipKind::Share);
    let unknown = || MetadataRefusal::UnknownGroup {
        group: group.clone(),
    };
    record.map(|it| it.members.len()).ok_or_else(unknown)
}

fn check_empty(state: &State, group: &GroupName) -> Result<(), MetadataRefusal> {
    match members(state, group)? {
        0 => Ok(()),
        count => Err(MetadataRefusal::GroupNotEmpty {
            group: group.clone(),
            members: u32::try_from(count).unwrap_or(u32::MAX),
        }),
    }
}

fn apply(
    state: &mut State,
    group: &GroupName,
    edit: ShareEdit,
    at_ms: i64,
) -> Result<(), MetadataRefusal> {
    match edit {
        ShareEdit::Create if state.group(group).is_none() => {
            groups::create_share_group(state, group)?
        }
        ShareEdit::Create => drop(members(state, group)?),
        ShareEdit::RequireMembers if members(state, group)? > 0 => {}
        ShareEdit::RequireMembers => {
            return Err(MetadataRefusal::UnknownGroup {
                group: group.clone(),
            });
        }
        ShareEdit::Configure { replace, values } => configure(state, group, replace, values)?,
        ShareEdit::Subscribe {
            topic_id,
            default_start,
        } => {
            members(state, group)?;
            let subscription = subscription(state, group, topic_id, default_start, at_ms)?;
            Arc::make_mut(&mut state.shares).set_subscription(group, topic_id, Some(subscription));
        }
        ShareEdit::Reset(offsets) => {
            check_empty(state, group)?;
            state.take_over_queue(group);

            for of_topic in offsets.chunk_by(|one, other| one.0.topic_id == other.0.topic_id) {
                let topic_id = of_topic[0].0.topic_id;
                let mut subscription =
                    subscription(state, group, topic_id, ShareStart::Latest, at_ms)?;
                let number = Arc::make_mut(&mut state.shares).next_number();
                for &(partition, offset) in of_topic {
                    state
                        .partition(&partition)
                        .ok_or(MetadataRefusal::UnknownPartition { partition })?;
                    subscription
                        .resets
                        .insert(partition.partition, (number, offset));
                }

                let shares = Arc::make_mut(&mut state.shares);
                shares.set_subscription(group, topic_id, Some(subscription));
            }
        }
        ShareEdit::Unsubscribe(topic_id) => {
            check_empty(state, group)?;
            Arc::make_mut(&mut state.shares).set_subscription(group, topic_id, None);
        }
        ShareEdit::ForgetTopic(name) => {
            check_empty(state, group)?;
            state.forget_topic(group, &name);
        }
        ShareEdit::Follow { topic_id, starts } => follow(state, group, topic_id, starts, at_ms)?,
        ShareEdit::SetDeadLetterOwner(owner) => {
            Arc::make_mut(&mut state.shares).set_dead_letter_owner(group, owner)
        }
    }

    Ok(())
}

fn follow(
    state: &mut State,
    group: &GroupName,
    topic_id: TopicId,
    starts: Vec<(PartitionIndex, Offset)>,
    at_ms: i64,
) -> Result<(), MetadataRefusal> {
    check_empty(state, group)?;
    let record = state.mirrors.topic(&topic_id);
    if state.is_queue_used_here(group) || record.is_none_or(|it| it.has_failed_over()) {
        return Err(MetadataRefusal::Mirror {
            reason: "the queue no longer follows the source".to_owned(),
        });
    }

    let is_new = state.shares.subscription(group, &topic_id).is_none();
    let mut subscription = subscription(state, group, topic_id, ShareStart::Earliest, at_ms)?;
    if is_new || !starts.is_empty() {
        // The group's own setting may be `latest`, which would skip the source's backlog.
        subscription.start = ShareStart::Earliest;
        subscription.origin = ShareOrigin::Copied;
    }

    for (index, offset) in starts {
        let partition = TopicIdPartition {
            topic_id,
            partition: index,
        };
        if state.partition(&partition).is_none() {
            return Err(MetadataRefusal::UnknownPartition { partition });
        }

        let number = Arc::make_mut(&mut state.shares).next_number();
        subscription.resets.insert(index, (number, offset));
    }

    Arc::make_mut(&mut state.shares).set_subscription(group, topic_id, Some(subscription));
    Ok(())
}

fn configure(
    state: &mut State,
    group: &GroupName,
    replace: bool,
    mut values: BTreeMap<String, Option<String>>,
) -> Result<(), MetadataRefusal> {
    let before = state.shares.settings(group);
    for key in before.overrides().keys().filter(|_| replace) {
        values.entry(key.clone()).or_default();
    }
    let refuse = |reason| MetadataRefusal::InvalidShareSetting { reason };
    let settings = before.edited(values).map_err(refuse)?;

    // Older nodes refuse these as unknown, and all replicas must decide alike.
    for setting in CONSUMER_SETTINGS.iter().chain(SHARE_SETTINGS) {
        let key = setting.key;
        let level = setting.since;
        if state.level() < level && settings.overrides().contains_key(key) {
            return Err(refuse(format!(
                "{key} requires feature level {level}; upgrade all nodes, and run floe cluster upgrade"
            )));
        }
    }

    // As in Kafka, the topic may be created later.
    if let Some(name) = &settings.dead_letter_topic
        && settings.dead_letter_topic != before.dead_letter_topic
        && let Some(topic) = state.topic_named(name)
        && let Err(fault) = topic.config.check_dead_letters()
    {
        return Err(refuse(format!(
            "the topic '{name}' cannot take dead letters, because {fault}"
        )));
    }
    Arc::make_mut(&mut state.shares).set_settings(group, settings);
    Ok(())
}

/// The group's subscription to a topic, or a new one.
fn subscription(
    state: &mut State,
    group: &GroupName,
    topic_id: TopicId,
    default_start: ShareStart,
    at_ms: i64,
) -> Result<Subscription, MetadataRefusal> {
    if let Some(known) = state.shares.subscription(group, &topic_id) {
        return Ok(known.clone());
    }

    let topic = state
        .topic(&topic_id)
        .ok_or(MetadataRefusal::UnknownTopic { topic_id })?;
    if state.shares.of_topic(&topic_id).count() >= TOPIC_SHARE_GROUPS_MAX {
        return Err(MetadataRefusal::TooManyShareGroups {
            topic: topic.name.clone(),
        });
    }

    let settings = state.shares.settings(group);
    let start = if settings.has_start() {
        settings.start
    } else {
        default_start
    };
    Ok(Subscription {
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        id: SubscriptionId(Arc::make_mut(&mut state.shares).next_number()),
        at_ms,
        start,
        resets: BTreeMap::new(),
        origin: ShareOrigin::Local,
    })
}
