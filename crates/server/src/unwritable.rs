//! Explains why a node cannot write to its data directory: a read-only mount, another owner, or the file's mode.
//!
//! Invariant: the advice never changes the owner of anything outside the data directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use floe_process::container;
use floe_process::failure::CommandError;
use floe_process::program::quoted;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// An existing file or directory to which the node cannot write.
struct Obstacle {
    path: PathBuf,
    user_id: u32,
    group_id: u32,
    cause: Errno,
}

impl Obstacle {
    /// The journal's error may name a file that does not exist yet, or only the folder of the file.
    fn find(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?;
        let existing = path.ancestors().find(|it| it.exists())?;

        let mut children = path.read_dir().into_iter().flatten().flatten();
        Self::at(existing).or_else(|| children.find_map(|child| Self::at(&child.path())))
    }

    fn at(path: &Path) -> Option<Self> {
        let cause = access(path, Access::READ_OK | Access::WRITE_OK).err()?;
        let metadata = path.metadata().ok()?;

        Some(Self {
            path: path.to_owned(),
            user_id: metadata.uid(),
            group_id: metadata.gid(),
            cause,
        })
    }
}

/// Adds the cause to `failed`, and the remedy if it is known.
pub(super) fn explain(failed: CommandError, path: &Path, data_dir: &Path) -> CommandError {
    let user = format!("{}:{}", geteuid().as_raw(), getegid().as_raw());

    let obstacle = match Obstacle::find(path).or_else(|| Obstacle::find(data_dir)) {
        Some(obstacle) if obstacle.cause == Errno::ROFS => {
            return failed.at("the file system is mounted read-only; nothing was changed");
        }
        Some(obstacle) if obstacle.user_id != geteuid().as_raw() && !geteuid().is_root() => {
            obstacle
        }
        _ => {
            return failed.at(format!(
                "the node's user {user} needs write permission there; nothing was changed"
            ));
        }
    };

    let owner = format!("{}:{}", obstacle.user_id, obstacle.group_id);
    let cause = format!(
        "the node runs as user {user}, but {} belongs to {owner}",
        obstacle.path.display()
    );

    let dir = quoted(&data_dir.to_string_lossy());
    let mut command = format!("sudo chown -R {user} {dir}");
    if !data_dir.exists() {
        command = format!("sudo mkdir -p {dir} && {command}");
    }

    let failed = failed
        .at(cause)
        .next(format!("give the directory to this user:  {command}"));
    if !container::is_inside() {
        return failed;
    }

    failed
        .also(&format!("for a bind mount, do that on the host with the host's path; for --tmpfs, append :uid={}", geteuid().as_raw()))
        .also(&format!("or start the container as the owner:  --user {owner}"))
}
