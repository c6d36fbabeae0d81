//! Exports the pinset as JSON lines, one pin per line, for `state export`.

use std::io::Write;
use std::sync::mpsc;

use cluster_types::{Document as _, Pin};

use super::{Error, Pinset};

/// Number of pins that the export reads per read transaction.
const PAGE_PINS: usize = 1024;

/// Number of pages of pins that the reader thread may be ahead of the writer.
const PAGES_AHEAD: usize = 2;

/// Writes all pins in key order, as the Go implementation does, and returns their number. A second
/// thread reads the pins while this one writes. Performs blocking I/O.
pub fn export(pinset: &Pinset, out: impl Write) -> Result<u64, Error> {
    let failed = |cause: std::io::Error| Error::Export(cause.to_string());
    let (pages, read) = mpsc::sync_channel(PAGES_AHEAD);

    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new().name("export".to_owned());
        let reader = reader
            .spawn_scoped(scope, move || read_pages(pinset, &pages))
            .map_err(failed)?;

        // The pins end when the reader thread does. After an error, the reader finds the channel
        // closed and exits.
        let pins = read.into_iter().flat_map(|page: Result<Vec<Pin>, Error>| {
            let (pins, failure) = match page {
                Ok(pins) => (pins, None),
                Err(cause) => (Vec::new(), Some(cause)),
            };
            pins.into_iter().map(Ok).chain(failure.map(Err))
        });
        let n_pins = export_pins(pins, out)?;

        reader
            .join()
            .map_err(|_| Error::Aborted("reading the pins panicked".to_owned()))?;
        Ok(n_pins)
    })
}

/// Writes pins as JSON lines, and returns their number. Performs blocking I/O.
pub fn export_pins(
    pins: impl Iterator<Item = Result<Pin, Error>>,
    mut out: impl Write,
) -> Result<u64, Error> {
    let failed = |cause: std::io::Error| Error::Export(cause.to_string());
    let mut n_pins = 0;
    let mut text = Vec::new();

    for pin in pins {
        pin?.write_json(&mut text);
        text.push(b'\n');
        n_pins += 1;
        if n_pins % PAGE_PINS as u64 == 0 {
            out.write_all(&text).map_err(failed)?;
            text.clear();
        }
    }

    out.write_all(&text)
        .and_then(|()| out.flush())
        .map_err(failed)?;
    Ok(n_pins)
}

/// Sends the pinset to the channel page by page, stopping after the first error.
fn read_pages(pinset: &Pinset, pages: &mpsc::SyncSender<Result<Vec<Pin>, Error>>) {
    let mut cursor = None;
    loop {
        let (page, next) = match pinset.page(cursor, PAGE_PINS) {
            Ok((pins, next)) => (Ok(pins), next),
            Err(cause) => (Err(cause), None),
        };

        if pages.send(page).is_err() || next.is_none() {
            return;
        }
        cursor = next;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::Value;
    use store::{Error as StoreError, Mem, Table, kv};
    use wire::{key, pin_pb};

    use super::super::import;
    use super::*;

    /// Returns pins recorded from the Go implementation, each as stored protobuf and as REST JSON.
    fn recorded() -> Vec<(Vec<u8>, Value)> {
        let recorded: Value =
            serde_json::from_str(include_str!("../../fixtures/wire/pins.json")).unwrap();
        let items = recorded["items"].as_array().unwrap().iter();
        items
            .map(|i| {
                (
                    hex::decode(i["protobuf"].as_str().unwrap()).unwrap(),
                    i["rest"].clone(),
                )
            })
            .collect()
    }

    fn pinset(values: &[Vec<u8>]) -> Pinset {
        let store = Arc::new(Mem::new());
        kv::write(&*store, |t| {
            for value in values {
                let cid = pin_pb::decode(value).unwrap().cid;
                t.put(Table::Values, key::of_cid(&cid).as_bytes(), value)?;
            }
            Ok::<_, StoreError>(())
        })
        .unwrap();
        Pinset::new(store)
    }

    #[test]
    fn exported_pins_match_the_go_listing() {
        for (value, listed) in recorded() {
            let mut out = Vec::new();
            export(&pinset(&[value]), &mut out).unwrap();
            let line: Value = serde_json::from_slice(&out).unwrap();
            // One recorded pin cannot be listed, so it has no JSON to compare with.
            if listed.is_object() {
                assert_eq!(line, listed);
            }
            assert!(out.ends_with(b"}\n"));
        }
    }

    #[test]
    fn exported_json_keys_are_in_go_order() {
        let pin = hex::decode(
            "0a221220c3c4733ec8affd06cf9e9ff50ffc6bcd2ec85a6170004bb709669c31de94391a10012001320f080110011a016e52060a01611201623880e2cfaa06",
        )
        .unwrap();
        let mut out = Vec::new();
        export(&pinset(&[pin]), &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "{\"replication_factor_min\":-1,\"replication_factor_max\":-1,\"name\":\"n\",\"mode\":\"recursive\",\
             \"shard_size\":0,\"user_allocations\":null,\"expire_at\":\"0001-01-01T00:00:00Z\",\
             \"metadata\":{\"a\":\"b\"},\"pin_update\":null,\"origins\":[],\
             \"cid\":\"QmbWqxBEKC3P8tqsKc98xmWNzrzDtRLMiMPL8wBuTGsMnR\",\"type\":\"pin\",\"allocations\":[],\
             \"max_depth\":-1,\"reference\":null,\"timestamp\":\"2023-11-14T22:13:20Z\"}\n"
        );
    }

    #[test]
    fn an_export_reads_back_to_the_same_stored_pins() {
        let values: Vec<_> = recorded().into_iter().map(|(value, _)| value).collect();
        let pinset = pinset(&values);
        let mut out = Vec::new();
        export(&pinset, &mut out).unwrap();
        for pin in import(&out[..]) {
            let pin = pin.unwrap();
            let stored = pinset.get(&pin.cid).unwrap().unwrap();
            assert_eq!(
                hex::encode(pin_pb::encode(&pin)),
                hex::encode(pin_pb::encode(&stored))
            );
        }
        assert_eq!(
            import(&out[..]).count(),
            pinset.page(None, 1000).unwrap().0.len()
        );
    }
}
