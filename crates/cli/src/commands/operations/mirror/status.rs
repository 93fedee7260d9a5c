//! `floe mirror status`.

use clap::Args;
use floe_admin::cluster::MirrorDocument;
use floe_client::MirrorName;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::{counted, stranded, unknown};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe mirror status`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// The source [default: all]
    #[arg(value_name = "SOURCE")]
    name: Option<MirrorName>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) fn seconds(ms: i64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

pub(super) async fn run(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut report = connection.report().await?;
    let mut all = connection
        .working_admin()
        .mirrors()
        .await
        .map_err(|error| connection.explain(&error))?;
    all.retain(|it| args.name.as_ref().is_none_or(|name| *name == it.name));
    match &args.name {
        Some(name) if all.is_empty() => return Err(unknown(&connection, name)),
        None if all.is_empty() => {
            say("there are no mirrors; to create one:  floe mirror add --help")
        }
        Some(_) | None => {}
    }

    let mut mirrors = Vec::new();
    for status in all {
        mirrors.push(MirrorDocument::complete(&connection.working_admin(), status).await);
    }

    let rows = mirrors.iter().flat_map(|mirror| {
        mirror.topics.iter().map(|it| {
            let [lag, behind] = [it.lag.map(|it| it.to_string()), it.behind_ms.map(seconds)]
                .map(|it| it.unwrap_or_else(|| "-".to_owned()));
            vec![
                mirror.mirror.clone(),
                it.topic.clone(),
                it.state.to_owned(),
                lag,
                behind,
                it.detail.clone().unwrap_or_default(),
            ]
        })
    });
    let print_table = |out: &mut Stdout| {
        if mirrors.is_empty() {
            return Ok(());
        }
        out.table(
            &["SOURCE", "TOPIC", "STATE", "LAG", "BEHIND", "DETAIL"],
            rows,
        )
    };

    let form = args.output.output;
    match (&args.name, &mirrors[..]) {
        (Some(_), [mirror]) => {
            report.gaps = mirror.gaps();
            report.print(form, mirror, print_table)?;
        }
        _ => report.print_rows(form, &mirrors, MirrorDocument::gaps, print_table)?,
    }

    if args.output.output == OutputForm::Table {
        mirrors.iter().for_each(say_notes);
    }
    Ok(())
}

fn say_notes(mirror: &MirrorDocument) {
    let name = &mirror.mirror;

    // The table has room for only a few partitions of each topic.
    for topic in &mirror.topics {
        let ranges = stranded::known(topic);
        if !ranges.is_empty() {
            say(format_args!(
                "warning: {name}: stranded offsets of '{}': {}",
                topic.topic,
                stranded::listed(&ranges)
            ));
        }
    }

    for problem in &mirror.problems {
        say(format_args!("warning: {name}: {problem}"));
    }
    for omission in &mirror.not_copied {
        say(format_args!("{name}: {omission}"));
    }

    if let Some(age_ms) = mirror.offsets_age_ms {
        say(format_args!(
            "the group offsets of '{name}' are {} old",
            seconds(age_ms)
        ));
    }
    if let Some(count @ 1..) = mirror.missing_acls {
        say(format_args!(
            "this cluster lacks {} of '{name}':  floe mirror acls {name}",
            counted(count as usize, "ACL")
        ));
    }
}
