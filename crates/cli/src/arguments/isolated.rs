//! Parses command lines for unit tests, which must not depend on variables such as the developer's `FLOE_LOG`.

use clap::{ArgMatches, Command, Parser};

/// Parses `words` with the tree of all commands.
pub(crate) fn matches<'a>(
    words: impl IntoIterator<Item = &'a str>,
) -> Result<ArgMatches, clap::Error> {
    without_variables(crate::help::command_tree()).try_get_matches_from(words)
}

/// Parses `words`, which must be valid.
pub(crate) fn parse<'a, T: Parser>(words: impl IntoIterator<Item = &'a str>) -> T {
    let parsed = without_variables(T::command()).try_get_matches_from(words);
    T::from_arg_matches(&parsed.unwrap()).unwrap()
}

fn without_variables(command: Command) -> Command {
    command
        .mut_args(|arg| arg.env(None::<&'static str>))
        .mut_subcommands(without_variables)
}
