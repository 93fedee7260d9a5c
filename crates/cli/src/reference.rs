//! Generated pages of the documentation: `docs/cli.md` and `docs/configuration.md`.

use clap::{Command, Subcommand};

use crate::server::config;
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;

/// Subcommands of the hidden `floe reference`.
#[derive(Debug, Subcommand)]
pub(crate) enum ReferenceCommand {
    /// docs/cli.md
    Cli,
    /// docs/configuration.md
    Config,
}

const INTRODUCTION: &str = "\
# Command line

<!-- Generated: floe reference cli > docs/cli.md -->

One binary, `floe`. stdout carries data only; with `-o json` it is exactly one JSON document, or one
per line for `produce` and `consume`. Everything else goes to stderr. Errors say what, where, and the
next command to type. A command that fails before it has a result leaves stdout empty, also with
`-o json`: why is on stderr and in the exit code. A reader of stdout that has enough and leaves, as in
`floe consume t | head -1`, ends a command that only prints, with 0. Any other one goes on, and its exit
code says how that went: `floe produce t -o json | head -1` sends every line.

| exit code | meaning |
|---|---|
| 0 | ok |
| 1 | failed |
| 2 | wrong usage or input |
| 3 | not found |
| 4 | unavailable or timed out |
| 5 | partial, or the outcome is unknown |
";

/// Prints a page. `tree` is what this program understands.
pub(crate) fn run(command: &ReferenceCommand, tree: Command) -> Result<(), CommandError> {
    let page = match command {
        ReferenceCommand::Cli => cli_page(tree),
        ReferenceCommand::Config => config::page::page(),
    };
    let mut out = Stdout::new();
    out.bytes(page.as_bytes())?;
    out.flush()
}

fn cli_page(tree: Command) -> String {
    let mut root = tree.term_width(100);
    root.build();
    let mut page = INTRODUCTION.to_owned();
    add_command(&mut page, &mut root, "floe");
    page
}

fn add_command(page: &mut String, command: &mut Command, path: &str) {
    let help = command.render_long_help().to_string();
    page.push_str(&format!("\n## {path}\n\n```text\n"));
    for line in help.trim_end().lines() {
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page.push_str("```\n");
    let names: Vec<_> = command
        .get_subcommands()
        .filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
        .map(|sub| sub.get_name().to_owned())
        .collect();
    for name in names {
        let sub = command
            .find_subcommand_mut(&name)
            .expect("the name is listed");
        add_command(page, sub, &format!("{path} {name}"));
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    fn compare(name: &str, page: &str) {
        let path = format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"));
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            written == page,
            "docs/{name} is out of date; write it again: floe reference {} > docs/{name}",
            if name == "cli.md" { "cli" } else { "config" }
        );
    }

    #[test]
    fn the_pages_in_docs_are_what_the_code_says() {
        compare("cli.md", &cli_page(Cli::command()));
        compare("configuration.md", &config::page::page());
    }

    #[test]
    fn the_command_tree_is_consistent() {
        Cli::command().debug_assert();
    }
}
