//! Disaster recovery: prepares the metadata on the last surviving disk for restarting the cluster.
//!
//! The lost nodes may have committed commands that this disk never received. Clients may still know
//! the ids that those commands allocated, so the ids must not be allocated again.
//!
//! Invariants:
//! - These changes are not commands. They are applied offline to the only replica, which stores
//!   them as a snapshot.
//! - Every counter moves ahead by more than the lost commands can plausibly have consumed.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::schema::SchemaId;
use floe_model::{
    ClusterId, FencingToken, Generation, GroupName, Incarnation, LeaderEpoch, Level, LogIndex,
    NodeId, NodeUuid, RaftGroupId, ReplicaId,
};

use super::damage;
use crate::state::group_record::RetiredGroup;
use crate::state::schemas::RECOVERED_IDS_FROM;
use crate::{
    GroupRecord, MembershipReport, MetadataRefusal, NodeRegistration, Replica, ReplicaMove, State,
};

/// An address on which nothing can listen.
const NOWHERE: &str = "127.0.0.1:0";
/// The jump of every 64-bit counter. It is far more than lost commands can have used, and a tiny part of the range.
const IDS_AHEAD: u64 = 1 << 32;
/// The amount by which disaster recovery advances the producer id counter. It is smaller than for the other counters,
/// because producer ids must be unique in their low 32 bits.
const PRODUCER_IDS_AHEAD: i64 = 1 << 28;
/// The amount by which a consumer group's generation is advanced. It has only 31 bits, which last for about 2,000 such
/// jumps.
const GENERATIONS_AHEAD: i32 = 1_000_000;

impl State {
    /// Skips the producer ids, schema ids, Raft group ids, replica ids and metadata versions that lost commands may have used.
    pub fn skip_lost_ids(&mut self) {
        // The replicas that a restore of a topic has loaded may be lost too.
        for topic_id in std::mem::take(&mut self.restores.running).keys() {
            self.kafka_ids.forget(*topic_id);
        }
        // The first voter of a recovery may be lost too, and its group would then never run.
        self.recoveries = rpds::RedBlackTreeMapSync::default();
        // A cluster that is restored from the final backup of a topic must not delete that topic again.
        self.deletions.closings = rpds::RedBlackTreeMapSync::default();
        self.next_producer.0 = self.next_producer.0.saturating_add(PRODUCER_IDS_AHEAD);
        if self.level() >= Level::QUEUES {
            Arc::make_mut(&mut self.shares).prepare_for_recovery(IDS_AHEAD);
        }
        if self.level() >= Level::MIRRORS {
            Arc::make_mut(&mut self.mirrors).prepare_for_recovery(IDS_AHEAD);
        }
        if self.level() >= Level::SCHEMAS {
            Arc::make_mut(&mut self.schemas).prepare_for_recovery();
        }
        for counter in [
            &mut self.next_raft_group.0,
            &mut self.next_replica.0,
            &mut self.version,
        ] {
            *counter = counter.saturating_add(IDS_AHEAD);
        }
    }

    /// Skips a random number of schema ids. A recovery cannot know which ids another one has allocated, whether that started
    /// from the same backup, from another disk, or in a cluster whose schemas were imported and lost.
    pub fn skip_random_schema_ids(&mut self, random: u64) {
        if self.level() >= Level::SCHEMAS {
            Arc::make_mut(&mut self.schemas).skip_random_ids(random);
        }
    }

    /// A random id to reserve, if the next schema id would be the first since a recovery, or one that mirrored records may
    /// use. The state machine skips the same ids each time that the same data directories are restored.
    #[must_use]
    pub fn schema_id_to_reserve(&self, random: u64) -> Option<SchemaId> {
        let follows_recovery = self.was_recovered() && !self.schemas.has_used_last_id();
        let has_foreign_records = !self.mirrors.topics.is_empty();
        let may_collide = has_foreign_records && self.schemas.last_id < RECOVERED_IDS_FROM;

        (follows_recovery || may_collide).then(|| self.schemas.random_later_id(random))
    }

    /// The schema id up to which a restore of this state would skip.
    #[must_use]
    pub fn last_lost_schema_id(&self, random: u64) -> SchemaId {
        let mut schemas = crate::Schemas::clone(&self.schemas);
        schemas.prepare_for_recovery();
        schemas.random_later_id(random)
    }

    /// Replaces the schema registry by that of a newer state, because records from a backup need that backup's schemas.
    pub fn take_schemas_of(&mut self, newer: &Self) {
        if self.level() >= Level::SCHEMAS {
            self.schemas = Arc::clone(&newer.schemas);
        }
    }

    /// Whether [`State::skip_lost_ids`] was ever called. Commands alone never raise the version that far.
    pub(crate) fn was_recovered(&self) -> bool {
        self.version >= IDS_AHEAD
    }

    /// Removes all members from all consumer groups, and skips the generations and fencing tokens that lost commands
    /// may have used. `fenced` holds each group's generation as recorded in its offsets partition, which can be higher
    /// than the generation in this metadata.
    pub fn evict_all_members(&mut self, fenced: &BTreeMap<GroupName, Generation>) {
        let mut names = fenced.clone();
        for name in self.groups.keys().chain(self.retired_groups.keys()) {
            names.entry(name.clone()).or_default();
        }

        for (name, fenced) in names {
            let newest = self.generation_of(&name).max(fenced);
            let generation = Generation(newest.0.saturating_add(GENERATIONS_AHEAD));
            let retired = self.retired_group(&name).map(|one| one.next_token);
            let token = self.group(&name).map(|one| one.next_token).or(retired);
            let next_token = FencingToken(token.unwrap_or_default().0.saturating_add(IDS_AHEAD));

            let Some(kind) = self.group(&name).map(|record| record.kind) else {
                let retired = RetiredGroup {
                    generation,
                    next_token,
                };
                self.retired_groups.insert_mut(name, retired);
                continue;
            };

            let record = GroupRecord {
                generation,
                kind,
                protocol: String::new(),
                members: BTreeMap::new(),
                assignments: BTreeMap::new(),
                owners: BTreeMap::new(),
                next_token,
            };
            self.groups.insert_mut(name, Arc::new(record));
        }

        if let Some(forgotten) = &mut self.forgotten_groups {
            forgotten.generation.0 = forgotten.generation.0.saturating_add(GENERATIONS_AHEAD);
            forgotten.next_token.0 = forgotten.next_token.0.saturating_add(IDS_AHEAD);
        }
    }

    /// Turns the metadata of a backup into that of a new cluster, in which one empty disk has a replica of every Raft group.
    /// Returns that disk's metadata replica.
    ///
    /// All nodes lose their addresses until they register, so that neither nodes nor clients reach the original cluster.
    ///
    /// # Errors
    /// The node was not a member.
    pub fn move_to_new_cluster(
        &mut self,
        cluster_id: ClusterId,
        disk: (NodeId, NodeUuid),
        incarnation: Incarnation,
        at_ms: i64,
    ) -> Result<ReplicaId, MetadataRefusal> {
        let (node_id, node_uuid) = disk;
        for record in self.nodes.values_mut() {
            let node = &mut Arc::make_mut(record).registration;
            node.client_addr = NOWHERE.to_owned();
            node.peer_addr = NOWHERE.to_owned();
            node.kafka_addr = None;
            node.http_addr = None;
        }
        self.listeners = Arc::default();

        self.answered = Arc::default();
        if let Some(formation) = &mut self.formation {
            let former = std::mem::replace(&mut formation.cluster_id, cluster_id);
            self.descend_from(former);
        }

        let known = self
            .node(node_id)
            .ok_or(MetadataRefusal::UnknownNode { node_id })?;
        let node = NodeRegistration {
            node_uuid,
            incarnation,
            ..known.registration.clone()
        };
        // A restore is the consent to the replacement.
        self.retired_disks.insert(known.registration.node_uuid);
        super::nodes::register(self, node, at_ms)?;

        let sets = self.replica_sets().chain([&self.metadata_set]);
        let sets = sets.map(|set| {
            let replica_id = set.replica_on(node_id).map(|it| it.replica_id);
            (set.raft_group, replica_id)
        });
        for (group, replica_id) in sets.collect::<Vec<_>>() {
            let replica_id = replica_id.unwrap_or_else(|| self.host_temporarily(group, disk));
            // The other replicas of the backup are lost, so none of them counts as a voter.
            self.update_replica_set(group, |set| {
                let epoch = set
                    .membership
                    .as_ref()
                    .map_or(LeaderEpoch(0), |known| known.epoch);
                set.membership = Some(MembershipReport {
                    epoch,
                    log_index: LogIndex(0),
                    voters: vec![replica_id],
                    learners: Vec::new(),
                });
            });
        }
        damage::forget_unwanted(self);

        self.node(node_id)
            .map(|node| node.metadata_replica)
            .ok_or(MetadataRefusal::UnknownNode { node_id })
    }

    /// Gives a disk a replica that is leaving from the start, so that the Raft group returns to its own nodes when they
    /// join. Canceling that reassignment keeps the replica in place of the preferred leader.
    fn host_temporarily(
        &mut self,
        group: RaftGroupId,
        (node_id, node_uuid): (NodeId, NodeUuid),
    ) -> ReplicaId {
        let replica_id = self.next_replica;
        self.next_replica = ReplicaId(replica_id.0.saturating_add(1));

        let number = self.version;
        self.update_replica_set(group, |set| {
            let followers = set.replicas.iter().skip(1).map(|it| it.node_id);
            set.moving = Some(ReplicaMove {
                number,
                from: std::iter::once(node_id).chain(followers).collect(),
                leaving: vec![Replica {
                    replica_id,
                    node_id,
                    node_uuid,
                }],
            });
        });
        replica_id
    }

    /// Assigns a Raft group's only voter to the surviving disk, and returns the replica's id. An existing assignment to
    /// that disk is kept. `stored` is the id of the replica that was found on the disk. If `stored` is `None`, a new id
    /// is allocated.
    pub fn assign_to_survivor(
        &mut self,
        raft_group: RaftGroupId,
        (node_id, node_uuid): (NodeId, NodeUuid),
        stored: Option<ReplicaId>,
    ) -> ReplicaId {
        let replica_id = stored.unwrap_or(self.next_replica);
        // An interrupted disaster recovery may have written a replica to disk whose id this metadata has not allocated
        // yet, so advance the counter past that id.
        self.next_replica = self
            .next_replica
            .max(ReplicaId(replica_id.0.saturating_add(1)));

        let replica = Replica {
            replica_id,
            node_id,
            node_uuid,
        };
        self.update_replica_set(raft_group, |set| {
            if set.kept_on(node_id) != Some(&replica) {
                set.replace_on(node_id, replica);
                if set.replica_on(node_id).is_none()
                    && let Some(first) = set.replicas.first_mut()
                {
                    *first = replica;
                }
            }

            // The replacements of the other disks would wait for them if they still counted as voters.
            let known = set.membership.as_ref().map(|known| known.epoch);
            set.membership = Some(MembershipReport {
                epoch: known.unwrap_or(LeaderEpoch(0)),
                log_index: LogIndex(0),
                voters: vec![replica_id],
                learners: Vec::new(),
            });
        });

        damage::forget_unwanted(self);
        replica_id
    }
}
