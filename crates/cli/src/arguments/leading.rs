//! Lets the connection and output options precede the command, as in `floe --profile prod topic list`.
//!
//! They are moved behind the command's name. Clap's global options would instead be accepted, and ignored, by commands that
//! do not connect.
//!
//! Invariant: the words after the command's name are never changed.

use std::ffi::OsString;

use clap::{Args as _, Command};

use super::{ConnectArgs, OutputArgs};

/// Returns the command line with its leading options behind the command's name.
pub(crate) fn moved_behind_command(words: &[OsString], tree: &Command) -> Vec<OsString> {
    let shared = OutputArgs::augment_args(ConnectArgs::augment_args(Command::new("shared")));
    let (program, mut rest) = words.split_at(words.len().min(1));
    let mut line = program.to_vec();
    let mut options = Vec::new();
    let mut command = tree;

    while command.has_subcommands()
        && let Some(word) = rest.first()
    {
        if let Some(inner) = command.find_subcommand(word) {
            command = inner;
            line.push(word.clone());
            rest = &rest[1..];
        } else if let Some(length) = option_length(&word.to_string_lossy(), &shared)
            && let Some((option, after)) = rest.split_at_checked(length)
        {
            options.extend_from_slice(option);
            rest = after;
        } else {
            break;
        }
    }

    // Without a complete command, clap should report that, or print the help.
    if !command.has_subcommands() {
        line.extend(options);
    }
    line.extend_from_slice(rest);
    line
}

/// The number of words of the shared option that starts with `word`. All of them take a value.
fn option_length(word: &str, shared: &Command) -> Option<usize> {
    if let Some(value) = word.strip_prefix("-o") {
        return Some(if value.is_empty() { 2 } else { 1 });
    }

    let name = word.strip_prefix("--")?.split('=').next()?;
    let is_shared = shared.get_arguments().any(|arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name)
    });
    is_shared.then_some(if word.contains('=') { 1 } else { 2 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::command_tree;

    #[test]
    fn only_the_options_before_the_commands_name_are_moved() {
        let tree = command_tree();
        let words =
            |line: &str| Vec::from_iter(format!("floe {line}").split(' ').map(OsString::from));

        for (typed, meant) in [
            ("--profile topic topic ls", "topic ls --profile topic"),
            (
                "-o json acl --bootstrap-server=a:1 list --of b",
                "acl list -o json --bootstrap-server=a:1 --of b",
            ),
            (
                "--user a queue work q -- send --user b",
                "queue work --user a q -- send --user b",
            ),
            ("--profile prod topic --help", "topic --help"),
            ("--users a topic list", "--users a topic list"),
            ("--profile", "--profile"),
        ] {
            assert_eq!(moved_behind_command(&words(typed), &tree), words(meant));
        }
    }
}
