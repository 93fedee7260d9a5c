//! `floe mirror acls`.

use clap::Args;
use floe_admin::security::AclRow;
use floe_client::AccessComparison;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde::Serialize;

use super::{Mirror, Target, counted, warn};
use crate::arguments::{ConfirmArgs, OutputArgs, OutputForm};
use crate::commands::security::acl::{ACL_COLUMNS, acl_cells};
use crate::ui::output::Stdout;

/// Arguments of `floe mirror acls`.
#[derive(Args, Debug)]
pub(crate) struct AclsArgs {
    #[command(flatten)]
    target: Target,
    /// Create the missing ACLs, and remove the copied ones that the source has revoked
    ///
    /// After a promotion or failover, it grants nothing that may have been revoked in this cluster.
    #[arg(long)]
    apply: bool,
    /// Also remove the allow ACLs that only this cluster has, as a failback must
    #[arg(long, requires = "apply")]
    remove_local: bool,
    /// With -o json, list all differences as the table does, instead of only the missing ACLs
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    acl: AclRow,
    difference: &'static str,
}

pub(super) async fn run(args: AclsArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let admin = mirror.connection.working_admin();

    let mut found = if args.apply {
        apply(&mirror, &args).await?
    } else {
        let compared = Box::pin(admin.compare_source_access(&mirror.name)).await;
        compared.map_err(|error| mirror.explain(&error))?
    };

    found
        .problems
        .retain(|it| it.kind == "acl" || it.kind == "user");
    print(&args, &found)?;
    found.problems.iter().for_each(|it| warn(&it.text));

    let missing = counted(found.missing_acls.len(), "ACL");
    let revoked = found.revoked_acls.len();
    if args.apply {
        say(format_args!(
            "created {missing} and removed {revoked}; floe mirror check lists the missing users and quotas"
        ));
    } else if revoked == 0 {
        say(format_args!("this cluster lacks {missing} of the source"));
    } else {
        say(format_args!(
            "this cluster lacks {missing} of the source, and still has {revoked} that it has revoked"
        ));
    }

    if !found.problems.iter().any(|it| it.is_blocking) {
        return Ok(());
    }
    match found.withheld_acls.len() {
        0 => Err(CommandError::failed("the source's ACLs cannot be copied")),
        count if args.apply => {
            Err(CommandError::failed(format!("withheld {}", counted(count, "ACL")))
                .at("they could allow too much, for the reasons above")
                .next("add those that you need, after equivalents of any unusable deny ACLs:  floe acl add --help"))
        }
        _ => Ok(()),
    }
}

async fn apply(mirror: &Mirror, args: &AclsArgs) -> Result<AccessComparison, CommandError> {
    let admin = mirror.connection.working_admin();
    let mut change = format!("copy and revoke the ACLs of '{}'", mirror.name);
    if args.remove_local {
        change.push_str(", and remove the allow ACLs that it lacks");
    }
    mirror.connection.confirm(args.confirm, &change).await?;

    let copied = if args.remove_local {
        Box::pin(admin.reconcile_source_acls(&mirror.name)).await
    } else {
        Box::pin(admin.copy_source_acls(&mirror.name)).await
    };
    copied.map_err(|error| {
        mirror
            .explain(&error)
            .unknown_if(error.is_outcome_unknown())
    })
}

fn print(args: &AclsArgs, found: &AccessComparison) -> Result<(), CommandError> {
    let mut lists = vec![("missing", &found.missing_acls)];

    // A script may create every ACL that it finds in the JSON.
    if args.all || args.output.output == OutputForm::Table {
        lists.push(("revoked", &found.revoked_acls));
        lists.push(("withheld", &found.withheld_acls));
        lists.push(("local", &found.local_acls));
    }

    let mut rows = Vec::new();
    for (difference, acls) in lists {
        rows.extend(
            acls.iter()
                .map(AclRow::new)
                .map(|acl| Row { acl, difference }),
        );
    }

    let header = [&ACL_COLUMNS[..], &["DIFFERENCE"]].concat();
    Stdout::new().rows(args.output.output, &rows, &header, |row| {
        let mut cells = acl_cells(&row.acl);
        cells.push(row.difference.to_owned());
        cells
    })
}
