//! Keeps an earlier, weaker pin of the users from hiding a later one after a partition.
//!
//! Of two concurrent adds, that of the side with more writes wins. If it expires or is direct,
//! content would be deleted that the other side has since promised to keep. An add that ranks lower
//! although its pin is newer must be concurrent, so that pin is written again.

use cluster_types::{Pin, PinType, later_expiry};
use wire::pin_pb;

use super::adds::{AddRef, best};

/// Returns whether the pin in `loser` is newer than that in `winner`, and keeps more.
pub(super) fn is_hidden(loser: &[u8], winner: &[u8]) -> bool {
    let Some((loser, winner)) = users_pin(loser).zip(users_pin(winner)) else {
        return false;
    };

    let expire_at = winner.options.expire_at;
    let lasts_longer =
        !expire_at.is_zero() && later_expiry(loser.options.expire_at, expire_at) != expire_at;
    let is_deeper = is_direct(&winner) && !is_direct(&loser);
    loser.timestamp > winner.timestamp && (lasts_longer || is_deeper)
}

/// Returns the newest value among the live adds of a key, if the winner [hides](is_hidden) it.
pub(super) fn hidden_among<'a>(adds: &[AddRef<'a>]) -> Option<&'a [u8]> {
    if adds.len() < 2 || super::claims::are_involved(adds) {
        return None;
    }

    let time_of = |add: &AddRef<'_>| users_pin(add.value).map(|pin| pin.timestamp);
    let newest = adds.iter().max_by_key(|add| (time_of(add), add.rank()))?;
    is_hidden(newest.value, best(adds)?.value).then_some(newest.value)
}

/// Decodes a pin that has no claims of other parties.
fn users_pin(value: &[u8]) -> Option<Pin> {
    let pin = pin_pb::decode(value).ok()?;
    let is_content = matches!(pin.pin_type, PinType::Data | PinType::Meta);
    (is_content && !pin.options.has_marks()).then_some(pin)
}

fn is_direct(pin: &Pin) -> bool {
    pin.pin_type == PinType::Data && pin.max_depth == 0
}
