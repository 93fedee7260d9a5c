//! Tests of each command, and of invariants over random command histories.
#![allow(clippy::unwrap_used)]

mod access;
mod assignment;
mod base_terms;
mod closings;
mod damage;
mod desired_state;
mod golden;
mod groups;
mod histories;
mod listeners;
mod mirrors;
mod moves;
mod nodes;
mod operations;
mod protection;
mod recoveries;
mod recovery;
mod restores;
mod scale;
mod schemas;
mod share_groups;
mod size;
mod token_keys;
mod topic_defaults;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{
    ClusterId, ErrorCode, FencingToken, Generation, GroupName, Incarnation, LeaderEpoch, LogIndex,
    MemberId, MemberRecord, MembershipKind, NodeId, NodeUuid, PartitionIndex, ProducerId,
    RaftGroupId, ReplicaId, RequestId, TopicId, TopicIdPartition, TopicName,
};

use super::{apply, apply_request};
use crate::{
    Command, LayoutChanges, LayoutCursor, LeaderReport, MembershipReport, MetadataEffect,
    MetadataRefusal, NewTopic, NodeRegistration, Outcome, RaftGroupOwner, Rebalance, State,
    offsets_partition_of,
};

fn node(id: u32, disk: u8) -> NodeRegistration {
    NodeRegistration {
        node_id: NodeId(id),
        node_uuid: NodeUuid([disk; 16]),
        incarnation: Incarnation(1),
        client_addr: format!("host{id}:9192"),
        peer_addr: format!("host{id}:9292"),
        kafka_addr: None,
        http_addr: None,
        rack: None,
    }
}

fn form(nodes: u32) -> Command {
    Command::Form {
        cluster_id: ClusterId([9; 16]),
        name: "floe".to_owned(),
        seeds: (1..=nodes).rev().map(|id| node(id, id as u8)).collect(),
        at_ms: 1,
    }
}

fn formed(nodes: u32) -> State {
    let mut state = State::new();
    apply(&mut state, form(nodes)).unwrap();
    state
}

fn topic_id(tag: u8) -> TopicId {
    TopicId([tag; 16])
}

fn new_topic(tag: u8, partitions: u32) -> NewTopic {
    NewTopic {
        topic_id: topic_id(tag),
        name: TopicName::new(format!("topic-{tag}")).unwrap(),
        partitions,
        replication: None,
        configs: BTreeMap::new(),
        at_ms: 2,
        if_not_exists: false,
    }
}

fn create(state: &mut State, tag: u8, partitions: u32) -> Outcome {
    apply(state, Command::CreateTopic(new_topic(tag, partitions)))
}

fn register(state: &mut State, node: NodeRegistration) -> Outcome {
    apply(state, Command::RegisterNode { node, at_ms: 3 })
}

fn partition(tag: u8, index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: topic_id(tag),
        partition: PartitionIndex(index),
    }
}

fn group() -> GroupName {
    GroupName::new("readers").unwrap()
}

fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

fn record() -> MemberRecord {
    MemberRecord {
        instance_id: None,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        subscription: vec![1, 2],
        member_epoch: 0,
    }
}

fn rebalance(expected: i32, epoch: i32, owners: &[(TopicIdPartition, &str)]) -> Rebalance {
    Rebalance {
        group: group(),
        expected_generation: Generation(expected),
        coordinator_epoch: LeaderEpoch(epoch),
        kind: MembershipKind::Native,
        protocol: "range".to_owned(),
        members: owners
            .iter()
            .map(|(_, name)| (member(name), record()))
            .collect(),
        owners: owners
            .iter()
            .map(|&(id, name)| (id, member(name)))
            .collect(),
    }
}

fn coordinate(state: &mut State, epoch: i32) -> Outcome {
    let offsets_partition = offsets_partition_of(&group());
    apply(
        state,
        Command::CoordinatorEpoch {
            offsets_partition,
            epoch: LeaderEpoch(epoch),
        },
    )
}

fn tokens(outcome: Outcome) -> Vec<u64> {
    match outcome.unwrap() {
        MetadataEffect::Rebalanced { tokens, .. } => tokens.values().map(|token| token.0).collect(),
        other => panic!("not a rebalance: {other:?}"),
    }
}

fn led(node: u32, epoch: i32) -> LeaderReport {
    LeaderReport {
        node_id: NodeId(node),
        epoch: LeaderEpoch(epoch),
    }
}
