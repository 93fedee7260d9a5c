//! Reads the table of emergencies from the manual.

use std::fs;

use crate::cluster::root;
use crate::manual::{Commands, fill};

const PAGE: &str = include_str!("../../../docs/recovery.md");

pub(super) struct Row {
    pub(super) event: &'static str,
    commands: Commands,
    outcome: &'static str,
}

/// The rows before the page's first section, without the header.
pub(super) fn rows() -> Vec<Row> {
    let (opening, _) = PAGE.split_once("\n## ").unwrap();
    let lines = opening.lines().filter(|line| line.starts_with('|'));
    lines.skip(2).map(Row::parse).collect()
}

impl Row {
    fn parse(line: &'static str) -> Self {
        let cells = Vec::from_iter(line.trim_matches('|').split('|').map(str::trim));
        let [event, typed, outcome] = cells[..] else {
            panic!("a row needs three cells: {line}");
        };
        assert!(!outcome.contains("`floe "), "a misplaced command: {line}");

        let code_spans = typed.split('`').skip(1).step_by(2);
        Self {
            event,
            commands: Commands::among(code_spans),
            outcome,
        }
    }

    /// The next command, which must begin with `start`, with the `values` for its placeholders.
    pub(super) fn next(&mut self, start: &str, values: &[(&str, &str)]) -> String {
        let mut command = self.commands.next(start).to_owned();
        for (placeholder, value) in values {
            command = fill(&command, placeholder, value);
        }
        command
    }

    /// The first command that begins with `start` in the section to which the row links.
    pub(super) fn linked_command(&self, start: &str) -> String {
        let (_, link) = self.outcome.split_once("](").unwrap();
        let (link, _) = link.split_once(')').unwrap();
        let (file, anchor) = link.split_once('#').unwrap();
        let page = match file {
            "" => PAGE.to_owned(),
            file => fs::read_to_string(root().join("docs").join(file)).unwrap(),
        };

        let is_heading = |line: &str| {
            let slug = line.to_lowercase().replace(' ', "-");
            slug.ends_with(&format!("#-{anchor}"))
        };
        let lines = page.lines().skip_while(|line| !is_heading(line)).skip(1);
        let section = lines.take_while(|line| !line.starts_with('#'));

        let texts = section.flat_map(|line| line.trim().split('`'));
        let mut commands = texts.filter_map(|text| text.strip_prefix("floe "));
        let command = commands.find(|command| command.starts_with(start));
        command.expect(link).to_owned()
    }

    pub(super) fn assert_finished(self) {
        self.commands.assert_finished();
    }
}
