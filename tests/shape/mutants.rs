//! The simulator's planted bugs, which are patches, still fit the sources.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::tidy::root;

/// Why the patches do not apply one after the other, if they don't.
fn misfit(patches: &[u8]) -> Option<String> {
    let mut git = Command::new("git")
        .args(["apply", "--check"])
        .current_dir(root())
        // Inside another repository, git would ignore the patched paths.
        .env("GIT_CEILING_DIRECTORIES", root().join(".."))
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    git.stdin.take().unwrap().write_all(patches).unwrap();
    let output = git.wait_with_output().unwrap();
    (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
}

#[test]
fn every_planted_bug_applies_to_the_sources_and_is_listed() {
    if Command::new("git").arg("--version").output().is_err() {
        return floe_testkit::skip("git is not installed");
    }

    let simulator = root().join("jepsen-like/sim");
    let listed = fs::read_to_string(simulator.join("src/mutants.rs")).unwrap();
    let mut all = fs::read(simulator.join("planted.patch")).unwrap();
    let mut wrong = Vec::new();
    for entry in fs::read_dir(simulator.join("mutants")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap();
        if !listed.contains(&format!("\"{name}\"")) {
            wrong.push(format!("{name} is not listed in src/mutants.rs"));
        }
        let patch = fs::read(&path).unwrap();
        wrong.extend(misfit(&patch).map(|why| format!("{name}: {why}")));
        all.extend(patch);
    }
    // Two may touch the same lines.
    if wrong.is_empty() {
        wrong.extend(misfit(&all));
    }
    assert!(
        wrong.is_empty(),
        "see 'Planted bugs' in jepsen-like/README.md: {wrong:#?}"
    );
}

#[test]
fn the_planted_bugs_of_single_crates_apply() {
    if Command::new("git").arg("--version").output().is_err() {
        return floe_testkit::skip("git is not installed");
    }

    for path in [
        root().join("crates/apps/planted.patch"),
        root().join("crates/lake/planted.patch"),
    ] {
        assert_eq!(misfit(&fs::read(path).unwrap()), None);
    }
}
