//! The `[[acl]]` entries of `floe apply`, whose keys are the flags of `floe acl add`.
//!
//! Invariants:
//! - All additions are one atomic change, and so are all removals. No allow takes effect without the file's denies.
//! - An ACL that can never match, which only earlier releases stored, is neither exported nor removed.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::{Access, Resource};
use floe_client::{Acl, AclEdit, AclHost, NamePattern, ResourceKind};
use floe_console::documents::{AclRow, acl_warnings};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::entry::{Entry, Origin, SEE_FORMAT};
use super::export::Section;
use super::plan::{Action, Change, Plan, Step, outcome};
use crate::commands::security::acl::{RuleArgs, all_rules, effective, in_words};
use crate::connect::connection::Connection;

/// Each ACL with the first entry that has it.
pub(super) type Acls = BTreeMap<Acl, Origin>;

pub(super) fn read(entries: Vec<Entry>) -> Result<Acls, CommandError> {
    let mut acls = Acls::new();

    for mut entry in entries {
        let args = RuleArgs {
            allow: entry.list("allow")?,
            deny: entry.list("deny")?,
            operation: entry.list("operation")?,
            producer: entry.optional("producer")?.unwrap_or(false),
            consumer: entry.optional("consumer")?.unwrap_or(false),
            topic: entry.list("topic")?,
            topic_prefix: entry.list("topic_prefix")?,
            group: entry.list("group")?,
            group_prefix: entry.list("group_prefix")?,
            cluster: entry.optional("cluster")?.unwrap_or(false),
            transactional_id: entry.list("transactional_id")?,
            transactional_id_prefix: entry.list("transactional_id_prefix")?,
            from: entry.optional("from")?,
        };
        let origin = entry.finish()?;

        for acl in expand(&args, &origin)? {
            acls.entry(acl).or_insert_with(|| origin.clone());
        }
    }

    Ok(acls)
}

fn expand(args: &RuleArgs, origin: &Origin) -> Result<Vec<Acl>, CommandError> {
    if args.allow.is_empty() == args.deny.is_empty() {
        return Err(origin.fault("", "an ACL names its users in either allow or deny"));
    }
    if args.operation.is_empty() && !args.producer && !args.consumer {
        return Err(origin.fault(
            "",
            "an ACL needs an operation, producer = true or consumer = true",
        ));
    }
    if args.resources().is_empty() {
        return Err(origin.fault("", "an ACL needs a resource, such as a topic or a group"));
    }

    let acls = args.rules().and_then(effective);
    let acls = acls.map_err(|error| origin.blame(error).next(SEE_FORMAT))?;
    match args.ignored(&acls).first() {
        Some(resource) => Err(origin.fault(
            "",
            format!("no operation of this ACL applies to {resource}"),
        )),
        None => Ok(acls),
    }
}

/// Every pattern that matches the cluster's name means the same.
fn canonical(acl: &Acl) -> Acl {
    let mut acl = acl.clone();
    if acl.kind == ResourceKind::Cluster {
        acl.name = NamePattern::Exactly(Resource::CLUSTER_NAME.to_owned());
    }
    acl
}

/// The cluster's ACLs, if they matter. Listing them needs a permission that the owner of some topics may lack.
pub(super) async fn stored(
    connection: &Connection,
    wanted: &Acls,
    removes: bool,
) -> Result<Vec<Acl>, CommandError> {
    if wanted.is_empty() && !removes {
        return Ok(Vec::new());
    }

    let mut acls = all_rules(connection).await?;
    acls.retain(|acl| acl.check_effective().is_ok());
    Ok(acls)
}

pub(super) fn plan_additions(
    plan: &mut Plan<'_>,
    wanted: &Acls,
    stored: &[Acl],
) -> Result<(), CommandError> {
    let stored = BTreeSet::from_iter(stored.iter().map(canonical));
    let mut edits = Vec::new();

    for (acl, origin) in wanted.iter().filter(|(acl, _)| !stored.contains(acl)) {
        Access::default()
            .check_acl(acl, true)
            .map_err(|why| origin.fault("", why))?;
        edits.push(acl.clone());
    }

    for warning in acl_warnings(&edits) {
        say(format_args!("warning: {warning}"));
    }
    add_step(plan, edits, Action::Create, AclEdit::Add);
    Ok(())
}

pub(super) fn plan_removals(
    plan: &mut Plan<'_>,
    wanted: &Acls,
    mut stored: Vec<Acl>,
    removes: bool,
) {
    stored.retain(|acl| !wanted.contains_key(&canonical(acl)));

    if removes {
        add_step(plan, stored, Action::Remove, AclEdit::Remove);
    } else {
        let sentence = |acl| {
            format!(
                "not in the file, but kept without --remove-acls: {}",
                in_words(acl)
            )
        };
        plan.kept.extend(stored.iter().map(sentence));
    }
}

fn add_step(plan: &mut Plan<'_>, acls: Vec<Acl>, action: Action, edit: fn(Acl) -> AclEdit) {
    if acls.is_empty() {
        return;
    }

    let connection = plan.connection;
    let changes = acls
        .iter()
        .map(|acl| Change::new(action, "acl", in_words(acl)))
        .collect();
    let edits = acls.into_iter().map(edit).collect();
    let work = async move {
        outcome(
            connection,
            connection.working_admin().alter_acls(edits).await,
        )
    };
    plan.steps.push(Step::new(None, changes, work));
}

pub(super) async fn export(connection: &Connection) -> Result<Vec<Section>, CommandError> {
    Ok(sections(&all_rules(connection).await?))
}

/// One section for each principal and resource, with all its operations.
pub(super) fn sections(acls: &[Acl]) -> Vec<Section> {
    let mut operations = BTreeMap::<Acl, BTreeSet<&str>>::new();
    for acl in acls {
        if let Err(why) = acl.check_effective() {
            say(format_args!(
                "warning: the ACL '{}' is not exported: {why}",
                in_words(acl)
            ));
            continue;
        }

        let shared = Acl {
            operation: None,
            ..canonical(acl)
        };
        operations
            .entry(shared)
            .or_default()
            .insert(AclRow::new(acl).operation);
    }

    operations
        .into_iter()
        .map(|(acl, operations)| section(&acl, operations))
        .collect()
}

fn section(acl: &Acl, operations: BTreeSet<&str>) -> Section {
    let row = AclRow::new(acl);
    let mut section = Section::new("acl");

    // The reader drops Kafka's prefix once.
    let prefix = if row.user.starts_with("User:") {
        "User:"
    } else {
        ""
    };
    section.put(row.permission, format!("{prefix}{}", row.user));
    section.put("operation", Vec::from_iter(operations));

    let resource = row.resource.replace('-', "_");
    match (acl.kind, &acl.name) {
        (ResourceKind::Cluster, _) => section.put(&resource, true),
        (_, NamePattern::Prefix(_)) => section.put(&format!("{resource}_prefix"), row.name),
        _ => section.put(&resource, row.name),
    }

    if acl.host != AclHost::Any {
        section.put("from", row.from);
    }
    section
}
