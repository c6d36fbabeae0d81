//! A removed pin as an item of the trash.

use cluster_types::{ClaimSize, RemovedPin, TrashItem, TrashKind};
use state::removed::Log;

use super::id::pin_id;
use crate::undo::{have_guests_let_expire, without_folders};

/// The claims of clients and upper clusters in a record of a removed pin.
pub(super) struct TrashedPin {
    pub(super) item: TrashItem,
    pub(super) record: RemovedPin,
}

impl TrashedPin {
    /// Returns `None` if the record has nothing for the owner of the log.
    pub(super) fn of(log: &Log, record: RemovedPin) -> Option<Self> {
        let record = without_folders(record)?;
        let pin = &record.pin;
        let claims = pin.claims();
        if log.guest().is_none() && have_guests_let_expire(&claims, record.removed_at) {
            return None;
        }

        // Each peer has its own time of the removal. A pin that is added again has another date.
        let mut parties: Vec<String> = claims.iter().map(|it| it.party.to_string()).collect();
        parties.sort();
        let removal = format!("{} {}", pin.timestamp.unix(), parties.join(" "));

        let lead = claims.first()?;
        let file = record.file.as_ref();
        let mut file_name = file.map(|file| &file.name);
        let mut size = file.and_then(|file| file.size);
        // A guest learns nothing from what others have uploaded.
        if log.guest().is_some() {
            file_name = lead.file_names.first();
            size = match lead.size {
                _ if lead.has_uploaded => size,
                ClaimSize::Measured(n_bytes) => Some(n_bytes),
                _ => None,
            };
        }

        let name = Some(&lead.options.name).filter(|name| !name.is_empty());
        let name = name.or(file_name).cloned().unwrap_or_default();
        let id = pin_id(&pin.cid, &removal);
        let mut item = TrashItem::new(id, TrashKind::Pin, name, pin.cid, record.removed_at);
        item.size = size;
        Some(Self { item, record })
    }
}
