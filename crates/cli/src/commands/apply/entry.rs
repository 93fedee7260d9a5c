//! Splits a file of `floe apply` into entries such as `[[topic]]`, and remembers the line of each key.
//!
//! Invariants:
//! - `retention.ms` and `"retention.ms"` are the same key, although TOML reads the first as a nested table.
//! - No key is ignored: a reader takes the keys that it knows, and ends with [`Entry::finish`] or [`Entry::into_settings`].

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use floe_process::failure::CommandError;
use floe_process::nearest::nearest;
use floe_process::toml_text;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const KINDS: [&str; 5] = ["topic", "queue", "schema", "acl", "quota"];
pub(super) const SEE_FORMAT: &str = "see the format in docs/apply.md";

/// Values by the names of their settings.
pub(super) type Settings = BTreeMap<String, String>;

/// Where an entry and its keys are written.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    file: Arc<Path>,
    line: usize,
    key_lines: BTreeMap<String, usize>,
}

impl Origin {
    /// The file and line of a key, or of the entry if it lacks the key.
    pub(super) fn place(&self, key: &str) -> String {
        let line = self.key_lines.get(key).unwrap_or(&self.line);
        format!("{}:{line}", name_of(&self.file))
    }

    /// The directory to which the entry's paths are relative.
    pub(super) fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    pub(super) fn is_in_file_of(&self, other: &Self) -> bool {
        self.file == other.file
    }

    pub(super) fn fault(&self, key: &str, what: impl Display) -> CommandError {
        CommandError::usage(what.to_string())
            .located(self.place(key))
            .next(SEE_FORMAT)
    }

    /// Locates an error about the whole entry, at the longest key that its message mentions.
    pub(super) fn blame(&self, error: CommandError) -> CommandError {
        let message = error.message().unwrap_or_default();
        let problem = message.lines().next().unwrap_or_default();

        let mentioned = self
            .key_lines
            .keys()
            .filter(|key| problem.contains(key.as_str()));
        let key = mentioned.max_by_key(|key| key.len());
        error.located(self.place(key.map_or("", String::as_str)))
    }

    /// Refuses this entry if `seen` has an earlier one with the same identity.
    pub(super) fn check_unique<K: Ord>(
        &self,
        seen: &mut BTreeMap<K, Self>,
        identity: K,
        noun: &str,
    ) -> Result<(), CommandError> {
        match seen.insert(identity, self.clone()) {
            Some(first) => Err(self.repeats(&first, noun)),
            None => Ok(()),
        }
    }

    /// The error for an entry that describes the same resource as the `first`.
    pub(super) fn repeats(&self, first: &Self, noun: &str) -> CommandError {
        let place = if self.is_in_file_of(first) {
            format!("line {}", first.line)
        } else {
            first.place("")
        };
        self.fault("", format!("{place} already describes this {noun}"))
    }
}

fn name_of(path: &Path) -> String {
    if path == Path::new("-") {
        return "stdin".to_owned();
    }
    path.display().to_string()
}

enum Value {
    Text(String),
    List(Vec<String>),
    Entries(Vec<Entry>),
}

/// The keys of one entry that have not been taken yet.
pub(super) struct Entry {
    pub(super) origin: Origin,
    values: BTreeMap<String, Value>,
    /// The keys that were asked for, to suggest after a typo.
    known: Vec<&'static str>,
}

impl Entry {
    fn take(&mut self, key: &'static str) -> Option<Value> {
        self.known.push(key);
        self.values.remove(key)
    }

    pub(super) fn optional<T: FromStr<Err: Display>>(
        &mut self,
        key: &'static str,
    ) -> Result<Option<T>, CommandError> {
        let Some(value) = self.take(key) else {
            return Ok(None);
        };
        let Value::Text(text) = value else {
            let problem = format!("{key} takes one value, not a list");
            return Err(self.origin.fault(key, problem));
        };

        match text.parse::<T>() {
            Ok(parsed) => Ok(Some(parsed)),
            Err(why) => {
                let problem = format!("invalid value '{}' for {key}: {why}", text.escape_debug());
                Err(self.origin.fault(key, problem))
            }
        }
    }

    pub(super) fn required<T: FromStr<Err: Display>>(
        &mut self,
        key: &'static str,
    ) -> Result<T, CommandError> {
        self.optional(key)?.ok_or_else(|| {
            self.origin
                .fault(key, format!("this entry lacks the key '{key}'"))
        })
    }

    pub(super) fn positive(&mut self, key: &'static str) -> Result<Option<u32>, CommandError> {
        match self.optional::<u32>(key) {
            Ok(Some(0)) | Err(_) => Err(self
                .origin
                .fault(key, format!("{key} must be a whole number above 0"))),
            number => number,
        }
    }

    /// A single value counts as a list.
    pub(super) fn list(&mut self, key: &'static str) -> Result<Vec<String>, CommandError> {
        match self.take(key) {
            None => Ok(Vec::new()),
            Some(Value::Text(text)) => Ok(vec![text]),
            Some(Value::List(items)) => Ok(items),
            Some(Value::Entries(_)) => Err(self
                .origin
                .fault(key, format!("{key} must be a list of names"))),
        }
    }

    pub(super) fn entries(&mut self, key: &'static str) -> Result<Vec<Self>, CommandError> {
        match self.take(key) {
            None => Ok(Vec::new()),
            Some(Value::List(items)) if items.is_empty() => Ok(Vec::new()),
            Some(Value::Entries(entries)) => Ok(entries),
            Some(_) => Err(self
                .origin
                .fault(key, format!("{key} must be a list of tables"))),
        }
    }

    /// Refuses the remaining keys.
    pub(super) fn finish(self) -> Result<Origin, CommandError> {
        match self.values.keys().next() {
            Some(key) => Err(unknown(&self.origin, key, &self.known)),
            None => Ok(self.origin),
        }
    }

    /// Reads the remaining keys as settings. `canonical` checks a key and its value, and returns the value to store.
    pub(super) fn into_settings(
        self,
        canonical: fn(&str, &str) -> Result<String, CommandError>,
    ) -> Result<(Origin, Settings), CommandError> {
        let mut settings = Settings::new();

        for (key, value) in self.values {
            let text = match value {
                Value::Text(text) => text,
                Value::List(items) => items.join(","),
                Value::Entries(_) => return Err(unknown(&self.origin, &key, &self.known)),
            };

            match canonical(&key, &text) {
                Ok(value) => settings.insert(key, value),
                // This looks like a misspelled key of the entry rather than a setting.
                Err(_)
                    if !key.contains('.')
                        && nearest(&key, self.known.iter().copied()).is_some() =>
                {
                    return Err(unknown(&self.origin, &key, &self.known));
                }
                Err(error) => return Err(error.located(self.origin.place(&key))),
            };
        }

        Ok((self.origin, settings))
    }
}

fn unknown(origin: &Origin, key: &str, known: &[&str]) -> CommandError {
    let error = origin.fault(key, format!("unknown key '{}'", key.escape_debug()));
    match nearest(key, known.iter().copied()) {
        Some(meant) => error.at(format!("did you mean '{meant}'?")),
        None => error.at(format!("the keys are {}", known.join(", "))),
    }
}

/// Returns the entries of each kind, in the file's order.
pub(super) fn parse(path: &Path, text: &str) -> Result<BTreeMap<String, Vec<Entry>>, CommandError> {
    let file = name_of(path);

    // A failed export leaves such a file, and with --remove-acls it would remove them all.
    if text.trim().is_empty() {
        return Err(CommandError::usage(format!("{file} is empty")).next(SEE_FORMAT));
    }

    let document = DeTable::parse(text).map_err(|error| {
        let (line, what) = toml_text::locate(&error, text);
        CommandError::usage(format!("{file}:{line}: {what}")).next(SEE_FORMAT)
    })?;
    let source = Source {
        file: path.into(),
        line_ends: text.match_indices('\n').map(|(at, _)| at).collect(),
    };

    let mut sections = BTreeMap::new();
    for (key, value) in document.get_ref() {
        let kind: &str = key.get_ref();
        let origin = source.origin(key.span().start);
        if !KINDS.contains(&kind) {
            return Err(unknown(&origin, kind, &KINDS));
        }

        let Some(items) = value.get_ref().as_array() else {
            return Err(origin.fault(
                "",
                format!("start each {kind} with [[{kind}]], in double brackets"),
            ));
        };
        sections.insert(kind.to_owned(), source.entries(items)?);
    }
    Ok(sections)
}

struct Source {
    file: Arc<Path>,
    line_ends: Vec<usize>,
}

impl Source {
    fn origin(&self, offset: usize) -> Origin {
        Origin {
            file: Arc::clone(&self.file),
            line: 1 + self.line_ends.partition_point(|&end| end < offset),
            key_lines: BTreeMap::new(),
        }
    }

    fn entries(&self, items: &[Spanned<DeValue<'_>>]) -> Result<Vec<Entry>, CommandError> {
        let mut entries = Vec::new();

        for item in items {
            let origin = self.origin(item.span().start);
            let Some(table) = item.get_ref().as_table() else {
                return Err(origin.fault("", "expected a table of keys and values"));
            };

            let mut entry = Entry {
                origin,
                values: BTreeMap::new(),
                known: Vec::new(),
            };
            self.add_values(&mut entry, "", table)?;
            entries.push(entry);
        }

        Ok(entries)
    }

    /// Adds the values of a table to an entry. Those of nested tables get dotted keys.
    fn add_values(
        &self,
        entry: &mut Entry,
        prefix: &str,
        table: &DeTable<'_>,
    ) -> Result<(), CommandError> {
        for (name, value) in table {
            let key = format!("{prefix}{}", name.get_ref());
            let here = self.origin(name.span().start);
            let text = |value: &DeValue<'_>| {
                scalar(value).ok_or_else(|| {
                    here.fault(
                        "",
                        format!("{key} must be text, a decimal number, true or false"),
                    )
                })
            };

            let value = match value.get_ref() {
                DeValue::Table(inner) if !inner.is_empty() => {
                    self.add_values(entry, &format!("{key}."), inner)?;
                    continue;
                }
                DeValue::Array(items) if items.iter().any(|item| item.get_ref().is_table()) => {
                    Value::Entries(self.entries(items)?)
                }
                DeValue::Array(items) => {
                    let texts = items.iter().map(|item| text(item.get_ref()));
                    Value::List(texts.collect::<Result<_, _>>()?)
                }
                other => Value::Text(text(other)?),
            };

            if let Some(line) = entry.origin.key_lines.insert(key.clone(), here.line) {
                return Err(here.fault("", format!("{key} is also set in line {line}")));
            }
            entry.values.insert(key, value);
        }

        Ok(())
    }
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        _ => None,
    }
}
