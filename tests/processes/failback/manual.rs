//! Runs the commands of the failback as the manual prints them, so that the manual and the test cannot differ.

use std::process::Output;

use super::sites::{Site, said};
use crate::manual::{Commands, fill};

const PAGE: &str = include_str!("../../../docs/mirroring.md");

/// The manual's procedure, with `first` in the role of the cluster `east`.
pub(super) struct Manual<'a> {
    pub(super) first: &'a Site,
    pub(super) second: &'a Site,
    commands: Commands,
}

/// One command, and the cluster that its profile names.
pub(super) struct Step<'a> {
    site: &'a Site,
    line: String,
}

impl<'a> Manual<'a> {
    pub(super) fn new(first: &'a Site, second: &'a Site) -> Self {
        let (_, rest) = PAGE.split_once("### Fail back").unwrap();
        let (section, _) = rest.split_once("\n## ").unwrap();

        Self {
            first,
            second,
            commands: Commands::among(section.lines().map(str::trim)),
        }
    }

    /// The next command, which must begin with `start`.
    pub(super) fn next(&mut self, start: &str) -> Step<'a> {
        let command = self.commands.next(start);

        // The test reads the output that the manual redirects to a file.
        let command = command.split(" > ").next().unwrap();
        let (line, profile) = command.split_once(" --profile ").unwrap();
        let words = line.split(' ').map(|word| match word {
            "east" => self.first.name,
            "west" => self.second.name,
            other => other,
        });
        let site = match profile {
            "east" => self.first,
            "west" => self.second,
            other => panic!("the manual has the unknown profile {other}"),
        };
        Step {
            site,
            line: Vec::from_iter(words).join(" "),
        }
    }

    pub(super) fn assert_finished(self) {
        self.commands.assert_finished();
    }
}

impl Step<'_> {
    /// The same command with a value for one of its placeholders.
    pub(super) fn with(&self, placeholder: &str, value: &str) -> Self {
        Self {
            site: self.site,
            line: fill(&self.line, placeholder, value),
        }
    }

    pub(super) fn attempt(&self) -> Output {
        self.site.attempt(&self.line)
    }

    pub(super) fn run(&self) -> Output {
        self.site.run(&self.line)
    }

    /// Runs the command, and returns all that it has printed.
    pub(super) fn text(&self) -> String {
        let output = self.run();
        format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            said(&output)
        )
    }
}
