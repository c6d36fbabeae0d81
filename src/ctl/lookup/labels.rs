//! Joins pins with their file names, so that lists, filters, prompts and completion all show
//! [one name](FilePin::label) for a pin.

use std::collections::HashMap;

use cluster_client::{self as client, Items, RestClient};
use cluster_types::{
    AuditRow, Cid, Claim, FileInfo, FilePin, FileQuery, GlobalPinInfo, PartyKind, Pin, PinMove,
    PinQuery, RemovedPin, RestoredPin, Why,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use crate::pinset::file_info;

/// Maximum number of CIDs in one request, because servers accept only 4 KiB of URL.
const MAX_CIDS: usize = 40;

/// A response about one pin that has room for its name.
pub(crate) trait Named: Send + 'static {
    /// Returns the CID and the name of the pin, if the response has them.
    fn name_mut(&mut self) -> Option<(Cid, &mut String)>;
}

impl Named for Pin {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        Some((self.cid, &mut self.options.name))
    }
}

impl Named for GlobalPinInfo {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        Some((self.cid?, &mut self.name))
    }
}

impl Named for PinMove {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        Some((self.cid, &mut self.name))
    }
}

impl Named for AuditRow {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        Some((self.cid, &mut self.name))
    }
}

impl Named for RestoredPin {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        self.pin.name_mut()
    }
}

impl Named for Why {
    fn name_mut(&mut self) -> Option<(Cid, &mut String)> {
        self.pin.as_mut()?.name_mut()
    }
}

/// Returns every name that stands for a pin: its own, its file names, and the published names that
/// it is a version of.
pub fn every_name(pin: &Pin, file: Option<&FileInfo>) -> Vec<String> {
    let names = file_info::all_names(pin, file)
        .into_iter()
        .map(str::to_owned);
    names
        .chain(pin.version_claims().map(|version| version.name))
        .collect()
}

/// Returns whether a pin is only a version, or is only kept for a history, a share, the trash or
/// the pin that replaces it. A list of what is stored shows the folders in its place.
pub fn is_only_for_folders(pin: &Pin) -> bool {
    let is_for_folders = |claim: &Claim| match claim.party.kind() {
        PartyKind::Name => pin.has_versions(),
        kind => kind == PartyKind::Successor,
    };

    let claims = pin.claims();
    let has_other_owner = claims
        .iter()
        .any(|claim| !is_for_folders(claim) && !claim.is_given_up());
    !has_other_owner && claims.iter().any(is_for_folders)
}

/// Returns a removed pin with what is known about its content.
pub fn of_removed(record: RemovedPin) -> FilePin {
    FilePin {
        pin: record.pin,
        file: record.file.unwrap_or_default(),
    }
}

/// Streams the pins that match a query. A peer that knows no file names lists them without.
pub fn pins(client: &RestClient, query: &PinQuery) -> Items<FilePin> {
    let client = client.clone();
    let query = query.clone();

    let listing = async move {
        let mut files = client.every_file(&FileQuery::from(query.clone()));
        match files.next().await {
            Some(Err(error)) if error.is_missing_route() => {
                let is_all = query == PinQuery::default();
                let pins = if is_all {
                    client.allocations("all")
                } else {
                    client.every_pin(&query)
                };
                pins.map_ok(|pin| FilePin {
                    pin,
                    file: FileInfo::default(),
                })
                .boxed()
            }
            Some(first) => stream::iter([first]).chain(files).boxed(),
            None => stream::empty().boxed(),
        }
    };

    stream::once(listing).flatten().boxed()
}

/// Returns those of `cids` that are pinned.
pub async fn pins_of(client: &RestClient, cids: &[Cid]) -> client::Result<Vec<FilePin>> {
    let mut found = Vec::new();
    for some in cids.chunks(MAX_CIDS) {
        match client.files_of(some).try_collect::<Vec<_>>().await {
            Err(error) if error.is_missing_route() => {
                for cid in some {
                    match client.allocation(*cid).await {
                        Ok(pin) => found.push(FilePin {
                            pin,
                            file: FileInfo::default(),
                        }),
                        Err(error) if error.code == 404 => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            files => found.extend(files?),
        }
    }

    Ok(found)
}

/// Gives the responses about pins without a name the pins' file names. The names only decorate a
/// result that has already arrived, so after a failed lookup they stay blank.
pub(crate) fn named<T: Named>(client: &RestClient, items: Items<T>) -> Items<T> {
    let start = (items.ready_chunks(MAX_CIDS), Some(client.clone()));
    let batches = stream::unfold(start, |(mut batches, mut client)| async move {
        let mut batch = batches.next().await?;
        if let Some(asked) = &client {
            let items: Vec<&mut T> = batch.iter_mut().flatten().collect();
            if fill(asked, items).await.is_err() {
                client = None;
            }
        }
        Some((stream::iter(batch), (batches, client)))
    });

    batches.flatten().boxed()
}

/// Like [`named`] for one response.
pub(crate) async fn name<T: Named>(client: &RestClient, mut item: T) -> T {
    let _ = fill(client, vec![&mut item]).await;
    item
}

async fn fill<T: Named>(client: &RestClient, items: Vec<&mut T>) -> client::Result<()> {
    let mut blanks: Vec<(Cid, &mut String)> = items.into_iter().filter_map(T::name_mut).collect();
    blanks.retain(|(_, name)| name.is_empty());
    if blanks.is_empty() {
        return Ok(());
    }

    let cids: Vec<Cid> = blanks.iter().map(|(cid, _)| *cid).collect();
    let files: Vec<FilePin> = client.files_of(&cids).try_collect().await?;
    for (cid, name) in blanks {
        if let Some(found) = files.iter().find(|found| found.pin.cid == cid) {
            name.push_str(found.label());
        }
    }
    Ok(())
}

/// Returns what a prompt calls each of `cids`: all names of the pin or the removed pin, or else the
/// CID.
pub async fn describe(
    client: &RestClient,
    cids: &[Cid],
    are_removed: bool,
) -> client::Result<Vec<String>> {
    let found: Vec<FilePin> = if are_removed {
        let removed = client.removed_files(None).map_ok(of_removed);
        removed
            .try_filter(|found| future::ready(cids.contains(&found.pin.cid)))
            .try_collect()
            .await?
    } else {
        pins_of(client, cids).await?
    };

    let quoted = |found: &FilePin| {
        let names = file_info::all_names(&found.pin, Some(&found.file));
        names
            .iter()
            .map(|name| format!("{name:?}"))
            .collect::<Vec<_>>()
            .join(" = ")
    };
    let mut names: HashMap<Cid, String> = found
        .iter()
        .map(|found| (found.pin.cid, quoted(found)))
        .collect();
    names.retain(|_, name| !name.is_empty());

    Ok(cids
        .iter()
        .map(|cid| names.get(cid).cloned().unwrap_or_else(|| cid.to_string()))
        .collect())
}
