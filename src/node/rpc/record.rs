//! The endpoints that pass signed IPNS records in and out: `name/get`, `name/put` and
//! `name/inspect`. Go: Kubo `core/commands/name/name.go`, also for the error messages.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::PeerId;
use cluster_types::rpc::Failure;
use futures::{StreamExt as _, stream};
use ipld::read::path;
use serde::Serialize;

use super::name::{Published, encode_name};
use super::routing::{latest_record, name_of};
use crate::Core;
use crate::names::ipns::{self, Flaw, Unverified};

const MEDIA_TYPE: &str = "application/vnd.ipfs.ipns-record";

/// Number of bytes in one line of a hex dump.
const DUMP_LINE_BYTES: usize = 16;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Inspection {
    entry: Fields,
    pb_size: usize,
    signature_type: &'static str,
    hex_dump: String,
    validation: Option<Validation>,
}

/// The signed fields of a record. One that cannot be read is empty.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Fields {
    value: String,
    validity_type: Option<i64>,
    validity: Option<String>,
    sequence: Option<u64>,
    #[serde(rename = "TTL")]
    ttl: Option<i64>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Validation {
    valid: bool,
    reason: String,
    name: String,
}

/// Handles the `name/get` endpoint.
pub(super) async fn get(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = name_of(&call.args[0])?;
    let found = latest_record(&core, &name, call.is_offline()).await?;

    let body = stream::iter([Ok(Bytes::from(found.bytes))]);
    Ok(Reply::Bytes(MEDIA_TYPE, None, body.boxed()))
}

/// Handles the `name/put` endpoint.
pub(super) async fn put(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = name_of(&call.args[0])?;
    let allow_offline = call.flag("allow-offline");
    let is_offline = call.is_offline();
    let bytes = call.file("a record", ipns::MAX_BYTES).await?;
    if bytes.is_empty() {
        return Err(Failure::new("record is empty"));
    }

    let refuse = |step: &str, flaw: Flaw| Failure::new(format!("{step}: {}", flaw.as_in_kubo()));
    let record = Unverified::decode(&bytes)
        .map_err(|flaw| refuse("invalid IPNS record", flaw))?
        .verify(&name, SystemTime::now())
        .map_err(|flaw| refuse("record validation failed", flaw))?;

    if let Ok(existing) = latest_record(&core, &name, is_offline).await
        && existing.bytes != bytes
        && existing.record.sequence >= record.sequence
    {
        return Err(Failure::new(format!(
            "existing IPNS record has sequence {} >= new record sequence {}",
            existing.record.sequence, record.sequence
        )));
    }

    core.names
        .put_record(&name, bytes.into(), allow_offline, is_offline)
        .await?;
    Ok(Reply::one(&Published {
        name: encode_name("", &name)?,
        value: path_text(Some(record.value)),
    }))
}

/// Handles the `name/inspect` endpoint.
pub(super) async fn inspect(_: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = if call.has("verify") {
        Some(name_of(call.text("verify"))?)
    } else {
        None
    };
    let wants_dump = call.flag("dump");
    let bytes = call.file("a record", ipns::MAX_BYTES).await?;
    let record = Unverified::decode(&bytes).map_err(|flaw| Failure::new(flaw.as_in_kubo()))?;

    let entry = Fields {
        value: path_text(record.value()),
        validity_type: record.number("ValidityType"),
        validity: record.expiry().ok().map(|(time, _)| time.to_string()),
        sequence: record.number("Sequence").map(i64::cast_unsigned),
        ttl: record.number("TTL"),
    };
    Ok(Reply::one(&Inspection {
        entry,
        pb_size: bytes.len(),
        signature_type: if record.has_v1() { "V1+V2" } else { "V2" },
        hex_dump: hex_dump(if wants_dump { &bytes } else { &[] }),
        validation: name.map(|name| validate(&record, &name)).transpose()?,
    }))
}

fn validate(record: &Unverified, name: &PeerId) -> Result<Validation, Failure> {
    let flaw = record.verify(name, SystemTime::now()).err();
    Ok(Validation {
        valid: flaw.is_none(),
        reason: flaw.map(|flaw| flaw.as_in_kubo()).unwrap_or_default(),
        name: encode_name("", name)?,
    })
}

/// Returns the value of a record if it is a content path, and otherwise nothing.
fn path_text(value: Option<String>) -> String {
    let is_path = |text: &String| text.starts_with('/') && path::parse(text).is_ok();
    value.filter(is_path).unwrap_or_default()
}

/// Formats bytes like `hexdump -C`. Go: `encoding/hex`, `Dump`.
fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (n_lines, line) in bytes.chunks(DUMP_LINE_BYTES).enumerate() {
        let mut digits = String::new();
        let mut text = String::new();
        for (column, byte) in line.iter().enumerate() {
            let gap = if column == 7 { "  " } else { " " };
            let _ = write!(digits, "{byte:02x}{gap}");

            let is_printable = (b' '..=b'~').contains(byte);
            text.push(if is_printable { char::from(*byte) } else { '.' });
        }

        let offset = n_lines * DUMP_LINE_BYTES;
        let _ = writeln!(dump, "{offset:08x}  {digits:<50}|{text}|");
    }
    dump
}
