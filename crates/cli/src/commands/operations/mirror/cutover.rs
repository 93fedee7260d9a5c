//! The commands that move applications to this cluster: `floe mirror wait`, `promote` and `failover`.

use std::time::Duration;

use clap::Args;
use floe_client::{GroupName, MirrorAction, MirrorOutcome, MirrorPhase, MirrorTopic, TopicName};
use floe_console::documents::MirrorTopicRow;

use super::status::seconds;
use super::{Mirror, POLL, Selection, Target, counted};
use crate::server::config::value::parse_duration;
use crate::ui::failure::{CommandError, ExitStatus};
use crate::ui::output::Stdout;
use crate::ui::stderr::say;

/// How long the leaders may take to end their mirrors.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Arguments of `floe mirror wait`.
#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    #[command(flatten)]
    target: Target,
    /// The consumer group, which must be stopped at the source
    #[arg(long, short = 'g', value_parser = |it: &str| GroupName::new(it))]
    group: GroupName,
    /// How long to wait
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    within: Duration,
}

/// Arguments of `floe mirror promote`.
#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    selection: Selection,
    /// How long the source must receive no record
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    idle: Duration,
    /// When to give up, which fails the producers that wait here
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    within: Duration,
}

/// Arguments of `floe mirror failover`.
#[derive(Args, Debug)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    selection: Selection,
    /// Carry it out; without this, the command only says what would be lost
    #[arg(long)]
    accept_loss: bool,
}

pub(super) async fn wait(args: WaitArgs) -> Result<(), CommandError> {
    let (mirror, mut obstacle) = (
        Mirror::open(&args.target).await?,
        "the cluster has not responded".to_owned(),
    );
    mirror.status().await?;
    let waiting = async {
        loop {
            match mirror
                .change(MirrorAction::CopyGroup(args.group.clone()))
                .await?
            {
                MirrorOutcome::Copied(count) => return Ok(count),
                MirrorOutcome::NotYet(why) => obstacle = why,
                _ => {}
            }
            tokio::time::sleep(POLL * 2).await;
        }
    };
    let (outcome, group) = (
        tokio::time::timeout(args.within, waiting).await,
        args.group.as_str(),
    );
    let count = outcome.unwrap_or_else(|_| {
        Err(CommandError::failed(format!(
            "the group '{group}' cannot continue here yet: {obstacle}"
        )))
    })?;
    say(format_args!(
        "the group '{group}' has no members at the source, and has its {} here",
        counted(count as usize, "offset")
    ));
    Ok(())
}

/// Waits until each topic is writable or follows its source again.
async fn settled(
    mirror: &Mirror,
    topics: &[TopicName],
    limit: Duration,
) -> Result<(Vec<MirrorTopic>, i64), CommandError> {
    let waiting = async {
        loop {
            let status = mirror.topics(topics).await?;
            if status
                .0
                .iter()
                .all(|it| it.cutover.is_some() || it.phase == MirrorPhase::Mirroring)
            {
                return Ok(status);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let late = |_| {
        CommandError::new(
            ExitStatus::Unavailable,
            "not all partitions are writable yet; they continue once they have a leader",
        )
        .next(mirror.see_status())
    };
    tokio::time::timeout(limit, waiting).await.map_err(late)?
}

pub(super) async fn promote(args: PromoteArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    if args.selection.all {
        mirror.status().await?;
        mirror.change(MirrorAction::Refresh).await?;
    }
    let topics = mirror.select_following(&args.selection).await?;
    let [idle_ms, timeout_ms] =
        [args.idle, args.within].map(|it| u32::try_from(it.as_millis()).unwrap_or(u32::MAX));
    mirror
        .change(MirrorAction::Promote {
            topics: topics.clone(),
            idle_ms,
            timeout_ms,
        })
        .await?;
    say("move the producers now; they wait here until the source is idle");
    let (status, _) = settled(&mirror, &topics, args.within + END_LIMIT).await?;
    if let Some(failed) = status.iter().find(|it| it.cutover.is_none()) {
        let why = failed.failed_promotion.clone().unwrap_or_default();
        return Err(CommandError::failed(
            "the promotion has failed, and its topics stay read-only",
        )
        .at(why)
        .next(mirror.see_status()));
    }
    say(format_args!(
        "promoted {}; floe doctor reports later writes to the source until the mirror is deleted",
        counted(status.len(), "topic")
    ));
    if args.selection.all {
        mirror.change(MirrorAction::Refresh).await?;
        if let Some(topic) = mirror.select_following(&args.selection).await?.first() {
            let what = format!(
                "the source has created the topic '{topic}' meanwhile, which is not promoted"
            );
            return Err(CommandError::failed(what).next("repeat this command"));
        }
    }
    Ok(())
}

pub(super) async fn fail_over(args: FailoverArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let topics = mirror.select_following(&args.selection).await?;
    if !args.accept_loss {
        report_loss(&mirror.topics(&topics).await?)?;
        return Err(CommandError::usage("nothing was changed yet")
            .next("to accept the loss, repeat the command with --accept-loss"));
    }
    mirror
        .change(MirrorAction::FailOver(topics.clone()))
        .await?;
    report_loss(&settled(&mirror, &topics, END_LIMIT).await?)?;
    say(format_args!(
        "failed over {}; restart the clients with the addresses of this cluster",
        counted(topics.len(), "topic")
    ));
    Ok(())
}

fn report_loss((topics, at_ms): &(Vec<MirrorTopic>, i64)) -> Result<(), CommandError> {
    let (rows, mut out) = (
        Vec::from_iter(topics.iter().map(|it| MirrorTopicRow::new(it, *at_ms))),
        Stdout::new(),
    );
    let cells = |it: &MirrorTopicRow| {
        let unknown = || "unknown".to_owned();
        vec![
            it.topic.clone(),
            it.lag.map_or_else(unknown, |it| format!("at least {it}")),
            it.unreached_ms
                .map_or_else(unknown, |it| format!("{} ago", seconds(it))),
            MirrorTopicRow::uncopied_text(&it.partitions, usize::MAX).unwrap_or_default(),
        ]
    };
    out.table(
        &["TOPIC", "OFFSETS LOST", "SOURCE REACHED", "RANGES"],
        rows.iter().map(cells),
    )?;
    out.flush()?;
    say(
        "whatever the source has received since it was reached is lost too, and a transaction may be copied only in part",
    );
    Ok(())
}
