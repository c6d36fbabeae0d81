//! Converts the events and errors of an import to those of Kubo's `add`.

use cluster_types::go::quote::quote;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Cid, ImportEvent, Imported};
use serde::Serialize;

use crate::{self as api, Code};

/// One line of the output of Kubo's `add`, with the fields in Kubo's order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AddEvent {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    mtime: i64,
    #[serde(skip_serializing_if = "is_zero")]
    mtime_nsecs: u32,
    /// Only for the upload of a CAR file, which Kubo's `add` does not offer.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl AddEvent {
    /// Whether the event reports bytes read rather than a CID.
    pub fn is_progress(&self) -> bool {
        self.hash.is_none()
    }
}

/// The output options of an `add` request.
#[derive(Debug, Clone)]
pub struct Output {
    /// Formats CIDs as the request asks.
    pub encoder: Encoder,
    /// Whether files and symbolic links are not reported. As in Kubo, directories and progress
    /// still are.
    pub is_silent: bool,
    pub(super) wraps: bool,
    /// The name of the hash function, for the error if it is unknown.
    pub(super) hash: String,
}

impl Output {
    /// Returns the name and CID of the root that `event` reports, if it reports one. The name of an
    /// unnamed root is empty.
    pub fn root(event: &ImportEvent) -> Option<(String, Cid)> {
        if !event.is_root {
            return None;
        }

        let cid = event.output.cid?;
        Some((event.output.name.clone(), cid))
    }

    /// Returns Kubo's form of an event, or `None` if `silent` suppresses it.
    pub fn event(&self, event: ImportEvent) -> Option<AddEvent> {
        let ImportEvent {
            output,
            subject,
            root_metadata,
            warning,
            ..
        } = event;
        if self.is_silent && subject == Imported::File {
            return None;
        }

        let is_file = subject == Imported::File || (subject == Imported::Other && !self.wraps);
        let (mtime, mtime_nsecs) = root_metadata.mtime.unwrap_or_default();
        Some(AddEvent {
            // An unnamed file is reported under its CID, to which `cid-base` does not apply.
            name: match output.cid {
                Some(cid) if is_file && output.name.is_empty() => cid.to_string(),
                _ => output.name,
            },
            hash: output.cid.map(|cid| self.encoder.text(&cid)),
            bytes: output.bytes,
            size: output.cid.map(|_| output.size.to_string()),
            mode: (root_metadata.mode != 0).then(|| format!("0{:o}", root_metadata.mode)),
            mtime,
            mtime_nsecs,
            warning,
        })
    }

    /// Returns the failure that Kubo reports for an error of the importer.
    pub fn failure(&self, error: &api::Error) -> Failure {
        match error.code {
            Code::NoParts => Failure::new("expected a file argument"),
            Code::UnknownHash => {
                Failure::new(format!("unrecognized hash function: {}", quote(&self.hash)))
            }
            _ => Failure::new(&error.message),
        }
    }
}
