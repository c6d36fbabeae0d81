//! Reads whole pins from the file of a `backup` or a `state export`.

use std::collections::HashMap;

use cluster_types::backup::{MAGIC, Verifier};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, PinType};

use super::listing::{Entry, Listing};

/// The pins of a file, by their CIDs.
pub(super) type SavedPins = HashMap<Cid, Pin>;

/// Returns the pins of a file, and adds them to `listing`. Any damage fails the whole file.
pub(super) fn parse(
    text: &str,
    listing: &mut Listing,
    note: &mut dyn FnMut(&str),
) -> Result<SavedPins, String> {
    let mut verifier = text.as_bytes().starts_with(MAGIC).then(Verifier::default);
    let mut pins = SavedPins::new();

    let lines = (1_usize..).zip(text.lines());
    for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
        let is_pin = match &mut verifier {
            Some(verifier) => verifier.check(line.as_bytes()),
            None => Ok(true),
        };
        if !is_pin.map_err(|cause| cause.to_string())? {
            continue;
        }

        let pin = parse_pin(line).map_err(|cause| {
            format!("line {number} is not a pin of a backup or a state export: {cause}")
        })?;
        list(&pin, listing)?;
        if let Some(first) = pins.insert(pin.cid, pin) {
            return Err(format!(
                "line {number} repeats {}; restore one export at a time",
                first.cid
            ));
        }
    }

    if let Some(verifier) = verifier {
        let summary = verifier.finish().map_err(|cause| cause.to_string())?;
        for remark in [summary.warning, summary.note] {
            if !remark.is_empty() {
                note(&format!("Warning from the time of the backup: {remark}"));
            }
        }
    }
    if pins.is_empty() {
        return Err("it has no pins".to_owned());
    }
    Ok(pins)
}

fn parse_pin(line: &str) -> Result<Pin, String> {
    let pin: Pin = serde_json::from_str(line).map_err(|cause| cause.to_string())?;
    if pin.cid == Cid::default() || pin.pin_type == PinType::Bad {
        return Err("it needs a CID and a type".to_owned());
    }
    Ok(pin)
}

fn list(pin: &Pin, listing: &mut Listing) -> Result<(), String> {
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
