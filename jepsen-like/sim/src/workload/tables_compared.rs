//! Checks that the table was compacted, and that its replicas agree on the newest record of every key.
//!
//! Their compacted segments may differ in their boundaries, and in the superseded records and tombstones they hold.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_broker::Broker;
use floe_model::{Offset, RaftGroupId, limits};
use floe_raft::RaftGroupLog;
use floe_record::{Limits, Record, records};

use super::{RETRY, TABLE_TOPIC};
use crate::book::{Book, now};
use crate::cluster::{Server, wall_now_ms};

/// Bytes of one read.
const READ_BYTES: usize = 1 << 20;
/// How long the cleaners may take once everything is healed.
const COMPACTION_LIMIT: Duration = Duration::from_secs(20);
const LIMITS: Limits = Limits {
    batch_bytes_max: limits::BATCH_BYTES_MAX,
    decompressed_bytes_max: 64 << 20,
};

/// The newest record of each key that is not deleted.
type Table = BTreeMap<Vec<u8>, (Offset, Record)>;

/// Compares the replicas that have the same log start offset and high watermark.
pub async fn compare_tables(book: &Book, servers: &[Server]) {
    require_compaction(book, servers).await;
    let mut first: BTreeMap<(RaftGroupId, Offset, Offset), (Table, String)> = BTreeMap::new();
    for server in servers {
        for (log, start) in server
            .broker()
            .map(|broker| table_logs(&broker))
            .unwrap_or_default()
        {
            let (group, end, node) = (log.id(), log.high_watermark(), server.name());
            let before = (log.compaction_status(), log.progress());
            let read = read(&log, start, end, newest_end(servers, group)).await;
            // A reader may miss a tombstone that is removed during the read. A replica that has just received its
            // segments has compacted records that it has not applied yet.
            if before != (log.compaction_status(), log.progress()) || before.0.end > end {
                continue;
            }
            match (read, first.get(&(group, start, end))) {
                (Err(what), _) if server.rots() == 0 => book.trouble(format!("{group} on {node}: {what}")),
                (Ok(Some(table)), Some((known, other))) if table != *known => book.trouble(format!(
                    "{group}: the keys below offset {end} have other values on {node} than on {other}"
                )),
                (Ok(Some(table)), None) => {
                    first.insert((group, start, end), (table, node));
                }
                (Ok(_) | Err(_), _) => {}
            }
        }
    }
}

/// Waits until every readable replica that has records also has compacted segments.
async fn require_compaction(book: &Book, servers: &[Server]) {
    let deadline = now() + COMPACTION_LIMIT;
    loop {
        let brokers = servers.iter().filter_map(Server::broker);
        let logs = brokers
            .flat_map(|broker| table_logs(&broker))
            .map(|(log, _)| log);
        let written =
            logs.filter(|log| log.high_watermark() > Offset::ZERO && log.is_damaged().is_none());
        let ends: Vec<_> = written
            .map(|log| (log.compacted_end(), is_dated_ahead(&log)))
            .collect();
        if !ends.is_empty()
            && ends
                .iter()
                .all(|(end, is_ahead)| end.is_some() || *is_ahead)
        {
            return;
        }
        if now() >= deadline {
            return book.trouble(format!(
                "not all replicas of the table were compacted: {ends:?}"
            ));
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Whether all records are in an active segment that a wrong clock has dated in the future. It is not due before then.
fn is_dated_ahead(log: &RaftGroupLog) -> bool {
    matches!(&log.dirty_ranges(Offset::ZERO)[..], [only] if !only.is_closed && only.first_appended_at_ms > wall_now_ms())
}

/// The highest high watermark among the replicas of a partition.
fn newest_end(servers: &[Server], group: RaftGroupId) -> Offset {
    let logs = servers
        .iter()
        .filter_map(Server::broker)
        .flat_map(|broker| table_logs(&broker));
    let ends = logs
        .filter(|(log, _)| log.id() == group)
        .map(|(log, _)| log.high_watermark());
    ends.max().unwrap_or_default()
}

/// The logs of a node's replicas of the table, each with its log start offset.
fn table_logs(broker: &Broker) -> Vec<(RaftGroupLog, Offset)> {
    let replicas = broker.replicas();
    let partitions = broker.status().partitions.into_iter();
    let of_tables = partitions.filter(|one| one.topic.as_str() == TABLE_TOPIC);
    of_tables
        .filter_map(|one| {
            let replica = replicas
                .iter()
                .find(|replica| replica.id() == one.raft_group)?;
            Some((replica.log().clone(), one.log_start_offset))
        })
        .collect()
}

/// Reads the offsets `start..end`. Returns `None` if the disk fails, and an error if records are missing.
async fn read(
    log: &RaftGroupLog,
    start: Offset,
    end: Offset,
    newest_end: Offset,
) -> Result<Option<Table>, String> {
    let (mut table, mut from) = (Table::new(), start);
    // A replica that is behind can end at a record that is no longer the last one.
    let is_behind = end < newest_end;
    if log.first_offset() > start {
        return Err(format!(
            "the records below offset {} are missing",
            log.first_offset()
        ));
    }
    while from < end {
        let Ok(batches) = log.fetch(from, READ_BYTES, end).await else {
            return Ok(None);
        };
        let last = batches
            .last()
            .ok_or_else(|| format!("a reader is stuck at offset {from}"))?;
        from = last.next_offset();
        // The gap of a repair is a control batch without records.
        for batch in batches.iter().filter(|batch| !batch.header().is_control()) {
            let decoded = records(batch, &LIMITS).map_err(|error| error.to_string())?;
            let has_last = decoded.last().is_some_and(|(offset, _)| *offset + 1 == end);
            if batch.next_offset() == end && !has_last && !is_behind {
                return Err(format!(
                    "compaction has removed the last record, before offset {end}"
                ));
            }
            for (offset, record) in decoded.into_iter().filter(|(offset, _)| *offset >= start) {
                let key = record.key.as_deref().unwrap_or_default().to_vec();
                match record.value {
                    Some(_) => table.insert(key, (offset, record)),
                    None => table.remove(&key),
                };
            }
        }
    }
    Ok(Some(table))
}
