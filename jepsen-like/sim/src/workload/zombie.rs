//! Drives two members of a consumer group through raw requests, one of which becomes a zombie.
//!
//! The client library releases partitions that it has lost, but a paused process resumes and commits without
//! knowing that it lost them. This workload plays both members and checks these invariants:
//! - A partition is not assigned to one member while the other still holds it.
//! - A new owner gets a new fencing token.
//! - A commit by a former owner is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{ErrorCode, Generation, GroupName, LeaderEpoch, Offset, PartitionKey, TopicName};
use floe_env::Env;
use floe_model::FencingToken;
use floe_rpc::{
    Assignor, CommitOffsets, CommittedOffset, GroupHeartbeat, GroupHeartbeatReply, JoinGroup,
    LeaveGroup,
};
use tokio::time::{Instant, sleep};

use super::caller::{Caller, TIMEOUT};
use super::{RETRY, TOPIC, Workload};
use crate::cluster::calendar;
use crate::signals::{Phase, Progress};

/// The group of both members.
pub const GROUP: &str = "zombies";
const SESSION: Duration = Duration::from_secs(2);
/// The time that a member is allowed for releasing partitions.
const REVOKE_LIMIT: Duration = Duration::from_secs(6);
/// How long both members keep their partitions. It is well within `REVOKE_LIMIT`.
const OVERLAP: Duration = Duration::from_millis(1_500);
/// The time limit for one step of a round, during which faults may be active.
const STEP_LIMIT: Duration = Duration::from_secs(15);

/// Runs zombies until the run is over.
pub async fn run_zombies(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let (Ok(group), Ok(topic)) = (GroupName::new(GROUP), TopicName::new(TOPIC)) else {
        return;
    };
    let mut driver = Driver {
        workload,
        caller: Caller::new(env, workload.nodes),
        group,
        topic,
    };
    let mut round = 0_u32;
    while !workload.is_over() {
        round += 1;
        // If a step timed out, the next round starts from scratch.
        let _unfinished = driver.round(round).await.is_none();
        sleep(RETRY * 2).await;
    }
}

/// A member as it sees itself.
struct Member {
    id: String,
    generation: Generation,
    held: BTreeMap<PartitionKey, FencingToken>,
}

struct Driver<'a> {
    workload: &'a Workload,
    caller: Caller<'a>,
    group: GroupName,
    topic: TopicName,
}

impl Driver<'_> {
    /// Runs one zombie from its first heartbeat to its last commit. Returns `None` if a step timed out.
    async fn round(&mut self, round: u32) -> Option<()> {
        let all = self.workload.topic.partitions as usize;
        let mut zombie = self.join(format!("zombie-{round}")).await?;
        let deadline = Instant::now() + STEP_LIMIT;
        while zombie.held.len() < all {
            self.follow(&mut zombie, deadline).await?;
        }
        let begun = Instant::now();
        let protected_until = calendar::elapsed() + REVOKE_LIMIT / 2;
        let mut successor = self.join(format!("successor-{round}")).await?;
        while begun.elapsed() < OVERLAP {
            self.hold_partitions(&zombie, &mut successor, protected_until)
                .await?;
        }
        let former = zombie.held.clone();
        let deadline = Instant::now() + STEP_LIMIT;
        while successor.held.is_empty() {
            self.follow(&mut zombie, deadline).await?;
            self.follow(&mut successor, deadline).await?;
        }
        self.judge_tokens(&former, &successor);
        let lost = *successor.held.keys().next()?;
        self.must_not_commit(&zombie, lost, former.get(&lost).copied(), "it gave up")
            .await;
        let deadline = Instant::now() + STEP_LIMIT;
        while successor.held.len() < all {
            self.follow(&mut successor, deadline).await?;
        }
        self.judge_tokens(&former, &successor);
        for (&key, &token) in former.iter().take(1) {
            self.must_not_commit(&zombie, key, Some(token), "it lost in its sleep")
                .await;
        }
        self.leave(&successor).await;
        Some(())
    }

    /// The zombie keeps all its partitions, so none of them may be assigned to the successor.
    async fn hold_partitions(
        &mut self,
        zombie: &Member,
        successor: &mut Member,
        protected_until: Duration,
    ) -> Option<()> {
        self.beat(zombie).await.ok()?;
        let given = self.beat(successor).await.ok()?;
        take(successor, given);
        // If the zombie is still a member now, it has been one throughout.
        self.beat(zombie).await.ok()?;
        let is_shared = |key: &&PartitionKey| zombie.held.contains_key(key);
        if calendar::elapsed() < protected_until
            && let Some(key) = successor.held.keys().find(is_shared)
        {
            self.workload.book.trouble(format!(
                "partition {} was given to {} while {} held it",
                key.partition, successor.id, zombie.id
            ));
        }
        sleep(RETRY).await;
        Some(())
    }

    /// Sends a heartbeat and applies the assignment. Returns `None` on a timeout or if the member was removed.
    async fn follow(&mut self, member: &mut Member, deadline: Instant) -> Option<()> {
        if self.workload.is_over() || Instant::now() > deadline {
            return None;
        }
        match self.beat(member).await {
            Ok(reply) => {
                take(member, reply);
                if !member.held.is_empty() {
                    self.workload.signals.made(Progress::Assignment(GROUP));
                }
            }
            Err(Some(code)) if !code.is_retriable() => return None,
            Err(_) => {}
        }
        sleep(RETRY).await;
        Some(())
    }

    fn judge_tokens(&self, former: &BTreeMap<PartitionKey, FencingToken>, successor: &Member) {
        for (key, token) in &successor.held {
            if former.get(key).is_some_and(|before| before >= token) {
                self.workload.book.trouble(format!(
                    "{} owns partition {} with the token of its former owner",
                    successor.id, key.partition
                ));
            }
        }
    }

    async fn join(&mut self, id: String) -> Option<Member> {
        let deadline = Instant::now() + STEP_LIMIT;
        loop {
            if self.workload.is_over() || Instant::now() > deadline {
                return None;
            }
            let request = JoinGroup {
                group: self.group.clone(),
                member_id: id.clone(),
                instance_id: None,
                topics: vec![self.topic.clone()],
                session_timeout_ms: millis(SESSION),
                rebalance_timeout_ms: millis(REVOKE_LIMIT),
                assignor: Assignor::StickyCooperative,
            };
            if let Some(connection) = self.caller.connect().await {
                let call = connection.call(TIMEOUT, |api, context| async move {
                    api.join_group(context, request).await
                });
                let outcome = call.await;
                if let Ok(reply) = self.caller.heard(outcome) {
                    return Some(Member {
                        id,
                        generation: reply.generation,
                        held: BTreeMap::new(),
                    });
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn beat(&mut self, member: &Member) -> Result<GroupHeartbeatReply, Option<ErrorCode>> {
        let request = GroupHeartbeat {
            group: self.group.clone(),
            member_id: member.id.clone(),
            generation: member.generation,
            held: member.held.keys().copied().collect(),
        };
        let connection = self.caller.connect().await.ok_or(None)?;
        let call = connection.call(TIMEOUT, |api, context| async move {
            api.group_heartbeat(context, request).await
        });
        let outcome = call.await;
        self.caller.heard(outcome)
    }

    /// Commits as a former owner, and checks that the commit is refused.
    async fn must_not_commit(
        &mut self,
        member: &Member,
        key: PartitionKey,
        token: Option<FencingToken>,
        why: &str,
    ) {
        let deadline = Instant::now() + STEP_LIMIT;
        while Instant::now() < deadline && !self.workload.is_over() {
            let request = CommitOffsets {
                group: self.group.clone(),
                member_id: member.id.clone(),
                number: 1,
                offsets: vec![(
                    CommittedOffset {
                        key,
                        offset: Offset(1),
                        leader_epoch: LeaderEpoch(-1),
                    },
                    token,
                )],
            };
            if let Some(connection) = self.caller.connect().await {
                let call = connection.call(TIMEOUT, |api, context| async move {
                    api.commit_offsets(context, request).await
                });
                let outcome = call.await;
                match self.caller.heard(outcome) {
                    Ok(()) => {
                        self.workload.book.trouble(format!(
                            "{} committed partition {}, which {why}",
                            member.id, key.partition
                        ));
                        return;
                    }
                    Err(Some(code)) if !code.is_retriable() => return,
                    Err(_) => {}
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn leave(&mut self, member: &Member) {
        let request = LeaveGroup {
            group: self.group.clone(),
            member_id: member.id.clone(),
        };
        if let Some(connection) = self.caller.connect().await {
            let call = connection.call(TIMEOUT, |api, context| async move {
                api.leave_group(context, request).await
            });
            let outcome = call.await;
            if let Err(code) = self.caller.heard(outcome) {
                tracing::debug!(?code, "its session ends it");
            }
        }
    }
}

/// The member does what it is told.
fn take(member: &mut Member, reply: GroupHeartbeatReply) {
    member.generation = reply.generation;
    let assigned = reply.assigned.into_iter();
    member.held = assigned.map(|one| (one.key, one.token)).collect();
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}
