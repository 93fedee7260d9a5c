//! Identifies this build.

/// The release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The commit that was built; `unknown` outside a git checkout.
pub const COMMIT: &str = env!("FLOE_COMMIT");
