//! Converts changes of the CRDT set into pinset events for the tracker.

use state::consensus::PinsetEvent;
use tracing::{error, info, warn};
use wire::{key, pin_pb};

use super::core::Change;

/// If a change gave an existing pin different allocations, returns the event that reports the
/// reallocation. It is sent in addition to the ordinary pin event.
pub(super) fn reallocated(change: &Change) -> Option<PinsetEvent> {
    let Change::Put {
        key,
        value,
        before: Some(before),
    } = change
    else {
        return None;
    };

    let cid = key::to_cid(key.as_bytes())?;
    let pin = |value| pin_pb::decode_as(cid, value).ok();
    PinsetEvent::of_peers(&pin(before)?, &pin(value)?)
}

/// Converts a change into a pin or unpin event. Logs and skips keys that are not CIDs and values
/// that are not pins.
pub(super) fn to_event(change: Change, is_logged: bool) -> Option<PinsetEvent> {
    let Some(cid) = key::to_cid(change.key().as_bytes()) else {
        let key = change.key();
        warn!(target: "crdt", "bad key (ignoring). key: {key} error: not the base32 of a CID");
        return None;
    };

    match change {
        Change::Put { value, .. } => match pin_pb::decode_as(cid, &value) {
            Ok(pin) => {
                if is_logged {
                    info!(target: "crdt", routine = true, "new pin added: {cid}");
                }
                Some(PinsetEvent::Pinned(Box::new(pin)))
            }
            Err(cause) => {
                error!(target: "crdt", "error deserializing pin ({cid}): {cause}");
                None
            }
        },
        Change::Deleted { .. } => {
            if is_logged {
                info!(target: "crdt", routine = true, "pin removed: {cid}");
            }
            Some(PinsetEvent::Unpinned(cid))
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus_suite::{cid, pin};

    use super::*;

    #[test]
    fn pin_event_uses_cid_from_key() {
        let value = pin_pb::encode(&pin(2, "odd"));
        let change = Change::Put {
            key: key::of_cid(&cid(1)),
            value,
            before: None,
        };
        assert!(
            matches!(to_event(change, true), Some(PinsetEvent::Pinned(pin)) if pin.cid == cid(1))
        );
    }

    #[test]
    fn invalid_rows_produce_no_events() {
        for (key, value) in [
            ("/NOTACID".to_owned(), vec![]),
            (key::of_cid(&cid(1)), vec![0xff]),
        ] {
            assert!(
                to_event(
                    Change::Put {
                        key,
                        value,
                        before: None
                    },
                    true
                )
                .is_none()
            );
        }
    }
}
