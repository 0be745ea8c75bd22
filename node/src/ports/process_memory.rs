//! Finds out how much memory the process may use.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The memory that is assumed if the system reveals no limit.
const ASSUMED_BYTES: u64 = 4 << 30;

fn host_memory_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

/// Returns the lowest limit of the process's cgroups and their ancestors. `membership` is the text
/// of `/proc/self/cgroup`, and `root` is the directory at which the hierarchies are mounted.
fn cgroup_limit_bytes(membership: &str, root: &Path) -> Option<u64> {
    let lowest_limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (hierarchy, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };

        // A container may see its own group as the root, so that the inner paths do not exist.
        let read_limit = |group: &Path| {
            let text = fs::read_to_string(hierarchy.join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        };
        Path::new(group).ancestors().filter_map(read_limit).min()
    };
    membership.lines().filter_map(lowest_limit).min()
}

/// Returns the lowest of the host's memory, the limit of a cgroup and `ulimit -d`.
pub(crate) fn process_memory_bytes() -> usize {
    let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = [
        host_memory_bytes(),
        cgroup_limit_bytes(&membership, Path::new("/sys/fs/cgroup")),
        getrlimit(Resource::Data).current,
    ];
    let lowest = limits.into_iter().flatten().min().unwrap_or(ASSUMED_BYTES);
    usize::try_from(lowest).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_an_outer_cgroup_applies_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "512\n"),
            ("pod/node/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "256\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }

        for (membership, expected) in [
            ("0::/pod/node\n", Some(512)),
            ("5:cpu:/\n4:memory:/docker/1\n", Some(256)),
            ("0::/\n", None),
        ] {
            assert_eq!(cgroup_limit_bytes(membership, root.path()), expected);
        }
    }
}
