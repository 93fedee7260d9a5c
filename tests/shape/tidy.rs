//! What the tree must look like: root entries, file lengths, names, seams and unfinished work.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT_ENTRIES: &[&str] = &[
    ".cargo",
    ".ci",
    ".dockerignore",
    ".gitattributes",
    ".github",
    ".gitignore",
    ".python-version",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "Dockerfile",
    "LICENSE",
    "README.md",
    "clippy.toml",
    "cluster",
    "compose.yaml",
    "crates",
    "deny.toml",
    "docs",
    "jepsen-like",
    "packaging",
    "ruff.toml",
    "rustfmt.toml",
    "scripts",
    "tests",
];
const BANNED_FILE_NAMES: &[&str] = &[
    "utils.rs",
    "helpers.rs",
    "common.rs",
    "types.rs",
    "manager.rs",
];
/// Lines of code in one source file before its tests.
const FILE_LINES_MAX: usize = 600;
/// Files and subfolders of one source folder. A longer listing no longer shows the structure.
const FOLDER_ENTRIES_MAX: usize = 25;
/// These folders have one entry per feature, command or Kafka API, so they are easier to search while they stay flat.
const LIST_FOLDERS: &[&str] = &[
    "crates/broker/src/broker/requests",
    "crates/broker/src/features",
    "crates/cli/src/commands",
    "crates/kafka/src/api",
];

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Floe's files, relative to the root. In a git checkout, a new file counts once it has been added.
pub(crate) fn files() -> Vec<PathBuf> {
    tracked_files().unwrap_or_else(archived_files)
}

fn tracked_files() -> Option<Vec<PathBuf>> {
    if !root().join(".git").exists() {
        return None;
    }

    let output = Command::new("git")
        .arg("ls-files")
        .current_dir(root())
        .output()
        .ok()?;
    let listing = String::from_utf8(output.stdout).unwrap();
    let mut files: Vec<_> = listing.lines().map(PathBuf::from).collect();
    files.retain(|file| root().join(file).is_file());

    (!files.is_empty()).then_some(files)
}

/// Everything below the known root entries, except for what tools and file managers leave there.
fn archived_files() -> Vec<PathBuf> {
    let mut pending: Vec<_> = ROOT_ENTRIES.iter().map(PathBuf::from).collect();
    let mut files = Vec::new();

    while let Some(path) = pending.pop() {
        if root().join(&path).is_file() {
            files.push(path);
            continue;
        }

        for entry in fs::read_dir(root().join(&path)).into_iter().flatten() {
            let name = entry.unwrap().file_name();
            let name = name.to_string_lossy();
            if !name.starts_with('.')
                && !["target", "node_modules", "__pycache__"].contains(&&*name)
            {
                pending.push(path.join(&*name));
            }
        }
    }

    files
}

fn rust_sources() -> impl Iterator<Item = (PathBuf, String)> {
    files()
        .into_iter()
        .filter(|file| file.extension().is_some_and(|end| end == "rs"))
        .map(|file| {
            let text = fs::read_to_string(root().join(&file)).unwrap();
            (file, text)
        })
}

fn is_test_code(file: &Path) -> bool {
    file.components().any(|part| {
        matches!(
            part.as_os_str().to_str(),
            Some("tests" | "tests.rs" | "benches" | "examples" | "fuzz")
        )
    })
}

/// The part of a source file that ships.
fn without_tests(text: &str) -> &str {
    let end = text.find("\n#[cfg(test)]").unwrap_or(text.len());
    &text[..end]
}

/// Blank lines and comments are free, so that a limit never rewards dense code. Clippy measures functions likewise.
fn lines_of_code(text: &str) -> usize {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .count()
}

#[test]
fn blank_lines_and_comments_are_not_counted() {
    let text = "//! A header.\n\nfn one() {\n    // A reason.\n    \n    two(); // Another.\n}\n";
    assert_eq!(lines_of_code(text), 3);
}

#[test]
fn the_root_holds_only_what_belongs_there() {
    let Some(tracked) = tracked_files() else {
        return floe_testkit::skip("only a git checkout tells Floe's files from the user's");
    };

    for file in tracked {
        let first = file
            .components()
            .next()
            .unwrap()
            .as_os_str()
            .to_str()
            .unwrap()
            .to_owned();
        assert!(
            ROOT_ENTRIES.contains(&first.as_str()),
            "unexpected root entry '{first}'"
        );
    }
}

#[test]
fn source_files_are_short_and_named_by_a_noun() {
    let mut wrong = Vec::new();
    for (file, text) in rust_sources() {
        let name = file.file_name().unwrap().to_str().unwrap();
        if BANNED_FILE_NAMES.contains(&name) {
            wrong.push(format!(
                "{}: says nothing about what is in it",
                file.display()
            ));
        }
        let lines = lines_of_code(without_tests(&text));
        if !is_test_code(&file) && lines > FILE_LINES_MAX {
            wrong.push(format!("{}: {lines} lines", file.display()));
        }
        if !text.starts_with("//!")
            && !text.starts_with("#!")
            && name != "build.rs"
            && !is_test_code(&file)
        {
            wrong.push(format!("{}: no module documentation", file.display()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn source_folders_are_small() {
    let mut folders: BTreeMap<PathBuf, BTreeSet<PathBuf>> = BTreeMap::new();
    for file in files().iter().filter(|file| file.starts_with("crates")) {
        for (entry, folder) in file.ancestors().zip(file.ancestors().skip(1)) {
            if folder.iter().any(|part| part == "src") {
                let entries = folders.entry(folder.to_owned()).or_default();
                entries.insert(entry.to_owned());
            }
        }
    }

    for list in LIST_FOLDERS {
        assert!(folders.remove(Path::new(list)).is_some(), "{list}");
    }

    let too_large: Vec<_> = folders
        .iter()
        .filter(|(_, entries)| entries.len() > FOLDER_ENTRIES_MAX)
        .map(|(folder, entries)| format!("{}: {} entries", folder.display(), entries.len()))
        .collect();
    assert!(too_large.is_empty(), "{too_large:#?}");
}

#[test]
fn only_the_seams_touch_the_machine() {
    // Split so that this file does not find itself.
    let direct = [
        concat!("Instant::", "now("),
        concat!("SystemTime::", "now("),
        concat!("std::", "fs::"),
        concat!("thread::", "spawn("),
        concat!("thread::", "sleep("),
        concat!("rand::", "rng("),
        concat!("tokio::", "spawn("),
        concat!("TcpListener::", "bind("),
        concat!("TcpStream::", "connect("),
    ];
    let mut wrong = Vec::new();
    for (file, text) in rust_sources() {
        let machine = file.starts_with("crates/env")
            || file.starts_with("crates/cli")
            || file.starts_with("crates/process")
            || file.starts_with("crates/server")
            || !file.starts_with("crates")
            || is_test_code(&file)
            || file.file_name().is_some_and(|name| name == "build.rs");
        if machine {
            continue;
        }
        for (number, line) in without_tests(&text).lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if let Some(call) = direct.iter().find(|call| code.contains(*call)) {
                wrong.push(format!("{}:{}: {call}", file.display(), number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn nothing_is_unfinished_silenced_or_unbounded() {
    let banned = [
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("#[ig", "nore"),
        concat!("FIX", "ME"),
        concat!("allow(dead", "_code"),
        concat!("allow(unu", "sed"),
        concat!("unbounded", "_channel("),
    ];
    let mut wrong = Vec::new();
    for (file, text) in rust_sources() {
        for (number, line) in text.lines().enumerate() {
            if let Some(word) = banned.iter().find(|word| line.contains(*word)) {
                wrong.push(format!("{}:{}: {word}", file.display(), number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_test_suite_imports_a_benchmark() {
    for file in files() {
        let is_python = file.extension().is_some_and(|end| end == "py");
        if !is_python || file.starts_with("tests/bench") {
            continue;
        }

        let text = fs::read_to_string(root().join(&file)).unwrap();
        for line in text.lines().map(str::trim_start) {
            assert!(
                !line.starts_with("from bench") && !line.starts_with("import bench"),
                "{}: move what it needs to tests/launcher",
                file.display()
            );
        }
    }
}

#[test]
fn rpc_messages_carry_bytes_as_payloads() {
    for (file, text) in rust_sources() {
        let message = file.starts_with("crates/rpc/src/client_api")
            || file.ends_with("peer_api.rs")
            || file.ends_with("cluster_api.rs");
        assert!(
            !message || !text.contains("Vec<u8>"),
            "{}: use Payload",
            file.display()
        );
    }
}
