//! `cargo install --git` looks at every manifest of the repository, also outside the workspace, and
//! stops when two packages have binaries. Programs for the work on Floe are examples.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cargo_metadata::MetadataCommand;

use crate::tidy::{files, root};

#[test]
fn one_package_has_one_binary() {
    let mut seen = BTreeSet::<PathBuf>::new();
    let mut binaries = Vec::new();
    let manifests = files()
        .into_iter()
        .filter(|file| file.file_name().is_some_and(|name| name == "Cargo.toml"));
    for manifest in manifests.map(|file| root().join(file)) {
        // One question is answered for all packages of a workspace.
        if seen.contains(&manifest) {
            continue;
        }
        let metadata = MetadataCommand::new()
            .manifest_path(&manifest)
            .no_deps()
            .exec()
            .unwrap();
        seen.insert(metadata.workspace_root.join("Cargo.toml").into());
        for package in metadata.packages {
            let targets = package.targets.iter().filter(|target| target.is_bin());
            binaries.extend(targets.map(|target| target.name.clone()));
            seen.insert(package.manifest_path.into_std_path_buf());
        }
    }
    assert!(seen.len() > 10, "the manifests are found: {seen:?}");
    assert_eq!(binaries, ["floe"]);
}
