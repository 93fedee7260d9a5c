//! A member of a Kafka consumer group, which reads its partitions and commits its positions.
//!
//! It also sends commits that must be refused. It sometimes sleeps past its session timeout and then commits,
//! or commits in its previous generation, as a delayed request would. A KIP-848 member may commit in an old
//! epoch for partitions that it still holds, so this member also commits for partitions that were revoked. A static
//! member repeats the last commit of its predecessor.
//!
//! Invariant: after a commit without a response, the member commits no more, because that commit could be
//! applied late and undo a newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use floe_env::{Env, Rng};
use floe_jepsen::{Action, Join, Key, PolledValues, Protocol, Stage};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic,
};
use floe_model::Offset;

use super::fetch::fetch;
use super::fetch_session::FetchSession;
use super::tally::Tally;
use super::wire::{TIMEOUT, Wire};
use super::{GroupProtocol, classic, consumer};
use crate::signals::Phase;
use crate::workload::{RETRY, Workload, member_pause};

/// The group of all Kafka consumers.
pub const GROUP: &str = "ledger";
/// The session timeout. It is short, so that faults outlast it.
pub const SESSION: Duration = Duration::from_secs(3);
/// An OffsetCommit version in which the generation field may hold a member epoch.
const COMMIT_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 9;

/// The membership has ended, or its state is unknown.
pub struct MembershipEnd;

/// What a commit says.
struct Claim {
    member_id: String,
    generation: i32,
    positions: BTreeMap<u32, Offset>,
}

/// The settings of one host's consumer, which all its memberships share.
pub struct Instance {
    host: u32,
    /// The instance id, if it is a static member.
    pub id: Option<String>,
    /// Whether it keeps its partitions during a rebalance of the classic protocol.
    pub is_cooperative: bool,
}

/// One membership.
pub struct Member<'a> {
    pub workload: &'a Workload,
    pub instance: &'a Instance,
    pub wire: Wire<'a>,
    pub process: u64,
    /// Its name in the group.
    pub id: String,
    /// The protocol of the member's requests.
    protocol: GroupProtocol,
    /// The protocol of the group when the member received its generation.
    pub(super) group_protocol: GroupProtocol,
    /// The member's generation or epoch, which is 0 before it has joined.
    pub generation: i32,
    /// The partitions that are its own.
    pub held: BTreeSet<u32>,
    /// The next offset of each partition whose position is known.
    positions: BTreeMap<u32, Offset>,
    /// The member's positions and epoch in the partitions that were last revoked from it.
    revoked: Option<Claim>,
    /// The last position of the static member that this one replaces.
    predecessor: Option<Claim>,
    coordinator: Option<u32>,
    /// The fetch session with each node.
    sessions: BTreeMap<u32, FetchSession>,
}

/// Consumes on the client host `host` until the run is over.
pub async fn run(workload: &Workload, env: &Env, rng: &Rng, host: u32) {
    let instance_id = format!("instance-{}", workload.book.new_process());
    let instance = Instance {
        host,
        id: rng.chance(0.3).then_some(instance_id),
        is_cooperative: rng.chance(0.6),
    };

    let mut tally = Tally::new("kafka-commit");
    let mut predecessor = None;
    while !workload.is_over() {
        let protocol = workload.rollout.protocol_of(host);
        let mut member = Member {
            workload,
            instance: &instance,
            wire: Wire::new(env, workload.nodes),
            process: workload.book.new_process(),
            id: String::new(),
            protocol,
            group_protocol: protocol,
            generation: 0,
            held: BTreeSet::new(),
            positions: BTreeMap::new(),
            revoked: None,
            predecessor: predecessor.take(),
            coordinator: None,
            sessions: BTreeMap::new(),
        };

        let outcome = match protocol {
            GroupProtocol::Classic => classic::live(&mut member, rng, &mut tally).await,
            GroupProtocol::Consumer => consumer::live(&mut member, rng, &mut tally).await,
        };
        if instance.id.is_some() && !member.positions.is_empty() {
            predecessor = Some(member.claim());
        } else {
            predecessor = member.predecessor;
        }

        if outcome.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    }
    tally.tell(&workload.book);
}

impl Member<'_> {
    /// Whether the run is over, or the deployment has moved this host to the other protocol.
    pub fn must_stop(&self) -> bool {
        let rollout = &self.workload.rollout;
        self.workload.is_over() || rollout.protocol_of(self.instance.host) != self.protocol
    }

    /// Decides whether the member tells the coordinator that it stops. Otherwise its session must expire.
    pub fn stops_gracefully(&self, rng: &Rng) -> bool {
        // After the faults, an expiring session would only prolong the wait for a missing conversion.
        let is_awaited = self.workload.signals.phase() != Phase::Faults
            && !self.workload.rollout.has_converted_both_ways();
        let chance = if self.must_stop() { 0.8 } else { 0.5 };
        is_awaited || rng.chance(chance)
    }

    /// Gives up a protocol that the group has refused.
    pub fn roll_back(&self) -> MembershipEnd {
        let rollout = &self.workload.rollout;
        rollout.roll_back(self.instance.host, self.protocol);
        MembershipEnd
    }

    /// What a commit would say now.
    fn claim(&self) -> Claim {
        Claim {
            member_id: self.id.clone(),
            generation: self.generation,
            positions: self.positions.clone(),
        }
    }

    /// The node that coordinates the group.
    pub async fn coordinator(&mut self) -> Option<u32> {
        if self.coordinator.is_none() {
            self.coordinator = self.wire.coordinator(GROUP).await;
        }
        self.coordinator
    }

    /// Forgets the coordinator, because it has failed, moved or is not ready.
    pub async fn lose_coordinator(&mut self) {
        self.coordinator = None;
        // An isolated node may keep naming the former coordinator.
        self.wire.move_on();
        tokio::time::sleep(RETRY).await;
    }

    /// Takes `held` as the assignment in `generation`. From now on a commit in the former generation is too late.
    pub async fn is_given(&mut self, generation: i32, held: BTreeSet<u32>, rng: &Rng) {
        let former = self.claim();
        (self.generation, self.held) = (generation, held);
        self.positions
            .retain(|partition, _| self.held.contains(partition));
        self.note_revoked(&former);

        // A static member's successor continues its generation, so the history must know both as one member.
        let name = self.instance.id.as_ref().unwrap_or(&self.id);
        let join = || {
            Action::Join(Join {
                group: GROUP.to_owned(),
                member: name.clone(),
                generation: i64::from(generation),
                keys: self.held.iter().map(|one| self.key(*one)).collect(),
                protocol: Some(match self.group_protocol {
                    GroupProtocol::Classic => Protocol::Classic,
                    GroupProtocol::Consumer => Protocol::Consumer,
                }),
            })
        };
        let open = self.workload.book.begin(self.process, join());
        self.workload.book.end(open, Stage::Ok, join(), None);

        let is_late = former.generation < generation && !former.positions.is_empty();
        if is_late && rng.chance(0.5) {
            self.commit_late(&former).await;
        }
        if let Some(claim) = self.predecessor.take()
            && self.commit_late(&claim).await
        {
            self.workload.book.trouble(format!(
                "the static member {} committed after {} had replaced it",
                claim.member_id, self.id
            ));
        }
    }

    /// Remembers the partitions of `former` that the member no longer holds.
    fn note_revoked(&mut self, former: &Claim) {
        let not_held = |claim: &Claim| {
            let mut positions = claim.positions.clone();
            positions.retain(|partition, _| !self.held.contains(partition));
            (!positions.is_empty()).then_some(Claim {
                member_id: claim.member_id.clone(),
                generation: claim.generation,
                positions,
            })
        };
        self.revoked = not_held(former).or_else(|| self.revoked.as_ref().and_then(not_held));
    }

    /// Commits as a separate process of the history, so that the member can continue whatever the outcome. Returns
    /// whether the commit was accepted.
    async fn commit_late(&mut self, claim: &Claim) -> bool {
        let process = self.workload.book.new_process();
        let outcome = self.store(process, claim).await;
        if let Err(error) = &outcome {
            tracing::debug!(%error, "no answer to a late commit");
        }
        matches!(outcome, Ok(None))
    }

    /// Forgets where it stands; the group knows.
    pub fn forget_positions(&mut self) {
        self.positions.clear();
    }

    /// One turn of reading and, sometimes, committing.
    pub async fn work(&mut self, rng: &Rng, tally: &mut Tally) -> Result<(), MembershipEnd> {
        let generation = self.generation;
        let is_due = |claim: &mut Claim| claim.generation < generation && rng.chance(0.2);
        if let Some(claim) = self.revoked.take_if(is_due) {
            self.commit_late(&claim).await;
        }
        self.locate().await;
        if !self.positions.is_empty() {
            let book = &self.workload.book;
            let open = book.begin(self.process, Action::Poll(PolledValues::new()));
            let polled = fetch(
                self.workload,
                &mut self.wire,
                &mut self.sessions,
                &mut self.positions,
            )
            .await;
            book.end(open, Stage::Ok, Action::Poll(polled), None);
        }
        let is_asleep = self.workload.signals.phase() == Phase::Faults && rng.chance(0.02);
        if is_asleep {
            tokio::time::sleep(rng.jitter(SESSION, SESSION * 2)).await;
        }
        if is_asleep || rng.chance(0.5) {
            self.commit(tally).await?;
        }
        member_pause(self.workload, rng).await;
        Ok(())
    }

    /// Fetches the committed offsets of newly assigned partitions.
    async fn locate(&mut self) {
        let missing: Vec<u32> = self
            .held
            .iter()
            .filter(|partition| !self.positions.contains_key(partition))
            .copied()
            .collect();
        let Some(coordinator) = self.coordinator().await.filter(|_| !missing.is_empty()) else {
            return;
        };
        let indexes = missing.iter().map(|one| i32::try_from(*one).unwrap_or(0));
        let has_epoch = self.protocol == GroupProtocol::Consumer;
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: GROUP.to_owned(),
                member_id: has_epoch.then(|| self.id.clone()),
                member_epoch: if has_epoch { self.generation } else { -1 },
                topics: Some(vec![OffsetFetchRequestTopic {
                    name: self.workload.topic.name.to_owned(),
                    partition_indexes: indexes.collect(),
                }]),
            }],
            require_stable: true,
            ..OffsetFetchRequest::default()
        };
        let answer = self
            .wire
            .call(coordinator, FETCH_VERSION, &request, TIMEOUT);
        let Ok(Some(group)) = answer.await.map(|answer| answer.groups.into_iter().next()) else {
            return self.lose_coordinator().await;
        };
        if group.error_code != KafkaError::NONE {
            return self.lose_coordinator().await;
        }
        for found in group.topics.into_iter().flat_map(|topic| topic.partitions) {
            if found.error_code == KafkaError::NONE
                && let Ok(partition) = u32::try_from(found.partition_index)
            {
                let offset = Offset(found.committed_offset.max(0));
                self.positions.insert(partition, offset);
            }
        }
    }

    /// Commits where it stands.
    pub async fn commit(&mut self, tally: &mut Tally) -> Result<(), MembershipEnd> {
        if self.positions.is_empty() {
            return Ok(());
        }

        // A member whose partitions stay the same need not rejoin after a conversion, so only its commit reveals that.
        let rollout = &self.workload.rollout;
        let proves_upgrade = self.group_protocol == GroupProtocol::Classic
            && rollout.has_consumer_after(self.generation);

        let claim = self.claim();
        match self.store(self.process, &claim).await {
            Ok(None) => {
                tally.count();
                if proves_upgrade {
                    rollout.note_upgrade(self.generation);
                }
                for (partition, next) in &self.positions {
                    self.workload.signals.consumed(GROUP, *partition, *next);
                }
                Ok(())
            }
            Ok(Some(
                KafkaError::NOT_COORDINATOR
                | KafkaError::COORDINATOR_LOAD_IN_PROGRESS
                | KafkaError::COORDINATOR_NOT_AVAILABLE
                | KafkaError::REBALANCE_IN_PROGRESS
                | KafkaError::STALE_MEMBER_EPOCH,
            )) => {
                self.lose_coordinator().await;
                Ok(())
            }
            Ok(Some(_)) | Err(_) => Err(MembershipEnd),
        }
    }

    /// Commits the offsets of `claim`, and returns the first error in the response.
    async fn store(&mut self, process: u64, claim: &Claim) -> io::Result<Option<KafkaError>> {
        let Some(coordinator) = self.coordinator().await else {
            return Ok(Some(KafkaError::COORDINATOR_NOT_AVAILABLE));
        };
        let offsets = claim.positions.iter();
        let offsets = offsets.map(|(partition, offset)| (self.key(*partition), *offset));
        let action = Action::Commit {
            group: GROUP.to_owned(),
            generation: i64::from(claim.generation),
            offsets: offsets.collect(),
        };
        let open = self.workload.book.begin(process, action.clone());
        let request = self.commit_request(claim);
        let answer = self
            .wire
            .call(coordinator, COMMIT_VERSION, &request, TIMEOUT);
        let answer = answer.await.map(|answer| {
            let partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
            let mut errors = partitions.map(|partition| partition.error_code);
            errors.find(|error| *error != KafkaError::NONE)
        });
        let (stage, error) = match &answer {
            Ok(None) => (Stage::Ok, None),
            Ok(Some(error)) => (Stage::Info, Some(error.to_string())),
            Err(error) => (Stage::Info, Some(error.to_string())),
        };
        self.workload.book.end(open, stage, action, error);
        answer
    }

    fn commit_request(&self, claim: &Claim) -> OffsetCommitRequest {
        let partitions = claim.positions.iter();
        let partitions = partitions.map(|(partition, offset)| OffsetCommitRequestPartition {
            partition_index: i32::try_from(*partition).unwrap_or(0),
            committed_offset: offset.0,
            ..OffsetCommitRequestPartition::default()
        });
        OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: claim.generation,
            member_id: claim.member_id.clone(),
            group_instance_id: self.instance.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: self.workload.topic.name.to_owned(),
                partitions: partitions.collect(),
            }],
            ..OffsetCommitRequest::default()
        }
    }

    fn key(&self, partition: u32) -> Key {
        self.workload.topic.key(partition)
    }
}
