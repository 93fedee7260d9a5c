//! `floe log survive`: disaster recovery from one disk, after a majority of the disks is permanently lost.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use floe_broker::{HiddenTransaction, ResetOffset, Survival, SurvivalError, survive_with};
use floe_env::Bucket;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::config::{SettingArgs, load, remote};
use serde::Serialize;

use super::explain;
use crate::arguments::OutputArgs;
use crate::file_owner::offline_env;
use crate::ui::output::Stdout;

/// Arguments of `floe log survive`.
#[derive(Args, Debug)]
pub(crate) struct SurviveArgs {
    /// Data directory of the surviving node, which must be stopped
    dir: PathBuf,
    /// Confirm that data that existed only on the other disks is lost
    #[arg(long)]
    accept_loss: bool,
    /// Configuration file of the node, which names the bucket if the cluster has one
    #[arg(
        short = 'c',
        long,
        env = "FLOE_CONFIG",
        hide_env_values = true,
        value_name = "FILE"
    )]
    config: Option<PathBuf>,
    /// Set one key of that configuration; can be repeated
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Do not use the cluster's backups, because its bucket is lost too
    #[arg(long)]
    without_bucket: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: u32,
    /// The log end offset, or `None` if the whole partition is lost.
    end: Option<i64>,
    /// The offset below which no acknowledged record is lost.
    confirmed_end: Option<i64>,
    last_append: Option<String>,
    /// Whether the partition continues from the newest backup instead of the disk.
    from_backup: bool,
    /// The consumer groups' committed offsets that lie beyond the log end offset `end`. They are reset to `end`.
    reset_offsets: Vec<ResetRow>,
}

#[derive(Serialize)]
struct ResetRow {
    group: String,
    committed: i64,
}

impl SurviveArgs {
    /// The flags that a repetition of the command needs to make the same choice of the bucket.
    fn bucket_flags(&self) -> String {
        let config = self
            .config
            .iter()
            .map(|file| format!(" --config {}", file.display()));
        let set = self.set.iter().map(|pair| format!(" --set {pair}"));
        let without = self.without_bucket.then(|| " --without-bucket".to_owned());
        config.chain(set).chain(without).collect()
    }
}

fn explain_failure(error: SurvivalError, dir: &Path) -> CommandError {
    let failure = CommandError::failed(error.to_string());
    match error {
        SurvivalError::Open(error) => explain(&error, dir),
        SurvivalError::WithoutMetadata => failure.at("without metadata, the logs cannot be matched to topics; use another node's directory"),
        SurvivalError::Backup(_) => failure.at("check the settings under [remote] and try again; if the bucket is lost too, add --without-bucket"),
        SurvivalError::Log { .. } | SurvivalError::Store(_) => failure,
    }
}

/// A bucket is required only if the disk knows of one. It may have stopped before the cluster got one, so invalid settings
/// are never ignored.
async fn run(args: &SurviveArgs) -> Result<Survival, CommandError> {
    let env = offline_env(&args.dir)?;
    let attempt = async |bucket: Option<&dyn Bucket>, is_dry_run| {
        let survived = survive_with(&args.dir, &env, bucket, is_dry_run).await;
        survived.map_err(|error| explain_failure(error, &args.dir))
    };
    let planned = attempt(None, true).await?;
    let settings = SettingArgs {
        config: args.config.clone(),
        set: args.set.clone(),
        data_dir: None,
    };
    let configured = || {
        let bucket = load(&settings).and_then(|settings| remote::bucket(&settings, &env));
        bucket.map_err(|error| {
            error.also("if the cluster has no bucket or has lost it, add --without-bucket")
        })
    };
    let bucket = match (args.without_bucket, planned.has_bucket) {
        (true, _) => None,
        (false, true) => Some(configured()?.ok_or_else(|| {
            CommandError::usage("the cluster has backups, which may hold records that this disk lacks")
                .at("name the node's configuration with --config, or add --without-bucket if the bucket is lost too")
        })?),
        (false, false) => configured()?,
    };
    if bucket.is_none() && !args.without_bucket {
        say(
            "no backup is used; if the cluster has a bucket, name the node's configuration with --config",
        );
    }
    if args.accept_loss
        && let Ok(store) = super::open(&args.dir)
    {
        super::announce(&store.identity(), "give up the data of all other nodes");
    }

    let survival = match bucket.is_some() || args.accept_loss {
        true => attempt(bucket.as_deref(), !args.accept_loss).await?,
        false => planned,
    };
    if bucket.is_some() && !survival.has_backup {
        say(
            "warning: the bucket has no backup of this cluster; if the cluster made backups, check remote.url, and that \
             its folder is mounted",
        );
    }
    Ok(survival)
}

/// Runs `floe log survive`.
pub(super) async fn survive(args: SurviveArgs) -> Result<(), CommandError> {
    let dir = args.dir.display();
    let survival = Box::pin(run(&args)).await?;
    let rows = rows(&survival);
    let header = ["TOPIC", "PARTITION", "END", "LAST APPEND"];
    Stdout::new().rows(args.output.output, &rows, &header, PartitionRow::cells)?;
    report_losses(&survival);
    if !args.accept_loss {
        return Err(CommandError::usage("nothing was changed yet")
            .at("continue only if the other disks will never be used again, because they would form \
             a separate cluster")
            .next(format!("to accept the loss:  floe log survive {dir}{} --accept-loss", args.bucket_flags())));
    }
    say("stop all producers and consumers now, and restart them once the node is ready");
    say(format_args!(
        "start node {} again, then start the other nodes with empty disks",
        survival.node_id
    ));
    say(format_args!(
        "if cluster.seeds of the other nodes does not list node {}, add it first; otherwise they create a new, \
         empty cluster",
        survival.node_id
    ));
    if survival.has_bucket {
        say(
            "if floe doctor then reports backups that the cluster does not know, run floe remote take-over",
        );
    }
    Ok(())
}

fn report_losses(survival: &Survival) {
    say("records that the other disks acknowledged beyond these log ends are lost");
    for kept in &survival.kept {
        if kept.confirmed_end < kept.end {
            say(format_args!(
                "{}/{} keeps its records from offset {} on, but the other disks may have acknowledged different ones there",
                kept.topic, kept.partition, kept.confirmed_end
            ));
        }
    }
    if !survival.lost.is_empty() {
        say(format_args!(
            "partitions without a readable replica on this disk, which start again empty: {}",
            survival.lost.len()
        ));
    }
    for topic in &survival.only_in_backup {
        say(format_args!(
            "the topic '{topic}' in the newest backup is newer than this disk, and is lost; floe restore would bring it back"
        ));
    }
    report_schemas(survival);
    if survival.coordinators_restored > 0 {
        say(format_args!(
            "offsets partitions whose groups continue with the offsets of the newest backup: {}",
            survival.coordinators_restored
        ));
    }
    if survival.coordinators_lost > 0 {
        say(format_args!(
            "offsets partitions without a readable replica on this disk, whose groups lose their offsets: {}",
            survival.coordinators_lost
        ));
    }
    say(
        "open transactions are aborted and their producers are fenced; a transaction that its coordinator has lost \
         stays open, so check after the restart:  floe doctor",
    );
    for (topic, partition, hidden) in &survival.hidden {
        report_hidden(&format!("{topic}/{partition}"), hidden);
    }
    report_resets(&survival.reset_offsets);
    if let Some(subscriptions) = &survival.subscriptions {
        for (queue, topic) in subscriptions {
            say(format_args!(
                "the queue {:?} continues to read {topic}",
                queue.as_str()
            ));
        }
        say(
            "a queue that is not listed here with its topics is lost; create it before its consumers start, or Kafka \
             clients skip the existing records:  floe queue create",
        );
    }
}

fn report_schemas(survival: &Survival) {
    match (survival.schema_versions, survival.backup_schema_versions) {
        (0, 0) => {}
        (0, _) => say(
            "the schemas in the newest backup are lost, because this disk has an older feature level; floe restore would \
             bring them back",
        ),
        (kept, in_backup) => say(format_args!(
            "schema versions that are kept from {}: {kept}; records with later schemas decode only after:  floe schema import",
            if in_backup > 0 {
                "the newest backup"
            } else {
                "this disk"
            }
        )),
    }
}

pub(super) fn report_hidden(partition: &str, hidden: &HiddenTransaction) {
    say(format_args!(
        "the transaction of producer {} at offsets {} to {} of {partition} counts as aborted, because its marker may \
         be lost",
        hidden.producer_id.0,
        hidden.offsets.start,
        hidden.offsets.end.0 - 1
    ));
}

pub(crate) fn report_resets(resets: &[ResetOffset]) {
    for reset in resets {
        say(format_args!(
            "group {:?} had committed offset {} in {}/{} and continues at the log end, {}",
            reset.group.as_str(),
            reset.committed,
            reset.topic,
            reset.partition,
            reset.end
        ));
    }
}

fn rows(survival: &Survival) -> Vec<PartitionRow> {
    let mut resets: BTreeMap<_, Vec<ResetRow>> = BTreeMap::new();
    for reset in &survival.reset_offsets {
        let of_partition = resets.entry((reset.topic.to_string(), reset.partition.0));
        of_partition.or_default().push(ResetRow {
            group: reset.group.to_string(),
            committed: reset.committed.0,
        });
    }
    let kept = survival.kept.iter().map(|kept| {
        let at = kept.last_appended_at_ms.filter(|&ms| ms > 0);
        let at = at.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        PartitionRow {
            topic: kept.topic.to_string(),
            partition: kept.partition.0,
            end: Some(kept.end.0),
            confirmed_end: Some(kept.confirmed_end.0),
            last_append: at.map(|at| at.to_string()),
            from_backup: false,
            reset_offsets: Vec::new(),
        }
    });
    let lost = survival.lost.iter().map(|(topic, partition)| PartitionRow {
        topic: topic.to_string(),
        partition: partition.0,
        end: None,
        confirmed_end: None,
        last_append: None,
        from_backup: false,
        reset_offsets: Vec::new(),
    });
    let restored = survival
        .restored
        .iter()
        .map(|(topic, partition, end)| PartitionRow {
            topic: topic.to_string(),
            partition: partition.0,
            end: Some(end.0),
            confirmed_end: Some(end.0),
            last_append: None,
            from_backup: true,
            reset_offsets: Vec::new(),
        });
    let mut rows: Vec<PartitionRow> = kept.chain(restored).chain(lost).collect();
    for row in &mut rows {
        let of_partition = resets.remove(&(row.topic.clone(), row.partition));
        row.reset_offsets = of_partition.unwrap_or_default();
    }
    rows
}

impl PartitionRow {
    fn cells(&self) -> Vec<String> {
        let end = self
            .end
            .map_or_else(|| "lost".to_owned(), |end| end.to_string());
        let otherwise = if self.from_backup {
            "from the backup"
        } else {
            "-"
        };
        let last = self
            .last_append
            .clone()
            .unwrap_or_else(|| otherwise.to_owned());
        vec![self.topic.clone(), self.partition.to_string(), end, last]
    }
}
