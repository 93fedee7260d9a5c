//! `floe mirror add`.

use clap::Args;
use floe_admin::queues::{QueueImpact, Removal};
use floe_client::{MirrorAction, MirrorOutcome, TopicName};
use floe_model::units::parse_bytes;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde_json::json;

use super::{Mirror, Target, counted, patterns_or_all, say_connected, stranded, warn};
use crate::arguments::{ConfirmArgs, OutputArgs};
use crate::commands::queue::check::replacement;

/// `floe mirror check` lists the others.
const WARNINGS_MAX: usize = 10;

/// Arguments of `floe mirror add`.
#[derive(Args, Debug)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    target: Target,
    /// The topics, separated by commas; * stands for any text, also in topics that are created later, and a leading ! excludes
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', required_unless_present_any = ["replace", "rate", "groups"])]
    topics: Vec<String>,
    /// The consumer groups and queues whose offsets are copied, in the same form [default: all]
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// The bytes that each node may copy per second, such as 50MB; 0 removes the limit
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    rate: Option<u64>,
    /// Delete this cluster's topic of that name with its records, and copy it again; may be repeated
    ///
    /// The command first lists the offsets that the source may lack. The topic keeps its replication factor, its tiering and its other local settings.
    #[arg(long, value_name = "TOPIC", value_parser = |it: &str| TopicName::new(it))]
    replace: Vec<TopicName>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: AddArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;

    let mut deleted = Vec::new();
    let mut impact = QueueImpact::default();
    if !args.replace.is_empty() {
        deleted = Box::pin(stranded::in_local_topics(&mirror, &args.replace)).await?;
        // The count is an upper bound, because the copy brings back the jobs that the source has too.
        impact = replacement(&mirror.connection, &args.replace, Removal::Any, false).await;

        let topics = counted(args.replace.len(), "topic");
        let mut change = format!("replace {topics} with a copy");
        if !deleted.is_empty() {
            let loss = stranded::summary(&deleted);
            change = format!("{change}, and delete what the source lacks: {loss}");
        }
        mirror.connection.confirm(args.confirm, &change).await?;
    }

    let mut topics = Vec::from_iter(args.topics.iter().map(|it| it.trim().to_owned()));
    topics.extend(args.replace.iter().map(TopicName::to_string));
    let addition = MirrorAction::Add {
        topics,
        groups: args.groups.map(patterns_or_all),
        rate: args.rate,
        replace: args.replace,
    };

    if let MirrorOutcome::Added(mut report) = mirror.change(addition).await? {
        // Settings can be many, and must not hide what is not copied at all.
        report
            .problems
            .sort_by_key(|it| (!it.is_blocking, it.kind == "setting"));
        for problem in report.problems.iter().take(WARNINGS_MAX) {
            warn(&problem.text);
        }
        if report.problems.len() > WARNINGS_MAX {
            say(format_args!(
                "list all {} warnings:  floe mirror check {}",
                report.problems.len(),
                mirror.name
            ));
        }

        say_connected(&mirror, &report, "mirroring");
        args.output.json_only(&impact.beside(json!({
            "mirror": mirror.name,
            "topics": report.topics,
            "groups": report.groups,
            "problems": report.problems,
            "stranded": deleted,
        })))?;
    }

    say(mirror.see_status());
    Ok(())
}
