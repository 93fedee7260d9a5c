//! Lets the replicas that `floe log repair` has changed rejoin their groups (ADR 62).
//!
//! A repaired replica may lack entries and votes that it had acknowledged. If it simply voted again, it could elect a
//! replica that lacks committed entries, although a third replica still has them. It therefore first asks the other
//! members where their logs end.
//!
//! Invariants:
//! - A repaired replica is *held*, and neither votes nor accepts entries, until every member has answered or the intact
//!   ones among them must have every committed entry. It has then also fetched what they have of its gaps.
//! - If the end of the log may be lost on all members, it may have named new members, so every node must answer.
//!   Only current metadata can excuse a peer, such as a removed seed, because its id may have joined again.
//! - Until its log has caught up with the longest log that was reported, it votes only for logs that have.
//! - Before it votes, its term is above every reported term. If committed entries may be lost on all replicas, the term
//!   is [`TERMS_AFTER_LOSS`] higher, from which every state machine learns of the loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_journal::RaftGroupLog;
use floe_journal::repair::{RepairMark, RepairMarks};
use floe_model::{Level, LogId, NodeId, RaftGroupId, ReplicaId, Term};
use floe_rpc::{LogCondition, LogEnd, LogReport};
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;

use super::core::NodeCore;
use crate::ReportedVoters;
use crate::binding::layout;
use crate::binding::type_config::{RaftMembership, RaftVote, to_raft};
use crate::replica::Replica;
use crate::survivor::{TERMS_AFTER_LOSS, TERMS_AHEAD};

/// The pause between two rounds of questions. It is short, because a repaired replica cannot vote until its peers
/// answer.
const INTERVAL: Duration = Duration::from_millis(200);
/// The timeout for a peer's answer and for the replica's own vote. The next round repeats whatever has timed out.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How many logs one call asks about, which keeps it below the size limit of a control frame.
const CALL_LOGS_MAX: usize = 1000;
/// How often a replica that is still waiting is logged. The wait may last until an operator starts a node.
const REMINDER: Duration = Duration::from_secs(30);

/// What a replica may do. Only repaired replicas are restricted.
#[derive(Debug, Default)]
pub(crate) struct Restraint {
    is_held: AtomicBool,
    /// The replica supports only candidates whose logs reach this entry.
    floor: Mutex<Option<LogId>>,
    /// The voters in the metadata, if the log may lack them.
    pub(super) reported: Mutex<Option<Box<ReportedVoters>>>,
    /// The entry from which the replica uses those voters instead of the ones in its log.
    pub(super) assumed_at: Mutex<Option<LogId>>,
}

impl Restraint {
    pub(crate) fn hold(&self) {
        self.is_held.store(true, Ordering::Release);
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    /// Whether the replica may vote for a log that ends at `end`. The log may be its own.
    pub(crate) fn may_elect(&self, end: Option<LogId>) -> bool {
        !self.is_held() && end >= *self.floor.lock()
    }
}

/// What the answers of the peers allow.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// These nodes have not answered.
    Wait(BTreeSet<NodeId>),
    Rejoin {
        /// The end of the longest log.
        floor: Option<LogId>,
        /// The newest term that any replica has reported.
        term: Term,
        is_loss_possible: bool,
    },
}

/// The answers about one group. A node that has answered `None` has no log of it, or is too old to say.
type Answers = BTreeMap<NodeId, Option<LogReport>>;

/// Describes the local log of a group to a repaired or restarted peer.
pub(crate) fn report(core: &NodeCore, group: RaftGroupId) -> Option<LogReport> {
    let log = core.journal.group(group)?;
    let condition = match core.replica(group) {
        _ if log.is_damaged().is_some() => LogCondition::Incomplete,
        // Where this log ends is known only after it has asked its peers.
        _ if log.awaits_its_end() => LogCondition::Unopened,
        _ if core.repaired.lock().contains_key(&group) => LogCondition::Incomplete,
        Some(_) => LogCondition::Intact,
        None => LogCondition::Unopened,
    };
    let end = LogEnd {
        group,
        replica: layout::decode_meta(&log.meta()).ok()?.replica_id,
        term: term_of(&log),
        last_log_id: log.last_log_id(),
    };
    Some(LogReport { end, condition })
}

/// The newest term in a log or its vote.
#[must_use]
pub fn term_of(log: &RaftGroupLog) -> Term {
    let vote = log.vote().and_then(|vote| layout::decode_vote(&vote).ok());
    let voted = Term(vote.map_or(0, |vote| vote.leader_id.term));
    voted.max(log.last_log_id().unwrap_or_default().term)
}

/// Runs until every repaired replica has caught up or has been replaced.
pub(crate) async fn rejoin_all(core: Arc<NodeCore>) {
    let mut stored = core.repaired.lock().clone();
    // The first reminder comes early, so that the log soon names the nodes that a replica waits for.
    let mut remind_at = core.now() + REMINDER / 6;

    while !stored.is_empty() {
        tokio::time::sleep(INTERVAL).await;
        let marks: RepairMarks = core.repaired.lock().clone();
        let open = marks
            .iter()
            .filter_map(|(group, mark)| Some((core.replica(*group)?, *mark)));
        let open: Vec<_> = open.collect();

        let is_reminder_due = core.now() >= remind_at;
        if is_reminder_due {
            remind_at = core.now() + REMINDER;
        }

        for some in open.chunks(CALL_LOGS_MAX) {
            let groups = some.iter().map(|(replica, _)| replica.spec.group).collect();
            let answers = ask(&core, groups).await;
            let steps = some.iter().zip(&answers);
            join_all(steps.map(|((replica, mark), answers)| {
                step(&core, replica, mark, answers, is_reminder_due)
            }))
            .await;
        }

        let deleted = marks
            .keys()
            .filter(|group| core.journal.is_deleted(**group));
        for group in deleted {
            core.repaired.lock().remove(group);
        }

        let marks = core.repaired.lock().clone();
        if marks != stored && core.journal.set_repair_marks(marks.clone()).await.is_ok() {
            stored = marks;
        }
    }
}

/// Asks `node` to describe its logs of `groups`. Returns `None` if it does not answer.
pub(super) async fn reports_of(
    core: &NodeCore,
    node: NodeId,
    groups: Vec<RaftGroupId>,
) -> Option<Vec<Option<LogReport>>> {
    if core.links.process_at(node)?.levels.newest < Level::BUDGETS_AND_REPAIR {
        return Some(vec![None; groups.len()]);
    }
    let link = core.links.get(node)?;
    let call = link.control(CALL_TIMEOUT, |api, ctx| async move {
        api.report_logs(ctx, groups).await
    });
    call.await.ok()
}

/// Whether the responses of `node` about `group` can be trusted. An empty directory may be a wrong mount, so its responses
/// are ignored until the cluster has admitted it. The metadata group is exempt, because an admission needs its quorum.
pub(super) fn answers_for_its_disk(core: &NodeCore, node: NodeId, group: RaftGroupId) -> bool {
    let process = core.links.process_at(node);
    group == RaftGroupId::METADATA || process.is_some_and(|it| !core.cluster.awaits_admission(&it))
}

/// Asks all peers, because a repaired log may have lost a change of the membership.
async fn ask(core: &NodeCore, groups: Vec<RaftGroupId>) -> Vec<Answers> {
    let of_peer = |node: NodeId| {
        let groups = groups.clone();
        async move { Some((node, reports_of(core, node, groups).await?)) }
    };
    let mut answers = vec![Answers::new(); groups.len()];
    for (node, reports) in join_all(core.links.addresses().into_keys().map(of_peer))
        .await
        .into_iter()
        .flatten()
    {
        for ((answers, report), &group) in answers.iter_mut().zip(reports).zip(&groups) {
            let is_open = report.is_none_or(|report| report.condition != LogCondition::Unopened);
            if is_open && answers_for_its_disk(core, node, group) {
                answers.insert(node, report);
            }
        }
    }
    answers
}

async fn step(
    core: &NodeCore,
    replica: &Replica,
    mark: &RepairMark,
    answers: &Answers,
    is_reminder_due: bool,
) {
    let group = replica.spec.group;
    let restraint = &replica.signals.restraint;
    let membership = replica
        .raft
        .server_metrics()
        .borrow_watched()
        .membership_config
        .clone();
    let end = replica.log.last_log_id();
    let me = replica.spec.replica_id;
    let reported = restraint.reported.lock().clone();
    let reported = reported.and_then(|reported| reported.replacing(&membership));
    let members = reported.as_ref().unwrap_or(membership.membership());
    let mut peers: Vec<_> = core.links.addresses().into_keys().collect();
    peers.retain(|node| group == RaftGroupId::METADATA || !core.cluster.is_outside_cluster(*node));

    match judge(members, (me, end), mark, answers, &peers) {
        Verdict::Wait(nodes) if is_reminder_due && restraint.is_held() => {
            tracing::warn!(%group, ?nodes, "a repaired replica waits for these nodes, which may have what it has lost; \
                start them, or remove a node that has left the cluster from the seeds");
        }
        Verdict::Wait(_) => {}
        // Once a leader has reached this replica, the floor must not follow the growing log.
        Verdict::Rejoin { floor, .. } if !restraint.is_held() => {
            let mut known = restraint.floor.lock();
            *known = floor.min(*known);
            if is_reminder_due {
                tracing::warn!(%group, end = ?*known, "a repaired replica waits for a leader with the longest log; if \
                    that log is damaged, run `floe log repair` on its node too");
            }
        }
        Verdict::Rejoin {
            floor,
            term,
            is_loss_possible,
        } => {
            // A later replica may start from the replaced state, so the leader must align the states in a new history.
            let needs_new_history = mark.has_lost_state || keeps_gaps(replica, mark, answers);
            let jump = match (is_loss_possible, needs_new_history) {
                (true, _) if core.journal.level() >= Level::BUDGETS_AND_REPAIR => TERMS_AFTER_LOSS,
                (false, false) => 0,
                _ => TERMS_AHEAD,
            };
            if raise_term(replica, mark, term, jump).await {
                tracing::info!(%group, is_loss_possible, has_gaps = mark.has_gaps, "a repaired replica rejoins its group");
                *restraint.floor.lock() = floor;
                restraint.is_held.store(false, Ordering::Release);
            }
        }
    }

    if restraint.may_elect(replica.log.durable_log_id().or(replica.log.log_start())) {
        *restraint.floor.lock() = None;
        core.repaired.lock().remove(&group);
    }
}

/// Whether the gaps of a repair may be a loss for clients. A file stays a suspect for as long as it has a gap.
fn keeps_gaps(replica: &Replica, mark: &RepairMark, answers: &Answers) -> bool {
    let mut reports = answers.values().flatten();
    let has_intact_peer = reports.any(|one| one.condition == LogCondition::Intact);
    mark.has_gaps && (replica.log.has_suspects() || !has_intact_peer)
}

/// Votes for this replica in a term that no replica has reached. Returns whether the vote is durable.
async fn raise_term(replica: &Replica, mark: &RepairMark, reported: Term, jump: u64) -> bool {
    let newest = reported.max(term_of(&replica.log)).0;
    // Another repaired replica may have made the jump already.
    let term = newest
        + if newest < mark.term.0 + jump / 2 {
            jump.max(1)
        } else {
            1
        };
    let vote = RaftVote::new(term, replica.spec.replica_id.0);
    let last_log_id = replica.log.last_log_id().map(to_raft);
    let _pause = replica.pause_direct_appends().await;
    let voted = replica.vote_despite_lease(vote, last_log_id);
    let voted = tokio::time::timeout(CALL_TIMEOUT, voted).await;
    matches!(voted, Ok(Ok(response)) if response.vote_granted)
}

fn judge(
    membership: &RaftMembership,
    (me, end): (ReplicaId, Option<LogId>),
    mark: &RepairMark,
    answers: &Answers,
    peers: &[NodeId],
) -> Verdict {
    let reports = || answers.values().flatten();
    let is_intact = |id: &&u64| {
        reports().any(|one| one.end.replica.0 == **id && one.condition == LogCondition::Intact)
    };
    // Every committed entry is on a majority, so it is on one of any half of the voters.
    let has_intact_half =
        |voters: &BTreeSet<u64>| 2 * voters.iter().filter(is_intact).count() >= voters.len();
    let configs = membership.get_joint_config();
    let is_covered = !configs.is_empty() && configs.iter().all(has_intact_half);

    let floor = reports().map(|one| one.end.last_log_id).max().flatten();
    let falls_short = |former| floor.max(end) < Some(former);
    let is_loss_possible = !is_covered && mark.former_end.is_none_or(falls_short);

    let others = membership.nodes().filter(|(id, _)| **id != me.0);
    let mut silent: BTreeSet<_> = others.map(|(_, at)| at.node_id).collect();
    // The repair confirms the membership of an only replica with an entry of a new term.
    let is_confirmed = silent.is_empty() && end.is_some_and(|end| end.term > mark.term);
    if is_loss_possible && !is_confirmed {
        silent.extend(peers);
    }
    silent.retain(|node| !answers.contains_key(node));
    if !is_covered && !silent.is_empty() {
        return Verdict::Wait(silent);
    }

    Verdict::Rejoin {
        floor,
        term: reports().map(|one| one.end.term).max().unwrap_or_default(),
        is_loss_possible,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::{LogIndex, NodeUuid};

    use super::*;
    use crate::binding::type_config::ReplicaLocation;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId {
            term: Term(2),
            index: LogIndex(index),
        })
    }

    /// Replica 1 of `count` has a log up to index 5, which had reached `former_end`. The nodes 2 and 3 always exist.
    fn verdict(
        count: u32,
        former_end: Option<LogId>,
        peers: &[(u32, u64, LogCondition)],
    ) -> Verdict {
        let location = |node| ReplicaLocation {
            node_id: NodeId(node),
            node_uuid: NodeUuid([0; 16]),
        };
        let locations: BTreeMap<_, _> = (1..=count)
            .map(|node| (u64::from(node), location(node)))
            .collect();
        let membership = RaftMembership::new(vec![locations.keys().copied().collect()], locations);
        let answer = |&(node, index, condition): &(u32, u64, LogCondition)| {
            let end = LogEnd {
                group: RaftGroupId(1000),
                replica: ReplicaId(node.into()),
                term: Term(3),
                last_log_id: id(index),
            };
            (NodeId(node), Some(LogReport { end, condition }))
        };
        let mark = RepairMark {
            former_end,
            term: Term(2),
            ..RepairMark::default()
        };
        judge(
            &membership.unwrap(),
            (ReplicaId(1), id(5)),
            &mark,
            &peers.iter().map(answer).collect(),
            &[NodeId(2), NodeId(3)],
        )
    }

    fn rejoin(floor: u64, is_loss_possible: bool) -> Verdict {
        Verdict::Rejoin {
            floor: id(floor),
            term: Term(3),
            is_loss_possible,
        }
    }

    #[test]
    fn a_replica_waits_for_every_member_that_may_have_a_committed_entry() {
        use LogCondition::Intact;
        assert_eq!(
            verdict(3, id(9), &[(2, 6, Intact)]),
            Verdict::Wait([NodeId(3)].into())
        );
        assert_eq!(
            verdict(3, None, &[(2, 6, Intact), (3, 9, Intact)]),
            rejoin(9, false)
        );
        assert_eq!(verdict(2, None, &[(2, 6, Intact)]), rejoin(6, false));
        let three = [(2, 6, Intact), (3, 7, Intact), (4, 6, Intact)];
        assert_eq!(verdict(5, None, &three), rejoin(7, false));
    }

    #[test]
    fn a_lost_end_may_have_named_any_node_as_a_member() {
        let (two, three) = (
            (2, 5, LogCondition::Incomplete),
            (3, 9, LogCondition::Intact),
        );
        assert_eq!(verdict(2, id(9), &[two]), Verdict::Wait([NodeId(3)].into()));
        assert_eq!(verdict(1, None, &[two]), Verdict::Wait([NodeId(3)].into()));
        assert_eq!(verdict(2, id(9), &[two, three]), rejoin(9, false));
        assert_eq!(verdict(2, id(5), &[two]), rejoin(5, false));
    }

    #[test]
    fn a_loss_is_possible_unless_some_log_reaches_the_former_end() {
        let peers = [
            (2, 6, LogCondition::Intact),
            (3, 8, LogCondition::Incomplete),
        ];
        assert_eq!(verdict(3, id(8), &peers), rejoin(8, false));
        assert_eq!(verdict(3, id(9), &peers), rejoin(8, true));
        assert_eq!(verdict(3, None, &peers), rejoin(8, true));
    }
}
