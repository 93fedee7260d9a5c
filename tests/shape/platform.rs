//! Finds dependences on Linux that a check for another system misses, because they fail only at run time.

use std::fs;

use crate::tidy::{files, root};

const LINUX_ONLY: &[&str] = &["\"/proc", "\"/sys/", "\"/dev/shm"];

#[test]
fn only_the_linux_platform_uses_the_kernels_file_systems() {
    let mut wrong = Vec::new();
    for file in files() {
        let is_product = file.starts_with("crates") && file.iter().any(|part| part == "src");
        let is_rust = file.extension().is_some_and(|extension| extension == "rs");
        if !is_product || !is_rust || file.starts_with("crates/env/src/platform/linux") {
            continue;
        }

        let text = fs::read_to_string(root().join(&file)).unwrap();
        if let Some(path) = LINUX_ONLY.iter().find(|path| text.contains(*path)) {
            wrong.push(format!("{}: {path}", file.display()));
        }
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
}
