//! Reads the memory limit of this process's control group (cgroup), which container runtimes and systemd set.
//!
//! Invariant: the result is the lowest limit of the process's cgroup and its ancestors, in cgroup v1 and v2.

use std::path::Path;

/// Cgroup v1 expresses "no limit" as a number near `i64::MAX`.
const UNLIMITED_FROM_BYTES: u64 = 1 << 60;

pub(super) fn memory_limit_bytes() -> Option<u64> {
    lowest_limit(|path| std::fs::read_to_string(path).ok())
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;
    let limits = memberships.lines().filter_map(|line| {
        let (_hierarchy, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // A container may see only its own cgroup, at the mount point, which is the last ancestor.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let texts = groups.filter_map(|group| read(&Path::new(mount).join(group).join(file)));
        texts
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    });
    limits.min().filter(|&bytes| bytes < UNLIMITED_FROM_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<u64> {
        lowest_limit(|path| match path == Path::new("/proc/self/cgroup") {
            true => Some(memberships.to_owned()),
            false => {
                let name = path.strip_prefix("/sys/fs/cgroup").ok()?;
                let file = files.iter().find(|(known, _)| Path::new(known) == name)?;
                Some(format!("{}\n", file.1))
            }
        })
    }

    #[test]
    fn a_container_finds_its_limit_at_the_mount_point() {
        assert_eq!(limit("0::/\n", &[("memory.max", "4096")]), Some(4096));
        let v1 = "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/docker/a\n";
        let files = [("memory/memory.limit_in_bytes", "8192")];
        assert_eq!(limit(v1, &files), Some(8192));
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        let files = [
            ("a/b/c/memory.max", "max"),
            ("a/b/memory.max", "9000"),
            ("a/memory.max", "5000"),
        ];
        assert_eq!(limit("0::/a/b/c\n", &files), Some(5000));
    }

    #[test]
    fn an_unlimited_or_unreadable_cgroup_has_no_limit() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max")]), None);
        let files = [("memory/memory.limit_in_bytes", "9223372036854771712")];
        assert_eq!(limit("4:memory:/\n", &files), None);
        assert_eq!(limit("garbage", &[("memory.max", "4096")]), None);
        assert_eq!(lowest_limit(|_| None), None);
    }
}
