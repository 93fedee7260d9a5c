//! The commands that examine a source: `floe mirror check`, `add` and `acls`.

use clap::Args;
use floe_client::{AclEdit, MirrorAction, MirrorOutcome, SourceReport, TopicName};
use floe_console::documents::AclRow;
use floe_model::units::parse_bytes;
use indicatif::{HumanBytes, HumanDuration};

use super::{Mirror, Target, counted};
use crate::arguments::{OutputArgs, OutputForm};
use crate::commands::security::acl::print_acls;
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;
use crate::ui::stderr::say;

/// `floe mirror check` lists the others.
const WARNINGS_MAX: usize = 10;

/// Arguments of `floe mirror check`.
#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    target: Target,
    /// The topics, separated by commas; * stands for any text
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = "*"
    )]
    topics: Vec<String>,
    /// The consumer groups, in the same form
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = "*"
    )]
    groups: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe mirror add`.
#[derive(Args, Debug)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    target: Target,
    /// The topics, separated by commas; * stands for any text, and also selects topics that are created later
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', required_unless_present_any = ["replace", "rate", "groups"])]
    topics: Vec<String>,
    /// The consumer groups whose offsets are copied, in the same form [default: all]
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// The bytes that each node may copy per second, such as 50MB; 0 removes the limit
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    rate: Option<u64>,
    /// Delete this cluster's topic of that name with its records, and copy it again; may be repeated
    #[arg(long, value_name = "TOPIC", value_parser = |it: &str| TopicName::new(it))]
    replace: Vec<TopicName>,
}

/// Arguments of `floe mirror acls`.
#[derive(Args, Debug)]
pub(crate) struct AclsArgs {
    #[command(flatten)]
    target: Target,
    /// Create the ACLs in this cluster
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    output: OutputArgs,
}

async fn report(
    mirror: &Mirror,
    topics: &[String],
    groups: &[String],
) -> Result<SourceReport, CommandError> {
    let report = mirror
        .connection
        .working_admin()
        .check_source(&mirror.name, topics, groups)
        .await;
    report.map_err(|error| mirror.explain(&error))
}

fn say_connected(mirror: &Mirror, report: &SourceReport, verb: &str) {
    say(format_args!(
        "connected to '{}' ({}, {}); {verb} {} and {}",
        mirror.name,
        counted(report.brokers as usize, "broker"),
        report.protection,
        counted(report.topics.len(), "topic"),
        counted(report.groups as usize, "group")
    ));
}

pub(super) async fn check(args: CheckArgs) -> Result<(), CommandError> {
    let (mirror, mut out) = (Mirror::open(&args.target).await?, Stdout::new());
    let mut report = report(&mirror, &args.topics, &args.groups).await?;
    report.problems.sort_by_key(|it| !it.is_blocking);
    let copy_ms = report
        .size_bytes
        .zip(report.read_bytes_per_s)
        .map(|(size, rate)| size.div_ceil(rate.max(1)).saturating_mul(1000));
    say_connected(&mirror, &report, "a mirror would copy");
    match args.output.output {
        OutputForm::Json => out.json(&serde_json::json!({
            "topics": report.topics,
            "groups": report.groups,
            "problems": report.problems,
            "missing_acls": report.missing_acls.len(),
            "size_bytes": report.size_bytes,
            "needed_bytes": report.needed_bytes,
            "free_bytes": report.free_bytes,
            "estimated_copy_ms": copy_ms,
        }))?,
        OutputForm::Table if report.problems.is_empty() => {}
        OutputForm::Table => {
            let rows = report.problems.iter().map(|it| {
                vec![
                    if it.is_blocking { "breaks" } else { "differs" }.to_owned(),
                    it.kind.clone(),
                    it.text.clone(),
                ]
            });
            out.table(&["EFFECT", "KIND", "PROBLEM"], rows)?;
        }
    }
    out.flush()?;
    if let Some((size, needed)) = report.size_bytes.zip(report.needed_bytes) {
        say(format_args!(
            "the topics have {}; their replicas need {} of the {} that are free",
            HumanBytes(size),
            HumanBytes(needed),
            HumanBytes(report.free_bytes)
        ));
    }
    if let Some((copy_ms, rate)) = copy_ms.zip(report.read_bytes_per_s) {
        say(format_args!(
            "at the {} per second at which one node has read a sample, the copy takes about {}",
            HumanBytes(rate),
            HumanDuration(std::time::Duration::from_millis(copy_ms))
        ));
    }
    if !report.missing_acls.is_empty() {
        say(format_args!(
            "this cluster lacks {} of the source:  floe mirror acls {}",
            counted(report.missing_acls.len(), "ACL"),
            mirror.name
        ));
    }
    match report.problems.iter().filter(|it| it.is_blocking).count() {
        0 => Ok(()),
        count => Err(CommandError::failed(format!(
            "{} would break the migration",
            counted(count, "problem")
        ))),
    }
}

pub(super) async fn add(args: AddArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let topics = args
        .topics
        .iter()
        .map(|it| it.trim().to_owned())
        .chain(args.replace.iter().map(TopicName::to_string))
        .collect();
    let groups = args
        .groups
        .map(|all| all.into_iter().filter(|it| !it.is_empty()).collect());
    if let MirrorOutcome::Added(report) = mirror
        .change(MirrorAction::Add {
            topics,
            groups,
            rate: args.rate,
            replace: args.replace,
        })
        .await?
    {
        report
            .problems
            .iter()
            .take(WARNINGS_MAX)
            .for_each(|it| say(format_args!("warning: {}", it.text)));
        if report.problems.len() > WARNINGS_MAX {
            say(format_args!(
                "list all {} warnings:  floe mirror check {}",
                report.problems.len(),
                mirror.name
            ));
        }
        say_connected(&mirror, &report, "mirroring");
    }
    say(mirror.see_status());
    Ok(())
}

pub(super) async fn acls(args: AclsArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let mut report = report(&mirror, &[], &[]).await?;
    report.problems.retain(|it| it.kind == "acl");
    print_acls(
        args.output.output,
        &report
            .missing_acls
            .iter()
            .map(AclRow::new)
            .collect::<Vec<_>>(),
    )?;
    report
        .problems
        .iter()
        .for_each(|it| say(format_args!("warning: {}", it.text)));
    if report.problems.iter().any(|it| it.is_blocking) && (args.apply || !report.refuses_deny_acl) {
        return Err(CommandError::failed("no ACL was created")
            .at("without all of the source's deny ACLs, the others could allow too much"));
    }
    let count = counted(report.missing_acls.len(), "ACL");
    if args.apply && !report.missing_acls.is_empty() {
        let changed = mirror
            .connection
            .working_admin()
            .alter_acls(report.missing_acls.into_iter().map(AclEdit::Add).collect())
            .await;
        changed.map_err(|error| {
            mirror
                .connection
                .explain(&error)
                .unknown_if(error.is_outcome_unknown())
        })?;
        say(format_args!(
            "created {count}; users and their passwords are not copied"
        ));
    } else {
        say(format_args!("this cluster lacks {count} of the source"));
    }
    Ok(())
}
