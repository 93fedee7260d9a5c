//! Lets the replicas on one disk go on alone when most of the others are lost for ever.
//!
//! Raft cannot do this: a majority is gone that may have known more. So a membership of this replica alone
//! is written behind what its log has, as if a leader had, in a term far above any that the others can
//! have reached. What they acknowledged and never sent here is given up. Invariant: only logs of a stopped
//! node are changed, and each durably, before the node may run again.

use std::io;

use floe_journal::{Journal, RaftGroupLog};
use floe_model::{LogId, LogIndex, Term};
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::oneshot;

use crate::StateMachine;
use crate::binding::apply::{Applier, ApplyWatch};
use crate::binding::layout;
use crate::binding::type_config::{
    Home, LogEntry, RaftMembership, RaftVote, invalid_data, to_raft,
};

/// More elections than the others can have held.
const TERMS_AHEAD: u64 = 1000;

/// Makes the replica on this disk the only member of its group.
///
/// # Errors
/// The log cannot be read or written.
pub async fn make_only_member(journal: &Journal, log: &RaftGroupLog) -> io::Result<()> {
    let meta = layout::decode_meta(&log.meta()).map_err(invalid_data)?;
    let identity = journal.identity();
    let home = Home {
        node_id: identity.node_id,
        node_uuid: identity.node_uuid,
    };
    let me = meta.replica_id.0;
    let vote = log
        .vote()
        .map(|vote| layout::decode_vote(&vote))
        .transpose();
    let voted = vote.map_err(invalid_data)?;
    let voted = voted.map_or(0, |vote| vote.leader_id.term());
    let last = log.last_log_id().or_else(|| log.log_start());
    let term = voted.max(last.map_or(0, |last| last.term.0)) + TERMS_AHEAD;
    let id = LogId {
        term: Term(term),
        index: last.map_or(LogIndex(0), |last| last.index.next()),
    };
    let homes = BTreeMap::from([(me, home)]);
    let membership = RaftMembership::new(vec![BTreeSet::from([me])], homes);
    let membership = membership.map_err(invalid_data)?;
    let entry = LogEntry::new(to_raft(id), EntryPayload::Membership(membership)).into_entry()?;
    let (done, voted) = oneshot::channel();
    let vote = layout::encode_vote(&RaftVote::new(term, me));
    log.save_vote(vote, Box::new(move |result| drop(done.send(result))))
        .map_err(io::Error::other)?;
    let (done, appended) = oneshot::channel();
    log.append(vec![entry], Box::new(move |result| drop(done.send(result))))
        .map_err(io::Error::other)?;
    for durable in [voted, appended] {
        let written = durable.await.map_err(io::Error::other)?;
        written.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Brings a state machine to what is known to be applied of a log on the disk of a stopped node.
///
/// # Errors
/// The log or its state cannot be read.
pub async fn restore(log: RaftGroupLog, machine: Box<dyn StateMachine>) -> io::Result<()> {
    let restored = Applier::restore(log, machine, Arc::new(NoWatch)).await;
    restored.map(drop).map_err(invalid_data)
}

struct NoWatch;

impl ApplyWatch for NoWatch {
    fn applied(&self, _: LogId) {}
}
