//! The commands that move applications to this cluster: `floe mirror wait` and `promote`.

use std::time::Duration;

use clap::Args;
use floe_admin::cluster::MirrorDocument;
use floe_client::{GroupName, MirrorAction, MirrorOutcome, MirrorPhase, MirrorTopic, TopicName};
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde_json::json;

use super::{Mirror, POLL, Selection, Target, counted, warn};
use crate::arguments::OutputArgs;

/// How long the leaders may take to end their mirrors.
pub(super) const END_LIMIT: Duration = Duration::from_secs(30);

/// Arguments of `floe mirror wait`.
#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    #[command(flatten)]
    target: Target,
    /// The consumer group or queue, which must be stopped at the source
    #[arg(long, short = 'g', value_parser = |it: &str| GroupName::new(it))]
    group: GroupName,
    /// How long to wait
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    within: Duration,
    #[command(flatten)]
    output: OutputArgs,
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
    #[command(flatten)]
    output: OutputArgs,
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
    args.output
        .json_only(&json!({ "mirror": mirror.name, "group": group, "offsets": count }))
}

/// Waits until each topic is writable or follows its source again.
pub(super) async fn settled(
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

/// Fails with `outcome` if the mirror's patterns select a topic that it cannot copy. Returns the lesser problems.
pub(super) async fn require_all_topics(
    mirror: &Mirror,
    outcome: &str,
) -> Result<Vec<String>, CommandError> {
    let mut problems = mirror.refresh().await?;
    let blockers = problems.extract_if(.., |it| it.is_blocking);
    let blockers = Vec::from_iter(blockers.map(|it| it.text));

    if blockers.is_empty() {
        return Ok(problems.into_iter().map(|it| it.text).collect());
    }
    Err(CommandError::failed(outcome)
        .at(blockers.join("\n  "))
        .next(format!(
            "correct that, or leave a topic behind:  floe mirror add {} --topics '!TOPIC'{}",
            mirror.name,
            mirror.connection.here()
        )))
}

fn warn_of_open_transactions(topics: &[MirrorTopic]) {
    for topic in topics {
        let mut partitions = topic.partitions.iter().flatten();
        if partitions.any(|it| it.open_transaction.is_some()) {
            warn(&format!(
                "the promotion fails unless the source's open transaction in '{}' ends in time",
                topic.name
            ));
        }
    }
}

pub(super) async fn promote(args: PromoteArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    mirror.status().await?;

    let mut warnings = Vec::<String>::new();
    if args.selection.all {
        let outcome = "no promotion has begun, because not all selected topics are mirrored";
        warnings.extend(require_all_topics(&mirror, outcome).await?);
    } else {
        // This only brings settings and partitions up to date. The promotion reports an unreachable source.
        drop(mirror.refresh().await);
    }

    // The status is read last, so that the controller has had time to compare ACLs that have just changed.
    let status = mirror.status().await?;
    let document = MirrorDocument::complete(&mirror.connection.working_admin(), status).await;
    warnings.extend([document.problems, document.not_copied].concat());
    warnings.sort();
    warnings.dedup();
    warnings.iter().for_each(|it| warn(it));

    let topics = mirror.select_following(&args.selection).await?;
    warn_of_open_transactions(&mirror.topics(&topics).await?.0);

    let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    let promotion = MirrorAction::Promote {
        topics: topics.clone(),
        idle_ms: millis(args.idle),
        timeout_ms: millis(args.within),
    };
    mirror
        .change(promotion)
        .await
        .map_err(|error| error.or_next(&mirror.see_status()))?;
    if !topics.is_empty() {
        say("move the producers now; they wait here until the source is idle");
    }

    let (status, _) = settled(&mirror, &topics, args.within + END_LIMIT).await?;
    if let Some(failed) = status.iter().find(|it| it.cutover.is_none()) {
        return Err(CommandError::failed(
            "the promotion has failed, and its topics stay read-only",
        )
        .at(failed.failed_promotion.clone().unwrap_or_default())
        .next(mirror.see_status()));
    }
    say(format_args!(
        "promoted {}; floe doctor reports later writes to the source until the mirror is deleted",
        counted(status.len(), "topic")
    ));

    // The last copy of the schemas can find conflicts that the source did not have before.
    let problems = match mirror.status().await {
        Ok(status) => status.problems,
        Err(_) => vec!["the status could not be read after the promotion".to_owned()],
    };
    for problem in problems {
        if !warnings.contains(&problem) {
            warn(&problem);
            warnings.push(problem);
        }
    }

    if args.selection.all {
        require_all_topics(&mirror, "the source has created topics meanwhile").await?;
        if let Some(topic) = mirror.select_following(&args.selection).await?.first() {
            let what = format!(
                "the source has created the topic '{topic}' meanwhile, which is not promoted"
            );
            return Err(CommandError::failed(what).next("repeat this command"));
        }
    }
    args.output
        .json_only(&json!({ "mirror": mirror.name, "promoted": topics, "problems": warnings }))
}
