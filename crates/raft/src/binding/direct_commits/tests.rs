//! The second line of defense: a message that reaches openraft without a report stops the replica, and loses nothing.

#![allow(clippy::unwrap_used)]

use floe_model::{LeaderEpoch, LogId};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
use floe_testkit::until;

use crate::binding::sim_log::GROUP;
use crate::binding::traps::EmptyMachine;
use crate::binding::type_config::{RaftVote, to_raft};
use crate::node::lone_node::{lone_node, lone_replica};
use crate::{Proposal, ProposeError, RaftNode, RoleState};

fn record() -> Proposal {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: 1,
        key: None,
        value: None,
        headers: Vec::new(),
    });
    Proposal::Data(vec![StampedBatch::split(builder.build()).unwrap()])
}

/// Commits records until one takes the direct path, and returns the epoch and that entry.
async fn commit_directly(node: &RaftNode) -> (LeaderEpoch, LogId) {
    let group = node.group(GROUP).unwrap();
    let epoch = until("a leader", || group.role().serving_epoch()).await;

    for _ in 0..100 {
        let applied = group.propose(epoch, record()).await.unwrap();
        if node.metrics().direct_entries > 0 {
            return (epoch, applied.log_id);
        }
    }
    panic!("no record was committed directly");
}

async fn assert_stops_and_reopens_with(node: RaftNode, last: LogId) {
    let replica = lone_replica(&node);
    let is_stopped = || (replica.role.borrow().state == RoleState::Stopped).then_some(());
    until("the replica to stop", is_stopped).await;
    assert_eq!(node.metrics().missed_reports, 1);

    node.close_group(GROUP).await;
    let reopened = node.open_group(replica.spec.clone(), Box::new(EmptyMachine));
    let group = reopened.await.unwrap();
    until("a leader", || group.role().serving_epoch()).await;

    assert_eq!(group.log().log_id_at(last.index), Some(last));
    assert!(group.log().progress().applied > Some(last));
    node.shutdown().await;
}

#[tokio::test]
async fn no_vote_is_granted_on_a_log_that_lacks_direct_commits() {
    let node = lone_node().await;
    let (_, last) = commit_directly(&node).await;
    let replica = lone_replica(&node);

    let known = replica.commits.lock().span.as_ref().unwrap().known;
    let vote = RaftVote::new(last.term.0 + 1, 2);
    let voted = replica.vote_despite_lease(vote, Some(to_raft(known))).await;
    assert!(voted.is_err(), "{voted:?}");

    assert_stops_and_reopens_with(node, last).await;
}

#[tokio::test]
async fn the_proposer_of_a_refused_report_is_not_told_that_nothing_was_appended() {
    let node = lone_node().await;
    let (epoch, _) = commit_directly(&node).await;
    let replica = lone_replica(&node);

    // Openraft refuses all writes from now on. Nothing below yields before the run has ended.
    replica.raft.trigger().transfer_leader(2).await.unwrap();
    let commit = node.group(GROUP).unwrap().propose(epoch, record());
    let last = replica.log.last_log_id().unwrap();
    drop(replica.commits.pause().await);

    assert!(matches!(commit.await, Err(ProposeError::Unknown)));
    assert_stops_and_reopens_with(node, last).await;
}
