//! Identifies this build.

/// The release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The commit that was built; `unknown` outside a git checkout.
pub const COMMIT: &str = env!("FLOE_COMMIT");

/// Whether the Cargo profile `experiment` built this program, whose code is slower than that of a release.
#[must_use]
pub fn is_experiment() -> bool {
    env!("FLOE_PROFILE") == "experiment"
}
