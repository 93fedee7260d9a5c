//! Reads and edits the file of profiles, and stores which profile is selected.
//!
//! Invariants:
//! - An edit keeps the other profiles and their comments as they were typed.
//! - No message quotes the file, because it may contain passwords.
//! - The selection has a file of its own, because earlier releases read every key of `profiles.toml` as a profile.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use floe_process::failure::CommandError;
use floe_process::nearest::nearest;
use floe_process::program::quoted;
use floe_process::{toml_text, whole_file};
use serde::{Deserialize, Serialize};
use toml::de::DeTable;

const SELECTION_FILE: &str = "selected-profile";

/// A section of the file.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) server: String,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) user: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    #[serde(skip_serializing)]
    pub(crate) password: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    /// Earlier releases refuse this key, so it is written only on request.
    pub(crate) confirm: Option<bool>,
}

impl Profile {
    pub(crate) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [
            &mut self.ca,
            &mut self.cert,
            &mut self.password_file,
            &mut self.token_file,
        ]
        .into_iter()
        .flatten()
    }
}

/// The content of the file.
pub(crate) struct Profiles {
    pub(crate) path: PathBuf,
    pub(crate) by_name: BTreeMap<String, Profile>,
    text: String,
}

impl Profiles {
    /// Reads the user's profiles. A missing file has none.
    pub(crate) fn load() -> Result<Self, CommandError> {
        let path = directory()?.join("profiles.toml");
        let text = read_if_present(&path)?;
        Self::parse(path, text)
    }

    fn parse(path: PathBuf, text: String) -> Result<Self, CommandError> {
        let by_name = toml::from_str(&text).map_err(|error| {
            let (line, what) = toml_text::locate(&error, &text);
            CommandError::usage(format!(
                "{}:{line}: not a valid profiles file: {what}",
                path.display()
            ))
            .next("see the format in docs/profiles.md")
        })?;

        Ok(Self {
            path,
            by_name,
            text,
        })
    }

    /// The profile with this name, with `~` expanded in its paths.
    pub(crate) fn get(&self, name: &str) -> Result<Profile, CommandError> {
        let Some(mut profile) = self.by_name.get(name).cloned() else {
            let missing =
                CommandError::usage(format!("no profile '{name}' in {}", self.path.display()));
            return Err(
                match nearest(name, self.by_name.keys().map(String::as_str)) {
                    Some(meant) => missing.at(format!("did you mean '{meant}'?")),
                    None => missing.next(format!(
                        "create it:  floe profile create {} --server HOST:PORT",
                        quoted(name)
                    )),
                },
            );
        };

        for path in profile.paths_mut() {
            if let Ok(rest) = path.strip_prefix("~")
                && let Some(home) = path_variable("HOME")
            {
                *path = home.join(rest);
            }
        }
        Ok(profile)
    }

    /// Appends a profile whose name is new.
    pub(crate) fn add(self, name: &str, profile: &Profile) -> Result<(), CommandError> {
        debug_assert!(!self.by_name.contains_key(name));
        let section = toml::to_string(&BTreeMap::from([(name, profile)]));
        let section = section
            .map_err(|error| CommandError::usage(format!("cannot store the profile: {error}")))?;

        let text = format!("{}\n\n{section}", self.text.trim_end());
        write(&self.path, text.trim_start())
    }

    pub(crate) fn remove(mut self, name: &str) -> Result<(), CommandError> {
        self.by_name.remove(name);

        // With dotted keys, the lines of several profiles can alternate.
        let text = without_section(&self.text, name).unwrap_or_default();
        match Self::parse(self.path.clone(), text) {
            Ok(edited) if edited.by_name == self.by_name => write(&self.path, &edited.text),
            _ => Err(
                CommandError::failed(format!("profile '{name}' is not a section of its own")).next(
                    format!("remove it from {} with an editor", self.path.display()),
                ),
            ),
        }
    }
}

/// Cuts the lines from a section's heading to its last value.
fn without_section(text: &str, name: &str) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let (key, section) = document
        .get_ref()
        .iter()
        .find(|(key, _)| key.get_ref() == name)?;
    let values = section.get_ref().as_table()?.values();
    let end = values.map(|value| value.span().end).max()?;

    let start = text[..key.span().start].rfind('\n').map_or(0, |at| at + 1);
    let after = text[end..].split_once('\n').map_or("", |(_, rest)| rest);
    Some(format!("{}{}", &text[..start], after.trim_start()))
}

/// The name that `floe profile use` has stored.
pub(crate) fn selected() -> Result<Option<String>, CommandError> {
    // A service may have no home directory, or one that it cannot enter.
    let path = match directory().map(|it| it.join(SELECTION_FILE)) {
        Ok(path) if path.exists() => path,
        _ => return Ok(None),
    };

    let text = read_if_present(&path)?;
    let name = text.trim_start_matches('\u{feff}').trim();
    Ok((!name.is_empty()).then(|| name.to_owned()))
}

/// Whether a command without `--server` does not go to the default address.
pub(crate) fn is_any_selected() -> bool {
    !matches!(selected(), Ok(None))
}

pub(crate) fn select(name: Option<&str>) -> Result<(), CommandError> {
    write(
        &directory()?.join(SELECTION_FILE),
        &format!("{}\n", name.unwrap_or_default()),
    )
}

fn path_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name)
        .filter(|it| !it.is_empty())
        .map(PathBuf::from)
}

fn directory() -> Result<PathBuf, CommandError> {
    match (path_variable("XDG_CONFIG_HOME"), path_variable("HOME")) {
        (Some(config), _) => Ok(config.join("floe")),
        (None, Some(home)) => Ok(home.join(".config/floe")),
        (None, None) => Err(CommandError::usage(
            "cannot locate the profiles file: HOME is not set",
        )),
    }
}

fn read_if_present(path: &Path) -> Result<String, CommandError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(CommandError::usage(format!(
            "cannot read {}: {error}",
            path.display()
        ))),
    }
}

fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    let failed = |error: io::Error| {
        CommandError::failed(format!("cannot write {}: {error}", path.display()))
    };
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }

    // The file is often a link into a repository of dotfiles.
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    whole_file::replace(&target, text.as_bytes(), 0o600).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(text: &str, name: &str) -> Result<Profile, CommandError> {
        Profiles::parse("p.toml".into(), text.to_owned())?.get(name)
    }

    #[test]
    fn the_file_may_have_a_byte_order_mark() {
        assert!(find("\u{feff}[prod]\r\nserver = 'a:1'\r\n\r\n", "prod").is_ok());
    }

    #[test]
    fn a_broken_file_is_explained_without_its_passwords() {
        let refused = |text, name| find(text, name).err().unwrap().message().unwrap();

        let said = refused("[prod]\nserver = 'a:1'\npassword = 'hush\n", "prod");
        assert!(
            said.contains("p.toml:3") && !said.contains("hush"),
            "{said}"
        );

        let said = refused("[prod]\nserver = 'a:1'\n", "prd");
        assert!(said.contains("did you mean 'prod'?"), "{said}");
    }

    #[test]
    fn a_removal_keeps_the_other_profiles_and_their_comments() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("profiles.toml");
        let remove = |text: &str| Profiles::parse(path.clone(), text.to_owned())?.remove("a");

        let other = "# Ask Ann.\n[b]\nserver = 'b:1'\npassword = 'hush'\n";
        remove(&format!("[a]\nuser = 'u'\nserver = 'a:1' # old\n\n{other}")).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), other);

        assert!(remove("a.server = 'a:1'\nb.server = 'b:1'\na.user = 'u'\n").is_err());
    }
}
