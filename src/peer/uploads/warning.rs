//! Tells the client of an upload that no second machine has confirmed it. The headers of a streamed
//! response have left by then, so its last result carries the warning.

use cluster_api::Items;
use cluster_api::acknowledgement::Notice;
use cluster_types::ImportEvent;
use cluster_types::api::phrases::ON_ONE_MACHINE;
use futures::{StreamExt as _, stream};

/// Adds the warning to the last result if `notice` is set at the end. From the first root on, any
/// result can be the last, and is therefore held back until the next event.
pub(super) fn on_last_result(events: Items<ImportEvent>, notice: Notice) -> Items<ImportEvent> {
    let mut held: Option<ImportEvent> = None;
    let mut has_root = false;
    let with_end = events.map(Some).chain(stream::iter([None]));

    let released = with_end.flat_map(move |next| {
        has_root |= matches!(&next, Some(Ok(event)) if event.is_root);

        let mut earlier = held.take();
        let current = match next {
            Some(Ok(event)) if has_root && event.output.cid.is_some() => {
                held = Some(event);
                None
            }
            Some(other) => Some(other),
            None => {
                if let Some(last) = earlier.as_mut().filter(|_| notice.is_set()) {
                    last.warning.get_or_insert(ON_ONE_MACHINE);
                }
                None
            }
        };
        stream::iter(earlier.map(Ok).into_iter().chain(current))
    });
    released.boxed()
}
