//! `floe restore`: lists the backups in the configured bucket, and writes a node's data directory from one of them.

use std::collections::BTreeMap;

use clap::Args;
use floe_broker::{BackupId, NodeConfig, Restore, RestoreError, list_backups};
use floe_model::ClusterId;
use jiff::Timestamp;
use serde::Serialize;

use super::log::survive::report_resets;
use crate::arguments::OutputArgs;
use crate::process::real_env;
use crate::server::config::node::node_config;
use crate::server::config::{SettingArgs, load, remote};
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;
use crate::ui::stderr::say;

/// Arguments of `floe restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The bucket; short for --set remote.url=URL
    url: Option<String>,
    /// Id of the cluster to restore; without it, the clusters in the bucket are listed
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    cluster: Option<ClusterId>,
    /// Use the newest backup at or before this time, such as 2026-03-01T12:00:00Z
    #[arg(long, value_name = "TIME", requires = "cluster")]
    at: Option<Timestamp>,
    /// Check the backup and show what it would bring back, without writing anything
    #[arg(long, requires = "cluster")]
    dry_run: bool,
    /// Restore the rest if objects are missing or damaged
    #[arg(long, requires = "cluster")]
    accept_loss: bool,
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_cluster(text: &str) -> Result<ClusterId, &'static str> {
    ClusterId::parse(text)
        .ok_or("a cluster id has 32 hexadecimal characters; floe restore lists them")
}

#[derive(Serialize)]
struct ClusterRow {
    cluster: String,
    backups: usize,
    oldest: String,
    newest: String,
}

#[derive(Default, Serialize)]
struct TopicRow {
    topic: String,
    partitions: u32,
    restored_offsets: u64,
    lost_offsets: u64,
}

fn time_of(backup: &BackupId) -> String {
    Timestamp::from_millisecond(backup.at_ms())
        .unwrap_or_default()
        .to_string()
}

fn explain(error: &RestoreError) -> CommandError {
    let failure = CommandError::failed(error.to_string());
    match error {
        RestoreError::NotEmpty => failure.next("choose a new directory:  --data-dir DIR"),
        RestoreError::UnknownNode(_) => {
            failure.next("use the id of one of its nodes:  --set node.id=ID")
        }
        RestoreError::Bucket(_) | RestoreError::Unusable(_) => failure
            .at("before another attempt, empty the data directory; --at selects an earlier backup, and --accept-loss skips damaged objects"),
        RestoreError::Open(_) | RestoreError::Store(_) | RestoreError::Log(_) => {
            failure.at("before another attempt, empty the data directory")
        }
    }
}

/// Runs `floe restore`.
pub(crate) async fn run(mut args: RestoreArgs) -> Result<(), CommandError> {
    args.settings
        .set
        .extend(args.url.iter().map(|url| format!("remote.url={url}")));
    let (settings, env) = (load(&args.settings)?, real_env()?);
    let missing = || {
        CommandError::usage("no bucket is configured")
            .next("name it:  floe restore s3://BUCKET/PREFIX")
    };
    let bucket = remote::bucket(&settings, &env)?.ok_or_else(missing)?;
    let backups = list_backups(&*bucket)
        .await
        .map_err(|error| CommandError::failed(error.to_string()))?;
    let Some(cluster) = args.cluster else {
        return list(&backups, &args.output);
    };
    let mut candidates = backups.iter().filter(|it| it.cluster == cluster);
    let chosen = candidates.rfind(|it| args.at.is_none_or(|at| it.at_ms() <= at.as_millisecond()));
    let chosen = chosen.ok_or_else(|| {
        let when = args
            .at
            .map(|at| format!(" at or before {at}"))
            .unwrap_or_default();
        CommandError::failed(format!(
            "{bucket} has no backup of the cluster {cluster}{when}"
        ))
        .next("list the backups by leaving out --cluster")
    })?;
    let mut restore = Restore::load(&*bucket, *chosen)
        .await
        .map_err(|error| explain(&error))?;
    say(format_args!(
        "this is the backup of the cluster '{}' with the nodes {} from {}",
        restore.cluster_name(),
        restore
            .nodes()
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", "),
        time_of(chosen)
    ));
    check_objects(&mut restore, &args).await?;
    if args.dry_run {
        return Ok(());
    }
    let config = node_config(&settings)?;
    check_settings(&restore, &config)?;
    let reset = restore
        .write(config.journal, config.node_id, &env)
        .await
        .map_err(|error| explain(&error))?;
    report_resets(&reset);
    say(format_args!(
        "start node {} with {}, then start all other nodes with empty disks, and restart all clients",
        config.node_id,
        config.data_dir.display()
    ));
    say(
        "a node that keeps its old disk, or that is restored too, belongs to a separate cluster, and this node stops if most seeds do",
    );
    Ok(())
}

/// Shows what the backup brings back, and fails if that is less than it should be.
async fn check_objects(restore: &mut Restore<'_>, args: &RestoreArgs) -> Result<(), CommandError> {
    let salvaged = restore.salvage(args.dry_run || args.accept_loss).await;
    let losses = salvaged.map_err(|error| CommandError::failed(error.to_string()))?;
    show_topics(restore, &args.output)?;
    losses.iter().for_each(say);
    match losses.is_empty() || args.accept_loss {
        true => Ok(()),
        false => Err(CommandError::failed("objects of the backup are missing or damaged; nothing was written")
            .at("bring them back, choose an earlier backup with --at, or restore the rest with --accept-loss")),
    }
}

/// Refuses settings with which the restored node would not start, or would be open although they say closed.
fn check_settings(restore: &Restore<'_>, config: &NodeConfig) -> Result<(), CommandError> {
    if config.cluster_name != restore.cluster_name() {
        let fix = format!(
            "use the original name:  --set cluster.name={}",
            restore.cluster_name()
        );
        return Err(CommandError::usage("cluster.name differs from that of the backup").next(fix));
    }
    if config.starts_closed && !restore.is_closed() {
        return Err(CommandError::usage("access.closed is set, but the cluster in the backup did not enforce authentication")
            .at("restore it without that setting on a private network, and then close it with floe access"));
    }
    Ok(())
}

fn list(backups: &[BackupId], output: &OutputArgs) -> Result<(), CommandError> {
    let row = |of_one: &[BackupId]| ClusterRow {
        cluster: of_one[0].cluster.to_string(),
        backups: of_one.len(),
        oldest: time_of(&of_one[0]),
        newest: time_of(&of_one[of_one.len() - 1]),
    };
    let rows: Vec<_> = backups
        .chunk_by(|one, other| one.cluster == other.cluster)
        .map(row)
        .collect();
    let cells = |it: &ClusterRow| {
        vec![
            it.cluster.clone(),
            it.backups.to_string(),
            it.oldest.clone(),
            it.newest.clone(),
        ]
    };
    Stdout::new().rows(
        output.output,
        &rows,
        &["CLUSTER", "BACKUPS", "OLDEST", "NEWEST"],
        cells,
    )
}

fn show_topics(restore: &Restore<'_>, output: &OutputArgs) -> Result<(), CommandError> {
    let mut topics = BTreeMap::<String, TopicRow>::new();
    for partition in restore.partitions() {
        let row = topics.entry(partition.topic.to_string()).or_default();
        row.topic = partition.topic.to_string();
        row.partitions += 1;
        row.restored_offsets += partition.offsets.end.0.abs_diff(partition.offsets.start.0);
        row.lost_offsets += partition.lost_offsets;
    }
    let rows: Vec<_> = topics.into_values().collect();
    let cells = |it: &TopicRow| {
        vec![
            it.topic.clone(),
            it.partitions.to_string(),
            it.restored_offsets.to_string(),
            it.lost_offsets.to_string(),
        ]
    };
    Stdout::new().rows(
        output.output,
        &rows,
        &["TOPIC", "PARTITIONS", "RESTORED OFFSETS", "LOST OFFSETS"],
        cells,
    )
}
