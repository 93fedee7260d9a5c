//! Follows `docs/production.md` from empty machines to a secured cluster, and checks what the page promises.
//!
//! Invariant: each node starts once, so everything that works here needs no restart.

mod clients;
mod site;

use floe_testkit::eventually_blocking;

use self::clients::{Caller, Response, kafka_metadata};
use self::site::{CONSOLE, IDS, REGISTRY, Site, ZONES};
use crate::manual::Commands;
use crate::process::{Node, refused, stdout};

const AS_BILLING: &str = "--user billing --password-file billing.password";
const PARTITIONS: usize = 6;

#[test]
fn the_production_page_yields_a_secured_cluster_that_tolerates_the_loss_of_a_zone() {
    let site = Site::new();
    let mut page = site::commands();

    for start in ["floe cert ca", "floe cert revoke", "for host", "(umask"] {
        site.run(page.next(start));
    }
    let [first, _second, _third] = start_cluster(&site, &mut page);
    create_topics_and_users(&site, &mut page);
    run_the_checks_of_the_page(&site, &mut page);
    page.assert_finished();

    check_console_and_metrics(&site);
    check_registry(&site);
    check_access(&site);
    check_protection_and_backup(&site);

    // This zone has the first address of the profile.
    drop(first);
    check_without_first_zone(&site);
}

fn start_cluster(site: &Site, page: &mut Commands) -> [Node; 3] {
    let install_secrets = page.next("sudo install");
    let install_configuration = page.next("sudo install");
    let check = page.next("sudo -u floe floe serve --check");
    page.next("sudo systemctl enable --now floe");

    let nodes = IDS.map(|id| {
        site.run_on(id, install_secrets);
        site.run_on(id, install_configuration);
        site.adapt_configuration(id);
        site.run_on(id, check);
        site.start(id)
    });

    // The page allows any machine, and this one has to pass the request on to the lowest seed.
    site.run_on(2, page.next("sudo floe cluster init"));
    site.run_on(2, page.next("sudo floe user create admin"));
    nodes
}

fn create_topics_and_users(site: &Site, page: &mut Commands) {
    for start in [
        "floe profile create",
        "floe profile use",
        "floe topic defaults",
        "floe topic create invoices",
        "floe user create billing",
        "floe acl add --allow billing",
        "floe user create prometheus",
        "floe acl add --allow prometheus",
    ] {
        site.run(page.next(start));
    }
}

fn run_the_checks_of_the_page(site: &Site, page: &mut Commands) {
    site.run(page.next("echo paid | floe produce"));
    assert_eq!(site.run(page.next("floe consume")), "paid\n");
    site.run(page.next("floe remote backup"));

    let access = site.run(page.next("floe access status"));
    assert!(access.starts_with("closed"), "{access}");

    let doctor = page.next("floe doctor");
    eventually_blocking("a healthy cluster in which any zone may fail", || {
        let report = stdout(&site.attempt(doctor));
        let may_fail = |zone: &&str| report.contains(&format!("'{zone}' may fail"));
        report.contains("no problems found") && ZONES.iter().all(may_fail)
    });
}

fn caller<'a>(site: &'a Site, user: &'a str) -> Caller<'a> {
    Caller {
        site,
        user: Some(user),
    }
}

#[track_caller]
fn assert_response(response: &Response, status: u16, text: &str) {
    assert_eq!(response.status, status, "{response:?}");
    assert!(response.text.contains(text), "{response:?}");
}

fn check_console_and_metrics(site: &Site) {
    let admin = caller(site, "admin");
    let anonymous = Caller { site, user: None };
    let records = "/api/v1/topics/invoices/records";

    for id in IDS {
        let console = site.port(id, CONSOLE);
        assert_response(&admin.get(console, "/"), 200, "text/html");
        assert_response(&admin.get(console, records), 200, "paid");
        assert_response(&anonymous.get(console, records), 401, "login_required");

        let metrics = caller(site, "prometheus").get(console, "/metrics");
        assert_response(&metrics, 200, "floe_access_open 0");
    }

    let console = site.port(1, CONSOLE);
    let create = |user: &Caller| user.post(console, "/api/v1/topics", r#"{"name":"salaries"}"#);
    assert_response(&create(&caller(site, "billing")), 403, "denied");
    assert_response(&create(&admin), 200, "salaries");
}

fn check_registry(site: &Site) {
    let versions = "/subjects/invoices-value/versions";
    let schema = r#"{"schema":"\"string\""}"#;
    let billing = caller(site, "billing");

    let registered = billing.post(site.port(1, REGISTRY), versions, schema);
    assert_response(&registered, 200, "\"id\"");
    assert_response(&billing.get(site.port(3, REGISTRY), versions), 200, "[1]");

    let anonymous = Caller { site, user: None };
    let refusal = anonymous.get(site.port(3, REGISTRY), versions);
    assert_response(&refusal, 401, "error_code");
}

fn check_access(site: &Site) {
    // A named server overrides the profile and its credentials.
    let plaintext = site.attempt("floe topic list --server db2:9192");
    refused(&plaintext, 1, &["requires TLS"]);

    let anonymous = site.attempt("floe topic list --server db2:9192 --ca ca.pem");
    refused(&anonymous, 1, &["requires authentication"]);

    let foreign = site.attempt(&format!("echo 1 | floe produce salaries {AS_BILLING}"));
    refused(&foreign, 1, &["access denied"]);

    let metadata = kafka_metadata(site, 3, "billing");
    assert!(metadata.contains("invoices"), "{metadata}");
    assert!(!metadata.contains("salaries"), "{metadata}");
}

fn check_protection_and_backup(site: &Site) {
    let deletion = site.attempt("floe topic delete invoices --yes");
    refused(&deletion, 2, &["is protected"]);

    site.run("floe topic restore invoices --as restored");
    assert_eq!(site.run("floe consume restored --until-end"), "paid\n");
}

fn check_without_first_zone(site: &Site) {
    for partition in 0..PARTITIONS {
        site.run(&format!(
            "echo {partition} | floe produce invoices --partition {partition} {AS_BILLING}"
        ));
    }

    // The group continues after the record that it has already read.
    let read = site.run(&format!(
        "floe consume invoices --group billing --until-end {AS_BILLING}"
    ));
    let mut values = Vec::from_iter(read.lines());
    values.sort_unstable();
    assert_eq!(values, ["0", "1", "2", "3", "4", "5"]);

    let subjects = caller(site, "billing").get(site.port(2, REGISTRY), "/subjects");
    assert_response(&subjects, 200, "invoices-value");

    let verdict = "rack 'zone-a' is down, which the cluster tolerates";
    eventually_blocking(verdict, || {
        stdout(&site.attempt("floe doctor")).contains(verdict)
    });
}
