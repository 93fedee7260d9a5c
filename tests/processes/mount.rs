//! Small disks, which need root.

use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;

use crate::launcher;

/// A small disk; unmounted when dropped, after the node on it.
pub(crate) struct Mount {
    dir: TempDir,
}

impl Mount {
    /// `None` where mounting is not allowed.
    pub(crate) fn tmpfs(size: &str) -> Option<Self> {
        let dir = TempDir::new().unwrap();
        let mounted = launcher::command("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "floe-test"])
            .arg(dir.path())
            .stderr(Stdio::null())
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self { dir })
    }

    pub(crate) fn again(&self, option: &str) {
        let status = launcher::command("mount")
            .args(["-o", &format!("remount,{option}")])
            .arg(self.dir.path())
            .status();
        assert!(status.unwrap().success());
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(
            launcher::command("umount")
                .arg("-l")
                .arg(self.dir.path())
                .status(),
        );
    }
}
