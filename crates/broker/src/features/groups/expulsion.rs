//! Expels the members of a group, so that they continue at offsets that a restore or a reset stores (ADR 80).
//!
//! A running consumer keeps its position in memory. Once it is expelled, the fence refuses its commits, also those in
//! transactions. It then gives up its partitions, joins again, and reads the committed offsets. The Kafka gateway refuses
//! the clients that try to commit or keep their old positions without their membership.
//!
//! Invariants:
//! - A group counts as vacated only when the metadata and the fence list no member, so a failover brings none back.
//! - The coordinator admits no member to a group that has a [`Vacancy`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_group::offsets::{Command, CommittedOffset, Committer, OffsetCommit};
use floe_group::{Departure, MemberRefusal, MemberRequest};
use floe_model::{GroupName, MemberId, MembershipKind, TopicName};
use floe_rpc::{GroupOffset, ReplaceOffsets};
use futures::future::try_join_all;

use super::Groups;
use super::handle::Coordinator;
use super::members::ask;
use super::offsets::COMMAND_OFFSETS_MAX;
use super::request::CoordinatorRequest;
use crate::error::{Error, RetryCause};

/// How often a group is checked while a change is being replicated, or while its former members are awaited.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Expelled members find out with their next heartbeat, which Kafka clients send every 3 or 5 seconds by default.
const NOTICE_MAX: Duration = Duration::from_secs(6);
/// How many groups are vacated at a time, which leaves room in the coordinator's mailbox for other requests.
const CONCURRENT_GROUPS: usize = 16;

/// The groups that admit no member, each with its expelled members that have not been told yet.
pub(super) type Vacancies = BTreeMap<GroupName, BTreeSet<MemberId>>;

/// Keeps new members out of a group until it is dropped.
struct Vacancy<'a> {
    coordinator: &'a Coordinator,
    group: GroupName,
}

impl<'a> Vacancy<'a> {
    /// Expels all members of a group, and returns when the group is stored as empty.
    async fn create(coordinator: &'a Coordinator, group: GroupName) -> Result<Self, Error> {
        match coordinator.vacancies.lock().entry(group.clone()) {
            Entry::Vacant(entry) => entry.insert(BTreeSet::new()),
            Entry::Occupied(_) => return Err(Error::Retry(RetryCause::MembersBeingRemoved)),
        };
        let vacancy = Self { coordinator, group };

        let vacated = coordinator
            .replica
            .in_time(Box::pin(vacancy.vacate()))
            .await;
        vacated.unwrap_or(Err(Error::Retry(RetryCause::MembersBeingRemoved)))?;
        Ok(vacancy)
    }

    /// The group may have queued joins before the vacancy began, so one round is not always enough.
    async fn vacate(&self) -> Result<(), Error> {
        loop {
            match self.coordinator.standalone(self.group.clone()).await {
                Err(Error::GroupNotEmpty) => self.expel_members().await?,
                outcome => return outcome,
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn expel_members(&self) -> Result<(), Error> {
        let (coordinator, group) = (self.coordinator, &self.group);
        let description = coordinator.describe(group.clone()).await?;
        let members = description.members.into_iter();
        let ids: Vec<_> = members
            .filter_map(|member| MemberId::new(member.member_id).ok())
            .collect();

        for request in departures(description.kind, &ids) {
            match ask(coordinator, group.clone(), request).await {
                // The member has left by itself.
                Ok(_) | Err(Error::Group(MemberRefusal::UnknownMember)) => {}
                Err(error) => return Err(error),
            }
        }

        tracing::info!(%group, members = ids.len(), "expelled the members of a group, so that they read its offsets again");
        if let Some(unaware) = coordinator.vacancies.lock().get_mut(group) {
            unaware.extend(ids);
        }
        Ok(())
    }

    fn is_noticed(&self) -> bool {
        let vacancies = self.coordinator.vacancies.lock();
        vacancies.get(&self.group).is_none_or(BTreeSet::is_empty)
    }
}

impl Drop for Vacancy<'_> {
    fn drop(&mut self) {
        self.coordinator.vacancies.lock().remove(&self.group);
    }
}

/// The requests with which these members would leave their group.
pub(super) fn departures(kind: MembershipKind, ids: &[MemberId]) -> Vec<MemberRequest> {
    let ids = ids.iter().cloned();

    match kind {
        MembershipKind::Native | MembershipKind::Share => {
            ids.map(MemberRequest::NativeLeave).collect()
        }
        MembershipKind::Classic | MembershipKind::Consumer => {
            let departure = |member_id| Departure {
                member_id: Some(member_id),
                instance_id: None,
            };
            vec![MemberRequest::Leave(ids.map(departure).collect())]
        }
    }
}

impl Groups {
    /// Expels the members of the groups in one offsets partition that read a topic by its name. The topic's restore must
    /// be loaded, because only then does the coordinator keep such members from returning.
    ///
    /// # Errors
    /// This node does not lead the offsets partition, or a group's change was not stored in time.
    pub(crate) async fn expel_readers(&self, index: u32, topic: &TopicName) -> Result<(), Error> {
        let (coordinator, _) = self.coordinator_at(index)?;
        // A successor that began before the restore was loaded could have admitted readers.
        coordinator.replica.read_index().await?;

        let vacating = Box::pin(vacate_readers(&coordinator, topic));
        let vacancies = coordinator.replica.in_time(vacating).await;
        let vacancies = vacancies.unwrap_or(Err(Error::Retry(RetryCause::MembersBeingRemoved)))?;

        // A member that has not noticed could commit nothing, but would process restored records out of order.
        let deadline = self.core.env.clock.now() + NOTICE_MAX;
        while !vacancies.iter().all(Vacancy::is_noticed) && self.core.env.clock.now() < deadline {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Expels the members of a group, and stores offsets before any of them returns.
    ///
    /// # Errors
    /// The group is a queue, a partition does not exist, a budget is full, or this node is not the group's coordinator.
    pub(crate) async fn replace_offsets(&self, request: ReplaceOffsets) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&request.group)?;

        let state = self.core.confirmed_metadata().await?;
        if state.is_share_group(&request.group) {
            return Err(Error::invalid_request(
                "the name belongs to a queue, which has no committed offsets",
            ));
        }
        let is_missing = |one: &GroupOffset| state.partition(&one.key).is_none();
        if request.offsets.iter().any(is_missing) {
            return Err(Error::invalid_request("a partition no longer exists"));
        }

        let _vacancy = Vacancy::create(&coordinator, request.group.clone()).await?;
        for part in request.offsets.chunks(COMMAND_OFFSETS_MAX) {
            let command = Command::Commit {
                group: request.group.clone(),
                committer: Committer::Standalone,
                at_ms: self.core.clock.wall_ms(),
                offsets: part.iter().map(commit_of).collect(),
            };
            coordinator.command(epoch, &command).await?;
        }
        Ok(())
    }
}

async fn vacate_readers<'a>(
    coordinator: &'a Coordinator,
    topic: &TopicName,
) -> Result<Vec<Vacancy<'a>>, Error> {
    let mut vacancies = Vec::new();
    let mut awaited: Option<BTreeSet<GroupName>> = None;

    loop {
        let topic = topic.clone();
        let request = |reply| CoordinatorRequest::Readers { topic, reply };
        let mut readers = coordinator.ask(request).await?;

        for groups in readers.groups.chunks(CONCURRENT_GROUPS) {
            let mut created = Vec::new();
            for group in groups {
                created.push(Vacancy::create(coordinator, group.clone()));
            }
            vacancies.extend(try_join_all(created).await?);
        }

        // A group that has been idle once has no join left from before the restore was loaded.
        if let Some(awaited) = &awaited {
            readers.busy.retain(|group| awaited.contains(group));
        }
        if readers.busy.is_empty() {
            return Ok(vacancies);
        }
        awaited = Some(readers.busy);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn commit_of(one: &GroupOffset) -> OffsetCommit {
    OffsetCommit {
        partition: one.key,
        committed: CommittedOffset {
            offset: one.offset,
            leader_epoch: None,
            metadata: one.metadata.clone(),
        },
        token: None,
    }
}
