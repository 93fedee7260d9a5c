//! The demo and the tests share one build, and the test command counts its results truthfully.

use std::collections::BTreeSet;
use std::process::Command;

use crate::tidy::root;

/// The packages that Cargo reaches over these kinds of dependencies, each with its features.
fn packages(edges: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--workspace",
            "--frozen",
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

/// Runs steps as `scripts/test` does, and returns the exit code and the last line without its duration.
fn outcome(script: &str) -> String {
    let prelude = "set -euo pipefail; . scripts/lib/steps.sh; trap end_with_totals EXIT";
    let output = Command::new("bash")
        .args(["-c", &format!("{prelude}\n{script}")])
        .current_dir(root())
        .output()
        .unwrap();

    let text = String::from_utf8(output.stdout).unwrap();
    let (verdict, rest) = text.lines().last().unwrap().split_once(" after ").unwrap();
    let (_, totals) = rest.split_once(": ").unwrap();
    format!("{} {verdict}: {totals}", output.status.code().unwrap())
}

#[test]
fn a_skipped_test_does_not_count_as_passed() {
    let script = "
        rust() { echo 'SKIPPED test a: no root'; echo 'test result: ok. 3 passed; 0 failed; 0 ignored'; }
        python() { echo 'Ran 5 tests in 1s'; echo 'OK (skipped=2)'; }
        run_steps 'counted rust' 'counted python' 'counted echo seed 7: valid'";

    assert_eq!(outcome(script), "0 PASSED: 6 passed, 0 failed, 3 skipped");
}

#[test]
fn a_failure_in_a_job_or_a_build_fails_the_run() {
    let in_job = "
        check() { (exit 101); echo '9 passed, 0 failed'; }
        job() { counted check; }
        run_steps 'start_job job' 'await_job job' 'counted echo seed 7: valid'";
    assert_eq!(outcome(in_job), "101 FAILED: 1 passed, 1 failed, 0 skipped");

    let in_build = "run_steps false 'counted echo seed 7: valid'";
    assert_eq!(
        outcome(in_build),
        "1 STOPPED EARLY: 0 passed, 0 failed, 0 skipped"
    );
}
