//! Prints the dry run of a balance with its reasons: one for each move, and what it does about the traffic.
//!
//! Invariant: a cluster whose nodes cannot give reasons still gets its plan.

use floe_client::{BalancePlan, MovePlan, MoveReason};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use indicatif::HumanBytes;
use serde::Serialize;

use super::{PlanDocument, Reassignment};
use crate::arguments::OutputArgs;
use crate::connect::connection::Connection;

/// What a balance adds to the document of a plan.
pub(super) struct Reasons {
    /// One for each listed move.
    of_moves: Vec<&'static str>,
    traffic: Vec<TrafficRow>,
}

/// The traffic of the partitions whose preferred leader is one node.
#[derive(Serialize)]
pub(super) struct TrafficRow {
    node: u32,
    bytes_per_s: u64,
    planned_bytes_per_s: u64,
}

/// Prints the moves that the balance `order` would cause, and why.
pub(crate) async fn show(
    connection: &Connection,
    order: &Reassignment,
    output: &OutputArgs,
) -> Result<(), CommandError> {
    let Ok(explained) = connection.working_admin().explain_balance().await else {
        // This request also waits for a failover, and reports any other failure.
        super::show(connection, order, output).await?;
        say("the reasons are unknown, because a node runs an older release or was unavailable");
        return Ok(());
    };

    let plan = MovePlan {
        moves: explained
            .moves
            .iter()
            .filter_map(|it| it.planned.clone())
            .collect(),
        moves_total: explained.moves_total,
        bytes: explained.bytes,
        bytes_of_busiest: explained.bytes_of_busiest,
        ..MovePlan::default()
    };
    let reasons = Reasons::of(&explained);

    if let Some(text) = describe_traffic(&reasons.traffic) {
        say(text);
    }
    super::print_plan_with(connection, &plan, Some(reasons), output).await
}

impl Reasons {
    fn of(explained: &BalancePlan) -> Self {
        let listed = explained.moves.iter().filter(|it| it.planned.is_some());
        let traffic = explained.traffic.iter().map(|led| TrafficRow {
            node: led.node.0,
            bytes_per_s: led.bytes_per_s,
            planned_bytes_per_s: led.planned_bytes_per_s,
        });

        Self {
            of_moves: listed.map(|it| word_for(&it.reason)).collect(),
            traffic: traffic.collect(),
        }
    }

    pub(super) fn add_to(self, document: &mut PlanDocument) {
        for (row, reason) in document.moves.iter_mut().zip(self.of_moves) {
            row.reason = Some(reason);
        }
        document.traffic = Some(self.traffic);
    }
}

/// The reason in the table and in JSON. It must never change.
fn word_for(reason: &MoveReason) -> &'static str {
    match reason {
        MoveReason::Racks => "racks",
        MoveReason::Traffic => "traffic",
        MoveReason::Disks => "disks",
        MoveReason::Replicas => "replicas",
        MoveReason::SharedPartitions => "shared_partitions",
        MoveReason::Leaders => "leaders",
        MoveReason::InProgress => "in_progress",
        _ => "unknown",
    }
}

/// Says how uneven the traffic is, and what the plan changes about that. Returns `None` for an idle cluster.
fn describe_traffic(nodes: &[TrafficRow]) -> Option<String> {
    let busiest = nodes.iter().max_by_key(|node| node.bytes_per_s)?;
    if busiest.bytes_per_s == 0 {
        return None;
    }

    let total_bytes_per_s: f64 = nodes.iter().map(|node| node.bytes_per_s as f64).sum();
    let times_mean = |bytes_per_s: u64| bytes_per_s as f64 * nodes.len() as f64 / total_bytes_per_s;
    let present = format!(
        "node {} leads the most traffic, {}/s or {:.2} times the mean",
        busiest.node,
        HumanBytes(busiest.bytes_per_s),
        times_mean(busiest.bytes_per_s),
    );

    let highest = nodes.iter().map(|node| node.planned_bytes_per_s).max()?;
    if highest == busiest.bytes_per_s {
        return Some(format!(
            "{present}; that stays, because it is tolerable or no move would reduce it enough"
        ));
    }
    Some(format!(
        "{present}; after the moves, the busiest node would lead {:.2} times the mean",
        times_mean(highest)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(present: [u64; 3], planned: [u64; 3]) -> Option<String> {
        let rows = [0, 1, 2].map(|index: usize| TrafficRow {
            node: index as u32 + 1,
            bytes_per_s: present[index] << 10,
            planned_bytes_per_s: planned[index] << 10,
        });
        describe_traffic(&rows)
    }

    #[test]
    fn the_traffic_is_described_before_and_after_the_moves_or_with_the_reason_for_none() {
        assert_eq!(
            described([0, 6, 0], [2, 2, 2]).unwrap(),
            "node 2 leads the most traffic, 6.00 KiB/s or 3.00 times the mean; after the moves, the busiest node would \
             lead 1.00 times the mean"
        );

        let unchanged = described([6, 0, 0], [6, 0, 0]).unwrap();
        assert!(unchanged.ends_with("no move would reduce it enough"));
        assert_eq!(described([0; 3], [0; 3]), None);
    }
}
