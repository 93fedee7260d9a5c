//! Sends the requests of `floe cluster recover`, and checks their reports against the outage and the replicas.
//!
//! Invariants:
//! - The dry run lists exactly the Raft groups that had a replica on both lost disks.
//! - No later request decides anything else than the dry run has shown.
//! - Each of those groups is recovered once, and skips the offsets that it may have lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_jepsen::{Key, Loss};
use floe_metadata::{ReplicaSet, State};
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_raft::survivor::TERMS_AFTER_LOSS;
use floe_rpc::{CopyOf, RecoverCluster, RecoveredLog, RecoveryOrigin, RecoveryPlan};

use super::RECOVERED_PARTITIONS;
use crate::cluster::Server;
use crate::signals::Signals;
use crate::workload::transactions::SCRATCH_TOPIC;
use crate::workload::{TOPIC, connect};

/// The offsets that a recovered partition skips, according to the manual.
const GAP: i64 = 1 << 30;
/// The longest pause between two requests. It is short, so that they meet every step of a recovery.
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// The loss of two disks.
#[derive(Clone)]
pub(super) struct Outage {
    /// The metadata from before it.
    pub(super) before: Arc<State>,
    pub(super) lost: Vec<NodeId>,
    /// The lost nodes that the operator names. The others have a new disk.
    pub(super) named: Vec<NodeId>,
}

/// What the dry run has promised.
#[derive(Clone)]
pub(super) struct Report {
    outage: Outage,
    logs: BTreeMap<RaftGroupId, RecoveredLog>,
}

impl Outage {
    fn request(&self, accepts_loss: bool) -> RecoverCluster {
        let mut request = RecoverCluster::default();
        request.accepts_loss = accepts_loss;
        request.lost_nodes.clone_from(&self.named);
        request
    }

    /// The Raft groups, apart from those of the topic that is deleted and created during the run.
    fn replica_sets(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.before.replica_sets().filter(|set| {
            let partition = self.before.partition_of(set.raft_group);
            partition.is_none_or(|(topic, _)| topic.name.as_str() != SCRATCH_TOPIC)
        })
    }

    fn has_hit(&self, set: &ReplicaSet) -> bool {
        self.lost.iter().all(|&node| set.replica_on(node).is_some())
    }

    fn group_of(&self, of: &CopyOf) -> Option<RaftGroupId> {
        match of {
            CopyOf::Coordinator(index) => Some(RaftGroupId::offsets(*index)),
            CopyOf::Partition(topic, _) if topic.as_str() == SCRATCH_TOPIC => None,
            CopyOf::Partition(topic, index) => {
                let mut partitions = self.before.topic_named(topic)?.partitions.iter();
                let partition = partitions.find(|partition| partition.index == *index)?;
                Some(partition.replica_set.raft_group)
            }
        }
    }

    /// The logs with which a plan has newly decided to continue.
    fn decisions(&self, plan: &RecoveryPlan) -> BTreeMap<RaftGroupId, RecoveredLog> {
        let new = plan.groups.iter().filter(|group| !group.is_running);

        new.filter_map(|group| {
            let log = match &group.origin {
                RecoveryOrigin::Replica(log) | RecoveryOrigin::Backup(log) => log.clone(),
                RecoveryOrigin::Empty => RecoveredLog::default(),
                _ => return None,
            };
            Some((self.group_of(group.of.as_ref()?)?, log))
        })
        .collect()
    }

    /// The name of a partition in the history, or `None` for a coordinator.
    fn key_of(&self, group: RaftGroupId) -> Option<Key> {
        let (topic, partition) = self.before.partition_of(group)?;
        Some(Key(format!("{}/{}", topic.name, partition.index)))
    }
}

impl Report {
    /// Repeats the dry run until it finds no obstacle.
    pub(super) async fn ask(outage: Outage, seeds: String, env: Env) -> Result<Self, String> {
        let client = connect(&seeds, &env).await;
        let plan = loop {
            match client.admin().recover_cluster(&outage.request(false)).await {
                Ok(plan) if plan.groups_total > 0 && plan.blocked_total == 0 => break plan,
                outcome => tracing::info!(?outcome, "the dry run is incomplete"),
            }
            tokio::time::sleep(PAUSE_MAX).await;
        };

        // The first replacement is admitted only if the other lost node still seems to run.
        let is_right = !plan.lost_nodes.is_empty()
            && outage
                .named
                .iter()
                .all(|node| plan.lost_nodes.contains(node))
            && plan
                .lost_nodes
                .iter()
                .all(|node| outage.lost.contains(node));
        if !is_right {
            let nodes = &plan.lost_nodes;
            return Err(format!("the dry run would give up the disks of {nodes:?}"));
        }

        let logs = outage.decisions(&plan);
        let is_wrong =
            |set: &&ReplicaSet| outage.has_hit(set) != logs.contains_key(&set.raft_group);
        if let Some(set) = outage.replica_sets().find(is_wrong) {
            let (group, lost) = (set.raft_group, &outage.lost);
            return Err(format!(
                "the dry run is wrong about whether {group} has a majority without {lost:?}"
            ));
        }
        Ok(Self { outage, logs })
    }

    /// Repeats the request that accepts the loss, until it finds nothing to do. After a calm start, in which no fault
    /// precedes the first decision, the first call must report every group unless it fails.
    pub(super) async fn accept(
        self,
        seeds: String,
        env: Env,
        is_start_calm: bool,
    ) -> Result<(), String> {
        let client = connect(&seeds, &env).await;
        let request = self.outage.request(true);
        let mut must_report_all = is_start_calm;

        loop {
            let outcome = client.admin().recover_cluster(&request).await;
            tracing::info!(?outcome, "accepted the loss");
            if let Ok(plan) = outcome {
                self.check_decisions(&plan)?;
                if must_report_all {
                    self.check_complete(&plan)?;
                }
                if plan.groups_total == 0 {
                    return Ok(());
                }
            }

            must_report_all = false;
            tokio::time::sleep(env.rng.jitter(Duration::ZERO, PAUSE_MAX)).await;
        }
    }

    fn check_complete(&self, plan: &RecoveryPlan) -> Result<(), String> {
        let new = plan.groups.iter().filter(|group| !group.is_running);
        let reported: Vec<_> = new
            .filter_map(|group| self.outage.group_of(group.of.as_ref()?))
            .collect();

        match self.logs.keys().find(|group| !reported.contains(group)) {
            Some(group) => Err(format!(
                "the request succeeds without reporting what {group} has lost"
            )),
            None => Ok(()),
        }
    }

    /// The confirmed end is not compared, because a survivor that restarts forgets what is committed.
    fn check_decisions(&self, plan: &RecoveryPlan) -> Result<(), String> {
        for (group, decided) in self.outage.decisions(plan) {
            let promised = self.logs.get(&group);
            if promised.is_none_or(|promised| promised.end != decided.end) {
                return Err(format!(
                    "{group} is recovered with {decided:?}, but the dry run has shown {promised:?}"
                ));
            }
        }
        Ok(())
    }

    /// Nothing below a confirmed end is excused, and nothing after the skipped offsets.
    pub(super) fn loss(&self) -> Loss {
        let mut loss = Loss::default();

        for (&group, log) in &self.logs {
            let Some(key) = self.outage.key_of(group) else {
                loss.coordinators = true;
                continue;
            };
            let gap = (log.confirmed_end.unwrap_or_default(), end_of_gap(log));
            loss.gaps.insert(key, vec![gap]);
        }
        loss
    }

    pub(super) fn count_effects(&self, signals: &Signals) {
        let loss = self.loss();
        let partitions = loss.gaps.len() as u64;
        signals.count_effect(RECOVERED_PARTITIONS, partitions);
        signals.count_effect(
            "recovered-coordinators",
            self.logs.len() as u64 - partitions,
        );
        signals.count_effect("replacements-held", self.outage.named.is_empty().into());

        let acknowledged = signals.all_acknowledged();
        let lost = acknowledged.iter().filter(|place| is_lost(&loss, **place));
        signals.count_effect("acknowledgements-excused", lost.count() as u64);
    }

    /// Describes the replicas that have not passed exactly the reported recovery.
    pub(super) fn check_replicas(&self, servers: &[Server]) -> Vec<String> {
        let mut violations = Vec::new();

        for group in self.outage.replica_sets().map(|set| set.raft_group) {
            let replicas = servers.iter().filter_map(|server| server.replica(group));
            let Some(newest) = replicas.max_by_key(|replica| replica.log().last_log_id()) else {
                violations.push(format!("{group} has no replica after the recovery"));
                continue;
            };

            let recovered = self.logs.get(&group);
            let end = newest.log().next_offset();
            let is_partition = self.outage.key_of(group).is_some();
            if is_partition && recovered.is_some_and(|log| end < end_of_gap(log)) {
                violations.push(format!(
                    "{group} reuses lost offsets: it ends at {end} after a recovery with {recovered:?}"
                ));
            }

            let count = newest.ballot().term.0 / TERMS_AFTER_LOSS;
            if count != u64::from(recovered.is_some()) {
                violations.push(format!(
                    "{group} has announced {count} losses, but the dry run has shown {recovered:?}"
                ));
            }
        }
        violations
    }
}

/// Whether the loss excuses this offset in this partition of the main topic.
pub(super) fn is_lost(loss: &Loss, (partition, offset): (u32, Offset)) -> bool {
    loss.touches(&Key(format!("{TOPIC}/{partition}")), &(offset..offset + 1))
}

fn end_of_gap(log: &RecoveredLog) -> Offset {
    Offset(log.end.unwrap_or_default().0 + GAP)
}
