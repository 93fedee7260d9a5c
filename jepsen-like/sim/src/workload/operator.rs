//! What an operator does after a recovery, before the clients start again.

use floe_client::{Client, Error, ErrorKind, Start};
use floe_env::Env;
use floe_jepsen::{Action, Key, Positions};

use super::{GROUP, KAFKA_GROUP, RETRY, TOPIC, connect, transactions};
use crate::book::Book;
use crate::cluster::Server;
use crate::oracle::unfinished_transactions;
use crate::signals::Signals;

/// Aborts orphaned transactions until none is open, and records the offsets at which the groups resume.
pub async fn resume_service(
    seeds: &str,
    env: &Env,
    servers: &[Server],
    book: &Book,
    signals: &Signals,
) {
    let client = connect(seeds, env).await;
    let ends = loop {
        match (
            end_transactions(&client, signals).await,
            unfinished_transactions(servers),
        ) {
            (Ok(Some(ends)), None) => break ends,
            (outcome, left) => tracing::debug!(?outcome, left, "transactions have not ended"),
        }
        tokio::time::sleep(RETRY * 3).await;
    };
    signals.set_recovered_ends(ends);
    let pipelines = transactions::PRODUCERS.map(|(_, group)| (group, transactions::TOPICS[0]));
    for (group, topic) in [(GROUP, TOPIC), (KAFKA_GROUP, TOPIC)]
        .into_iter()
        .chain(pipelines)
    {
        let found = loop {
            match client.admin().group_offsets(group).await {
                Ok(found) => break found,
                Err(error) if error.kind() == ErrorKind::NotFound => break Vec::new(),
                Err(error) => tracing::debug!(group, %error, "the offsets were not read"),
            }
            tokio::time::sleep(RETRY).await;
        };
        let offsets = found
            .iter()
            .map(|one| (Key(format!("{topic}/{}", one.key.partition)), one.offset));
        let (group, offsets) = (group.to_owned(), offsets.collect());
        book.note(book.new_process(), Action::Committed { group, offsets });
    }
}

/// Aborts the orphans. Returns the ends of the transactional partitions if no transaction was open.
async fn end_transactions(client: &Client, signals: &Signals) -> Result<Option<Positions>, Error> {
    let admin = client.admin();
    // This waits for the leaders, without which the list of open transactions would be incomplete.
    stable_ends(client).await?;
    let (list, topics) = (admin.transactions(false).await?, admin.topics().await?);
    for orphan in &list.orphaned {
        if let Some(topic) = topics
            .iter()
            .find(|topic| topic.topic_id == orphan.key.topic_id)
        {
            let is_aborted = admin.abort_in_partition(&topic.name, orphan).await?;
            signals.count_effect("orphans-aborted", is_aborted.into());
        }
    }
    if !(list.is_complete && list.open.is_empty() && list.transactions.is_empty()) {
        return Ok(None);
    }

    // The list omits a partition whose leadership was just being transferred.
    if has_open_transaction(client).await? {
        return Ok(None);
    }
    stable_ends(client).await.map(Some)
}

async fn has_open_transaction(client: &Client) -> Result<bool, Error> {
    let admin = client.admin();
    for topic in transactions::TOPICS {
        if admin.last_stable_offsets(topic).await? != admin.offsets(topic, Start::End).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn stable_ends(client: &Client) -> Result<Positions, Error> {
    let (admin, mut ends) = (client.admin(), Positions::new());
    for topic in transactions::TOPICS {
        for (partition, end) in admin.last_stable_offsets(topic).await? {
            ends.extend(end.map(|end| (Key(format!("{topic}/{partition}")), end)));
        }
    }
    Ok(ends)
}
