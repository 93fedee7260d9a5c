//! The demo and the tests share one build.

use std::collections::BTreeSet;
use std::process::Command;

use crate::tidy::root;

/// The packages that Cargo reaches over these kinds of dependencies, each with its features.
fn packages(edges: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--workspace",
            "--locked",
            "--prefix=none",
            "--color=never",
        ])
        .args(["--format={p} {f}", "--edges", edges])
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
    let rebuilt = &packages("normal,build") - &packages("normal,build,dev");

    assert!(
        rebuilt.is_empty(),
        "the tests would compile these again; enable their features in tests/Cargo.toml: {rebuilt:#?}"
    );
}
