//! The files of web pages: libraries are as they were published, text never becomes HTML, nothing comes
//! from another host, and all of it stays small.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tidy::{files, root};

const VENDOR: &str = "crates/web/assets/vendor";
/// Bytes of all files that one crate adds to a page, uncompressed.
const PAGE_BYTES_MAX: u64 = 150_000;

/// Files below some crate's `assets`, but for the libraries.
fn own_assets() -> impl Iterator<Item = PathBuf> {
    files().into_iter().filter(|file| {
        let mut folders = file.iter().skip(2);
        file.starts_with("crates")
            && folders.next().is_some_and(|folder| folder == "assets")
            && !file.starts_with(VENDOR)
    })
}

#[test]
fn libraries_of_pages_are_the_published_files() {
    let folder = root().join(VENDOR);
    // The first is missing on macOS, and the second infers the algorithm from the checksums.
    let program = if cfg!(target_os = "linux") {
        "sha256sum"
    } else {
        "shasum"
    };
    let check = Command::new(program)
        .args(["--check", "--strict", "--quiet", "SHA256SUMS"])
        .current_dir(&folder)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&check.stdout);
    assert!(check.status.success(), "{said}");
    let sums = fs::read_to_string(folder.join("SHA256SUMS")).unwrap();
    let libraries = files().into_iter().filter(|file| {
        file.starts_with(VENDOR) && file.extension().is_some_and(|end| end == "mjs")
    });
    for library in libraries {
        let name = library.file_name().unwrap().to_str().unwrap();
        assert!(sums.contains(name), "{name} has no checksum");
    }
}

#[test]
fn pages_make_no_html_of_text_and_load_nothing_from_elsewhere() {
    let makes_html = [
        "innerHTML",
        "outerHTML",
        "insertAdjacentHTML",
        "dangerouslySet",
        "document.write",
        "eval(",
        "new Function",
    ];
    // Links lead elsewhere only when somebody follows them.
    let harmless = ["<a href=\"", "xmlns=\""];
    let mut wrong = Vec::new();
    let mut seen = 0;
    for file in own_assets() {
        let Ok(text) = fs::read_to_string(root().join(&file)) else {
            continue;
        };
        seen += 1;
        let found = makes_html.iter().filter(|word| text.contains(**word));
        wrong.extend(found.map(|word| format!("{}: {word}", file.display())));
        for scheme in ["http://", "https://"] {
            for (at, _) in text.match_indices(scheme) {
                let before = &text[..at];
                if !harmless.iter().any(|start| before.ends_with(start)) {
                    let line = before.lines().count();
                    wrong.push(format!("{}:{line}: {scheme}", file.display()));
                }
            }
        }
    }
    assert!(seen > 0, "the pages are found");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn pages_stay_small() {
    let mut sizes = BTreeMap::<PathBuf, u64>::new();
    for file in own_assets() {
        let folder: PathBuf = file.iter().take(2).collect();
        *sizes.entry(folder).or_default() += size_of(&root().join(file));
    }
    let large = sizes.iter().filter(|(_, size)| **size > PAGE_BYTES_MAX);
    assert_eq!(large.count(), 0, "{sizes:?}");
}

fn size_of(file: &Path) -> u64 {
    fs::metadata(file).unwrap().len()
}
