//! `floe mirror failover`.
//!
//! Invariant: a loss is only ever given as a lower bound, because the source may have more than it last reported.

use clap::Args;
use floe_admin::cluster::{MirrorDocument, MirrorPartitionRow, MirrorTopicRow};
use floe_client::{MirrorAction, MirrorTopic, TopicName};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;

use super::cutover::{END_LIMIT, settled};
use super::status::seconds;
use super::{Mirror, Selection, Target, counted, warn};
use crate::arguments::{ConfirmArgs, OutputArgs, OutputForm};
use crate::ui::output::Stdout;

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
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// What a topic is known to lose.
#[derive(Serialize)]
struct Loss<'a> {
    #[serde(flatten)]
    row: &'a MirrorTopicRow,
    lost_offsets_min: u64,
}

impl<'a> Loss<'a> {
    fn new(row: &'a MirrorTopicRow) -> Self {
        let known = row
            .partitions
            .iter()
            .filter_map(MirrorPartitionRow::uncopied);
        Self {
            row,
            lost_offsets_min: known.map(|it| it.end.abs_diff(it.start)).sum(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let reached = self
            .row
            .unreached_ms
            .map(|it| format!("{} ago", seconds(it)));

        vec![
            self.row.topic.clone(),
            format!("at least {}", self.lost_offsets_min),
            reached.unwrap_or_else(|| "unknown".to_owned()),
            MirrorTopicRow::uncopied_text(&self.row.partitions, usize::MAX).unwrap_or_default(),
        ]
    }
}

pub(super) async fn run(args: FailoverArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;

    // A partition that has been failed over no longer says why it had stopped.
    let topics = mirror.select_following(&args.selection).await?;
    let risks = Vec::from_iter(mirror.topics(&topics).await?.0.iter().filter_map(risk));
    if !args.accept_loss {
        report_loss(&mirror, &args, &topics, risks).await?;
        return Err(CommandError::usage("nothing was changed yet")
            .next("to accept the loss, repeat the command with --accept-loss"));
    }

    let count = counted(topics.len(), "topic");
    let change = format!("fail over {count} of '{}'", mirror.name);
    mirror.connection.confirm(args.confirm, &change).await?;
    mirror
        .change(MirrorAction::FailOver(topics.clone()))
        .await?;
    settled(&mirror, &topics, END_LIMIT).await?;

    say(format_args!(
        "failed over {count}; restart the clients with the addresses of this cluster"
    ));
    report_loss(&mirror, &args, &topics, risks).await
}

/// Why the copied offsets may have passed work whose records the topic lacks.
fn risk(topic: &MirrorTopic) -> Option<String> {
    let mut partitions = topic.partitions.iter().flatten();
    let cause = if partitions.clone().any(|it| it.is_stopped) {
        "has stopped following the source"
    } else if partitions.clone().any(|it| it.skipped.is_some()) {
        "lacks records that the source deleted before they were copied"
    } else if partitions.any(|it| it.needs_verification) {
        "may differ from the source"
    } else {
        return None;
    };

    Some(format!(
        "the topic '{}' {cause}, so work on its missing records may be skipped",
        topic.name
    ))
}

async fn report_loss(
    mirror: &Mirror,
    args: &FailoverArgs,
    topics: &[TopicName],
    mut problems: Vec<String>,
) -> Result<(), CommandError> {
    let mut status = mirror.status().await?;
    status.topics.retain(|it| topics.contains(&it.name));
    let document = MirrorDocument::complete(&mirror.connection.working_admin(), status).await;
    let losses = Vec::from_iter(document.topics.iter().map(Loss::new));

    let partitions = document.topics.iter().flat_map(|it| &it.partitions);
    let unknown = partitions.filter(|it| it.uncopied().is_none()).count();
    if unknown > 0 {
        problems.push(format!(
            "the loss of {} is unknown, and not counted",
            counted(unknown, "partition")
        ));
    }

    problems.extend(document.problems);
    if let Some(count @ 1..) = document.missing_acls {
        problems.push(format!(
            "this cluster lacks {} of the source",
            counted(count as usize, "ACL")
        ));
    }

    args.output.json_only(&json!({
        "mirror": mirror.name,
        "failed_over": args.accept_loss,
        "topics": losses,
        "offsets_age_ms": document.offsets_age_ms,
        "problems": problems,
        "not_copied": document.not_copied,
    }))?;
    if args.output.output == OutputForm::Table {
        let header = ["TOPIC", "OFFSETS LOST", "SOURCE REACHED", "RANGES"];
        Stdout::new().rows(OutputForm::Table, &losses, &header, Loss::cells)?;
    }

    problems
        .iter()
        .chain(&document.not_copied)
        .for_each(|it| warn(it));
    say(
        "whatever the source has received since it was reached is lost too, a transaction may be copied only in part, the newest records may lack their schemas, and ACLs that the source has revoked may still be in force here",
    );

    let age = document
        .offsets_age_ms
        .map(|it| format!("{} old", seconds(it)));
    say(format_args!(
        "the offsets of groups and queues are {}: later work repeats, and a newer group or queue starts where its reset setting says",
        age.as_deref().unwrap_or("of unknown age")
    ));
    Ok(())
}
