//! `floe apply`: makes topics, queues, schemas, ACLs and quotas match a set of files (ADR 101).
//!
//! Each kind of resource has a module that reads its entries, plans their changes, and exports them.
//!
//! Invariants:
//! - Nothing is changed until every entry has been read and compared with the cluster.
//! - No topic, queue or schema is deleted.

mod acl_effects;
mod acls;
mod entry;
pub(crate) mod export;
mod files;
mod ownership;
mod plan;
mod queue_checks;
mod queues;
mod quotas;
mod removals;
mod schema_diff;
mod schema_history;
mod schema_order;
mod schemas;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use floe_client::ErrorKind;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde_json::json;

use self::entry::Entry;
use self::plan::Plan;
use self::removals::Removals;
use super::schema::source::read_text;
use super::topic::counted;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Several times the export of a full registry.
const FILE_BYTES_MAX: usize = 128 << 20;

/// Arguments of `floe apply`.
#[derive(Args, Debug)]
pub(crate) struct ApplyArgs {
    /// TOML files, directories that contain them, or - for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check the files and print the difference, without changing anything; read permissions are enough
    #[arg(long)]
    dry_run: bool,
    /// Allow changes after which a topic deletes records sooner or has fewer replicas, or a queue discards its dead letters
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    removals: Removals,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The content of the files, checked as far as that is possible without a cluster.
#[derive(Debug)]
pub(crate) struct Resources {
    topics: Vec<topics::Topic>,
    queues: Vec<queues::Queue>,
    schemas: Vec<schemas::Version>,
    acls: acls::Acls,
    quotas: Vec<quotas::Quota>,
    warnings: BTreeSet<String>,
    /// A link among the files that leads nowhere. It may stand for any number of entries.
    dangling_link: Option<PathBuf>,
}

impl Resources {
    /// Reads files and directories.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, CommandError> {
        let mut sections = BTreeMap::<String, Vec<Entry>>::new();
        let found = files::find(paths)?;
        for path in found.files {
            let text = read_text(&path, FILE_BYTES_MAX)?;
            for (kind, entries) in entry::parse(&path, &text)? {
                sections.entry(kind).or_default().extend(entries);
            }
        }

        let mut resources = Self::of(sections)?;
        for link in &found.dangling_links {
            let link = link.display();
            resources.warnings.insert(format!(
                "{link} is a link that leads nowhere, so its files are not applied"
            ));
        }
        resources.dangling_link = found.dangling_links.into_iter().next();
        Ok(resources)
    }

    fn of(mut sections: BTreeMap<String, Vec<Entry>>) -> Result<Self, CommandError> {
        let mut entries = |kind: &str| sections.remove(kind).unwrap_or_default();
        let mut warnings = BTreeSet::new();

        Ok(Self {
            topics: topics::read(entries("topic"))?,
            queues: queues::read(entries("queue"))?,
            schemas: schemas::read(entries("schema"))?,
            acls: acls::read(entries("acl"), &mut warnings)?,
            quotas: quotas::read(entries("quota"), &mut warnings)?,
            warnings,
            dangling_link: None,
        })
    }

    /// ACLs, quotas and schemas come first, because only the change itself shows whether it is permitted. ACLs are
    /// removed last, because the other changes may need them.
    async fn plan<'a>(
        &'a self,
        connection: &'a Connection,
        removals: &Removals,
        is_dry_run: bool,
    ) -> Result<Plan<'a>, CommandError> {
        let mut plan = Plan::new(connection, is_dry_run);
        plan.warnings.extend(self.warnings.iter().cloned());

        let acl_removal = Box::pin(acls::plan(&mut plan, self, removals)).await?;
        Box::pin(quotas::plan(&mut plan, &self.quotas, removals)).await?;
        Box::pin(schemas::plan(&mut plan, &self.schemas)).await?;
        Box::pin(topics::plan(&mut plan, &self.topics)).await?;
        Box::pin(topics::check_subjects(
            &mut plan,
            &self.topics,
            &self.schemas,
        ))
        .await;
        Box::pin(queues::plan(&mut plan, &self.queues, &self.topics)).await?;
        Box::pin(queue_checks::count_dropped_jobs(&mut plan)).await;
        plan.steps.extend(acl_removal);

        Ok(plan)
    }

    /// Applies the file to a development cluster, which may have fewer nodes than the file expects. Stdout is not used.
    pub(crate) async fn apply_to_dev(
        mut self,
        connection: &Connection,
        nodes: u32,
    ) -> Result<(), CommandError> {
        for topic in &mut self.topics {
            topic.fit_to(nodes);
        }

        let mut plan = self.plan(connection, &Removals::default(), false).await?;
        plan.warn_of_problems();
        if let Some(loss) = plan.losses().first() {
            return Err(CommandError::usage(loss)
                .next("start without the file, and then run floe apply with --accept-loss"));
        }
        plan.carry_out().await
    }
}

/// Finds a node that reaches the controller, because an isolated one describes its outdated topics without an error.
async fn connect_to_current_node(args: &ConnectArgs) -> Result<Connection, CommandError> {
    let connection = Connection::open(args).await?;

    // The controller confirms this read, and the client then stays with the node that has responded.
    if let Err(error) = connection.admin().topic_defaults().await
        && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut)
    {
        return Err(connection.explain(&error));
    }
    Ok(connection)
}

/// Runs `floe apply`.
pub(crate) async fn run(args: ApplyArgs) -> Result<(), CommandError> {
    let resources = Resources::read(&args.files)?;
    if let Some(link) = &resources.dangling_link
        && (args.removals.remove_acls || args.removals.remove_quotas)
    {
        let what = format!(
            "{} is a link that leads nowhere, so the files may be incomplete; nothing was changed",
            link.display()
        );
        return Err(CommandError::usage(what)
            .next("repair or delete the link, or leave out --remove-acls and --remove-quotas"));
    }

    let connection = connect_to_current_node(&args.connect).await?;
    let mut plan = resources
        .plan(&connection, &args.removals, args.dry_run)
        .await?;

    if args.output.output == OutputForm::Table {
        let mut out = Stdout::new();
        plan.changes()
            .try_for_each(|change| out.line(&change.to_string()))?;
        out.flush()?;
    }
    plan.warn_of_kept();
    plan.warn_of_problems();

    let losses = plan.losses();
    for loss in &losses {
        say(format_args!("warning: {loss}"));
    }
    for undo in plan.changes().filter_map(|change| change.undo.as_ref()) {
        say(undo.line());
    }
    let lacks_consent = !losses.is_empty() && !args.accept_loss;

    let changes = counted(plan.changes().count(), "change");
    let mut outcome = Ok(());
    if plan.changes().next().is_none() {
        say(format_args!(
            "nothing to change in {}",
            connection.cluster_label().await
        ));
    } else if args.dry_run {
        conclude_dry_run(&plan, lacks_consent).await;
    } else if lacks_consent {
        let refusal = CommandError::usage("this file can lose records; nothing was changed");
        outcome = Err(refusal.next("to apply it anyway, repeat the command with --accept-loss"));
    } else {
        let yes = args.confirm.yes || !plan.is_destructive();
        connection
            .confirm(ConfirmArgs { yes }, &format!("make {changes}"))
            .await?;
        outcome = plan.carry_out().await;
    }

    args.output.json_only(&json!({
        "dry_run": args.dry_run,
        "changes": Vec::from_iter(plan.changes()),
        "kept": Vec::from_iter(plan.kept()),
        "warnings": plan.warnings,
        "dropped_jobs": plan.dropped_jobs,
    }))?;
    outcome
}

async fn conclude_dry_run(plan: &Plan<'_>, lacks_consent: bool) {
    let changes = counted(plan.changes().count(), "change");
    let cluster = plan.connection.cluster_label().await;
    let mut conclusion = format!("dry run: {changes} would be made in {cluster}");

    if lacks_consent {
        conclusion.push_str(", but only with --accept-loss");
    }

    let unchecked = plan.changes().filter(|it| it.unchecked.is_some()).count();
    if unchecked > 0 {
        conclusion.push_str(&format!(
            "; {unchecked} could not be validated, and may still be refused"
        ));
    }
    say(conclusion);
}
