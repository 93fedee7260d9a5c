//! Runs the table that opens `docs/recovery.md` against three nodes, while an application keeps running.
//!
//! Invariants:
//! - Every row has a scenario, which uses all of the row's commands.
//! - After each scenario, the application's ledger shows that no record was lost or skipped.

mod application;
mod consumers;
mod scenarios;
mod site;
mod table;

use self::application::Application;
use self::site::Site;
use self::table::Row;

enum Check {
    /// Causes the emergency, and undoes it with the row's commands.
    Run(fn(&Site, &mut Application, &mut Row)),
    /// The row has the first command of a procedure that other tests run, and that command begins with this text.
    Begins(&'static str),
}

/// How each row begins, in the order of the table.
const CHECKS: [(&str, Check); 16] = [
    ("A topic was deleted.", Check::Run(scenarios::deleted_topic)),
    (
        "A topic was deleted, and",
        Check::Run(scenarios::recreated_topic),
    ),
    ("A wrong retention", Check::Run(scenarios::removed_records)),
    (
        "A group was reset or deleted.",
        Check::Run(scenarios::group_from_backup),
    ),
    (
        "A group was reset or deleted, and",
        Check::Run(scenarios::group_from_audit_log),
    ),
    ("A queue was reset", Check::Run(scenarios::discarded_jobs)),
    ("Jobs failed", Check::Run(scenarios::dead_letters)),
    ("An ACL", Check::Run(scenarios::removed_acl)),
    (
        "It must not happen again",
        Check::Run(scenarios::protection),
    ),
    ("One node", Check::Run(scenarios::lost_node)),
    ("A replica is damaged", Check::Begins("log repair")),
    ("Several disks", Check::Begins("cluster recover")),
    ("A majority", Check::Begins("log verify")),
    ("The whole cluster", Check::Begins("restore")),
    ("A region", Check::Begins("mirror failover")),
    ("The lost region", Check::Begins("mirror acls")),
];

#[test]
fn the_manuals_commands_undo_each_mistake_while_the_clients_run() {
    let rows = table::rows();
    assert_eq!(rows.len(), CHECKS.len(), "each row needs one scenario");

    let site = Site::new();
    let mut application = Application::start(&site);
    application.verify(&site);

    for (mut row, (start, check)) in rows.into_iter().zip(CHECKS) {
        eprintln!("{}", row.event);
        assert!(row.event.starts_with(start), "expected the row '{start}'");

        match check {
            Check::Run(scenario) => {
                scenario(&site, &mut application, &mut row);
                application.verify(&site);
            }
            Check::Begins(start) => {
                let command = row.next(start, &[]);
                site.run(&format!("{command} --help"));
                assert_eq!(command, row.linked_command(start));
            }
        }
        row.assert_finished();
    }
}
