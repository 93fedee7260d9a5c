//! The demo and the tests share one build.

use std::collections::BTreeSet;
use std::process::Command;

use cargo_metadata::MetadataCommand;

use crate::tidy::root;

/// The packages that `cargo tree` lists with these options, each with its features.
fn packages(options: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--color=never"])
        .arg("--format={p} {f}")
        .args(options)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let listing = String::from_utf8(output.stdout).unwrap();
    listing
        .lines()
        .map(|line| line.replace(" (*)", ""))
        .collect()
}

#[test]
fn the_tests_enable_no_feature_that_the_demo_lacks() {
    let demo = packages(&["--workspace", "--edges=normal,build"]);
    let rebuilt = &demo - &packages(&["--workspace"]);

    assert!(
        rebuilt.is_empty(),
        "the tests would compile these again; enable their features in tests/Cargo.toml: {rebuilt:#?}"
    );
}

#[test]
fn plain_cargo_test_shares_the_build_of_the_scripts() {
    let rebuilt = &packages(&[]) - &packages(&["--workspace"]);

    assert!(
        rebuilt.is_empty(),
        "`cargo test` would compile these again; enable their features in tests/Cargo.toml: {rebuilt:#?}"
    );
}

/// `scripts/test changed` selects these packages beside those that it tests.
#[test]
fn the_packages_that_no_other_uses_share_the_build_of_the_workspace() {
    let metadata = MetadataCommand::new()
        .current_dir(root())
        .no_deps()
        .exec()
        .unwrap();
    let members = &metadata.packages;
    let used: BTreeSet<_> = members
        .iter()
        .flat_map(|package| &package.dependencies)
        .map(|dependency| dependency.name.as_str())
        .collect();

    let roots: Vec<_> = members
        .iter()
        .filter(|package| !used.contains(package.name.as_str()))
        .flat_map(|package| ["--package", package.name.as_str()])
        .collect();
    let rebuilt = &packages(&roots) - &packages(&["--workspace"]);

    assert!(
        rebuilt.is_empty(),
        "`scripts/test changed` would compile these again; enable their features in tests/Cargo.toml: {rebuilt:#?}"
    );
}
