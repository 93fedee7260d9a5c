//! Runs the `duckdb` program.
//!
//! Invariant: an answer is printed whole. As JSON it is valid, and as a table it has no control characters of producers.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use floe_process::failure::CommandError;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::arguments::OutputForm;
use crate::ui::output::Stdout;

const PROGRAM: &str = "duckdb";
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

fn cannot_run(error: &io::Error) -> CommandError {
    CommandError::failed(format!("cannot run the program {PROGRAM}: {error}"))
        .next("install DuckDB so that it is on the PATH:  pip install duckdb-cli")
}

/// Fails before any record is read if DuckDB is missing.
pub(super) async fn check_installed() -> Result<(), CommandError> {
    let mut command = Command::new(PROGRAM);
    command.arg("-version").stdin(Stdio::null());

    let ran = tokio::time::timeout(VERSION_TIMEOUT, command.kill_on_drop(true).output()).await;
    let ran = ran.unwrap_or_else(|elapsed| Err(elapsed.into()));
    ran.map(drop).map_err(|error| cannot_run(&error))
}

/// The shell's command that runs a file. Unlike `-init`, it prints nothing.
fn read_command(file: &Path) -> String {
    let mut command = String::from(".read \"");
    for character in file.to_string_lossy().chars() {
        if character.is_ascii_control() || matches!(character, '"' | '\\') {
            command.push_str(&format!("\\{:03o}", u32::from(character)));
        } else {
            command.push(character);
        }
    }
    command + "\""
}

/// Lets the user type queries until the shell ends.
pub(super) async fn open_shell(views: &Path) -> Result<(), CommandError> {
    let mut command = Command::new(PROGRAM);
    command.args(["-cmd", &read_command(views)]);

    let status = command.kill_on_drop(true).status().await;
    check(status.map_err(|error| cannot_run(&error))?)
}

/// Prints the answer to a query.
pub(super) async fn answer(
    views: &Path,
    query: &str,
    form: OutputForm,
) -> Result<(), CommandError> {
    // DuckDB's default format leaves out rows and columns.
    let format = match form {
        OutputForm::Table => "-box",
        OutputForm::Json => "-json",
    };
    let mut command = Command::new(PROGRAM);
    command.args(["-no-init", "-batch", "-bail", format]);
    command.args(["-cmd", &read_command(views), "-c", query]);

    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let mut child = child.map_err(|error| cannot_run(&error))?;

    let mut out = Stdout::stream();
    if let Some(output) = child.stdout.take() {
        let mut lines = BufReader::new(output).split(b'\n');
        while let Some(line) = lines.next_segment().await.map_err(|it| cannot_run(&it))? {
            let line = String::from_utf8_lossy(&line);
            out.line(&match form {
                OutputForm::Table => line.replace(char::is_control, "\u{fffd}"),
                OutputForm::Json => with_quoted_words(&line),
            })?;
        }
    }
    out.flush()?;

    check(child.wait().await.map_err(|error| cannot_run(&error))?)
}

fn check(status: std::process::ExitStatus) -> Result<(), CommandError> {
    if status.success() {
        return Ok(());
    }
    Err(
        CommandError::failed(format!("{PROGRAM} has failed ({status})"))
            .next("see a table's columns:  floe query 'describe TABLE'"),
    )
}

/// Turns NaN and the infinities, for which JSON has no numbers, into strings.
fn with_quoted_words(line: &str) -> String {
    let mut json = String::with_capacity(line.len());
    let mut characters = line.char_indices();
    let mut is_in_string = false;

    while let Some((index, character)) = characters.next() {
        let mut words = ["NaN", "Infinity", "-Infinity"].into_iter();
        if !is_in_string && let Some(word) = words.find(|it| line[index..].starts_with(it)) {
            json.extend(["\"", word, "\""]);
            characters.nth(word.len() - 2);
            continue;
        }

        json.push(character);
        match character {
            '"' => is_in_string = !is_in_string,
            '\\' => json.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => {}
        }
    }
    json
}
