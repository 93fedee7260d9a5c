//! Keeps a new data directory from hiding an existing one.
//!
//! The default directory is relative, and the image's working directory is its volume. Starting a container once with and once
//! without its configuration file would therefore create a second, empty cluster in the same volume.
//!
//! Invariants:
//! - The default directory is never created inside a data directory, and no data directory is created around it.
//! - A directory that has data always opens, because earlier releases created such pairs.
//! - A directory that the user has chosen inside a data directory causes only a warning.

use std::path::{Path, PathBuf};

use floe_process::container;
use floe_process::failure::CommandError;

use super::layers::Source;
use super::{Settings, keys};

/// Either file identifies a data directory, so that a damaged one is recognized too.
const MARKERS: [&str; 2] = ["node.meta", "journal.end"];

/// The node's directory, and a data directory inside or around it.
struct Nesting {
    own: PathBuf,
    other: PathBuf,
}

impl Nesting {
    fn find(settings: &Settings) -> Option<Self> {
        let own = std::path::absolute(settings.text(&keys::DATA_DIR)).ok()?;

        let inner = std::path::absolute(own.join(keys::DATA_DIR.default)).ok()?;
        if has_data(&inner) {
            return Some(Self { own, other: inner });
        }

        // What precedes `..` in a path need not contain the directory.
        let outer = own
            .ancestors()
            .take_while(|dir| !dir.ends_with(".."))
            .skip(1)
            .find(|dir| has_data(dir))?;
        let other = outer.to_owned();
        Some(Self { own, other })
    }

    fn advice(&self, settings: &Settings) -> String {
        let mut args = settings.args.clone();
        if args.config.is_none() && container::is_floe_image() {
            args.config = Some(container::IMAGE_CONFIG.into());
        }

        format!(
            "to serve that data:  {}",
            args.serve_in(&self.other.to_string_lossy())
        )
    }
}

/// Whether a node has stored anything in `dir`.
pub fn has_data(dir: &Path) -> bool {
    MARKERS.iter().any(|name| dir.join(name).is_file())
}

/// Refuses to create a directory that would hide another.
pub(super) fn check(settings: &Settings) -> Result<(), CommandError> {
    let Some(nesting) = Nesting::find(settings) else {
        return Ok(());
    };

    let is_chosen = settings.setting(&keys::DATA_DIR).source != Source::Default;
    let is_inner = nesting.own.starts_with(&nesting.other);
    if has_data(&nesting.own) || (is_chosen && is_inner) {
        return Ok(());
    }

    let what = format!(
        "this node would start empty in {}, but {} already holds a node's data",
        nesting.own.display(),
        nesting.other.display()
    );
    Err(CommandError::usage(what)
        .at("nothing was changed; to start empty, use another --data-dir or another volume")
        .next(nesting.advice(settings)))
}

/// The warning for a pair of directories that [`check`] allows.
pub(crate) fn warning(settings: &Settings) -> Option<String> {
    let own = PathBuf::from(settings.text(&keys::DATA_DIR));
    if has_data(&own.join("node-1")) {
        return Some(format!(
            "{0} also holds the data of floe dev, which this node does not use; to serve that data:  floe dev --dir {0}",
            floe_process::program::quoted(&own.to_string_lossy())
        ));
    }

    let nesting = Nesting::find(settings)?;

    Some(format!(
        "this node uses {}, but {} also holds a node's data; {}",
        nesting.own.display(),
        nesting.other.display(),
        nesting.advice(settings)
    ))
}
