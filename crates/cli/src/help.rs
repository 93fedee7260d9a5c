//! Completes the `--help` text that clap derives from the arguments: it adds examples, and shortens the connection
//! options, which would otherwise fill most of every command's help.
//!
//! Invariant: only the help text changes. Every command accepts the same arguments as before, and shell completions
//! are generated from the unchanged tree.

mod examples;

use clap::{Arg, Args as _, Command};

use crate::arguments::ConnectArgs;
use crate::commands;

/// The id of the only connection option that every command describes in full.
const SERVER: &str = "server";

/// The tree of all commands, with their complete help.
pub(crate) fn command_tree() -> Command {
    let connection = ConnectArgs::augment_args(Command::new("connection"));
    let options: Vec<Arg> = connection.get_arguments().cloned().collect();
    let root = commands::tree().mut_subcommands(|command| complete(command, "floe", &options));
    let ending = root.get_after_help().map(ToString::to_string);
    let ending = ending.unwrap_or_default();
    root.after_long_help(format!("{}\n{ending}", describe(&options)))
}

/// Completes the help of `command` and its subcommands. `parent` is what the user types before the command's name.
fn complete(mut command: Command, parent: &str, options: &[Arg]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        return command.mut_subcommands(|inner| complete(inner, &path, options));
    }
    let mut sections = Vec::new();
    let group = ConnectArgs::group_id();
    if command
        .get_groups()
        .any(|one| Some(one.get_id()) == group.as_ref())
    {
        let shortened = || options.iter().filter(|option| option.get_id() != SERVER);
        command = command.mut_args(|arg| {
            match shortened().any(|option| option.get_id() == arg.get_id()) {
                true => arg.hide(true),
                false => arg,
            }
        });
        let flags: Vec<_> = shortened().filter_map(Arg::get_long).collect();
        sections.push(format!(
            "Connection options, described in 'floe --help':\n  --{}",
            flags.join(", --")
        ));
    }
    sections.extend(command.get_after_help().map(ToString::to_string));
    let examples: Vec<_> = examples::of(&path).collect();
    if !examples.is_empty() {
        sections.push(format!("Examples:\n  {}", examples.join("\n  ")));
    }
    match sections.is_empty() {
        true => command,
        false => command.after_help(sections.join("\n\n")),
    }
}

/// Describes the connection options, each with its environment variable.
fn describe(options: &[Arg]) -> String {
    let mut text =
        "Connection options, before or after every command that connects to a cluster:\n"
            .to_owned();
    for option in options {
        let (Some(flag), Some(help)) = (option.get_long(), option.get_help()) else {
            continue;
        };
        text.push_str(&format!("  --{flag}"));
        for value in option.get_value_names().unwrap_or_default() {
            text.push_str(&format!(" <{value}>"));
        }
        if let Some(variable) = option.get_env() {
            text.push_str(&format!("  [env: {}]", variable.to_string_lossy()));
        }
        text.push_str(&format!("\n          {help}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::isolated;

    fn help_of(words: &[&str]) -> String {
        let line = [&["floe"][..], words, &["--help"][..]].concat();
        let shown = command_tree().try_get_matches_from(line).unwrap_err();
        shown.to_string()
    }

    fn add_commands_without_examples(command: &Command, path: &str, found: &mut Vec<String>) {
        if !command.has_subcommands() && examples::of(path).next().is_none() {
            found.push(path.to_owned());
        }
        for inner in command.get_subcommands().filter(|one| !one.is_hide_set()) {
            add_commands_without_examples(inner, &format!("{path} {}", inner.get_name()), found);
        }
    }

    /// The arguments of the `floe` command in a shell line, in which single quotes group words.
    fn arguments(line: &str) -> Vec<&str> {
        let line = examples::invocation(line);
        let line = line.split_once(" > ").map_or(line, |(before, _)| before);
        let line = line.split_once(" < ").map_or(line, |(before, _)| before);
        let mut words = Vec::new();
        for (place, part) in line.split('\'').enumerate() {
            match place % 2 {
                0 => words.extend(part.split_whitespace()),
                _ => words.push(part),
            }
        }
        words
    }

    #[test]
    fn every_command_has_an_example() {
        let mut found = Vec::new();
        add_commands_without_examples(&command_tree(), "floe", &mut found);
        assert!(found.is_empty(), "add examples for {found:?}");
    }

    #[test]
    fn every_example_is_accepted_and_fits_on_a_line() {
        for &example in examples::EXAMPLES {
            let parsed = isolated::matches(arguments(example));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
            assert!(example.len() <= 98, "{example}");
        }
    }

    #[test]
    fn connection_options_are_named_by_each_command_and_described_once() {
        let list = help_of(&["topic", "list"]);
        assert!(list.contains("--server <HOST:PORT>"), "{list}");
        assert!(list.contains("--password-file,"), "{list}");
        assert!(!list.contains("FLOE_PASSWORD_FILE"), "{list}");
        assert!(list.contains("Examples:\n  floe topic list"), "{list}");
        let root = help_of(&[]);
        assert!(root.contains("FLOE_PASSWORD_FILE"), "{root}");
        assert!(root.contains("Exit codes"), "{root}");
        assert!(!help_of(&["serve"]).contains("Connection options"));
        let line = ["floe", "topic", "list", "--timeout", "1s"];
        assert!(isolated::matches(line).is_ok());
    }

    #[test]
    fn a_command_keeps_its_own_closing_text() {
        let create = help_of(&["topic", "create"]);
        assert!(create.contains("Settings and their defaults"), "{create}");
    }
}
