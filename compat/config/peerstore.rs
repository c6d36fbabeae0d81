//! The peerstore file: multiaddresses of known peers, one per line, in the order in which they are
//! dialled.

use std::path::Path;

use cluster_types::{Multiaddr, parse_multiaddr};

/// Maximum number of bytes read from the peerstore file. A line takes about 100 bytes.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Reads and parses (see [`parse`]) a peerstore file. A missing file gives an empty list. Performs
/// blocking I/O.
pub fn read(path: &Path) -> std::io::Result<Vec<Multiaddr>> {
    use std::io::Read as _;

    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(reason) if reason.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(reason) => return Err(reason),
    };

    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;

    let text = cluster_types::text::decode(bytes, &path.display().to_string());
    Ok(parse(&text))
}

/// Parses the content of a peerstore file. Lines that do not start with `/` are comments. Invalid
/// addresses are logged and skipped.
pub fn parse(text: &str) -> Vec<Multiaddr> {
    let lines = text
        .split(['\n', '\r'])
        .map(str::trim)
        .filter(|line| line.starts_with('/'));

    let mut addrs = Vec::new();
    for line in lines {
        match parse_multiaddr(line) {
            Ok(addr) => addrs.push(addr),
            Err(reason) => tracing::error!(
                target: "pstoremgr",
                "error parsing multiaddress in peerstore: {line}: {reason}"
            ),
        }
    }
    addrs
}

/// Replaces the peerstore file atomically and durably, with one line per address. Performs blocking
/// I/O.
pub fn write(path: &Path, lines: &[String]) -> std::io::Result<()> {
    use std::io::Write as _;

    let mut file = cluster_types::file::AtomicFile::create(path)?;
    for line in lines {
        writeln!(file, "{line}")?;
    }
    file.commit()
}
