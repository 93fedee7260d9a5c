//! Detects that the process runs in a container, where the usual mistakes need other advice.
//!
//! Invariant: the result changes only messages. It never opens a listener or selects a directory.

use std::path::Path;

use crate::signals::is_first_process;

/// The configuration file that the image's default command names.
pub const IMAGE_CONFIG: &str = "/etc/floe/floe.toml";

/// The files that Docker and Podman create in every container.
const ENGINE_MARKERS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// Whether the process runs in a container.
pub fn is_inside() -> bool {
    is_first_process() || ENGINE_MARKERS.iter().any(|file| Path::new(file).exists())
}

/// Whether the container has the configuration file of Floe's image.
pub fn is_floe_image() -> bool {
    is_inside() && Path::new(IMAGE_CONFIG).exists()
}
