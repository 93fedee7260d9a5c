//! Decides which progress the healed majority of the nodes must make.
//!
//! A majority of the nodes is not always a quorum of a Raft group: a reassignment may have left two voters, and
//! the replica on a replaced disk does not vote until it has caught up. Neither does one that has lost an unsynced
//! segment, until it is replaced. Such a group cannot make progress.
//!
//! Invariant: only the voters of a group excuse it. A replica that lags or is not open does not.

use std::collections::BTreeSet;

use floe_metadata::{ReplicaSet, State, offsets_partition_of, transaction_partition_of};
use floe_model::{GroupName, NodeId, RaftGroupId, ReplicaId, TopicName, TransactionalId};

use crate::cluster::Server;
use crate::signals::Progress;
use crate::workload::{
    BACKLOG_TOPIC, GROUP, KAFKA_GROUP, TABLE_TOPIC, TOPIC, TRIMMED_TOPIC, ZOMBIE_GROUP, queue,
    transactions,
};

/// The progress for which all nodes except `minority` hold the necessary quorums now.
pub fn required_progress(servers: &[Server], minority: u32) -> Vec<Progress> {
    let healed: Vec<&Server> = servers
        .iter()
        .filter(|one| one.node() != minority)
        .collect();
    let states = healed.iter().filter_map(|server| server.broker());
    let states = states.map(|broker| broker.metadata_state());
    let newest = states.max_by_key(|state| state.version());
    // Restarted nodes may not have recovered any metadata yet.
    let Some(state) = newest.filter(|state| !partitions(state, TOPIC).is_empty()) else {
        return vec![Progress::Metadata];
    };
    let metadata = state.replica_set(RaftGroupId::METADATA);
    let sets = state.replica_sets().chain(metadata);
    let available = sets.filter(|set| has_quorum(set, &healed, servers));
    let available: BTreeSet<RaftGroupId> = available.map(|set| set.raft_group).collect();
    // Clients cannot obtain producer ids or find new leaders without the metadata.
    if !available.contains(&RaftGroupId::METADATA) {
        return Vec::new();
    }
    let available_partitions = |topic| {
        let all = partitions(&state, topic).into_iter();
        all.filter_map(|(index, group)| available.contains(&group).then_some(index))
    };
    let has_coordinator = |group: &&str| {
        let index = GroupName::new(*group).map(|name| offsets_partition_of(&name));
        let offsets = index.ok().and_then(|index| state.offsets_partition(index));
        offsets.is_some_and(|offsets| available.contains(&offsets.replica_set.raft_group))
    };
    let mut required = vec![Progress::Metadata];
    required.extend(available.iter().copied().map(Progress::Leader));
    for topic in [TOPIC, BACKLOG_TOPIC, TRIMMED_TOPIC] {
        required.extend(available_partitions(topic).map(|index| Progress::Produce(topic, index)));
    }
    // The table has one writer, and a read can ask every partition, so its workload needs all partitions.
    if available_partitions(TABLE_TOPIC).count() == partitions(&state, TABLE_TOPIC).len() {
        for index in available_partitions(TABLE_TOPIC) {
            let produce = Progress::Produce(TABLE_TOPIC, index);
            required.extend([produce, Progress::Get(index), Progress::Watch(index)]);
        }
    }
    for group in [GROUP, KAFKA_GROUP].into_iter().filter(has_coordinator) {
        required.extend(available_partitions(TOPIC).map(|index| Progress::Commit(group, index)));
    }
    if has_coordinator(&ZOMBIE_GROUP) {
        required.push(Progress::Assignment(ZOMBIE_GROUP));
    }
    if has_coordinator(&queue::FIRST_GROUP) {
        required.extend(of_queue(&state, &available));
    }
    required.extend(of_transactions(&state, &available));
    required
}

/// The progress that the first queue must make. Its topic has one writer, and an open transaction holds back its
/// consumers, so it needs all partitions and the transaction's coordinator.
fn of_queue(state: &State, available: &BTreeSet<RaftGroupId>) -> Vec<Progress> {
    let partitions = partitions(state, queue::TOPIC);
    let coordinator = TransactionalId::new(queue::TRANSACTIONAL_ID)
        .map(|id| RaftGroupId::offsets(transaction_partition_of(&id)));
    let mut needed = partitions.iter().map(|it| it.1).chain(coordinator);
    match needed.all(|group| available.contains(&group)) {
        true => partitions
            .iter()
            .map(|it| Progress::Acknowledgement(queue::FIRST_GROUP, it.0))
            .collect(),
        false => Vec::new(),
    }
}

/// The progress that transactions must make. Each transaction can write to every partition, and holds back the last
/// stable offsets until its coordinator ends it, so nothing is required unless all their Raft groups are available.
fn of_transactions(state: &State, available: &BTreeSet<RaftGroupId>) -> Vec<Progress> {
    let topics = transactions::TOPICS
        .into_iter()
        .chain([transactions::SCRATCH_TOPIC]);
    let needed = topics.flat_map(|topic| partitions(state, topic));
    let mut needed: Vec<RaftGroupId> = needed.map(|(_, group)| group).collect();
    let mut required = Vec::new();
    for (id, group) in transactions::PRODUCERS {
        let of_id = TransactionalId::new(id).map(|id| transaction_partition_of(&id));
        let of_group = GroupName::new(group).map(|name| offsets_partition_of(&name));
        needed.extend(
            [of_id, of_group]
                .into_iter()
                .flatten()
                .map(RaftGroupId::offsets),
        );
        required.push(Progress::Transaction(id));
    }
    if !needed.iter().all(|group| available.contains(group)) {
        return Vec::new();
    }
    for topic in transactions::TOPICS {
        required.extend(
            (0..transactions::PARTITIONS).map(|index| Progress::StableOffset(topic, index)),
        );
    }
    required
}

/// The index and the Raft group of each partition of a topic.
pub fn partitions(state: &State, topic: &str) -> Vec<(u32, RaftGroupId)> {
    let name = TopicName::new(topic).ok();
    let topic = name.and_then(|name| state.topic_named(&name));
    let all = topic.into_iter().flat_map(|topic| &topic.partitions);
    all.map(|one| (one.index.0, one.replica_set.raft_group))
        .collect()
}

/// Whether the healed nodes hold a majority of the voters; during a change, of both the old and the new voters.
fn has_quorum(set: &ReplicaSet, healed: &[&Server], all: &[Server]) -> bool {
    let group = set.raft_group;
    // Only the replica with the newest log can be elected, so its membership decides.
    let replicas = healed.iter().filter_map(|server| server.replica(group));
    let newest = replicas.max_by_key(|one| one.log().last_log_id().or(one.log().log_start()));
    let mut voter_sets: Vec<Vec<(NodeId, ReplicaId)>> = Vec::new();
    // A leader in the minority may have begun a change that no healed node has received. It keeps leading if its
    // followers could not replace it under the new voters.
    let leaders = all.iter().filter_map(|server| server.replica(group));
    let leaders = leaders.filter(|one| {
        newest.as_ref().is_some_and(|newest| {
            one.role().serving_epoch() == Some(newest.role().epoch)
                && one.log().last_log_id() > newest.log().last_log_id()
        })
    });
    let of_leaders: Vec<_> = leaders.flat_map(|leader| leader.voter_sets()).collect();
    for voters in newest
        .iter()
        .flat_map(|replica| replica.voter_sets())
        .chain(of_leaders)
    {
        let voters = voters.iter().map(|one| (one.node_id, one.replica_id));
        voter_sets.push(voters.collect());
    }
    if voter_sets.is_empty() {
        let founders = set.founding.iter().map(|one| (one.node_id, one.replica_id));
        voter_sets.push(founders.collect());
    }
    let is_healed = |(node, replica_id): &&(NodeId, ReplicaId)| {
        let server = healed.iter().find(|server| server.node_id() == *node);
        server.is_some_and(|server| {
            let open = server.replica(group).map(|replica| replica.replica_id());
            let has_log_end = !server.replicas_without_log_end(group).contains(replica_id);
            has_log_end && (server.wipes() == 0 || open == Some(*replica_id))
        })
    };
    voter_sets
        .iter()
        .all(|voters| 2 * voters.iter().filter(is_healed).count() > voters.len())
}
