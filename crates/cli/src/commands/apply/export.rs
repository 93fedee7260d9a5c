//! `floe export`: prints a cluster's resources as a file for `floe apply`.
//!
//! Invariants:
//! - Applying the output to the same cluster changes nothing, so no value is rounded.
//! - The output depends only on the resources, so that two exports can be compared.
//! - Nothing is printed unless everything could be read.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use floe_model::units::{show_bytes, show_ms};
use floe_process::failure::CommandError;
use toml::Value;

use super::{acls, connect_to_current_node, queues, quotas, schemas, topics};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// Arguments of `floe export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Export only these kinds of resources [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND,...")]
    only: Vec<Kind>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Topics,
    Queues,
    Schemas,
    Acls,
    Quotas,
}

/// An entry to print, with its keys in order.
pub(super) struct Section {
    kind: &'static str,
    values: Vec<(String, Value)>,
}

impl Section {
    pub(super) fn new(kind: &'static str) -> Self {
        Self {
            kind,
            values: Vec::new(),
        }
    }

    pub(super) fn put(&mut self, key: &str, value: impl Into<Value>) {
        self.values.push((key.to_owned(), value.into()));
    }

    /// Adds a setting in the form in which a person would write it.
    pub(super) fn put_setting(&mut self, key: &str, value: &str) {
        let text = with_unit(key, value);
        match (text.parse::<i64>(), text.parse::<bool>()) {
            (Ok(number), _) if number.to_string() == text => self.put(key, number),
            (_, Ok(flag)) => self.put(key, flag),
            _ => self.put(key, text),
        }
    }

    /// The keys and their values, as a file has them.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let values = self.values.iter();
        values.map(|(key, value)| format!("{key} = {value}"))
    }
}

/// Gives a duration or a size the largest unit that keeps it exact.
pub(super) fn with_unit(key: &str, value: &str) -> String {
    let is_size = key.ends_with(".bytes") || key.ends_with("_byte_rate");
    match value.parse::<u64>() {
        Ok(ms @ 1..) if key.ends_with(".ms") && ms.is_multiple_of(1000) => show_ms(ms),
        Ok(bytes @ 1..) if is_size && bytes.is_multiple_of(1024) => {
            show_bytes(bytes).replace(' ', "")
        }
        _ => value.to_owned(),
    }
}

pub(super) fn render(sections: &[Section]) -> String {
    let mut text = "# Resources of a Floe cluster, for: floe apply FILE\n".to_owned();
    for section in sections {
        text.push_str(&format!("\n[[{}]]\n", section.kind));
        for line in section.lines() {
            text.push_str(&line);
            text.push('\n');
        }
    }
    text
}

/// Runs `floe export`.
pub(crate) async fn run(args: ExportArgs) -> Result<(), CommandError> {
    let connection = connect_to_current_node(&args.connect).await?;

    let mut sections = Vec::new();
    for kind in Kind::value_variants()
        .iter()
        .filter(|it| args.only.is_empty() || args.only.contains(it))
    {
        let exported = match kind {
            Kind::Topics => Box::pin(topics::export(&connection)).await,
            Kind::Queues => Box::pin(queues::export(&connection)).await,
            Kind::Schemas => Box::pin(schemas::export(&connection)).await,
            Kind::Acls => Box::pin(acls::export(&connection)).await,
            Kind::Quotas => Box::pin(quotas::export(&connection)).await,
        };
        sections.extend(exported.map_err(|error| {
            error.also("to export other kinds of resources, name them with --only")
        })?);
    }
    connection.note_hidden(OutputForm::Table, "resources").await;

    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Table => out.bytes(render(&sections).as_bytes())?,
        OutputForm::Json => {
            let mut by_kind = BTreeMap::<_, Vec<_>>::new();
            for section in sections {
                by_kind
                    .entry(section.kind)
                    .or_default()
                    .push(BTreeMap::from_iter(section.values));
            }
            out.json(&by_kind)?;
        }
    }
    out.flush()
}
