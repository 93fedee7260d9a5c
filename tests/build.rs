//! Marks the build dependencies as used. They only select Cargo features, as the manifest explains.

use {libc as _, memchr as _, regex_automata as _};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
