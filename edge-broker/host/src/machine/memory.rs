//! The memory that this process may use: the least of what the machine has, what its control
//! group allows, and its own limit on data (`ulimit -d`).

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The tightest limit on memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemoryLimit {
    /// The limit's size.
    pub bytes: u64,
    /// A human-readable name for the limit's origin.
    pub source: &'static str,
}

/// The memory limit of this process, or `None` if it cannot be determined.
pub fn memory_limit() -> Option<MemoryLimit> {
    tightest_limit(Path::new("/"), getrlimit(Resource::Data).current)
}

fn tightest_limit(root: &Path, data_bytes: Option<u64>) -> Option<MemoryLimit> {
    let machine_bytes = super::bytes_in(&root.join("proc/meminfo"), "MemTotal:");
    let limits = [
        (machine_bytes, "the machine"),
        (cgroup_limit(root), "the control group"),
        (data_bytes, "ulimit -d"),
    ];
    let known = limits.into_iter();
    let known =
        known.filter_map(|(bytes, source)| bytes.map(|bytes| MemoryLimit { bytes, source }));
    known.min()
}

/// A group's limit also binds the groups below it, so every ancestor is read. In a container the
/// root of the hierarchy is the container's own group.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, files): (_, &[_]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let folders = Path::new(group).ancestors();
        let folders = folders.map(|group| root.join(mount).join(group));
        let files = folders.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        // A group without a limit says "max", which is not a number.
        let limits = files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
        limits.min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn least_of(files: &[(&str, &str)], data_bytes: Option<u64>) -> (u64, &'static str) {
        let root = tempfile::tempdir().unwrap();
        let machine = [("proc/meminfo", "MemTotal:        1048576 kB\n")];
        for (name, text) in machine.iter().chain(files) {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let limit = tightest_limit(root.path(), data_bytes).unwrap();
        (limit.bytes, limit.source)
    }

    #[test]
    fn the_tightest_limit_counts() {
        assert_eq!(least_of(&[], None), (1 << 30, "the machine"));
        assert_eq!(least_of(&[], Some(1 << 29)), (1 << 29, "ulimit -d"));
        let service = [
            ("proc/self/cgroup", "0::/edge.slice/broker.service\n"),
            (
                "sys/fs/cgroup/edge.slice/broker.service/memory.max",
                "max\n",
            ),
            ("sys/fs/cgroup/edge.slice/memory.max", "300000\n"),
        ];
        let found = least_of(&service, Some(1 << 29));
        assert_eq!(found, (300_000, "the control group"));
    }

    #[test]
    fn a_container_has_its_limit_at_the_root_of_the_hierarchy() {
        let version_1 = [
            ("proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n"),
        ];
        assert_eq!(least_of(&version_1, None).0, 4096);
        let version_2 = [
            ("proc/self/cgroup", "0::/\n"),
            ("sys/fs/cgroup/memory.max", "8192\n"),
        ];
        assert_eq!(least_of(&version_2, None).0, 8192);
    }
}
