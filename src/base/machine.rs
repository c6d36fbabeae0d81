//! The memory of the machine or container in which the process runs.

use std::fs::read_to_string;
use std::path::Path;

/// The budget for the public is `memory_limit` divided by this number.
const LIMIT_DIVISOR: u64 = 2;
/// Without that setting, it is the memory of the machine or container divided by this number.
const MACHINE_DIVISOR: u64 = 4;
/// The budget on a system that does not tell its memory.
const UNKNOWN_MACHINE_BYTES: u64 = 1 << 30;

/// What a 32-bit process can use beside the map of its database, however much the machine has.
const MAX_32_BIT_BYTES: u64 = 1 << 30;

/// Returns the machine's memory in bytes, if the system tells it.
pub fn total_memory_bytes() -> Option<u64> {
    let text = read_to_string("/proc/meminfo").ok()?;
    let total = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let n_kibibytes: u64 = total.trim().strip_suffix("kB")?.trim().parse().ok()?;
    n_kibibytes.checked_mul(1024)
}

/// Returns the machine's memory in bytes, or the limit of the process's cgroup or of its address
/// space if that is lower.
pub fn usable_memory_bytes() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit(Path::new("/sys/fs/cgroup"), &groups);
    let addresses = (usize::BITS == 32).then_some(MAX_32_BIT_BYTES);
    [total_memory_bytes(), limit, addresses]
        .into_iter()
        .flatten()
        .min()
}

/// Returns the memory for the responses to the public of a peer with the given `memory_limit`, which
/// is 0 if there is none. The gateway has this much, and so have the visitors of shares.
pub fn public_budget_bytes(memory_limit: u64) -> u64 {
    if memory_limit > 0 {
        return memory_limit / LIMIT_DIVISOR;
    }
    usable_memory_bytes().map_or(UNKNOWN_MACHINE_BYTES, |n_bytes| n_bytes / MACHINE_DIVISOR)
}

/// Returns the lowest memory limit of the listed cgroups and their ancestors. A container may see
/// its own group as the root.
fn cgroup_limit(mount: &Path, groups: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let fields: Vec<&str> = line.splitn(3, ':').collect();
        let (root, file, group) = match fields[..] {
            [_, "", group] => (mount.to_owned(), "memory.max", group),
            [_, "memory", group] => (mount.join("memory"), "memory.limit_in_bytes", group),
            _ => continue,
        };

        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = read_to_string(root.join(ancestor).join(file)).unwrap_or_default();
            limits.extend(text.trim().parse::<u64>());
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("slice/memory.max", "5000\n"),
            ("slice/unit/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "7000\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let limit = |groups| cgroup_limit(mount.path(), groups);
        assert_eq!(limit("0::/slice/unit\n"), Some(5000));
        assert_eq!(limit("5:cpu:/slice\n4:memory:/docker/a\n"), Some(7000));
        assert_eq!(limit("0::/\n"), None);
    }
}
