//! Checks that references to files and headings in this repository resolve.
//!
//! Two kinds of reference are checked: relative links in Markdown files, and paths of pages under
//! `docs/` wherever they occur, such as in error messages, comments and scripts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use crate::tidy::{files, root};

/// Every file by its path relative to the root. The text of a binary file is empty.
type Tree = BTreeMap<PathBuf, String>;

/// This file is not checked, because its test data contains broken references.
const THIS_FILE: &str = "tests/shape/links.rs";

/// The numbered lines of a Markdown page that are outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The anchors of a page's headings, as GitHub derives them. A repeated heading gets a number.
fn anchors(page: &str) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    let mut anchors = Vec::new();
    for (_, line) in prose(page).filter(|(_, line)| line.starts_with('#')) {
        let Some(title) = line.trim_start_matches('#').strip_prefix(' ') else {
            continue;
        };
        let mut anchor = title.trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let count = counts.entry(anchor.clone()).or_default();
        anchors.push(match *count {
            0 => anchor,
            earlier => format!("{anchor}-{earlier}"),
        });
        *count += 1;
    }
    anchors
}

/// The relative targets of the links, images and link definitions in one line of Markdown.
fn link_targets(line: &str) -> Vec<String> {
    let outside_code: String = line.split('`').step_by(2).collect();
    let inline = outside_code.split("](").skip(1);
    let defined = outside_code
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
        .and_then(|(_, rest)| rest.strip_prefix(": "));
    inline
        .chain(defined)
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
        .map(str::to_owned)
        .collect()
}

/// The paths of the form `docs/page.md` or `docs/page.md#anchor` in one line of any file.
fn page_mentions(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c))
        .filter(|word| !word.starts_with("//")) // the rest of a URL, after its scheme
        .filter_map(|word| word.get(word.find("docs/")?..))
        .map(|path| path.trim_end_matches('.'))
        .filter(|path| is_markdown(Path::new(split_anchor(path).0)))
}

fn is_markdown(file: &Path) -> bool {
    file.extension().is_some_and(|end| end == "md")
}

fn split_anchor(target: &str) -> (&str, Option<&str>) {
    match target.split_once('#') {
        Some((path, anchor)) => (path, Some(anchor)),
        None => (target, None),
    }
}

/// Removes `.` and `..` from a path. Returns `None` if the path leaves the repository.
fn normalize(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir if !normal.pop() => return None,
            _ => {}
        }
    }
    Some(normal)
}

/// Whether `target` exists, as a link from the file `from`.
fn resolves(tree: &Tree, from: &Path, target: &str) -> bool {
    let (path, anchor) = split_anchor(target);
    let path = match path {
        "" => Some(from.to_owned()),
        _ => normalize(&from.with_file_name(path)),
    };
    let Some(path) = path else { return false };
    match (tree.get(&path), anchor) {
        (Some(page), Some(anchor)) => anchors(page).iter().any(|known| known == anchor),
        (Some(_), None) => true,
        (None, Some(_)) => false,
        (None, None) => tree.keys().any(|file| file.starts_with(&path)),
    }
}

/// Every reference that does not resolve, as `file:line: target`.
fn broken_references(tree: &Tree) -> Vec<String> {
    let mut broken = Vec::new();
    for (file, text) in tree {
        let mut check = |number: usize, from: &Path, target: &str| {
            let reference = format!("{}:{number}: {target}", file.display());
            if !resolves(tree, from, target) && !broken.contains(&reference) {
                broken.push(reference);
            }
        };
        if is_markdown(file) {
            for (number, line) in prose(text) {
                for target in link_targets(line) {
                    check(number, file, &target);
                }
            }
        }
        for (number, line) in (1..).zip(text.lines()) {
            if line.contains("docs/") {
                // A mention is relative to the root, like a link in the README.
                page_mentions(line).for_each(|page| check(number, Path::new("README.md"), page));
            }
        }
    }
    broken
}

#[test]
fn links_and_anchors_resolve() {
    let mut tree = Tree::new();
    for file in files() {
        let text = String::from_utf8(fs::read(root().join(&file)).unwrap()).unwrap_or_default();
        tree.insert(file, text);
    }
    tree.get_mut(Path::new(THIS_FILE)).unwrap().clear();
    let broken = broken_references(&tree);
    assert!(broken.is_empty(), "no such file or heading: {broken:#?}");
}

#[test]
fn each_kind_of_broken_reference_is_reported() {
    let guide = "\
# Set up `floe` (v1.0)
## Notes
## Notes
```sh
# not a heading, and [not a link](gone.md)
```
[a](#set-up-floe-v10) [b](#notes-1) [c](../run.sh) [d](../docs) [e](https://example.org/docs/x.md) `[f](gone.md)`
[a](gone.md) ![b](gone.png) [c](#not-a-heading) [d](guide.md#notes-2) [e](../../run.sh)
[label]: undefined.md
";
    let script = "# See docs/guide.md#notes.\necho 'see docs/guide.md#gone, or docs/gone.md.'";
    let tree = Tree::from([
        ("docs/guide.md".into(), guide.to_owned()),
        ("run.sh".into(), script.to_owned()),
    ]);
    assert_eq!(
        broken_references(&tree),
        [
            "docs/guide.md:8: gone.md",
            "docs/guide.md:8: gone.png",
            "docs/guide.md:8: #not-a-heading",
            "docs/guide.md:8: guide.md#notes-2",
            "docs/guide.md:8: ../../run.sh",
            "docs/guide.md:9: undefined.md",
            "run.sh:2: docs/guide.md#gone",
            "run.sh:2: docs/gone.md",
        ]
    );
}
