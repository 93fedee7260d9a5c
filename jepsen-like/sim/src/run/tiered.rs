//! The end of a tiered run: the sweeper must remove all garbage, and a backup must restore the cluster onto empty disks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::{Restore, RestoreLoss, RestoredPartition, list_backups};
use floe_client::{BackupState, Client, Error, Offset, OutOfRange, PartitionIndex, Start};
use floe_env::Env;
use floe_model::{LogId, RaftGroupId, Term};
use floe_raft::RaftGroupLog;
use turmoil::Sim;

use super::{SETTLE_LIMIT, Stage, UNTIL_HEALED};
use crate::bucket::{Contents, SimBucket};
use crate::cluster::{Server, client_seeds, wall_now_ms};
use crate::plan::Fault;
use crate::workload::{BACKLOG_TOPIC, TABLE_TOPIC, TOPIC, connect, transactions};

const RETRY: Duration = Duration::from_millis(200);
/// The effects without which a run of the scenario `tiered` shows too little.
const REQUIRED_EFFECTS: [&str; 2] = ["folds", "objects-swept"];

/// The keys and values of a partition's committed records, and its end.
#[derive(Default, PartialEq, Eq)]
struct Records {
    by_offset: BTreeMap<Offset, (Option<Bytes>, Option<Bytes>)>,
    end: Offset,
}

type Topics = BTreeMap<(&'static str, PartitionIndex), Records>;

impl Stage {
    /// Requires that everything is backed up, and that nothing else stays in the bucket.
    pub(super) fn await_sweeps(
        &mut self,
        sim: &mut Sim<'_>,
        bucket: &SimBucket,
    ) -> turmoil::Result {
        let seeds = client_seeds(self.nodes());
        let began_ms = self.operate(sim, "bucket-owner", move |env| async move {
            let client = connect(&seeds, &env).await;
            let began_ms = wall_now_ms();
            // After a wrong clock, a foreign backup can look recent for an hour.
            for _ in 0..25 {
                match client.admin().take_over_bucket().await {
                    Ok(()) => break,
                    Err(error) => tracing::debug!(%error, "not taken over"),
                }
                tokio::time::sleep(RETRY).await;
            }
            began_ms
        })?;
        let Some(began_ms) = began_ms.filter(|_| !bucket.contents().has_skew()) else {
            return Ok(());
        };
        let unfinished = || {
            let contents = bucket.contents();
            let mut saved = contents.newest_backup()?.partitions.iter();
            let behind = saved.find(|(_, it)| {
                it.at_ms < began_ms || (it.has_content() && it.saved_offset < it.high_watermark)
            });
            let behind = behind.map(|(group, _)| format!("the backup of {group} is incomplete"));
            behind.or_else(|| {
                contents
                    .garbage(began_ms)
                    .map(|name| format!("{name} is not deleted"))
            })
        };
        if !self.poll(sim, SETTLE_LIMIT, |_| unfinished().is_none())? {
            self.book.trouble(format!(
                "long after the last write, {}",
                unfinished().unwrap_or_default()
            ));
        }
        let effects = self.signals.effects();
        if let Some(effect) = REQUIRED_EFFECTS
            .iter()
            .find(|it| !effects.contains_key(**it))
        {
            self.book.doubt(format!("the tiered run had no {effect}"));
        }
        Ok(())
    }

    /// Wipes all disks, and restores the newest backup. With `earlier`, the bucket first returns to that state.
    pub(super) fn restore_cluster(
        &mut self,
        sim: &mut Sim<'_>,
        bucket: &SimBucket,
        earlier: Option<Contents>,
    ) -> turmoil::Result {
        let Some(original) = self.read_topics(sim, "original-reader")? else {
            return Ok(());
        };
        let terms = terms_on(&self.server(1), RaftGroupLog::last_log_id);
        self.is_oracle_paused = true;
        self.nemesis
            .inflict(sim, Fault::PowerCutAll { torn: false }, UNTIL_HEALED);
        self.wait(sim, RETRY)?;
        self.servers.iter().for_each(Server::wipe_disk);
        let is_current = earlier.is_none() && !bucket.contents().has_skew();
        if let Some(earlier) = earlier {
            *bucket.contents() = earlier;
        }
        let (server, store) = (self.server(1), bucket.clone());
        let restored = self.operate(sim, "restorer", move |env| async move {
            restore(&server, &store, &env, is_current).await
        })?;
        let named = match restored.unwrap_or_else(|| Err("it did not finish".to_owned())) {
            Ok(named) => named,
            Err(why) => {
                self.book.trouble(format!("the restore failed: {why}"));
                return Ok(());
            }
        };
        self.nemesis.heal(sim);
        let Some(found) = self.read_topics(sim, "restored-reader")? else {
            return Ok(());
        };
        self.signals.count_effect("restored-clusters", 1);
        for (key @ (topic, index), records) in &found {
            let named = named
                .iter()
                .find(|it| (it.topic.as_str(), it.partition) == *key);
            let offsets = named.map_or(Offset::ZERO..Offset::ZERO, |it| it.offsets.clone());
            let (end, expected) = (offsets.end, original[key].by_offset.range(offsets));
            // The original may have compacted the table further, and a copy gets the markers that it lacks.
            let is_right = match *topic == TABLE_TOPIC {
                true => {
                    records.end >= end && (!is_current || latest(records) == latest(&original[key]))
                }
                false => records.end == end && records.by_offset.iter().eq(expected),
            };
            if !is_right || (is_current && records.end != original[key].end) {
                self.book.trouble(format!(
                    "the restored {topic}/{index} differs from the original up to offset {end}"
                ));
            }
        }

        // The last entry is from after an election, which hides the term that the restore has used.
        let start_of = |log: &RaftGroupLog| log.log_start().or(log.last_log_id());
        for (group, term) in terms_on(&self.server(1), start_of) {
            if terms.get(&group) >= Some(&term) {
                self.book
                    .trouble(format!("the restored {group} reuses the term {term}"));
            }
        }
        Ok(())
    }

    fn read_topics(
        &mut self,
        sim: &mut Sim<'_>,
        host: &'static str,
    ) -> turmoil::Result<Option<Topics>> {
        let seeds = client_seeds(self.nodes());
        let read = self.operate(sim, host, move |env| async move {
            let client = connect(&seeds, &env).await;
            loop {
                match read_topics(&client).await {
                    Ok(topics) => return topics,
                    Err(error) => tracing::debug!(%error, "reading the topics again"),
                }
                tokio::time::sleep(RETRY).await;
            }
        })?;
        if read.is_none() {
            self.book
                .trouble(format!("the {host} did not reach the end of the topics"));
        }
        Ok(read)
    }
}

/// The term of one entry of each partition.
fn terms_on(
    server: &Server,
    entry_of: fn(&RaftGroupLog) -> Option<LogId>,
) -> BTreeMap<RaftGroupId, Term> {
    let partitions = server
        .broker()
        .map(|broker| broker.status().partitions)
        .unwrap_or_default();
    let term_of = |group| Some((group, entry_of(server.replica(group)?.log())?.term));
    partitions
        .iter()
        .filter_map(|it| term_of(it.raft_group))
        .collect()
}

/// The newest value of each key that has one.
fn latest(records: &Records) -> BTreeMap<Option<Bytes>, Option<Bytes>> {
    let mut latest: BTreeMap<_, _> = records.by_offset.values().cloned().collect();
    latest.retain(|_, value| value.is_some());
    latest
}

/// `is_current` means that the cluster has had time to complete its backup after the faults.
async fn restore(
    server: &Server,
    bucket: &SimBucket,
    operator: &Env,
    is_current: bool,
) -> Result<Vec<RestoredPartition>, String> {
    let (bucket, env) = (bucket.for_operator(), server.tool_env(operator));
    let backups = list_backups(&*bucket)
        .await
        .map_err(|error| error.to_string())?;
    let newest = *backups.last().ok_or("there is no backup")?;
    let mut restore = Restore::load(&*bucket, newest)
        .await
        .map_err(|error| error.to_string())?;

    // A backup from the time of the faults may declare itself incomplete, or that input was deleted while it lagged.
    // It must still have all that it lists.
    let state = restore.summary().state;
    let listed = restore.partitions();
    let losses = restore
        .salvage(false)
        .await
        .map_err(|error| error.to_string())?;
    let named = restore.partitions();
    let lacks_only_input = losses
        .iter()
        .all(|loss| matches!(loss, RestoreLoss::InputDeleted(_)));
    let is_expected =
        state == BackupState::Incomplete || (state == BackupState::Lagging && lacks_only_input);
    let is_declared = !is_current && is_expected && named == listed;
    if !losses.is_empty() && !is_declared {
        let descriptions = Vec::from_iter(losses.iter().map(RestoreLoss::to_string));
        return Err(descriptions.join("; "));
    }

    let written = restore
        .write(server.journal_config(), server.node_id(), &env)
        .await;
    written.map(|_| named).map_err(|error| error.to_string())
}

/// Reads the topics that are never trimmed.
async fn read_topics(client: &Client) -> Result<Topics, Error> {
    let mut topics = Topics::new();
    for topic in [TOPIC, BACKLOG_TOPIC, TABLE_TOPIC]
        .into_iter()
        .chain(transactions::TOPICS)
    {
        for (partition, end) in client.admin().last_stable_offsets(topic).await? {
            let reader = client.reader().assign(topic, partition.0, Start::Start);
            let mut reader = reader
                .out_of_range(OutOfRange::Fail)
                .fetch_wait(RETRY)
                .build()
                .await?;
            let mut records = Records {
                end: end.unwrap_or_default(),
                ..Records::default()
            };
            while reader
                .assignment()
                .iter()
                .any(|place| reader.position(place) < Some(records.end))
            {
                if let Ok(Some(message)) = tokio::time::timeout(RETRY / 4, reader.next()).await {
                    let message = message?;
                    records
                        .by_offset
                        .insert(message.offset, (message.key, message.value));
                }
            }
            topics.insert((topic, partition), records);
        }
    }
    Ok(topics)
}
