//! Renders the command tree as the Markdown sections of `docs/cli.md`.
//!
//! Invariant: an option is described once. The connection and output options have their own section, and a command
//! that repeats another option links to the command that describes it.

use std::collections::BTreeMap;

use clap::builder::PossibleValue;
use clap::{Arg, Args as _, Command};

use crate::arguments::{ConnectArgs, OutputArgs};

const SHARED: &str = "
## Shared options

A command with `[-o FORM]` in its usage accepts `--output`, and one with `[CONNECTION]` accepts the other options
of this list.

";

/// The paragraphs at the end of a command's help that the page omits, by their first words.
const OMITTED: [&str; 2] = ["Connection options", "Examples:"];

/// Returns the shared options, followed by a section for each command.
pub(super) fn render(mut root: Command) -> String {
    root.build();
    let mut shared = OutputArgs::augment_args(ConnectArgs::augment_args(Command::new("shared")));
    shared.build();
    let shared: Vec<_> = arguments(&shared).map(describe).collect();
    let mut page = Page {
        text: format!("{SHARED}{}", shared.concat()),
        shared,
        described_by: BTreeMap::new(),
    };
    page.add_subcommands(&mut root, "floe");
    page.text
}

struct Page {
    text: String,
    /// The descriptions of the shared options.
    shared: Vec<String>,
    /// The first command that printed each description of an option.
    described_by: BTreeMap<String, String>,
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
            let about = command.get_long_about().or(command.get_about());
            let about = about.map(ToString::to_string).unwrap_or_default();
            let aliases = note("alias", command.get_visible_aliases());
            self.add_paragraph(&format!("{}{aliases}", escape(&about)));
            if command.has_subcommands() {
                self.add_subcommands(command, &path);
            } else {
                self.add_usage(command, &path);
                self.add_ending(command);
            }
        }
    }

    fn add_usage(&mut self, command: &mut Command, path: &str) {
        let mut usage = command.render_usage().to_string().replace("Usage: ", "");
        let mut list = String::new();
        let mut repeated = BTreeMap::<String, Vec<String>>::new();
        for argument in arguments(command) {
            let description = describe(argument);
            let is_shared = self.shared.contains(&description);
            match (argument.get_long(), self.described_by.get(&description)) {
                (Some("server"), _) if is_shared => usage.push_str(" [CONNECTION]"),
                (Some("output"), _) if is_shared => usage.push_str(" [-o FORM]"),
                (Some(flag), Some(earlier)) => {
                    let flags = repeated.entry(earlier.clone()).or_default();
                    flags.push(format!("`--{flag}`"));
                }
                _ => {
                    list.push_str(&description);
                    self.described_by.insert(description, path.to_owned());
                }
            }
        }
        for (earlier, flags) in repeated {
            let (flags, anchor) = (flags.join(", "), earlier.replace(' ', "-"));
            list.push_str(&format!("- {flags}: see [{earlier}](#{anchor})\n"));
        }
        self.add_paragraph(&format!("`{usage}`"));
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
        assert!(page.contains("see [floe acl add](#floe-acl-add)"));
    }

    #[test]
    fn markup_is_escaped_outside_code() {
        assert_eq!(escape("'*' or `*` <a>"), "'\\*' or `*` \\<a>");
    }
}
