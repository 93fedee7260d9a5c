//! Prints reports that may be partial, by the rule in `floe_admin::gaps`.
//!
//! Invariant: whatever the JSON marks as incomplete is also named on stderr, in both forms of output.

use floe_admin::gaps::Gaps;
use floe_client::ClusterInfo;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde::Serialize;

use crate::arguments::OutputForm;
use crate::ui::output::Stdout;

/// Names the gaps on stderr, if there are any.
pub(crate) fn warn(gaps: &Gaps) {
    if !gaps.is_empty() {
        let lines = gaps.lines().join("\n  ");
        say(format_args!(
            "warning: this report is incomplete\n  {lines}"
        ));
    }
}

/// A report about the cluster that is being assembled.
pub(crate) struct Report {
    /// The gaps that affect every row.
    of_cluster: Gaps,
    /// The other gaps, such as those of rows that are missing.
    pub(crate) gaps: Gaps,
    leaderless_coordinators: Gaps,
}

impl Report {
    pub(crate) fn new(cluster: &ClusterInfo) -> Self {
        let mut leaderless_coordinators = Gaps::default();
        leaderless_coordinators.add_coordinators(cluster, &[]);

        Self {
            of_cluster: Gaps::of_cluster(cluster),
            gaps: Gaps::default(),
            leaderless_coordinators,
        }
    }

    /// Names the probable causes if a request to a coordinator has failed, so that there is nothing to report.
    pub(crate) fn blame_outage(&self, error: CommandError) -> CommandError {
        let causes = [
            self.of_cluster.lines(),
            self.leaderless_coordinators.lines(),
        ]
        .concat();
        if error.status() != ExitStatus::Unavailable || causes.is_empty() {
            return error;
        }
        error.at(causes.join("; "))
    }

    /// All gaps so far.
    pub(crate) fn into_gaps(mut self) -> Gaps {
        self.of_cluster.add_all(&self.gaps);
        self.of_cluster
    }

    /// Prints a JSON object, or calls `print_text`.
    pub(crate) fn print(
        self,
        form: OutputForm,
        document: &impl Serialize,
        print_text: impl FnOnce(&mut Stdout) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let gaps = self.into_gaps();
        let mut out = Stdout::new();
        match form {
            OutputForm::Json => out.json(&gaps.clone().mark(document))?,
            OutputForm::Table => print_text(&mut out)?,
        }
        out.flush()?;

        warn(&gaps);
        Ok(())
    }

    /// Prints a JSON array or a table. `gaps_of` says what one row lacks.
    pub(crate) fn print_rows<R: Serialize>(
        mut self,
        form: OutputForm,
        rows: &[R],
        gaps_of: impl Fn(&R) -> Gaps,
        print_text: impl FnOnce(&mut Stdout) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut marked = Vec::new();
        for row in rows {
            let mut gaps = gaps_of(row);
            self.gaps.add_all(&gaps);
            gaps.add_all(&self.of_cluster);
            marked.push(gaps.mark_row(row));
        }

        let mut out = Stdout::new();
        match form {
            OutputForm::Json => out.json(&marked)?,
            OutputForm::Table => print_text(&mut out)?,
        }
        out.flush()?;

        warn(&self.into_gaps());
        Ok(())
    }

    /// Prints rows that come from the metadata alone.
    pub(crate) fn print_table<R: Serialize>(
        self,
        form: OutputForm,
        rows: &[R],
        header: &[&str],
        cells: impl Fn(&R) -> Vec<String>,
    ) -> Result<(), CommandError> {
        self.print_rows(
            form,
            rows,
            |_| Gaps::default(),
            |out| out.table(header, rows.iter().map(cells)),
        )
    }
}
