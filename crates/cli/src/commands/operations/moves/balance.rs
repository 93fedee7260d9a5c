//! Detects the end of a balance, and whether it has covered all partitions.
//!
//! The controller skips partitions that lack a replica, so a plan without moves does not show that the cluster is
//! balanced.
//!
//! Invariant: a balance that may have skipped a partition is not reported as a success.

use floe_client::{Level, MoveOrder, MovePlan, NodeOrder, NodeState, UpgradeCluster};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;

use super::POLL_INTERVAL;
use crate::connect::connection::Connection;

/// How many times the command lists the partitions while it waits for preferred leaders and lagging replicas.
const SETTLING_POLLS_MAX: u32 = 10;
/// How many polls may still find moves after balancing has ended. A node reuses its measurements for a few seconds.
const POLLS_AFTER_END_MAX: u64 = 5;

/// Detects the end of balancing. The remaining moves alone do not show it, because they depend on the present traffic.
#[derive(Default)]
pub(super) struct BalanceWatch {
    /// The last poll that found balancing in effect. Clusters below feature level 18 do not report that.
    in_effect_at: Option<u64>,
}

impl BalanceWatch {
    /// Watches a balance that was just requested, and may end before the first poll.
    pub(super) async fn begin(connection: &Connection) -> Self {
        let dry_run = UpgradeCluster {
            without: Vec::new(),
            is_question: true,
        };
        let cluster = connection.admin().upgrade_cluster(dry_run).await;
        let is_reported = cluster.is_ok_and(|cluster| cluster.level >= Level::LARGE_CLUSTERS);

        Self {
            in_effect_at: is_reported.then_some(0),
        }
    }

    pub(super) fn is_done(&mut self, plan: &MovePlan, poll: u64) -> Result<bool, CommandError> {
        if plan.is_ordered {
            self.in_effect_at = Some(poll);
            return Ok(false);
        }

        let has_ended = self
            .in_effect_at
            .is_some_and(|last| poll > last + POLLS_AFTER_END_MAX);
        if has_ended && plan.moves_total > 0 {
            let reason = "it was cancelled, or the nodes or the traffic have changed";
            return Err(ended_early(plan, reason));
        }
        Ok(plan.moves_total == 0)
    }
}

fn ended_early(plan: &MovePlan, reason: &str) -> CommandError {
    let what = format!("balancing has ended with {} moves left", plan.moves_total);
    CommandError::new(ExitStatus::Partial, what)
        .at(reason)
        .next("run the command again")
}

/// Fails if a balance that has ended may have skipped partitions. It waits a limited time for the preferred leaders.
pub(super) async fn verify(
    connection: &Connection,
    nodes: &[NodeState],
) -> Result<(), CommandError> {
    if let Some(what) = left_out(nodes) {
        return Err(CommandError::new(ExitStatus::Partial, what)
            .next("run the command again when those nodes are back or drained"));
    }

    let mut unsettled = Unsettled::count(connection).await?;
    let was_under_replicated = unsettled.under_replicated > 0;
    for _ in 1..SETTLING_POLLS_MAX {
        if unsettled == Unsettled::default() {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        unsettled = Unsettled::count(connection).await?;
    }

    if let Some(what) = unsettled.skipped() {
        return Err(CommandError::new(ExitStatus::Partial, what)
            .next("run the command again when their replicas are in sync"));
    }
    if was_under_replicated {
        refuse_new_moves(connection).await?;
    }

    if unsettled.led_elsewhere > 0 {
        say(format_args!(
            "{} partitions are not led by their preferred replica yet:  floe cluster elect{}",
            unsettled.led_elsewhere,
            connection.here()
        ));
    }
    warn_of_drains(nodes);
    Ok(())
}

/// Fails if partitions that have recovered since the end of the balance need to move.
async fn refuse_new_moves(connection: &Connection) -> Result<(), CommandError> {
    let balance = MoveOrder::Balance { is_on: true };
    let plan = connection.working_admin().planned_moves(balance).await;
    let plan = plan.map_err(|error| connection.explain(&error))?;

    if plan.moves_total > 0 {
        return Err(ended_early(&plan, "some partitions were under-replicated"));
    }
    Ok(())
}

/// Prints what a dry run does not cover.
pub(crate) async fn warn_of_gaps(connection: &Connection) -> Result<(), CommandError> {
    let nodes = connection.working_admin().node_states().await;
    let nodes = nodes.map_err(|error| connection.explain(&error))?;

    let gap = match left_out(&nodes) {
        Some(what) => Some(what),
        None => Unsettled::count(connection).await?.skipped(),
    };
    if let Some(what) = gap {
        say(format_args!("warning: {what}"));
    }

    warn_of_drains(&nodes);
    Ok(())
}

/// The numbers of partitions that are not in their desired state.
#[derive(Default, PartialEq, Eq)]
struct Unsettled {
    under_replicated: usize,
    /// This includes the leaders that an operator chose, which a balance does not move.
    led_elsewhere: usize,
}

impl Unsettled {
    async fn count(connection: &Connection) -> Result<Self, CommandError> {
        let topics = connection.working_admin().topics().await;
        let topics = topics.map_err(|error| connection.explain(&error))?;

        let mut unsettled = Self::default();
        for partition in topics.iter().flat_map(|topic| &topic.partitions) {
            if partition.alive_replicas.len() < partition.replicas.len() {
                unsettled.under_replicated += 1;
            }
            if partition.leader.as_ref() != partition.replicas.first() {
                unsettled.led_elsewhere += 1;
            }
        }
        Ok(unsettled)
    }

    /// Describes the partitions that a balance may have skipped, if there are any.
    fn skipped(&self) -> Option<String> {
        let count = self.under_replicated;
        (count > 0).then(|| format!("under-replicated partitions ({count}) may not be balanced"))
    }
}

/// Describes the partitions that a balance cannot change because of their nodes, if there are any.
fn left_out(nodes: &[NodeState]) -> Option<String> {
    let absent = ids_where(nodes, |it| !it.alive && it.copies > 0)?;
    Some(format!(
        "partitions with a replica on unreachable nodes ({absent}) are not balanced"
    ))
}

/// A forgotten drain can keep a balance from restoring the spread over racks.
fn warn_of_drains(nodes: &[NodeState]) {
    if let Some(drained) = ids_where(nodes, |it| it.order == NodeOrder::Drain) {
        say(format_args!(
            "warning: drained nodes ({drained}) receive no replicas, even if the spread over racks needs them; \
             to use one again:  floe node drain NODE --cancel"
        ));
    }
}

fn ids_where(nodes: &[NodeState], is_wanted: impl Fn(&&NodeState) -> bool) -> Option<String> {
    let wanted = nodes.iter().filter(is_wanted);
    let ids: Vec<String> = wanted.map(|it| it.node.to_string()).collect();
    (!ids.is_empty()).then(|| ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_balance_is_followed_until_the_controller_ends_it() {
        let plan = |is_ordered, moves_total| MovePlan {
            is_ordered,
            moves_total,
            ..MovePlan::default()
        };
        let mut watch = BalanceWatch::default();

        // An older cluster reports only the moves.
        assert_eq!(watch.is_done(&plan(false, 3), 100).ok(), Some(false));

        assert_eq!(watch.is_done(&plan(true, 0), 101).ok(), Some(false));
        assert_eq!(watch.is_done(&plan(false, 3), 102).ok(), Some(false));
        assert_eq!(watch.is_done(&plan(false, 0), 103).ok(), Some(true));
        assert!(watch.is_done(&plan(false, 3), 110).is_err());
    }
}
