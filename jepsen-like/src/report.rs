//! Presents a run as a self-contained HTML page and as JSON.
//!
//! Invariants:
//! - All text from the history passes through `escape`.
//! - The page loads no external resources.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::availability::writes;
use crate::{History, Report};

mod cards;
mod faults;
mod frame;
mod plots;
mod rows;
mod series;
mod slice;
mod text;

pub use faults::{FaultInterval, OperationCounts, fault_intervals};
pub(crate) use plots::OUTAGE_NS;

use series::Series;
use text::{duration, escape, grouped, put};

const STYLE: &str = include_str!("report/style.css");

/// A fault that was requested but not injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SkippedFault {
    /// The kind of fault.
    pub fault: String,
    /// Why the fault was not injected.
    pub reason: String,
}

/// All that a page shows.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    /// What was tested.
    pub title: &'a str,
    /// The history. Its faults are drawn as bands in the plots.
    pub history: &'a History,
    /// What it showed.
    pub report: &'a Report,
    /// Violations that the history cannot express. Any of them makes the verdict invalid.
    pub remarks: &'a [String],
    /// Faults not done.
    pub skipped: &'a [SkippedFault],
}

/// The page as data.
#[derive(Clone, Debug, Serialize)]
pub struct Results<'a> {
    /// What was tested.
    pub title: &'a str,
    /// The seed of all random choices in the run.
    pub seed: u64,
    /// Version of what was tested.
    pub version: &'a str,
    /// The workload.
    pub workload: &'a str,
    /// How long it took, ns.
    pub length_ns: u64,
    /// What the check says.
    #[serde(flatten)]
    pub report: &'a Report,
    /// Faults that landed or did not, with their times.
    pub fault_intervals: Vec<FaultInterval>,
    /// The kinds of operations in numbers.
    pub kinds: BTreeMap<&'static str, OperationCounts>,
    /// What no history can express.
    pub remarks: &'a [String],
    /// Faults not done.
    pub skipped: &'a [SkippedFault],
}

impl<'a> Page<'a> {
    /// The same as data.
    #[must_use]
    pub fn results(&self) -> Results<'a> {
        let header = &self.history.header;
        Results {
            title: self.title,
            seed: header.seed,
            version: &header.version,
            workload: &header.plan.workload,
            length_ns: self.history.end_ns(),
            report: self.report,
            fault_intervals: fault_intervals(self.history),
            kinds: faults::counts(self.history),
            remarks: self.remarks,
            skipped: self.skipped,
        }
    }

    /// The whole file.
    #[must_use]
    pub fn html(&self) -> String {
        let mut out = String::new();
        let title = escape(self.title);
        put!(
            &mut out,
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" \
             content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n"
        );
        self.head(&mut out, &title);
        self.facts(&mut out);
        self.plots(&mut out);
        cards::doubts(&mut out, self);
        cards::anomalies(&mut out, self);
        self.tables(&mut out);
        self.foot(&mut out);
        out.push_str("</main>\n</body>\n</html>\n");
        out
    }

    fn head(&self, out: &mut String, title: &str) {
        let verdict = self.report.verdict.name();
        let sentence = match self.report.verdict {
            crate::Verdict::Valid => "No anomalies were found.",
            crate::Verdict::Invalid => "The cluster violated at least one of its guarantees.",
            crate::Verdict::Unknown => "No anomalies were found, but the run is inconclusive.",
        };
        put!(
            out,
            "<header>\n<h1>{title}</h1>\n<span class=\"verdict {verdict}\">{verdict}</span>\n\
             </header>\n<p class=\"soft\">{sentence}</p>\n"
        );
    }

    fn facts(&self, out: &mut String) {
        let report = self.report;
        let longest_ms = report.downtime.values().map(|down| down.longest_ms).max();
        let anomalies: u64 = report.anomalies.values().map(|found| found.count).sum();
        let facts = [
            (duration(self.history.end_ns()), "duration"),
            (grouped(report.operations), "operations"),
            (grouped(report.sent_ok), "records acknowledged"),
            (grouped(report.lost), "acknowledged records lost"),
            (grouped(report.polled_ok), "records read"),
            (grouped(report.faults_landed), "faults landed"),
            (grouped(anomalies), "anomalies"),
            (
                duration(longest_ms.unwrap_or(0).saturating_mul(1_000_000)),
                "longest outage of a partition",
            ),
        ];
        out.push_str("<section class=\"facts\">\n");
        for (number, name) in facts {
            put!(
                out,
                "<div class=\"fact\"><b>{number}</b><span>{name}</span></div>\n"
            );
        }
        out.push_str("</section>\n");
    }

    fn plots(&self, out: &mut String) {
        let end_ns = self.history.end_ns();
        let faults = fault_intervals(self.history);
        let series = Series::of(self.history);
        let band = if faults.is_empty() {
            ""
        } else {
            "<span class=\"key\"><i class=\"band\"></i>fault active</span>"
        };
        if !faults.is_empty() {
            out.push_str("<figure>\n<figcaption>Faults</figcaption>\n");
            plots::faults(out, end_ns, &faults);
            out.push_str("</figure>\n");
        }
        put!(
            out,
            "<figure>\n<figcaption>Operations per second\
             <span class=\"key\"><i class=\"ok\"></i>ok</span>\
             <span class=\"key\"><i class=\"info\"></i>unknown</span>\
             <span class=\"key\"><i class=\"fail\"></i>failed</span>{band}</figcaption>\n"
        );
        plots::rate(out, end_ns, &series, &faults);
        put!(
            out,
            "</figure>\n<figure>\n<figcaption>Write latency\
             <span class=\"key\"><i class=\"p50\"></i>median</span>\
             <span class=\"key\"><i class=\"p99\"></i>p99</span>\
             <span class=\"key\"><i class=\"max\"></i>maximum</span>{band}</figcaption>\n"
        );
        plots::latency(out, end_ns, &series, &faults);
        put!(
            out,
            "</figure>\n<figure>\n<figcaption>Write availability by partition\
             <span class=\"key\"><i class=\"down\"></i>no write acknowledged</span>{band}\
             </figcaption>\n"
        );
        let writes = writes(&self.history.operations);
        let hidden = plots::availability(out, end_ns, &writes, &faults);
        if hidden > 0 {
            put!(
                out,
                "<p class=\"soft\">{hidden} partitions with the same or less downtime are not shown.</p>\n"
            );
        }
        out.push_str("</figure>\n");
    }

    fn tables(&self, out: &mut String) {
        out.push_str(
            "<h2>Operations</h2>\n<div class=\"table\"><table>\n<tr><th>kind</th>\
             <th class=\"number\">ok</th><th class=\"number\">failed</th>\
             <th class=\"number\">unknown</th><th class=\"number\">median</th>\
             <th class=\"number\">p99</th><th class=\"number\">maximum</th></tr>\n",
        );
        for (kind, counts) in faults::counts(self.history) {
            put!(out, "<tr><td>{kind}</td>");
            for count in [counts.ok, counts.fail, counts.info] {
                put!(out, "<td class=\"number\">{}</td>", grouped(count));
            }
            for latency_ns in [
                counts.latency_p50_ns,
                counts.latency_p99_ns,
                counts.latency_max_ns,
            ] {
                put!(out, "<td class=\"number\">{}</td>", duration(latency_ns));
            }
            out.push_str("</tr>\n");
        }
        out.push_str("</table></div>\n");
        self.observations(out);
        if !self.skipped.is_empty() {
            out.push_str("<h2>Skipped faults</h2>\n<div class=\"table\"><table>\n");
            for skipped in self.skipped {
                let (fault, reason) = (escape(&skipped.fault), escape(&skipped.reason));
                put!(
                    out,
                    "<tr><th>{fault}</th><td class=\"wide\">{reason}</td></tr>\n"
                );
            }
            out.push_str("</table></div>\n");
        }
    }

    fn observations(&self, out: &mut String) {
        let seen = &self.report.observations;
        let ms = |ms: u64| duration(ms.saturating_mul(1_000_000));
        let rows = [
            ("maximum consumer lag", ms(seen.realtime_lag_max_ms)),
            ("p99 consumer lag", ms(seen.realtime_lag_p99_ms)),
            (
                "records that a group member consumed more than once",
                grouped(seen.consumed_again),
            ),
            (
                "most deliveries of one record to one member",
                grouped(seen.consume_count_max),
            ),
            (
                "records of other producers stored within one send",
                grouped(seen.internal_send_skips),
            ),
            (
                "forward jumps of group members after a rebalance",
                grouped(seen.subscribed_poll_skips),
            ),
            (
                "backward jumps of group members after a rebalance",
                grouped(seen.subscribed_nonmonotonic_polls),
            ),
        ];
        out.push_str("<h2>Other observations (not anomalies)</h2>\n<div class=\"table\"><table>\n");
        for (name, number) in rows {
            put!(
                out,
                "<tr><td>{name}</td><td class=\"number\">{number}</td></tr>\n"
            );
        }
        out.push_str("</table></div>\n");
    }

    fn foot(&self, out: &mut String) {
        let header = &self.history.header;
        put!(
            out,
            "<footer>Workload {}, version {}, seed {}, history schema {}.</footer>\n",
            escape(&header.plan.workload),
            escape(&header.version),
            header.seed,
            header.schema
        );
    }
}

#[cfg(test)]
mod tests;
