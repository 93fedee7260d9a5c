//! The `[[acl]]` entries of `floe apply`, whose keys are the flags of `floe acl add`.
//!
//! Invariants:
//! - All additions are one atomic change, and so are all removals. No allow takes effect without the file's denies.
//! - An ACL that can never match, which only earlier releases stored, is neither exported nor removed.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::{Access, Resource};
use floe_admin::security::{AclRow, acl_warnings};
use floe_client::{AccessQuestion, Acl, AclEdit, AclHost, NamePattern, ResourceKind};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::Resources;
use super::acl_effects::Effects;
use super::entry::{Entry, Origin, SEE_FORMAT};
use super::export::Section;
use super::ownership::Ownership;
use super::plan::{Action, Plan, Relevance, Step, is_denial, outcome};
use super::removals::Removals;
use crate::commands::security::acl::{RuleArgs, all_rules, effective, in_words};
use crate::commands::security::principal::spelled;
use crate::connect::connection::Connection;

/// Each ACL with the first entry that has it.
pub(super) type Acls = BTreeMap<Acl, Origin>;

pub(super) fn read(
    entries: Vec<Entry>,
    warnings: &mut BTreeSet<String>,
) -> Result<Acls, CommandError> {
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
            let first = acls.entry(acl).or_insert_with(|| origin.clone());

            // Two teams may need the same ACL, and they cannot disagree about it.
            if !first.is_in_file_of(&origin) {
                warnings.insert(format!(
                    "{}: {} has one of these ACLs too, so deleting only one entry does not revoke it",
                    origin.place(""),
                    first.place("")
                ));
            }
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

/// The cluster's ACLs. Listing them needs a permission that the owner of some topics may lack, so files that change no ACL
/// are applied without them.
async fn stored(plan: &mut Plan<'_>, is_needed: bool) -> Result<Vec<Acl>, CommandError> {
    let mut acls = match plan.connection.admin().acls().await {
        Ok(acls) => acls,
        Err(error) if is_needed => return Err(plan.connection.explain(&error)),
        Err(error) => {
            if !is_denial(&error) {
                let warning = format!("cannot list the ACLs that remain: {error}");
                plan.warnings.push(warning);
            }
            Vec::new()
        }
    };

    acls.retain(|acl| acl.check_effective().is_ok());
    Ok(acls)
}

/// Plans the additions, and returns the step of the removals, which must be the last one.
pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    resources: &Resources,
    removals: &Removals,
) -> Result<Option<Step<'a>>, CommandError> {
    let connection = plan.connection;
    let wanted = &resources.acls;
    let mut stored = stored(plan, !wanted.is_empty() || removals.remove_acls).await?;
    let added = additions(plan, wanted, &stored, removals)?;

    stored.retain(|acl| !wanted.contains_key(&canonical(acl)));
    let (removed, kept): (Vec<Acl>, Vec<Acl>) = stored
        .into_iter()
        .partition(|acl| removals.remove_acls && removals.covers_acl(acl));
    report_kept(plan, resources, removals, &kept);
    if added.is_empty() && removed.is_empty() {
        return Ok(None);
    }

    let report = connection.admin().access(AccessQuestion::default()).await;
    let report = report.map_err(|error| connection.explain(&error))?;
    let caller = connection.identity.caller();
    let effects = Effects::new(&report, &caller, wanted.keys().chain(&kept));
    plan.warnings.extend(effects.warnings(&added, &removed));

    let addition = step(connection, &effects, Action::Create, &added);
    plan.steps.extend(addition);
    Ok(step(connection, &effects, Action::Remove, &removed))
}

fn additions(
    plan: &mut Plan<'_>,
    wanted: &Acls,
    stored: &[Acl],
    removals: &Removals,
) -> Result<Vec<Acl>, CommandError> {
    let stored = BTreeSet::from_iter(stored.iter().map(canonical));
    let mut added = Vec::new();
    let mut beyond_prefix = BTreeSet::new();

    for (acl, origin) in wanted.iter().filter(|(acl, _)| !stored.contains(acl)) {
        Access::default()
            .check_acl(acl, true)
            .map_err(|why| origin.fault("", why))?;
        if !removals.covers_acl(acl) {
            beyond_prefix.insert(origin.place(""));
        }
        added.push(acl.clone());
    }

    plan.warnings.extend(acl_warnings(&added));
    for place in beyond_prefix {
        plan.warnings.push(format!(
            "{place}: this ACL reaches beyond --prefix, so deleting its entry will not remove it"
        ));
    }
    Ok(added)
}

fn report_kept(plan: &mut Plan<'_>, resources: &Resources, removals: &Removals, kept: &[Acl]) {
    let ownership = Ownership::new(resources, removals);
    let may_list_all = !resources.acls.is_empty() && !removals.is_limited();

    for acl in kept {
        let relevance = ownership.relevance(acl);
        if relevance == Relevance::Unrelated && !may_list_all {
            continue;
        }

        let reason = if removals.covers_acl(acl) {
            "without --remove-acls"
        } else {
            "because it reaches beyond --prefix"
        };
        let sentence = format!("not in the file, but kept {reason}: {}", in_words(acl));
        plan.keep(relevance, sentence);
    }
}

fn step<'a, 'e>(
    connection: &'a Connection,
    effects: &Effects<'e>,
    action: Action,
    acls: &'e [Acl],
) -> Option<Step<'a>> {
    if acls.is_empty() {
        return None;
    }

    let changes = acls.iter().map(|acl| effects.change(action, acl)).collect();
    let edit: fn(Acl) -> AclEdit = match action {
        Action::Remove => AclEdit::Remove,
        Action::Create | Action::Alter => AclEdit::Add,
    };
    let edits = acls.iter().cloned().map(edit).collect();
    let work = async move {
        outcome(
            connection,
            connection.working_admin().alter_acls(edits).await,
        )
    };
    Some(Step::new(None, changes, work))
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

    section.put(row.permission, spelled(&row.user));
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
