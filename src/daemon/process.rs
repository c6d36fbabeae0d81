//! Reads the resource usage of this process from `/proc`, for the `process_*` metrics.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// Clock ticks per second in `/proc` (`USER_HZ`). The value is the same on all supported Linux
/// platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Resource usage and limits of this process. A value is `None` if `/proc` does not provide it, as
/// on macOS.
#[derive(Debug, Clone, Default)]
pub(super) struct Process {
    pub(super) cpu_seconds: Option<f64>,
    pub(super) start_unix_seconds: Option<f64>,
    pub(super) resident_bytes: Option<u64>,
    pub(super) virtual_bytes: Option<u64>,
    pub(super) max_virtual_bytes: u64,
    pub(super) n_open_files: Option<u64>,
    pub(super) max_files: u64,
    pub(super) received_bytes: Option<u64>,
    pub(super) sent_bytes: Option<u64>,
}

/// Reads the current resource usage of this process.
pub(super) fn read() -> Process {
    read_from(Path::new("/proc"))
}

/// Reads the resource usage from the directory in which the `proc` file system is mounted.
pub(super) fn read_from(directory: &Path) -> Process {
    let file = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap_or_default();
    let status = file("self/status");
    let stat = file("self/stat");

    // The fields are counted from the end of the program name, which may contain spaces and
    // parentheses.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map_or("", |(_, rest)| rest)
        .split_whitespace()
        .collect();
    let ticks = |at: usize| fields.get(at).and_then(|n| n.parse::<f64>().ok());
    let booted = line(&file("stat"), "btime").and_then(|text| text.parse::<f64>().ok());

    let bytes = |key: &str| {
        let text = line(&status, key).and_then(|text| text.split_whitespace().next());
        text.and_then(|n| n.parse::<u64>().ok())
            .map(|kibibytes| kibibytes * 1024)
    };
    let (received_bytes, sent_bytes) = octets(&file("self/net/netstat")).unzip();

    Process {
        cpu_seconds: ticks(11)
            .zip(ticks(12))
            .map(|(user, system)| (user + system) / TICKS_PER_SECOND),
        start_unix_seconds: booted
            .zip(ticks(19))
            .map(|(booted, start)| booted + start / TICKS_PER_SECOND),
        resident_bytes: bytes("VmRSS:"),
        virtual_bytes: bytes("VmSize:"),
        max_virtual_bytes: getrlimit(Resource::As).current.unwrap_or(u64::MAX),
        n_open_files: std::fs::read_dir(directory.join("self/fd"))
            .ok()
            .map(|entries| entries.count() as u64),
        max_files: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        received_bytes,
        sent_bytes,
    }
}

/// Returns the rest of the first line that starts with `key`.
fn line<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| Some(line.strip_prefix(key)?.trim()))
}

/// Parses the bytes received and sent in the network namespace of this process.
fn octets(netstat: &str) -> Option<(u64, u64)> {
    let mut lines = netstat.lines().filter(|line| line.starts_with("IpExt:"));
    let names = lines.next()?;
    let values = lines.next()?;

    let find = |wanted: &str| {
        let mut pairs = names.split_whitespace().zip(values.split_whitespace());
        pairs
            .find(|(name, _)| *name == wanted)
            .and_then(|(_, value)| value.parse::<u64>().ok())
    };
    find("InOctets").zip(find("OutOctets"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octets_are_found_by_name() {
        let text =
            "TcpExt: A B\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 1 20 300\n";
        assert_eq!((octets(text), octets("")), (Some((20, 300)), None));
    }
}
