//! The files of web pages: libraries are as they were published, text never becomes HTML, nothing comes
//! from another host, and all of it stays small.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tidy::{files, root};

const VENDOR: &str = "crates/web/assets/vendor";
/// Bytes of all files that one crate adds to any one page, uncompressed.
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
    let mut crates = BTreeMap::<PathBuf, BTreeSet<PathBuf>>::new();
    for file in own_assets() {
        let folder: PathBuf = file.iter().take(3).collect();
        crates.entry(folder).or_default().insert(file);
    }

    for (folder, all) in crates {
        // Every page loads the files other than scripts, and the scripts that they name. Without HTML, all are shared.
        let has_html = all.iter().any(|file| has_extension(file, "html"));
        let entries = all
            .iter()
            .filter(|file| !has_html || !has_extension(file, "js"));
        let common = with_imports(entries.cloned().collect(), &all);

        let mut pages = vec![common.clone()];
        for module in common
            .iter()
            .flat_map(|file| named_after(file, "import(\"./"))
        {
            pages.push(&common | &with_imports(vec![module], &all));
        }

        let loaded: BTreeSet<_> = pages.iter().flatten().cloned().collect();
        assert_eq!(&all - &loaded, BTreeSet::new(), "no page loads these files");
        for page in pages {
            let bytes: u64 = page.iter().map(|file| size_of(&root().join(file))).sum();
            assert!(
                bytes <= PAGE_BYTES_MAX,
                "{}: {bytes} bytes with {:?}",
                folder.display(),
                &page - &common
            );
        }
    }
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|end| end == extension)
}

/// These files, and those of `all` that a browser loads together with them.
fn with_imports(mut pending: Vec<PathBuf>, all: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    while let Some(file) = pending.pop() {
        if all.contains(&file) && found.insert(file.clone()) {
            for prefix in ["from \"./", "import \"./", "\"/assets/"] {
                pending.extend(named_after(&file, prefix));
            }
        }
    }

    found
}

/// The neighbors of `file` whose names it has between `prefix` and a quotation mark.
fn named_after(file: &Path, prefix: &str) -> Vec<PathBuf> {
    let bytes = fs::read(root().join(file)).unwrap();
    let text = String::from_utf8_lossy(&bytes);

    let quoted = text
        .split(prefix)
        .skip(1)
        .filter_map(|rest| rest.split_once('"'));
    quoted.map(|(name, _)| file.with_file_name(name)).collect()
}

fn size_of(file: &Path) -> u64 {
    fs::metadata(file).unwrap().len()
}
