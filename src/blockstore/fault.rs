//! Lasting faults of the block store, for the health summary.

use std::io;

use crate::files;

/// A condition that lasts until the operator or the maintenance ends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// Complete sentences for the operator, with a remedy.
    pub text: String,
}

/// What a [`Fault`] means for writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// A block directory cannot be listed.
    Offline,
    /// A write has failed for another reason than a lack of space.
    WriteFailed,
    /// A write has failed because its file system is full.
    DiskFull,
    /// Any other fault.
    Other,
}

impl Fault {
    /// Creates a fault of the kind [`FaultKind::Other`].
    pub fn other(text: impl Into<String>) -> Self {
        Self {
            kind: FaultKind::Other,
            text: text.into(),
        }
    }

    pub(crate) fn offline(text: String) -> Self {
        Self {
            kind: FaultKind::Offline,
            text,
        }
    }

    pub(crate) fn of_failed_write(cause: &io::Error, text: String) -> Self {
        let kind = if files::is_full(cause) {
            FaultKind::DiskFull
        } else {
            FaultKind::WriteFailed
        };
        Self { kind, text }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn failed_write_is_classified_by_its_cause() {
        for (errno, kind) in [
            (Errno::NOSPC, FaultKind::DiskFull),
            (Errno::DQUOT, FaultKind::DiskFull),
            (Errno::IO, FaultKind::WriteFailed),
            (Errno::ROFS, FaultKind::WriteFailed),
        ] {
            let fault = Fault::of_failed_write(&errno.into(), String::new());
            assert_eq!(fault.kind, kind, "{errno}");
        }
    }
}
