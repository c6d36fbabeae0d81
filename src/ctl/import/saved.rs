//! Reads whole pins from the file of a `backup`, a `state export` or a `pin ls` in JSON.

use std::collections::HashMap;

use cluster_types::backup::{MAGIC, Verifier, file_names_in};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, PinType, expires};

use super::listing::{Entry, Listing, TooManyPins};

/// The pins of a file, by their CIDs.
#[derive(Debug)]
pub(super) struct SavedPins {
    pub(super) pins: HashMap<Cid, Pin>,
    /// Only a backup has these.
    pub(super) file_names: HashMap<Cid, Vec<String>>,
}

/// Returns the pins of a file, and adds them to `listing`. Any damage fails the whole file.
pub(super) fn parse(
    text: &str,
    listing: &mut Listing,
    note: &mut dyn FnMut(&str),
) -> Result<SavedPins, String> {
    let mut pins = HashMap::new();
    let mut add = |pin: Pin| {
        list(&pin, listing).map_err(|full| full.to_string())?;
        match pins.insert(pin.cid, pin) {
            Some(first) => Err(format!(
                "it repeats {}; restore one export at a time",
                first.cid
            )),
            None => Ok(()),
        }
    };

    let mut file_names = HashMap::new();
    if text.as_bytes().starts_with(MAGIC) {
        read_backup(text, add, &mut file_names, note)?;
    } else {
        exported(text).try_for_each(|pin| add(pin?))?;
    }

    if pins.is_empty() {
        return Err("it has no pins".to_owned());
    }
    Ok(SavedPins { pins, file_names })
}

/// Returns whether a text has whole pins, of which some have metadata or an expiry.
pub(super) fn has_options(text: &str) -> bool {
    let has_options =
        |pin: Pin| expires(&pin) || pin.options.metadata.is_some_and(|all| !all.is_empty());
    text.as_bytes().starts_with(MAGIC) || exported(text).map_while(Result::ok).any(has_options)
}

fn read_backup(
    text: &str,
    mut add: impl FnMut(Pin) -> Result<(), String>,
    file_names: &mut HashMap<Cid, Vec<String>>,
    note: &mut dyn FnMut(&str),
) -> Result<(), String> {
    let mut verifier = Verifier::default();
    let lines = (1_usize..).zip(text.lines());
    for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
        let is_pin = verifier.check(line.as_bytes());
        if is_pin.map_err(|cause| cause.to_string())? {
            let invalid = |cause| format!("line {number} is not a pin of a backup: {cause}");
            let pin = whole(serde_json::from_str(line)).map_err(invalid)?;
            let names =
                file_names_in(line.as_bytes()).map_err(|cause| invalid(cause.to_string()))?;

            if !names.is_empty() {
                file_names.insert(pin.cid, names);
            }
            add(pin)?;
        }
    }

    let summary = verifier.finish().map_err(|cause| cause.to_string())?;
    for remark in [summary.warning, summary.note] {
        if !remark.is_empty() {
            note(&format!("Warning from the time of the backup: {remark}"));
        }
    }
    Ok(())
}

/// Returns the pins of JSON documents that follow each other, indented or not.
fn exported(text: &str) -> impl Iterator<Item = Result<Pin, String>> {
    let documents = serde_json::Deserializer::from_str(text).into_iter();
    (1_usize..).zip(documents).map(|(number, document)| {
        whole(document).map_err(|cause| {
            format!("record {number} is not a pin of a backup, a state export or pin ls: {cause}")
        })
    })
}

fn whole(parsed: serde_json::Result<Pin>) -> Result<Pin, String> {
    let pin = parsed.map_err(|cause| cause.to_string())?;
    if pin.cid == Cid::default() || pin.pin_type == PinType::Bad {
        return Err("it needs a CID and a type".to_owned());
    }
    Ok(pin)
}

fn list(pin: &Pin, listing: &mut Listing) -> Result<(), TooManyPins> {
    let entry = Entry {
        cid: pin.cid,
        name: pin.options.name.clone(),
        mode: pin.options.mode,
        ..Entry::default()
    };

    // The parts of a sharded pin live as long as its root, whatever their own expiry.
    let can_expire = matches!(pin.pin_type, PinType::Data | PinType::Meta);
    if can_expire && pin.is_expired_at(Time::now()) {
        listing.check_space()?;
        listing.skip(&entry, &format!("it expired at {}", pin.options.expire_at));
        return Ok(());
    }
    listing.add(entry)
}

#[cfg(test)]
mod tests {
    use cluster_types::backup::Encoder;
    use cluster_types::{PeerId, parse_cid};

    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        parse(text, &mut Listing::default(), &mut |_| {}).map(|pins| format!("{pins:?}"))
    }

    #[test]
    fn indented_pins_are_read_with_their_options() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let mut pin = Pin::new(cid);
        assert!(!has_options(&serde_json::to_string_pretty(&pin).unwrap()));

        pin.options.metadata = Some([("user".to_owned(), "42".to_owned())].into());
        let text = serde_json::to_string_pretty(&pin).unwrap();
        assert!(has_options(&text));
        assert!(parsed(&text).unwrap().contains(r#""user": "42""#));
        assert!(parsed(&text[..text.len() - 1]).is_err());
    }

    #[test]
    fn no_cut_or_changed_backup_gives_other_pins() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let (mut encoder, header) =
            Encoder::begin(PeerId::random(), Time::now(), String::new()).unwrap();
        let lines = [
            header,
            encoder.pin(&Pin::new(cid)).unwrap(),
            encoder.finish().unwrap(),
        ];
        let intact = lines.map(|line| line.as_bytes().to_vec()).join(&b'\n');
        let read = |bytes: &[u8]| parsed(&String::from_utf8_lossy(bytes));
        let pins = read(&intact).unwrap();
        assert!(pins.contains(&cid.to_string()));

        for at in 0..intact.len() {
            assert!(read(&intact[..at]).is_err(), "cut at {at}");

            let mut changed = intact.clone();
            changed[at] ^= 1;
            if let Ok(found) = read(&changed) {
                assert_eq!(found, pins, "changed at {at}");
            }
        }
    }
}
