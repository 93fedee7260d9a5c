//! Reads the first superuser from a file with `NAME:PASSWORD`, for unattended installations.
//!
//! The file is used only if the cluster has never had a user, and an installer may remove the file afterwards. A
//! missing or invalid file is therefore an error on the node's first start, and only a warning on later starts.

use std::fs;
use std::path::Path;

use floe_access::{AccessEdit, Secret, UserName, credential_in, password_edits};
use floe_env::Env;
use floe_process::failure::CommandError;
use floe_process::secret_file::warn_if_open;
use floe_process::stderr::say;

use super::{Settings, keys};

/// The changes to the cluster's user list that create the first superuser. Empty if no such user is configured.
pub(crate) fn first_user(settings: &Settings, env: &Env) -> Result<Vec<AccessEdit>, CommandError> {
    let Some(path) = settings.optional(&keys::FIRST_USER_FILE) else {
        return Ok(Vec::new());
    };
    let path = Path::new(&path);
    let is_new = !Path::new(settings.text(&keys::DATA_DIR))
        .join("node.meta")
        .exists();
    match read(path) {
        Ok((name, password)) => {
            warn_if_open(path);
            let salts = [env.rng.bytes16(), env.rng.bytes16()];
            let mut edits = password_edits(&name, &password, salts);
            edits.push(AccessEdit::SetSuperuser {
                user: name,
                is_superuser: true,
            });
            Ok(edits)
        }
        Err(what) if is_new => Err(CommandError::usage(what)
            .at("access.first_user_file must contain one line: NAME:PASSWORD")
            .next("or create the first superuser after the start:  floe user create --help")),
        Err(what) => {
            say(format_args!(
                "warning: {what}; the file is needed only until the first user exists"
            ));
            Ok(Vec::new())
        }
    }
}

/// The warning of `floe serve --check` about an unusable file. It is not an error, because a configuration is often
/// checked before its secrets are installed, or by a user who may not read them.
pub(crate) fn check(settings: &Settings) -> Option<String> {
    let path = settings.optional(&keys::FIRST_USER_FILE)?;
    let what = read(Path::new(&path)).err()?;
    Some(format!(
        "{what}; a new node does not start unless access.first_user_file contains NAME:PASSWORD"
    ))
}

fn read(path: &Path) -> Result<(UserName, Secret), String> {
    let shown = path.display();
    let file = fs::read(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
    let content = credential_in(&file);
    let text = std::str::from_utf8(content.expose());
    let text = text.map_err(|_| format!("cannot read {shown}: save it as UTF-8"))?;
    let mut lines = text.lines();
    let line = lines
        .find(|line| !line.trim().is_empty())
        .unwrap_or_default();
    match line.split_once(':') {
        Some((name, password)) if !password.is_empty() => {
            let name = UserName::new(name).map_err(|fault| format!("{shown}: {fault}"))?;
            Ok((name, Secret::new(password)))
        }
        _ => Err(format!("{shown} does not have the form NAME:PASSWORD")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_what_stands_behind_the_first_colon() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("first");
        let read_of = |text: &str| {
            fs::write(&path, text).unwrap();
            read(&path)
        };
        let (name, password) = read_of("admin:a:b c\n").unwrap_or_else(|what| panic!("{what}"));
        assert_eq!((name.as_str(), password.expose()), ("admin", &b"a:b c"[..]));
        let (name, password) =
            read_of("\u{feff}admin:a\r\n\r\n").unwrap_or_else(|what| panic!("{what}"));
        assert_eq!((name.as_str(), password.expose()), ("admin", &b"a"[..]));
        for wrong in ["", "admin", "admin:", ":x", "a\tb:x"] {
            assert!(read_of(wrong).is_err(), "{wrong}");
        }
    }
}
