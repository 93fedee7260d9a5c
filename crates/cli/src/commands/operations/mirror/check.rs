//! `floe mirror check`.

use std::time::Duration;

use clap::Args;
use floe_client::{
    AccessComparison, MissingQuota, QuotaEntity, QuotaName, SourceProblem, SourceReport, UserName,
};
use floe_process::failure::CommandError;
use floe_process::program::quoted;
use floe_process::stderr::say;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::json;

use super::{Mirror, Target, counted, patterns_or_all, say_connected};
use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// The node reads groups and records for up to half of this time.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const UNCHECKED: &str = "unchecked";

/// Arguments of `floe mirror check`.
#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    target: Target,
    /// The topics, separated by commas; * stands for any text, and a leading ! excludes
    #[arg(
        long,
        value_name = "PATTERNS",
        value_delimiter = ',',
        default_value = "*"
    )]
    topics: Vec<String>,
    /// The consumer groups and queues, in the same form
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

pub(super) async fn run(args: CheckArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let admin = mirror.connection.admin_with_default_timeout(CHECK_TIMEOUT);
    let topics = patterns_or_all(args.topics.iter().map(|it| it.trim().to_owned()).collect());
    let groups = patterns_or_all(args.groups);

    let checked = admin.check_source(&mirror.name, &topics, &groups).await;
    let mut report = checked.map_err(|error| mirror.explain(&error))?;
    let compared = Box::pin(admin.compare_source_access(&mirror.name)).await;
    let access = compared.unwrap_or_else(|error| {
        report.problems.push(SourceProblem {
            kind: UNCHECKED.to_owned(),
            text: format!("users and quotas are not compared: {error}"),
            is_blocking: false,
        });
        AccessComparison::default()
    });

    // The report has the problems of ACLs already.
    report.problems.extend(
        access
            .problems
            .iter()
            .filter(|it| it.kind != "acl")
            .cloned(),
    );
    report.problems.sort_by_key(|it| !it.is_blocking);
    let unchecked = report.problems.extract_if(.., |it| it.kind == UNCHECKED);
    let unchecked = Vec::from_iter(unchecked.map(|it| it.text));
    let commands = Commands::new(&access, &mirror.connection.here());

    say_connected(&mirror, &report, "a mirror would copy");
    args.output.json_only(&json!({
        "topics": report.topics,
        "groups": report.groups,
        "problems": report.problems,
        "unchecked": unchecked,
        "missing_acls": report.missing_acls.len(),
        "revoked_acls": access.revoked_acls.len(),
        "local_acls": access.local_acls.len(),
        "commands": commands,
        "size_bytes": report.size_bytes,
        "needed_bytes": report.needed_bytes,
        "free_bytes": report.free_bytes,
        "estimated_copy_ms": copy_ms(&report),
    }))?;
    if args.output.output == OutputForm::Table {
        print_problems(&report.problems)?;
        commands.say();
    }

    for text in &unchecked {
        say(format_args!("not fully checked: {text}"));
    }
    say_needs(&mirror, &report);

    match report.problems.iter().filter(|it| it.is_blocking).count() {
        0 => Ok(()),
        count => Err(CommandError::failed(format!(
            "{} would break the migration",
            counted(count, "problem")
        ))),
    }
}

fn copy_ms(report: &SourceReport) -> Option<u64> {
    let copy_s = report.size_bytes?.div_ceil(report.read_bytes_per_s?.max(1));
    Some(copy_s.saturating_mul(1000))
}

fn print_problems(problems: &[SourceProblem]) -> Result<(), CommandError> {
    if problems.is_empty() {
        return Ok(());
    }

    Stdout::new().rows(
        OutputForm::Table,
        problems,
        &["EFFECT", "KIND", "PROBLEM"],
        |it| {
            let effect = if it.is_blocking { "breaks" } else { "differs" };
            vec![effect.to_owned(), it.kind.clone(), it.text.clone()]
        },
    )
}

fn say_needs(mirror: &Mirror, report: &SourceReport) {
    if let Some((size, needed)) = report.size_bytes.zip(report.needed_bytes) {
        say(format_args!(
            "the topics have {}; their replicas need {} of the {} that are free",
            HumanBytes(size),
            HumanBytes(needed),
            HumanBytes(report.free_bytes)
        ));
    }

    if let Some((copy_ms, rate)) = copy_ms(report).zip(report.read_bytes_per_s) {
        say(format_args!(
            "at an estimated {} per second, the copy takes about {}",
            HumanBytes(rate),
            HumanDuration(Duration::from_millis(copy_ms))
        ));
    }

    if !report.missing_acls.is_empty() {
        say(format_args!(
            "this cluster lacks {} of the source:  floe mirror acls {}{}",
            counted(report.missing_acls.len(), "ACL"),
            mirror.name,
            mirror.connection.here()
        ));
    }

    say(
        "applications are not checked: all producers of a topic must move within their delivery.timeout.ms,\n  consumers that also write move after the promotion, and a later return to Kafka changes the offsets",
    );
}

/// The commands that create what a mirror does not copy.
#[derive(serde::Serialize)]
struct Commands {
    users: Vec<String>,
    principals: Vec<String>,
    quotas: Vec<String>,
}

impl Commands {
    fn new(access: &AccessComparison, here: &str) -> Self {
        let of_users =
            |users: &[UserName]| Vec::from_iter(users.iter().map(|it| user_command(it, here)));

        Self {
            users: of_users(&access.missing_users),
            principals: of_users(&access.unknown_principals),
            quotas: access
                .missing_quotas
                .iter()
                .map(|it| quota_command(it, here))
                .collect(),
        }
    }

    fn say(&self) {
        for (commands, heading) in [
            (
                &self.users,
                "this cluster lacks these users; skip any that it has deleted, and to keep a password, add --new-password-file",
            ),
            (
                &self.principals,
                "the source's ACLs also name these principals, which need a user unless they have a certificate or a token",
            ),
            (&self.quotas, "this cluster lacks these quotas"),
        ] {
            if !commands.is_empty() {
                say(format_args!("{heading}:\n  {}", commands.join("\n  ")));
            }
        }
    }
}

fn user_command(user: &UserName, here: &str) -> String {
    let name = quoted(user.as_str());

    // A name must not be taken for a flag.
    match user.as_str().starts_with('-') {
        true => format!("floe user create{here} -- {name}"),
        false => format!("floe user create {name}{here}"),
    }
}

fn quota_command(quota: &MissingQuota, here: &str) -> String {
    let limit = format!("{}={}", quota.key.name(), quota.rate.get());
    let mut flags = Vec::new();

    match &quota.entity {
        QuotaEntity::Address(None) => flags.push("--for-address=default".to_owned()),
        QuotaEntity::Address(Some(address)) => flags.push(format!("--for-address={address}")),
        QuotaEntity::Client { user, client_id } => {
            for (flag, name) in [("--for-user", user), ("--for-client-id", client_id)] {
                match name {
                    // The flag would apply the first to everybody, and the second would garble the terminal.
                    Some(QuotaName::Named(name))
                        if name == "default" || name.contains(char::is_control) =>
                    {
                        return format!(
                            "# set {limit} for the name {name:?} with kafka-configs.sh"
                        );
                    }
                    Some(QuotaName::Named(name)) => flags.push(format!("{flag}={}", quoted(name))),
                    Some(QuotaName::Default) => flags.push(format!("{flag}=default")),
                    None => {}
                }
            }
        }
    }
    format!("floe quota set {limit} {}{here}", flags.join(" "))
}
