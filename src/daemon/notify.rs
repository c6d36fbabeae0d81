//! The `sd_notify` protocol: reports the readiness of a `Type=notify` service to systemd.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Tells systemd that the service is ready, which lets `systemctl start` return. `status` is the
/// line that `systemctl status` shows. Does nothing if `NOTIFY_SOCKET` is unset or empty.
pub fn ready(status: &str) -> io::Result<()> {
    notify(&format!("READY=1\nSTATUS={status}"))
}

/// Asks systemd to wait for the start for at least `extension` from now on.
pub(super) fn extend_timeout(status: &str, extension: Duration) -> io::Result<()> {
    notify(&format!(
        "EXTEND_TIMEOUT_USEC={}\nSTATUS={status}",
        extension.as_micros()
    ))
}

fn notify(message: &str) -> io::Result<()> {
    match std::env::var_os("NOTIFY_SOCKET") {
        Some(name) if !name.is_empty() => send(&name, message.as_bytes()),
        _ => Ok(()),
    }
}

/// Sends a datagram to a Unix socket. A name that begins with `@` is in the abstract namespace,
/// which only Linux has.
fn send(name: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(rest) => SocketAddr::from_abstract_name(rest)?,
        #[cfg(not(target_os = "linux"))]
        Some(_) => {
            let message = format!(
                "{} is an abstract socket, which only Linux has",
                name.display()
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        None => SocketAddr::from_pathname(name)?,
    };

    UnixDatagram::unbound()?
        .send_to_addr(message, &address)
        .map(drop)
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notification_reaches_path_and_abstract_sockets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let by_path = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), b"READY=1").unwrap();
        let name = format!("notify-test-{}", std::process::id());
        let by_name =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        send(OsStr::new(&format!("@{name}")), b"READY=1").unwrap();
        for socket in [by_path, by_name] {
            let mut buffer = [0; 16];
            let n = socket.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..n], b"READY=1");
        }
        assert!(send(OsStr::new("/nowhere/at/all"), b"READY=1").is_err());
    }
}
