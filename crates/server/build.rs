//! Records the Cargo profile, and the commit that is built if there is a git checkout and a `git` to ask.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo::rustc-env=FLOE_PROFILE={}", profile());

    let commit = git(&["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=FLOE_COMMIT={commit}");
    // A path that does not exist would make cargo run this on every build.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", name])
            && Path::new(&path).exists()
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    println!("cargo::rerun-if-changed=build.rs");
}

/// Cargo names only the profile that this one inherits from, but it builds in `PROFILE/build/PACKAGE/out`.
fn profile() -> String {
    let out_dir = PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default());
    let profile_dir = out_dir.ancestors().nth(3);
    let name = profile_dir.and_then(Path::file_name).unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn git(args: &[&str]) -> Option<String> {
    // A source archive may lie inside another project's checkout.
    if !Path::new("../../.git").exists() {
        return None;
    }

    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let text = text.trim();
    (output.status.success() && !text.is_empty()).then(|| text.to_owned())
}
