//! Renders the command tree as the Markdown sections of `docs/cli.md`.
//!
//! Invariant: an argument is described once. The connection and output options have their own section, and a command
//! that repeats another option only names it in its usage.

use std::collections::BTreeSet;

use clap::builder::PossibleValue;
use clap::{Arg, Args as _, Command};

use crate::arguments::{ConnectArgs, OutputArgs};

const SHARED: &str = "
## Shared options

Every command that connects to a cluster accepts these options, and every command that prints a result accepts `--output`.
Other arguments are described under the first command that has them, and later commands name them in their usage.

";

/// The paragraphs at the end of a command's help that the page omits, by their first words.
const OMITTED: [&str; 3] = [
    "Connection options",
    "Examples:",
    "Settings and their defaults:",
];

/// The verbs and their aliases, which the page's introduction lists for all commands.
const SYNONYMS: [&[&str]; 4] = [
    &["create", "add"],
    &["list", "ls"],
    &["describe", "show"],
    &["delete", "remove", "rm"],
];

/// The flags that mean the same for all commands, and that the page's introduction describes.
const CONVENTIONAL_FLAGS: [&str; 4] = ["dry-run", "if-exists", "if-not-exists", "yes"];

/// A positional argument's help of up to this many words, such as "Name of the consumer group", only repeats its name.
const NAME_ONLY_WORDS: usize = 5;

/// Returns the shared options, followed by a section for each command.
pub(super) fn render(mut root: Command) -> String {
    root.build();
    let mut shared = OutputArgs::augment_args(ConnectArgs::augment_args(Command::new("shared")));
    shared.build();
    let shared: Vec<_> = arguments(&shared).map(describe).collect();

    let mut page = Page {
        text: format!("{SHARED}{}", shared.concat()),
        shared,
        described: BTreeSet::new(),
    };
    page.add_subcommands(&mut root, "floe");
    page.text
}

struct Page {
    text: String,
    /// The descriptions of the shared options.
    shared: Vec<String>,
    /// The descriptions that earlier commands have printed.
    described: BTreeSet<String>,
}

impl Page {
    fn add_subcommands(&mut self, parent: &mut Command, parent_path: &str) {
        let level = if parent_path == "floe" { "##" } else { "###" };
        for command in parent.get_subcommands_mut() {
            if command.is_hide_set() || command.get_name() == "help" {
                continue;
            }

            let path = format!("{parent_path} {}", command.get_name());
            self.add_paragraph(&format!("{level} {path}"));
            self.add_paragraph(&about(command));

            if command.has_subcommands() {
                self.add_subcommands(command, &path);
            } else {
                self.add_usage(command, &path);
                self.add_ending(command);
            }
        }
    }

    fn add_usage(&mut self, command: &mut Command, path: &str) {
        let usage = command.render_usage().to_string();
        let mut usage = usage.replace("Usage: ", "").replace(" [OPTIONS]", "");

        let mut list = String::new();
        let mut repeated = String::new();
        for argument in arguments(command).filter(|argument| !is_self_explanatory(argument)) {
            let description = describe(argument);
            if self.shared.contains(&description) {
                continue;
            }

            let is_conventional = CONVENTIONAL_FLAGS.contains(&argument.get_long().unwrap_or(""));
            if !is_conventional && self.described.insert(description.clone()) {
                list.push_str(&description);
            } else if let Some(flag) = argument.get_long().filter(|flag| !has_flag(&usage, flag)) {
                repeated.push_str(&format!(" [--{flag}]"));
            }
        }

        // Options must precede the separator of a trailing command.
        usage.insert_str(usage.find(" -- ").unwrap_or(usage.len()), &repeated);
        if usage != path {
            self.add_paragraph(&format!("`{usage}`"));
        }
        self.add_paragraph(&list);
    }

    fn add_ending(&mut self, command: &Command) {
        let ending = command.get_after_help().map(ToString::to_string);
        for paragraph in ending.unwrap_or_default().split_terminator("\n\n") {
            if !OMITTED.iter().any(|start| paragraph.starts_with(start)) {
                self.add_paragraph(&format!("```text\n{}\n```", paragraph.trim_end()));
            }
        }
    }

    fn add_paragraph(&mut self, text: &str) {
        if !text.is_empty() {
            self.text.push_str(&format!("\n{}\n", text.trim_end()));
        }
    }
}

/// Returns a command's description, with the aliases that the introduction does not list.
fn about(command: &Command) -> String {
    // The summary of a group only enumerates the sections that follow it.
    let summary = command.get_about().filter(|_| !command.has_subcommands());
    let text = command.get_long_about().or(summary);
    let text = text.map(ToString::to_string).unwrap_or_default();

    let is_synonym = |alias: &str| {
        let mut all = SYNONYMS.iter();
        all.any(|verbs| verbs.contains(&alias) && verbs.contains(&command.get_name()))
    };
    let aliases = command.get_visible_aliases();
    let aliases = note("alias", aliases.filter(|alias| !is_synonym(alias)));
    format!("{}{aliases}", escape(&text))
}

/// Whether the name of a positional argument in the usage says as much as its help.
fn is_self_explanatory(argument: &Arg) -> bool {
    let help = argument.get_help().map(ToString::to_string);
    let help = help.unwrap_or_default();
    let has_default = help.contains("[default");
    argument.is_positional() && !has_default && help.split(' ').count() <= NAME_ONLY_WORDS
}

fn has_flag(usage: &str, flag: &str) -> bool {
    let mut words = usage.split([' ', '<', '>', '|']);
    words.any(|word| word.strip_prefix("--") == Some(flag))
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let all = command.get_arguments();
    all.filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
}

/// Returns the list item for an argument of a built command.
fn describe(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, "));
    let help = argument.get_long_help().or(argument.get_help());
    let help = escape(&help.map(ToString::to_string).unwrap_or_default());
    let help = help.replace("\n\n", "\n\n  ");
    let mut item = format!("- `{}{argument}`: {help}", short.unwrap_or_default());
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    item.push_str(&note("alias", aliases.iter().map(|one| format!("--{one}"))));
    item.push_str(&note("env", argument.get_env().map(|name| name.display())));
    if argument.get_action().takes_values() {
        if !argument.is_hide_default_value_set() {
            let defaults = argument.get_default_values().iter();
            item.push_str(&note("default", defaults.map(|value| value.display())));
        }
        let mut values = argument.get_possible_values();
        values.retain(|value| !value.is_hide_set());
        item.extend(values.iter().map(describe_value));
    }
    item + "\n"
}

fn describe_value(value: &PossibleValue) -> String {
    let help = value.get_help().map(|help| escape(&format!(": {help}")));
    format!("\n  - `{}`{}", value.get_name(), help.unwrap_or_default())
}

/// Returns a note in the style of `--help`, such as a default value, or nothing if there are no values.
fn note(label: &str, values: impl IntoIterator<Item = impl ToString>) -> String {
    let values: Vec<_> = values.into_iter().map(|one| one.to_string()).collect();
    match values.join(",").as_str() {
        "" => String::new(),
        values => format!(" [{label}: `{values}`]"),
    }
}

/// Escapes the characters that Markdown would interpret, except in code spans.
fn escape(help: &str) -> String {
    let mut escaped = String::new();
    let mut in_code = false;
    for character in help.chars() {
        in_code ^= character == '`';
        if !in_code && matches!(character, '*' | '<' | '\\') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::command_tree;

    #[test]
    fn repeated_options_are_described_once() {
        let page = render(command_tree());
        for option in ["--server <HOST:PORT>", "--output <FORM>", "--deny <USER>"] {
            assert_eq!(page.matches(&format!("{option}`:")).count(), 1, "{option}");
        }
        assert!(page.contains("`floe topic delete <TOPIC> [--if-exists] [--dry-run] [--yes]`"));
    }

    #[test]
    fn only_positional_arguments_that_need_an_explanation_have_one() {
        let page = render(command_tree());
        assert!(!page.contains("- `<QUEUE>`"));
        assert!(page.contains("- `[SOURCE]`: The source [default: all]"));
    }

    #[test]
    fn markup_is_escaped_outside_code() {
        assert_eq!(escape("'*' or `*` <a>"), "'\\*' or `*` \\<a>");
    }
}
