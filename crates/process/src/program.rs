//! Rewrites suggested commands so that they can be pasted into the user's shell.
//!
//! Messages write commands as `floe ...`, after two spaces or a pipe. If the program was started by a path
//! and is not on `PATH`, as with `scripts/demo`, that path replaces `floe`.

use std::borrow::Cow;
use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::OnceLock;

const NAME: &str = "floe";

/// Replaces `floe` in the suggested commands of `text` with [`name`].
pub fn typeable(text: &str) -> Cow<'_, str> {
    replace(text, name())
}

/// The name or path that runs this program from any directory.
pub fn name() -> &'static str {
    static FOUND: OnceLock<String> = OnceLock::new();
    FOUND.get_or_init(|| {
        let called = env::args_os().next().unwrap_or_default();
        name_of(Path::new(&called), &env::var_os("PATH").unwrap_or_default())
    })
}

fn replace<'a>(text: &'a str, name: &str) -> Cow<'a, str> {
    if name == NAME {
        return Cow::Borrowed(text);
    }
    let behind = |text: &str, before: &str| {
        text.replace(&format!("{before}{NAME} "), &format!("{before}{name} "))
    };
    Cow::Owned(behind(&behind(text, "  "), "| "))
}

fn name_of(called: &Path, search: &OsStr) -> String {
    // A bare name means that the shell found the program on `PATH`.
    if called.components().count() < 2 {
        return NAME.to_owned();
    }
    let called = std::path::absolute(called).unwrap_or_else(|_| called.to_owned());
    let mut programs = env::split_paths(search).map(|dir| dir.join(NAME));
    let is_on_path = programs
        .find_map(|program| program.canonicalize().ok())
        .is_some_and(|first| called.canonicalize().is_ok_and(|called| called == first));
    match called.to_str() {
        Some(path) if !is_on_path => quoted(path),
        _ => NAME.to_owned(),
    }
}

/// `text` as one word of a shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-./:=,@%+".contains(c);
    match text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_program_off_the_path_is_shown_with_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join(NAME);
        fs::write(&program, "").unwrap();
        let path = program.to_str().unwrap();
        assert_eq!(name_of(&program, OsStr::new("/nowhere")), path);
        assert_eq!(name_of(&program, dir.path().as_os_str()), "floe");
        assert_eq!(name_of(Path::new("floe"), OsStr::new("/nowhere")), "floe");
        // Another one is found first.
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join(NAME), "").unwrap();
        let search = env::join_paths([other.path(), dir.path()]).unwrap();
        assert_eq!(name_of(&program, &search), path);
        assert_eq!(quoted("/my files/floe"), "'/my files/floe'");
    }

    #[test]
    fn only_commands_are_replaced() {
        let text = "floe stopped\n  see it:  floe topic list\n  echo hello | floe produce t";
        let shown = "floe stopped\n  see it:  /x/floe topic list\n  echo hello | /x/floe produce t";
        assert_eq!(replace(text, "/x/floe"), shown);
        assert_eq!(replace(text, "floe"), text);
    }
}
