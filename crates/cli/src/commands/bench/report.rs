//! How the cluster benchmarks measure a run and report its result, including the resource usage of the client and the nodes.

use floe_client::ErrorKind;
use floe_process::failure::{CommandError, ExitStatus};
use serde::Serialize;

use super::client_cost::{ClientCost, ClientCounters};
use super::clients::Clients;
use super::node_costs::{Baseline, NodeCosts};
use super::tally::Tally;
use crate::arguments::OutputForm;
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// A finished run of a benchmark.
pub(super) struct Measurement {
    report: Report,
    tally: Tally,
}

impl Measurement {
    /// Runs `work`, and measures its duration and the resources that the client and the nodes use meanwhile.
    pub(super) async fn of(
        clients: &Clients,
        work: impl Future<Output = Result<Tally, CommandError>>,
    ) -> Result<Self, CommandError> {
        let env = &clients.env;
        let baseline = Box::pin(Baseline::read(clients)).await;
        let baseline = baseline.map_err(|error| clients.connection.explain(&error))?;

        let before = ClientCounters::read(clients);
        let began = env.clock.now();
        let tally = work.await?;
        let took = env.clock.now().saturating_sub(began);
        let after = ClientCounters::read(clients);

        let seconds = took.as_secs_f64().max(1e-6);
        let client = ClientCost::new(&before, &after, seconds, env.spawn.cores());
        let nodes = Box::pin(baseline.costs(clients)).await;
        let report = Report::new(&tally, seconds, client, nodes);
        Ok(Self { report, tally })
    }

    /// Ends the benchmark: prints the report, and then fails if any record failed. `more_flag` adds producers, consumers
    /// or readers.
    pub(super) fn finish(
        &self,
        form: OutputForm,
        connection: &Connection,
        more_flag: &str,
    ) -> Result<(), CommandError> {
        Stdout::new().document(form, &self.report, |report| report.lines(more_flag))?;
        all_done(&self.tally, connection)
    }
}

/// What was measured.
#[derive(Serialize)]
struct Report {
    records: u64,
    bytes: u64,
    seconds: f64,
    records_per_s: f64,
    mb_per_s: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    errors: u64,
    #[serde(flatten)]
    nodes: NodeCosts,
    client: ClientCost,
}

impl Report {
    fn new(tally: &Tally, seconds: f64, client: ClientCost, nodes: NodeCosts) -> Self {
        Self {
            records: tally.records,
            bytes: tally.bytes,
            seconds,
            records_per_s: tally.records as f64 / seconds,
            mb_per_s: tally.bytes as f64 / 1e6 / seconds,
            p50_ms: tally.quantile_ms(0.5),
            p99_ms: tally.quantile_ms(0.99),
            p999_ms: tally.quantile_ms(0.999),
            max_ms: tally.quantile_ms(1.0),
            errors: tally.errors,
            nodes,
            client,
        }
    }

    fn lines(&self, more_flag: &str) -> Vec<(&'static str, String)> {
        let mut lines = vec![
            ("records", self.records.to_string()),
            ("seconds", format!("{:.2}", self.seconds)),
            ("records/s", format!("{:.0}", self.records_per_s)),
            ("MB/s", format!("{:.1}", self.mb_per_s)),
            ("p50", format!("{:.2} ms", self.p50_ms)),
            ("p99", format!("{:.2} ms", self.p99_ms)),
            ("p99.9", format!("{:.2} ms", self.p999_ms)),
            ("max", format!("{:.2} ms", self.max_ms)),
            ("errors", self.errors.to_string()),
        ];
        lines.extend(self.nodes.lines(self.seconds, self.bytes));
        lines.extend(self.client.lines(self.seconds, more_flag));
        lines
    }
}

/// Fails the benchmark if any record failed, and reports the error of the first failed record.
pub(super) fn all_done(tally: &Tally, connection: &Connection) -> Result<(), CommandError> {
    let Some(cause) = &tally.cause else {
        return Ok(());
    };
    let shown = connection.explain(cause);
    // The usual advice for an oversized record is to change the topic's size limit. Replace that advice, because it
    // does not help when the benchmark's topic is temporary.
    let shown = match cause.kind() {
        ErrorKind::TooLarge => shown.next(
            "send smaller records:  --record-size SIZE,  or use a topic with a higher limit:  \
             --topic TOPIC",
        ),
        _ => shown,
    };
    let what = format!(
        "{} records failed; the first error was: {cause}",
        tally.errors
    );
    Err(shown.replace(ExitStatus::Failed, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_are_those_that_scripts_read() {
        let report = Report::new(
            &Tally::new(),
            1.0,
            ClientCost::default(),
            NodeCosts::default(),
        );
        let json = serde_json::to_value(report).unwrap();
        let fields: Vec<_> = json.as_object().unwrap().keys().cloned().collect();
        let mut expected = vec![
            "records",
            "bytes",
            "seconds",
            "records_per_s",
            "mb_per_s",
            "p50_ms",
            "p99_ms",
            "p999_ms",
            "max_ms",
            "errors",
            "nodes",
            "missing_nodes",
            "nodes_cpu_s",
            "client",
        ];
        expected.sort_unstable();
        assert_eq!(fields, expected);
    }
}
