//! `floe transaction abort --orphaned`: aborts the transactions that their coordinator has lost.
//!
//! Invariant: the command succeeds only if it has checked every partition of the topics that the user may describe.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_admin::transactions::TransactionRows;
use floe_client::{OpenTransaction, TopicInfo};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;

use super::coverage::Coverage;
use super::{check_complete, list_with_topics, print_rows};
use crate::arguments::OutputForm;
use crate::commands::topic::counted;
use crate::connect::connection::Connection;

/// The pause before each round of the search. Together they outlast an election.
const PAUSES_MS: [u64; 5] = [0, 250, 500, 1000, 2000];

/// The progress of the command, which is reported even if it fails.
#[derive(Default)]
struct Search {
    topics: Vec<TopicInfo>,
    aborted: Vec<OpenTransaction>,
}

pub(super) async fn abort_orphaned(
    connection: &Connection,
    form: OutputForm,
) -> Result<(), CommandError> {
    // Only a user who may describe the cluster is told of orphans. For others, fail instead of finding none.
    let nodes = connection.admin().node_states().await;
    nodes.map_err(|error| connection.explain(&error))?;

    let report = connection.report().await?;
    let mut search = Search::default();
    let outcome = search.run(connection).await;
    let Search { topics, aborted } = search;

    if !aborted.is_empty() {
        say(aborted_message(&aborted));
    } else if outcome.is_ok() {
        say("no transaction is orphaned");
    }

    if !aborted.is_empty() || (form == OutputForm::Json && outcome.is_ok()) {
        let rows = TransactionRows::new(&topics, &aborted, &[]).of_orphaned(&aborted);
        print_rows(connection, report, form, &rows).await?;
    }

    outcome.map_err(|error| error.unknown_if(!aborted.is_empty()))
}

impl Search {
    /// Repeats the search until every partition is checked. Returns the error of the last round otherwise.
    async fn run(&mut self, connection: &Connection) -> Result<(), CommandError> {
        let mut coverage = Coverage::default();
        let mut outcome = Ok(());

        for pause_ms in PAUSES_MS {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;

            let (list, topics) = list_with_topics(connection, false).await?;
            self.topics = topics;
            outcome = check_complete(connection, &list, ExitStatus::Unavailable);
            if outcome.is_err() {
                continue;
            }

            self.abort(connection, &list.orphaned).await?;
            coverage.add_list(&list);

            let asked = coverage.ask_leaders(connection, &self.topics).await;
            asked.map_err(|error| connection.explain(&error))?;

            outcome = check_covered(connection, &coverage.unchecked_names(&self.topics));
            if outcome.is_ok() {
                break;
            }
        }

        outcome
    }

    async fn abort(
        &mut self,
        connection: &Connection,
        orphans: &[OpenTransaction],
    ) -> Result<(), CommandError> {
        let admin = connection.working_admin();
        let mut outcome = Ok(());

        for orphan in orphans {
            let topic_id = orphan.key.topic_id;
            let Some(topic) = self.topics.iter().find(|topic| topic.topic_id == topic_id) else {
                let what = format!(
                    "cannot abort in topic {topic_id}: it was deleted, or you may not describe it"
                );
                outcome = Err(CommandError::new(ExitStatus::Partial, what));
                continue;
            };

            let aborted = admin.abort_in_partition(&topic.name, orphan).await;
            aborted.map_err(|error| {
                let is_unknown = error.is_outcome_unknown();
                connection.explain(&error).unknown_if(is_unknown)
            })?;
            self.aborted.push(orphan.clone());
        }

        outcome
    }
}

/// Counts transactions and partitions. `aborted` has one entry for each partition of each transaction.
fn aborted_message(aborted: &[OpenTransaction]) -> String {
    let producers: BTreeSet<_> = aborted.iter().map(|one| one.producer_id).collect();
    let partitions: BTreeSet<_> = aborted.iter().map(|one| one.key).collect();

    format!(
        "aborted {} in {}",
        counted(producers.len(), "orphaned transaction"),
        counted(partitions.len(), "partition")
    )
}

fn check_covered(connection: &Connection, unchecked: &[String]) -> Result<(), CommandError> {
    let partitions = match unchecked {
        [] => return Ok(()),
        [only] => format!("the partition {only}"),
        [first, ..] => format!("{} partitions, such as {first},", unchecked.len()),
    };

    let what = format!("{partitions} could not be checked for orphaned transactions");
    Err(CommandError::new(ExitStatus::Unavailable, what)
        .at("a partition can be checked only while it has a leader")
        .next(connection.see_status()))
}

#[cfg(test)]
mod tests {
    use floe_client::{Offset, PartitionIndex, PartitionKey, ProducerId, TopicId};

    use super::*;

    #[test]
    fn aborted_transactions_and_their_partitions_are_counted_separately() {
        let open = |producer_id, partition| OpenTransaction {
            key: PartitionKey {
                topic_id: TopicId([1; 16]),
                partition: PartitionIndex(partition),
            },
            producer_id: ProducerId(producer_id),
            first_offset: Offset(producer_id),
            high_watermark: Offset(100),
        };
        assert_eq!(
            aborted_message(&[open(1, 0), open(2, 0), open(3, 0)]),
            "aborted 3 orphaned transactions in 1 partition"
        );
        assert_eq!(
            aborted_message(&[open(1, 0), open(1, 1)]),
            "aborted 1 orphaned transaction in 2 partitions"
        );
    }
}
