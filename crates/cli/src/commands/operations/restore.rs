//! `floe restore`: lists the backups in the configured bucket, and writes a node's data directory from one of them.

mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use floe_broker::{BackupId, NodeConfig, Restore, RestoreError, RestoreLoss, list_backups};
use floe_model::{ClusterId, GroupName};
use floe_process::failure::CommandError;
use floe_process::real_env;
use floe_process::stderr::say;
use floe_server::config::node::node_config;
use floe_server::config::{SettingArgs, load, remote};
use jiff::Timestamp;
use tokio::time::Instant;

use super::backup_list::{age, caveat, exact_time};
use super::log::survive::report_resets;
use crate::arguments::{OutputArgs, parse_moment};

/// How often a verification reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `floe restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The bucket; short for --set remote.url=URL
    url: Option<String>,
    /// Id of the cluster to restore; without it, the clusters in the bucket are listed
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    cluster: Option<ClusterId>,
    /// Use the newest backup at or before this time, such as 2026-03-01T12:00:00Z or @-10m
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_moment, requires = "cluster")]
    at: Option<Timestamp>,
    /// Check the backup and show what it would bring back, without writing anything
    #[arg(long, requires = "cluster")]
    dry_run: bool,
    /// Only list the objects of tiered topics instead of reading them; faster, but misses damaged or archived ones
    #[arg(long, requires = "cluster")]
    no_verify: bool,
    /// List the cluster's newest backups, with their age and what they lack
    #[arg(long, requires = "cluster", conflicts_with_all = ["dry_run", "accept_loss", "no_verify"])]
    list: bool,
    /// Number of backups to list
    #[arg(long, value_name = "N", default_value_t = 12, requires = "list")]
    limit: usize,
    /// Restore the rest if the backup is incomplete, or if objects are missing or damaged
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

fn explain(error: &RestoreError) -> CommandError {
    let failure = CommandError::failed(error.to_string());
    match error {
        RestoreError::NotEmpty => failure.next("choose a new directory:  --data-dir DIR"),
        RestoreError::UnknownNode(_) => {
            failure.next("use the id of one of its nodes:  --set node.id=ID")
        }
        RestoreError::Bucket(_) | RestoreError::Unusable(_) => failure
            .at("before another attempt, empty the data directory; --at selects an earlier backup, and --accept-loss skips damaged objects"),
        // The directory may hold a node's data that cannot be opened, so nobody is advised to empty it.
        RestoreError::Open(_) => failure,
        RestoreError::Store(_) | RestoreError::Log(_) => {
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
        return tables::list_clusters(&*bucket, &backups, args.output.output).await;
    };

    let latest_ms = args.at.map_or(i64::MAX, Timestamp::as_millisecond);
    let mut candidates: Vec<_> = backups.into_iter().rev().collect();
    candidates.retain(|id| id.cluster == cluster && id.at_ms() <= latest_ms);
    let chosen = *candidates.first().ok_or_else(|| {
        let when = args
            .at
            .map(|at| format!(" at or before {at}"))
            .unwrap_or_default();
        CommandError::failed(format!(
            "{bucket} has no backup of the cluster {cluster}{when}"
        ))
        .next("list the clusters by leaving out --cluster")
    })?;
    if args.list {
        if candidates.len() > args.limit {
            say("a higher --limit also lists older backups");
        }
        candidates.truncate(args.limit);
        return tables::list_backups(&*bucket, &candidates, args.output.output).await;
    }

    let mut restore = Restore::load(&*bucket, chosen).await.map_err(|error| {
        CommandError::failed(error.to_string())
            .at("nothing was written; --list shows the other backups, and --at selects one")
    })?;
    introduce(&restore, chosen);
    check_objects(&mut restore, &args).await?;
    if args.dry_run {
        return Ok(());
    }

    let config = node_config(&settings)?;
    check_settings(&restore, &config)?;
    let env = crate::file_owner::offline_env(&config.data_dir)?;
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
    say(
        "retention deletes restored records that have expired by now; to read them first, start the nodes with --set topics.retention_check=1d",
    );
    say(
        "before the clients start, repeat the administrative changes since the backup: deleted users, old passwords and revoked ACLs are valid again",
    );
    Ok(())
}

/// Says which backup this is, so that nobody restores an old one or a drill's by mistake.
fn introduce(restore: &Restore<'_>, id: BackupId) {
    let nodes: Vec<_> = restore.nodes().iter().map(ToString::to_string).collect();
    say(format_args!(
        "this is the backup of the cluster '{}' with the nodes {} from {}",
        restore.cluster_name(),
        nodes.join(", "),
        exact_time(id.at_ms())
    ));
    say(format_args!(
        "it is {} old; what was written after it is unknown, and not counted as lost",
        age(Some(id.at_ms()))
    ));

    if let Some(descent) = restore.descent() {
        let when = descent
            .at_ms
            .map(|at_ms| format!(", and wrote its first backup at {}", exact_time(at_ms)));
        say(format_args!(
            "this cluster was itself restored from {}{}; make sure that it is not a drill",
            descent.ancestor,
            when.unwrap_or_default()
        ));
    }
    if let Some(caveat) = caveat(&restore.summary()) {
        say(format_args!("warning: {caveat}"));
    }
}

/// Shows what the backup brings back, and fails if that is less than it should be.
async fn check_objects(restore: &mut Restore<'_>, args: &RestoreArgs) -> Result<(), CommandError> {
    let failed = |error: RestoreError| CommandError::failed(error.to_string());
    let mut losses = restore
        .salvage(args.dry_run || args.accept_loss)
        .await
        .map_err(failed)?;
    if !args.no_verify {
        losses.extend(verify(restore).await.map_err(failed)?);
    }

    tables::show_topics(restore, args.output.output)?;
    if args.no_verify {
        say(
            "the objects of tiered topics were only listed, so damaged or archived ones are not counted as lost",
        );
    }

    let uncovered: Vec<_> = restore
        .uncovered_topics()
        .iter()
        .map(ToString::to_string)
        .collect();
    if !uncovered.is_empty() {
        say(format_args!(
            "backups do not cover these topics, so no group produces their lost records again: {}",
            uncovered.join(", ")
        ));
    }
    if losses.is_empty() {
        return Ok(());
    }

    losses.iter().for_each(say);
    let groups = restore.groups_at_risk().await.map_err(failed)?;
    name_groups(
        "these groups and queues may skip work, unless you reset their offsets",
        &groups,
    );

    if args.accept_loss {
        return Ok(());
    }
    Err(CommandError::failed("the backup is incomplete, input was deleted, or objects are missing or damaged; nothing was written")
        .at("bring the objects back, choose another backup with --list and --at, or restore the rest with --accept-loss"))
}

async fn verify(restore: &mut Restore<'_>) -> Result<Vec<RestoreLoss>, RestoreError> {
    say("reading the records of tiered topics to find damaged objects; --no-verify skips this");

    let mut reported_at = Instant::now();
    let report = |finished, total| {
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            say(format_args!("verified {finished} of {total} partitions"));
            reported_at = Instant::now();
        }
    };
    restore.verify(report).await
}

fn name_groups(statement: &str, groups: &BTreeSet<GroupName>) {
    let names: Vec<_> = groups
        .iter()
        .map(|group| format!("{:?}", group.as_str()))
        .collect();

    if !names.is_empty() {
        say(format_args!("{statement}: {}", names.join(", ")));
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
