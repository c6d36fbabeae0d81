//! Lists the trash, and finds the items with given IDs.

use std::cmp::Reverse;

use cluster_api::{Error, Items, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, ContentState, FileKind, PinType, PublishedName, RemovedPin, TrashItem, TrashKind,
    byte_text, spellings,
};
use folders::{FolderPath, Removal, text_of};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use super::claims::is_part_of_any;
use super::folder::{TrashedFolder, exact_time};
use super::id::{Wanted, file_id};
use super::logged::LoggedFolders;
use super::pins::TrashedPin;
use crate::View;
use crate::undo::Forgotten;

/// Number of folders that are read at a time.
const MAX_CONCURRENT_FOLDERS: usize = 8;

/// Number of items whose content is looked at concurrently.
const MAX_CONCURRENT_ITEMS: usize = 16;

/// Memory reserved for sorting the items.
const SORTING_BYTES: u64 = 24 << 20;

/// An item, and what must be read before it is listed.
struct Row {
    item: TrashItem,
    lacks: Lack,
}

enum Lack {
    Nothing,
    KindAndSize,
    /// Nothing pins the item, so a collection may have taken this root of its content.
    Presence(Cid),
}

/// All folders that the pinset or the log of removed pins has, at one moment.
pub(super) struct Inventory {
    pub(super) live: Vec<PublishedName>,
    wrapped: Vec<TrashedFolder>,
    records: Vec<RemovedPin>,
}

impl Inventory {
    pub(super) fn logged(&self) -> LoggedFolders<'_> {
        let mut pinned = self.live.clone();
        pinned.extend(self.wrapped.iter().map(|it| it.published.clone()));
        LoggedFolders::new(&self.records, &pinned)
    }

    /// Returns the removed folders, the latest removal first, each with all that the log has of it.
    pub(super) fn removed(&self) -> Vec<(TrashedFolder, Vec<Forgotten>)> {
        let logged = self.logged();
        let mut folders = logged.removed(Time::now());
        folders.extend(self.wrapped.iter().cloned());
        folders.sort_by_key(|folder| Reverse(folder.removed_at));

        let with_claims = |folder: TrashedFolder| {
            let claims = logged.claims_of(&folder.published);
            (folder, claims)
        };
        folders.into_iter().map(with_claims).collect()
    }

    /// Returns whether a removed folder is about to return to a live one.
    pub(super) fn is_returning(&self, folder: &TrashedFolder) -> bool {
        is_part_of_any(folder, &self.live)
    }
}

impl View {
    pub(super) async fn inventory(&self) -> Result<Inventory> {
        Ok(Inventory {
            live: self.layer.names.directory.named().await?,
            wrapped: self.layer.trash.wrapped_folders().await?,
            records: self.layer.undo.records_of_folders().await?,
        })
    }

    pub(super) fn list_trash(&self, path: &str) -> Result<Items<TrashItem>> {
        let path = FolderPath::parse(path)?;
        let names: Vec<String> = path.names.iter().map(|name| comparable(name)).collect();

        let this = self.clone();
        Ok(self.peer.list(SORTING_BYTES, move || {
            stream::once(this.sorted_items(names)).try_flatten().boxed()
        }))
    }

    async fn sorted_items(self, path: Vec<String>) -> Result<Items<TrashItem>> {
        let mut rows = Vec::new();
        let mut failure = None;
        if !self.caller.is_guest {
            let inventory = self.inventory().await?;
            rows = self.rows_of_folders(&inventory, &path)?;
            failure = self.add_files(inventory.live, &path, &mut rows).await.err();
        }
        if path.is_empty() {
            self.add_pins(&mut rows).await?;
        }
        rows.sort_by_key(|row| Reverse(row.item.removed_at));

        let items = stream::iter(rows).map(move |row| self.clone().complete(row));
        let items = items.buffered(MAX_CONCURRENT_ITEMS);
        let items = items.filter_map(future::ready).map(Ok);
        Ok(items.chain(stream::iter(failure.map(Err))).boxed())
    }

    fn rows_of_folders(&self, inventory: &Inventory, path: &[String]) -> Result<Vec<Row>> {
        let pinset = self.peer.consensus.pinset();
        let mut rows = Vec::new();
        for (folder, _) in inventory.removed() {
            let name = folder.name().to_owned();
            let is_inside = [comparable(name.as_bytes())].starts_with(path);
            if !is_inside || inventory.is_returning(&folder) {
                continue;
            }

            let cid = folder.last.cid;
            let lacks = match folder.stamp {
                Some(_) => Lack::Nothing,
                None => Lack::Presence(cid),
            };
            let kind = TrashKind::Folder;
            let mut item = TrashItem::new(folder.trash_id, kind, name, cid, folder.removed_at);
            item.size = pinset.stated_size(&cid).map_err(Error::internal)?;
            rows.push(Row { item, lacks });
        }
        Ok(rows)
    }

    /// Adds what was removed from the folders. Fails in the end if one cannot be read.
    async fn add_files(
        &self,
        mut folders: Vec<PublishedName>,
        path: &[String],
        rows: &mut Vec<Row>,
    ) -> Result<()> {
        let mut inside: &[String] = &[];
        if let Some((name, rest)) = path.split_first() {
            folders.retain(|folder| comparable(folder.name.as_bytes()) == *name);
            inside = rest;
        }

        let read = stream::iter(folders).map(|folder| async move {
            let removals = self.removals_of(&folder).await;
            (folder, removals)
        });
        let mut read = read.buffered(MAX_CONCURRENT_FOLDERS);

        let mut result = Ok(());
        while let Some((folder, removals)) = read.next().await {
            match removals {
                Ok(mut removals) => {
                    removals.retain(|removal| is_at_or_below(&removal.path, inside));
                    rows.extend(removals.iter().map(|it| row_of_file(&folder, it)));
                }
                Err(cause) => result = Err(cause),
            }
        }
        result
    }

    /// Returns the trash of a live folder, the latest first.
    pub(super) async fn removals_of(&self, folder: &PublishedName) -> Result<Vec<Removal>> {
        if folder.latest.is_none() {
            return Ok(Vec::new());
        }

        let job = self.layer.trash.host.job(folder.id());
        match job.removals().await.map_err(Error::from) {
            Ok(removals) => Ok(removals),
            Err(_) if self.layer.names.directory.get(folder.id()).await?.is_none() => {
                Ok(Vec::new())
            }
            Err(cause) => Err(Error::internal(format!(
                "the trash of {} cannot be read: {cause}",
                folder.name
            ))),
        }
    }

    async fn add_pins(&self, rows: &mut Vec<Row>) -> Result<()> {
        let log = self.removal_log();
        let mut records = self.layer.undo.list(log.clone(), None);
        while let Some(record) = records.try_next().await? {
            if let Some(TrashedPin { item, record }) = TrashedPin::of(&log, record) {
                let is_sharded = record.pin.pin_type == PinType::Meta;
                let index = record.pin.reference.filter(|_| is_sharded);
                let lacks = Lack::Presence(index.unwrap_or(item.cid));
                rows.push(Row { item, lacks });
            }
        }
        Ok(())
    }

    /// Returns `None` if the content of the item is known to be gone.
    async fn complete(self, Row { mut item, lacks }: Row) -> Option<TrashItem> {
        match lacks {
            Lack::Nothing => {}
            Lack::KindAndSize => {
                // Content that is denied or out of reach is listed without a size.
                let path = item.cid.into();
                if let Ok(entry) = self.peer.content.stat(&self.caller, &path).await {
                    item.size = Some(entry.size);
                    if entry.kind == FileKind::Directory {
                        item.kind = TrashKind::Directory;
                    }
                }
            }
            Lack::Presence(root) => {
                if self.layer.undo.look_for_block(root).await == ContentState::Missing {
                    return None;
                }
            }
        }
        Some(item)
    }

    /// Returns the live folders from which some of the wanted files may have been removed.
    pub(super) async fn folders_for(&self, wanted: &Wanted) -> Result<Vec<PublishedName>> {
        if self.caller.is_guest || !wanted.has_files() {
            return Ok(Vec::new());
        }

        let mut folders = self.layer.names.directory.named().await?;
        folders.retain(|folder| wanted.may_have_file_of(folder.id()));
        Ok(folders)
    }

    /// Returns the wanted removals from a folder with their IDs, the latest first.
    pub(super) async fn find_removals(
        &self,
        folder: &PublishedName,
        wanted: &Wanted,
    ) -> Result<Vec<(String, Removal)>> {
        let removals = self.removals_of(folder).await?.into_iter();
        let with_ids = removals.map(|removal| (file_id(folder.id(), &removal.key), removal));
        Ok(with_ids.filter(|(id, _)| wanted.has(id)).collect())
    }

    pub(super) async fn find_pins(&self, wanted: &Wanted) -> Result<Vec<TrashedPin>> {
        if !wanted.has_pins() {
            return Ok(Vec::new());
        }

        let log = self.removal_log();
        let own = wanted.clone();
        let undo = &self.layer.undo;
        let mut records = undo.list_some(log.clone(), None, move |cid| own.may_have_pin(cid));

        let mut pins = Vec::new();
        while let Some(record) = records.try_next().await? {
            pins.extend(TrashedPin::of(&log, record).filter(|pin| wanted.has(&pin.item.id)));
        }
        Ok(pins)
    }
}

/// Returns the path from the top of something in a folder.
pub(super) fn path_in(folder: &str, names: &[Vec<u8>]) -> String {
    format!("{folder}/{}", text_of(names))
}

fn row_of_file(folder: &PublishedName, removal: &Removal) -> Row {
    let content = removal.content;
    let mut item = TrashItem::new(
        file_id(folder.id(), &removal.key),
        TrashKind::File,
        path_in(&folder.name, &removal.path),
        content.cid,
        exact_time(removal.stamp),
    );

    // A raw block is a file, and its own content.
    let mut lacks = Lack::KindAndSize;
    if content.cid.codec() == ipld::RAW {
        item.size = Some(content.tsize);
        lacks = Lack::Nothing;
    }
    Row { item, lacks }
}

fn is_at_or_below(names: &[Vec<u8>], path: &[String]) -> bool {
    let mut pairs = names.iter().zip(path);
    names.len() >= path.len() && pairs.all(|(name, wanted)| comparable(name) == *wanted)
}

/// Returns the form in which names are compared.
fn comparable(name: &[u8]) -> String {
    spellings::composed(&byte_text::from_bytes(name)).into_owned()
}
