//! Adds the key to each finding about a blocked key of an ordered queue. A node names only the record.
//!
//! Invariant: the record is read with the permissions of the caller. If that fails, the finding stays as it is.

use std::time::Duration;

use floe_client::Client;
use floe_model::BlockingRecord;
use futures::future::join_all;

use super::diagnosis::{Diagnosis, FindingRow};
use super::duplicate_keys::shown_key;

const READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Diagnosis {
    /// Names the keys that block ordered queues, as far as the client may read their topics.
    pub async fn name_blocked_keys(&mut self, client: &Client) {
        let mut lookups = Vec::new();
        for row in &mut self.findings {
            if row.finding == BlockingRecord::FINDING {
                lookups.push(name_key(client, row));
            }
        }
        join_all(lookups).await;
    }
}

async fn name_key(client: &Client, row: &mut FindingRow) -> Option<()> {
    let record = BlockingRecord::from_command(row.command.as_deref()?)?;
    let reader = client.pieces();
    let read = reader.read(&record.partition, record.offset, 1, READ_TIMEOUT);
    let piece = read.await.ok()?;

    let message = piece
        .messages
        .iter()
        .find(|it| it.offset == record.offset)?;
    row.what = format!("{}, which is '{}'", row.what, shown_key(message));
    Some(())
}
