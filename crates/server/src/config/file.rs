//! Parses a configuration file into `section.key` values with their line numbers. Keys without a section must
//! come before the first section.

use floe_process::nearest::nearest;
use floe_process::toml_text;
use toml::de::{DeTable, DeValue};

use super::keys::{KEYS, find};
use super::listeners::split_path;

/// The section that can contain tables: one for each named listener.
const LISTENERS: &str = "listeners";

/// One key of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileEntry {
    /// Either a `section.key` that is known to exist, or an unchecked `listeners.NAME.key`.
    pub(crate) path: String,
    /// The value as text, in the same form as in an environment variable.
    pub(crate) text: String,
    /// Counted from 1.
    pub(crate) line: usize,
}

/// What is wrong with a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileFault {
    /// Counted from 1.
    pub(crate) line: usize,
    /// What is wrong there.
    pub(crate) what: String,
    /// If the file has an unknown name, the valid key or section that the user probably meant.
    pub(crate) meant: Option<&'static str>,
}

/// Parses all keys. Fails at the first key that is unknown, or whose value is neither a scalar nor a list.
pub(crate) fn read(text: &str) -> Result<Vec<FileEntry>, FileFault> {
    let line_at = |offset: usize| toml_text::line_at(text, offset);
    let fault = |offset: usize, what: String, meant| FileFault {
        line: line_at(offset),
        what,
        meant,
    };
    let document = DeTable::parse(text).map_err(|error| {
        let (line, what) = toml_text::locate(&error, text);
        FileFault {
            line,
            what,
            meant: None,
        }
    })?;
    let mut entries = Vec::new();
    for (section, value) in document.get_ref() {
        let section_name = section.get_ref().as_ref();
        if let Some(key) = find(section_name) {
            let text = scalar(value.get_ref())
                .map_err(|what| fault(value.span().start, format!("{}: {what}", key.path), None))?;
            entries.push(FileEntry {
                path: key.path.to_owned(),
                text,
                line: line_at(section.span().start),
            });
            continue;
        }
        let DeValue::Table(table) = value.get_ref() else {
            let what = match KEYS.iter().any(|key| key.section() == section_name) {
                true => format!("[{section_name}] is a section, not a value"),
                false => format!("unknown key {section_name}"),
            };
            let meant = nearest_key(section_name);
            return Err(fault(section.span().start, what, meant));
        };
        if !KEYS.iter().any(|key| key.section() == section_name) {
            let known = KEYS.iter().map(|key| key.section());
            let what = format!("unknown section [{section_name}]");
            let meant = nearest(section_name, known);
            return Err(fault(section.span().start, what, meant));
        }
        for (path, offset, value) in values_of(section_name, table) {
            if find(&path).is_none() && split_path(&path).is_none() {
                let (what, meant) = match value {
                    DeValue::Table(_) if section_name == LISTENERS => {
                        (format!("[{path}] has no keys"), None)
                    }
                    _ => (format!("unknown key {path}"), nearest_key(&path)),
                };
                return Err(fault(offset, what, meant));
            }
            let text =
                scalar(value).map_err(|what| fault(offset, format!("{path}: {what}"), None))?;
            let line = line_at(offset);
            entries.push(FileEntry { path, text, line });
        }
    }
    // A section heading on the last line is a sign that the file was truncated.
    let whole = text.trim_end();
    let last = whole.lines().next_back().unwrap_or_default();
    if last.trim_start().starts_with('[') {
        let what = "the file ends with a section that has no keys; it may be truncated";
        return Err(fault(whole.len(), what.to_owned(), None));
    }
    Ok(entries)
}

/// The values of a section, each with its path and the offset of its key in the file. The tables of named listeners
/// are replaced by their values.
fn values_of<'a, 'i>(
    section: &str,
    table: &'a DeTable<'i>,
) -> Vec<(String, usize, &'a DeValue<'i>)> {
    let mut values = Vec::new();
    for (name, value) in table {
        let path = format!("{section}.{}", name.get_ref());
        match value.get_ref() {
            DeValue::Table(listener) if section == LISTENERS && !listener.is_empty() => {
                values.extend(values_of(&path, listener));
            }
            value => values.push((path, name.span().start, value)),
        }
    }
    values
}

/// The key that the user probably meant: the same name in another section, or a similar path.
pub(crate) fn nearest_key(path: &str) -> Option<&'static str> {
    let name = path.rsplit('.').next().unwrap_or(path);
    let elsewhere = KEYS.iter().find(|key| key.name() == name);
    elsewhere
        .map(|key| key.path)
        .or_else(|| nearest(path, KEYS.iter().map(|key| key.path)))
}

fn scalar(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Boolean(flag) => Ok(flag.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Ok(number.as_str().to_owned()),
        DeValue::Array(items) => {
            let items: Result<Vec<_>, _> =
                items.iter().map(|item| scalar(item.get_ref())).collect();
            Ok(items?.join(","))
        }
        _ => Err("expected text, a whole number, true, false or a list".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_carry_their_line() {
        let text = "[node]\nid = 3\n\n[cluster]\nseeds = [\n  \"1@a:1\",\n  \"3@b:1\",\n]\n";
        let entries = read(text).unwrap();
        let seen: Vec<_> = entries
            .iter()
            .map(|e| (e.path.as_str(), e.text.as_str(), e.line))
            .collect();
        assert!(seen.contains(&("node.id", "3", 2)), "{seen:?}");
        assert!(
            seen.contains(&("cluster.seeds", "1@a:1,3@b:1", 5)),
            "{seen:?}"
        );
    }

    #[test]
    fn the_table_of_a_named_listener_is_flattened_and_must_not_be_empty() {
        let entries = read("[listeners.out]\nauthentication = [\"scram\", \"plain\"]\n").unwrap();
        let expected = FileEntry {
            path: "listeners.out.authentication".to_owned(),
            text: "scram,plain".to_owned(),
            line: 2,
        };
        assert_eq!(entries, [expected]);
        let empty = read("[listeners.out]\n[node]\nid = 1\n").unwrap_err();
        assert_eq!(empty.what, "[listeners.out] has no keys");
        assert!(read("[storage.out]\nkafka = \"a:1\"\n").is_err());
    }

    #[test]
    fn a_no_break_space_is_named() {
        let fault = read("[node]\nid\u{a0}= 1\n").unwrap_err();
        assert!(
            fault.line == 2 && fault.what.contains("U+00A0"),
            "{fault:?}"
        );
    }

    #[test]
    fn a_key_without_a_section_stands_before_all_of_them() {
        let entries = read("# x\nchaos = true\n[node]\nid = 3\n").unwrap();
        let found = entries.iter().find(|entry| entry.path == "chaos").unwrap();
        assert_eq!((found.text.as_str(), found.line), ("true", 2));
    }

    #[test]
    fn a_file_that_ends_with_a_heading_is_refused_as_cut_off() {
        let cut = read("[node]\nid = 1\n\n[cluster]\n").unwrap_err();
        assert!(cut.what.contains("truncated"), "{cut:?}");
        assert_eq!(cut.line, 4);
        assert!(read("[node]\n[cluster]\nname = \"x\"\n").is_ok());
        assert!(read("[node]\nid = 1\n[limits]\n# tail_memory = \"1 GiB\"\n").is_ok());
    }

    #[test]
    fn unknown_keys_and_broken_files_are_refused_with_line_and_nearest() {
        let fault = |text: &str| read(text).unwrap_err();
        let typo = fault("# x\n[storage]\ndata_dri = \"x\"\n");
        assert_eq!((typo.line, typo.meant), (3, Some("storage.data_dir")));
        let moved = fault("[node]\ndata_dir = \"x\"\n");
        assert_eq!((moved.line, moved.meant), (2, Some("storage.data_dir")));
        let section = fault("[stroage]\n");
        assert_eq!((section.line, section.meant), (1, Some("storage")));
        assert_eq!(fault("[node]\nid = \n").line, 2);
        assert_eq!(fault("[node\nid = 1\n").line, 1);
        assert_eq!(fault("node = 1\n").line, 1);
        let lone = fault("[node]\nid = 1\nchaos = true\n");
        assert_eq!((lone.line, lone.meant), (3, Some("chaos")));
        assert_eq!(fault("choas = true\n").meant, Some("chaos"));
        assert_eq!(fault("[chaos]\nkill = true\n").line, 1);
        assert_eq!(fault("[node]\nid = 1.5\n").line, 2);
        assert_eq!(fault("[node]\nid = 1\nid = 2\n").line, 3);
    }
}
