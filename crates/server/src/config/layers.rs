//! Merges the defaults, the file, the environment and the flags, in rising precedence, and records the source
//! of each value.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use floe_broker::api::{AuthenticationMethods, ListenerId};
use floe_process::failure::{CommandError, ExitStatus};

use super::file::{self, nearest_key};
use super::keys::{KEYS, Key, TLS_PRINCIPAL, find};
use super::listeners::{self, LISTENERS_MAX, ListenerKeys};
use super::misspelt::meant_by;
use super::value::{Value, has_placeholder};
use super::{SettingArgs, host_name};

/// Where a value is from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Nobody set it.
    Default,
    /// A file and its line.
    File(PathBuf, usize),
    /// An environment variable.
    Env(String),
    /// The command line.
    Flag,
    /// This host name, because of `node.from_host_name`.
    HostName(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Env(name) => write!(f, "{name}"),
            Self::Flag => f.write_str("command line"),
            Self::HostName(name) => write!(f, "host name {name}"),
        }
    }
}

/// One value.
#[derive(Clone, Debug)]
pub struct Setting {
    /// As written.
    pub text: String,
    /// As checked.
    value: Value,
    /// Where from.
    pub source: Source,
}

impl Setting {
    fn default_of(key: &Key) -> Self {
        let value = key.kind.parse(key.default);
        Self {
            text: key.default.to_owned(),
            value: value.expect("defaults are checked by a test"),
            source: Source::Default,
        }
    }
}

/// A value for every key.
#[derive(Clone, Debug)]
pub struct Settings {
    by_path: BTreeMap<&'static str, Setting>,
    /// The named listeners that any layer mentions. `by_path` has a value for each of their keys.
    listeners: BTreeMap<String, ListenerKeys>,
    /// The nodes that would share these settings, as derived from the host name.
    pub(super) siblings: Vec<floe_broker::Seed>,
    /// What they were read by.
    pub(crate) args: SettingArgs,
    /// Environment variables that look like misspelt settings, each with the key that was probably meant.
    misspelt: Vec<(String, &'static Key)>,
}

/// Reads flags, environment and file, once.
pub fn load(args: &SettingArgs) -> Result<Settings, CommandError> {
    let mut settings = Settings {
        args: args.clone(),
        ..Settings::defaults()
    };
    if let Some(path) = &args.config {
        let of_env = std::env::var_os("FLOE_CONFIG").is_some_and(|named| named == **path);
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| unreadable(path, &error, of_env))?;
        settings.add_file(path, &text)?;
    }

    // Unit tests must not depend on the developer's variables, so they pass their own to `add_env`.
    if !cfg!(test) {
        // A variable name that is not UTF-8 is converted lossily, and then refused as an unknown key.
        let variables =
            std::env::vars_os().map(|(name, text)| (name.to_string_lossy().into(), text));
        settings.add_env(variables)?;
    }

    settings.add_flags(args)?;
    host_name::apply(&mut settings)?;
    Ok(settings)
}

impl Settings {
    /// Every key at its default.
    pub(crate) fn defaults() -> Self {
        let by_path = KEYS.iter().map(|key| (key.path, Setting::default_of(key)));
        Self {
            by_path: by_path.collect(),
            listeners: BTreeMap::new(),
            args: SettingArgs::default(),
            misspelt: Vec::new(),
            siblings: Vec::new(),
        }
    }

    /// Returns the key at `path` if the path has the form `listeners.NAME.KEY`. The first mention of a name creates
    /// the listener.
    fn listener_key(
        &mut self,
        path: &str,
        source: &Source,
    ) -> Result<Option<&'static Key>, CommandError> {
        let Some((name, typed)) = listeners::split_path(path) else {
            return Ok(None);
        };
        let refused = |fault: String| {
            CommandError::usage(format!("{path}: {fault}")).at(format!("set by {source}"))
        };
        if !self.listeners.contains_key(name) {
            listeners::check_name(name).map_err(refused)?;
            if self.listeners.len() == LISTENERS_MAX {
                return Err(refused(format!(
                    "a node can have at most {LISTENERS_MAX} named listeners"
                )));
            }
            let keys = ListenerKeys::new(name);
            for key in keys.all() {
                self.by_path.insert(key.path, Setting::default_of(key));
            }
            self.listeners.insert(name.to_owned(), keys);
        }
        let mut keys = self.listeners[name].all().into_iter();
        match keys.find(|key| key.path == path) {
            Some(key) => Ok(Some(key)),
            None => Err(refused(listeners::unknown_key(typed))),
        }
    }

    /// Stores a value. A value with placeholders for the host name is checked later, when they are expanded.
    fn put(&mut self, key: &'static Key, text: String, source: Source) -> Result<(), CommandError> {
        if !host_name::is_template(key, &text) {
            return self.put_checked(key, text, source);
        }
        let setting = Setting {
            value: Value::Text(text.trim().to_owned()),
            text,
            source,
        };
        self.by_path.insert(key.path, setting);
        Ok(())
    }

    /// Checks a value and stores it.
    pub(super) fn put_checked(
        &mut self,
        key: &'static Key,
        text: String,
        source: Source,
    ) -> Result<(), CommandError> {
        let value = key.kind.parse(&text).map_err(|fault| {
            CommandError::usage(format!("{} = '{text}': {fault}", key.path))
                .at(format!("set by {source}"))
                .next("list the keys:  floe config show")
        })?;
        let setting = Setting {
            text,
            value,
            source,
        };
        self.by_path.insert(key.path, setting);
        Ok(())
    }

    fn add_file(&mut self, path: &Path, text: &str) -> Result<(), CommandError> {
        let entries = file::read(text).map_err(|fault| {
            let place = format!("{}:{}", path.display(), fault.line);
            unknown(format!("{place}: {}", fault.what), fault.meant)
        })?;
        // Refuse a file without settings as truncated if the file is blank or lacks the final newline. Accept any
        // other file that has only comments, because it may be a template.
        if entries.is_empty() && (text.trim().is_empty() || !text.ends_with('\n')) {
            let what = format!("{} sets nothing; it may be truncated", path.display());
            return Err(CommandError::usage(what)
                .at("to use only the defaults, start the node without a file")
                .next("list the keys:  floe config show"));
        }
        for entry in entries {
            let source = Source::File(path.to_owned(), entry.line);
            let key = self
                .listener_key(&entry.path, &source)?
                .or(find(&entry.path));
            let key = key.expect("the file reader gives known keys only");
            self.put(key, entry.text, source)?;
        }
        Ok(())
    }

    fn add_env(
        &mut self,
        variables: impl IntoIterator<Item = (String, OsString)>,
    ) -> Result<(), CommandError> {
        let mut short = Vec::new();
        let mut long = Vec::new();
        for (name, text) in variables {
            if let Some(key) = KEYS.iter().find(|key| key.short_env == Some(name.as_str())) {
                short.push((key, name, text));
            } else if name.starts_with("FLOE_") && name.contains("__") {
                let path = name["FLOE_".len()..].replace("__", ".").to_lowercase();
                let named = self.listener_key(&path, &Source::Env(name.clone()))?;
                let Some(key) = named.or(KEYS.iter().find(|key| key.env_name() == name)) else {
                    let what = format!("environment variable {name} does not match any key");
                    return Err(unknown(what, nearest_key(&path)));
                };
                long.push((key, name, text));
            } else if let Some(key) = meant_by(&name) {
                self.misspelt.push((name, key));
            }
        }
        for (key, name, text) in short.into_iter().chain(long) {
            let text = text.into_string().map_err(|text| {
                let text = text.to_string_lossy();
                let what = format!("environment variable {name} is not UTF-8 text: '{text}'");
                CommandError::usage(what).next("list the keys:  floe config show")
            })?;
            self.put(key, text, Source::Env(name))?;
        }
        Ok(())
    }

    fn add_flags(&mut self, args: &SettingArgs) -> Result<(), CommandError> {
        for pair in &args.set {
            let Some((path, text)) = pair.split_once('=') else {
                let what = format!("--set {pair}: expected SECTION.KEY=VALUE");
                return Err(CommandError::usage(what));
            };
            let Some(key) = self.listener_key(path, &Source::Flag)?.or(find(path)) else {
                let what = format!("--set {pair}: unknown key {path}");
                return Err(unknown(what, nearest_key(path)));
            };
            self.put(key, text.to_owned(), Source::Flag)?;
        }
        match &args.data_dir {
            Some(dir) => self.put(&KEYS[data_dir_place()], dir.clone(), Source::Flag),
            None => Ok(()),
        }
    }

    /// Warnings about settings that have no effect.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let misspelt = self.misspelt.iter().map(|(name, key)| {
            let right = key.env_name();
            format!(
                "warning: environment variable {name} has no effect; {} is set by {right}",
                key.path
            )
        });
        // A value that looks like an unexpanded variable causes only a warning, because an existing cluster may
        // really use such a value as a name. `tls.principal` is exempt, because its rules use `$` in replacements.
        let unexpanded = self.iter().filter(|(key, setting)| {
            key.path != TLS_PRINCIPAL.path && has_placeholder(&setting.text)
        });
        misspelt.chain(unexpanded.map(|(key, setting)| {
            format!(
                "warning: {} = '{}' is used literally; Floe does not expand variables",
                key.path, setting.text
            )
        }))
    }

    /// Iterates over every configuration key with its setting, in the order of `KEYS`. The keys of the named
    /// listeners come last.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Key, &Setting)> {
        let named = self.listeners.values().flat_map(|keys| keys.all());
        let all = KEYS.iter().chain(named);
        all.map(|key| (key, &self.by_path[key.path]))
    }

    /// The named listeners with their ids, ordered by name.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (ListenerId, &str, ListenerKeys)> {
        let numbered = (0..=u8::MAX).zip(&self.listeners);
        numbered.map(|(index, (name, keys))| (ListenerId::Named(index), name.as_str(), *keys))
    }

    /// One setting as it was made.
    pub fn setting(&self, key: &Key) -> &Setting {
        &self.by_path[key.path]
    }

    /// The value of a text setting. The string is empty if the setting is optional and unset.
    pub fn text(&self, key: &Key) -> &str {
        match &self.by_path[key.path].value {
            Value::Text(text) => text,
            other => unreachable!("{} holds {other:?}", key.path),
        }
    }

    /// Text or nothing.
    pub fn optional(&self, key: &Key) -> Option<String> {
        let text = self.text(key);
        (!text.is_empty()).then(|| text.to_owned())
    }

    /// A switch.
    pub fn flag(&self, key: &Key) -> bool {
        match self.by_path[key.path].value {
            Value::Bool(flag) => flag,
            ref other => unreachable!("{} holds {other:?}", key.path),
        }
    }

    /// A boolean setting, or `None` if it is empty.
    pub(crate) fn optional_flag(&self, key: &Key) -> Option<bool> {
        match self.by_path[key.path].value {
            Value::Bool(flag) => Some(flag),
            _ => None,
        }
    }

    /// A count, bytes or milliseconds.
    pub fn number(&self, key: &Key) -> u64 {
        match self.by_path[key.path].value {
            Value::Number(number) => number,
            ref other => unreachable!("{} holds {other:?}", key.path),
        }
    }

    /// The authentication methods of a listener.
    pub(crate) fn methods(&self, key: &Key) -> AuthenticationMethods {
        match self.by_path[key.path].value {
            Value::Methods(methods) => methods,
            ref other => unreachable!("{} holds {other:?}", key.path),
        }
    }

    /// Node ids and peer addresses.
    pub(crate) fn seeds(&self, key: &Key) -> &[(u32, String)] {
        match &self.by_path[key.path].value {
            Value::Seeds(seeds) => seeds,
            other => unreachable!("{} holds {other:?}", key.path),
        }
    }
}

/// The error for a configuration file that cannot be read. A node that continued without the file would start a
/// separate, single-node cluster.
fn unreadable(path: &Path, error: &std::io::Error, of_env: bool) -> CommandError {
    let status = match error.kind() {
        std::io::ErrorKind::NotFound => ExitStatus::NotFound,
        _ => ExitStatus::Failed,
    };
    let failed = CommandError::new(status, format!("cannot read {}: {error}", path.display()));
    if error.kind() == std::io::ErrorKind::InvalidData {
        return failed.next("save the file as UTF-8; it may be in UTF-16 or Latin-1 now");
    }
    match of_env {
        true => failed.at("the path comes from the environment variable FLOE_CONFIG").next(
            "correct the path:  export FLOE_CONFIG=FILE  (or, to run without a file:  unset FLOE_CONFIG)",
        ),
        false => failed.next("correct the path:  floe serve --config FILE"),
    }
}

fn data_dir_place() -> usize {
    let place = KEYS.iter().position(|key| *key == super::keys::DATA_DIR);
    place.expect("the table has the key")
}

fn unknown(what: String, meant: Option<&str>) -> CommandError {
    let error = CommandError::usage(what);
    let error = match meant {
        Some(meant) => error.at(format!("did you mean '{meant}'?")),
        None => error,
    };
    error.next("list the keys:  floe config show")
}

#[cfg(test)]
mod tests;
