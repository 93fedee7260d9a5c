//! Checks the output of all reports against the rule for partial reports, in one state of the cluster.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::commands::{REPORTS, ROUTES, Reporter, Source};
use crate::cluster::Cluster;
use crate::minority::get;
use crate::process::{floe, stdout};

/// How long the nodes may take to notice an outage, and to elect what they can.
const PATIENCE: Duration = Duration::from_secs(90);
const SNAPSHOT_AGE_MS_MAX: i64 = 16_000;
/// Many commands only wait for their timeout.
const COMMANDS_AT_ONCE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    None,
    /// Every Raft group still has a majority.
    ZoneDown,
    /// Some partitions have none.
    MajorityLost,
    /// The metadata has none either.
    NoController,
}

#[derive(Debug)]
pub(super) struct Outage {
    pub(super) severity: Severity,
    /// The ids of the failed nodes.
    pub(super) down: BTreeSet<String>,
    /// The partitions of `orders` without a majority.
    pub(super) offline: BTreeSet<String>,
}

impl Outage {
    fn allowed_codes(&self, report: &Reporter) -> &'static [i32] {
        match self.severity {
            Severity::None => &[0],
            Severity::ZoneDown => report.codes[0],
            Severity::MajorityLost => report.codes[1],
            Severity::NoController => report.codes[2],
        }
    }

    /// Checks that `gaps` name exactly what a report of `source` is missing. An array has only the gaps of its rows.
    fn check_gaps(&self, source: Source, gaps: &[Value]) -> Result<(), String> {
        let names = |kind: &str| {
            let of_kind = gaps.iter().filter(|gap| gap["kind"] == kind);
            let names = of_kind.map(|gap| gap["name"].as_str().unwrap_or_default());
            BTreeSet::from_iter(names.map(str::to_owned))
        };
        let mut partitions = names("partition");
        partitions.retain(|name| name.starts_with("orders-"));
        let lacks_controller = !names("controller").is_empty();

        let is_right = match source {
            _ if self.severity == Severity::None => gaps.is_empty(),
            Source::Everything => true,
            _ if lacks_controller != (self.severity == Severity::NoController) => false,
            Source::Metadata => true,
            Source::Nodes => names("node") == self.down,
            Source::Offsets => partitions == self.offline,
        };
        ensure(is_right, || format!("wrong gaps: {gaps:?}"))
    }
}

fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(violation()) }
}

fn gaps_in(document: &Value) -> Vec<Value> {
    match document {
        Value::Array(rows) => rows.iter().flat_map(gaps_in).collect(),
        _ => document["incomplete"]
            .as_array()
            .cloned()
            .unwrap_or_default(),
    }
}

/// The node that all reports ask.
struct Survivor<'a> {
    id: String,
    server: String,
    http_addr: String,
    applied_file: String,
    outage: &'a Outage,
}

impl Survivor<'_> {
    fn check_command(&self, report: &Reporter) -> Result<(), String> {
        let words = report.line.split(' ').map(|word| match word {
            "NODE" => self.id.as_str(),
            "FILE" => self.applied_file.as_str(),
            word => word,
        });
        let words = Vec::from_iter(words.chain(["--timeout", "3s", "-o", "json"]));
        let output = floe(&self.server, &words, b"");
        let said = String::from_utf8_lossy(&output.stderr);
        let printed = stdout(&output);

        let code = output.status.code().unwrap_or(-1);
        let is_allowed = self.outage.allowed_codes(report).contains(&code);
        ensure(is_allowed, || format!("exit code {code}: {said}"))?;
        if printed.is_empty() && code != 0 {
            return ensure(said.contains("error: "), || "it fails silently".to_owned());
        }

        let mut documents = printed
            .lines()
            .map(|line| serde_json::from_str(line).unwrap());
        let document: Value = documents.next_back().unwrap_or_default();
        let gaps = gaps_in(&document);
        if report.source == Source::Everything {
            let is_announced = gaps.is_empty() || said.contains("warning: ");
            ensure(is_announced, || format!("no warning about {gaps:?}"))?;
            return self.outage.check_gaps(report.source, &gaps);
        }

        let has_field = document.is_array() || document["incomplete"].is_array();
        ensure(has_field, || format!("no field `incomplete`: {document}"))?;
        let is_warned = said.contains("this report is incomplete");
        ensure(is_warned || gaps.is_empty(), || {
            format!("no warning about {gaps:?}")
        })?;

        // An array without rows has nothing to mark.
        if document.as_array().is_some_and(Vec::is_empty) {
            let is_true = match self.outage.severity {
                Severity::None => !is_warned,
                Severity::ZoneDown => true,
                Severity::MajorityLost => is_warned || code == 0,
                Severity::NoController => is_warned,
            };
            return ensure(is_true, || format!("it is empty, and says: {said}"));
        }
        self.outage.check_gaps(report.source, &gaps)
    }

    fn check_route(&self, route: &str, source: Source) -> Result<(), String> {
        let response = get(&self.http_addr, &format!("/api/v1/{route}"));
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let is_unavailable = head.contains(" 503 ") && source != Source::Nodes;
        if is_unavailable && self.outage.severity == Severity::NoController {
            return Ok(());
        }

        let document: Value = serde_json::from_str(body).unwrap();
        let has_field = document["incomplete"].is_array();
        ensure(has_field, || format!("no field `incomplete`: {document}"))?;

        let [now_ms, taken_ms] = ["time_ms", "looked_at_ms"].map(|field| document[field].as_i64());
        if now_ms
            .zip(taken_ms)
            .is_some_and(|(now, taken)| now - taken > SNAPSHOT_AGE_MS_MAX)
        {
            let gaps = document["incomplete"].to_string();
            assert!(
                gaps.contains("s old"),
                "an old snapshot looks current: {gaps}"
            );
            assert_ne!(document["status"]["healthy"], true);
        }
        self.outage.check_gaps(source, &gaps_in(&document))
    }

    /// Without a controller, an operator needs to know which nodes must return.
    fn check_voters(&self) -> Result<(), String> {
        let words = ["node", "list", "--timeout", "3s", "-o", "json"];
        let printed = stdout(&floe(&self.server, &words, b""));
        let nodes: Vec<Value> = serde_json::from_str(&printed).unwrap_or_default();

        let voters = nodes.iter().filter(|node| node["votes"] == true);
        ensure(voters.count() >= 3, || {
            format!("floe node list lacks the voters: {printed}")
        })
    }
}

/// Repeats a check until it passes, and returns the last violation otherwise.
fn until_true(deadline: Instant, check: impl Fn() -> Result<(), String>) -> Option<String> {
    loop {
        let violation = check().err()?;
        if Instant::now() > deadline {
            return Some(violation);
        }
        thread::sleep(Duration::from_millis(500));
    }
}

pub(super) fn check_all(cluster: &Cluster, node: u32, home: &Path, outage: &Outage) {
    let servers = cluster.servers();
    let survivor = Survivor {
        id: node.to_string(),
        server: servers
            .split(',')
            .nth(node as usize - 1)
            .unwrap()
            .to_owned(),
        http_addr: cluster.http_addr(node),
        applied_file: home.join("cluster.toml").display().to_string(),
        outage,
    };
    let deadline = Instant::now() + PATIENCE;

    // The routes come first, because they wait cheaply until the nodes have noticed the outage.
    let mut violations = Vec::new();
    for &(route, source) in ROUTES {
        let violation = until_true(deadline, || survivor.check_route(route, source));
        violations.extend(violation.map(|it| format!("GET {route}: {it}")));
    }

    let deadline = Instant::now() + PATIENCE;
    let pending = Mutex::new(REPORTS.iter());
    let check_pending = || {
        let mut violations = Vec::new();
        while let Some(report) = { pending.lock().unwrap().next() } {
            let violation = until_true(deadline, || survivor.check_command(report));
            violations.extend(violation.map(|it| format!("floe {}: {it}", report.line)));
        }
        violations
    };
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..COMMANDS_AT_ONCE).map(|_| scope.spawn(check_pending)));
        violations.extend(until_true(deadline, || survivor.check_voters()));
        violations.extend(workers.into_iter().flat_map(|it| it.join().unwrap()));
    });

    assert!(
        violations.is_empty(),
        "{outage:?}\n{}",
        violations.join("\n")
    );
}
