//! Implements `Files` for a guest: her own uploads, her trash and her line of the used space.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{
    ClusterApi as _, Error, Files, Items, NameApi, PublicHosts, Result, TrashApi, TreeApi,
};
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, ContentEntry, ContentFormat, ContentPath, FileInfo, FilePin, FileQuery, MAX_COUNTED_PINS,
    MAX_PAGE_EXCESS_BYTES, Page, Pin, RemovedPin, RestoredPin, Shortlist, SpaceUsage,
};
use futures::{StreamExt as _, TryStreamExt as _, future};
use macros::outline_futures;

use super::{Guest, refused};

impl Guest {
    /// Refuses to read content unless the token has uploaded it. Anybody can pin a CID, so a claim
    /// alone would open all content of a private cluster.
    async fn check_readable(&self, path: &ContentPath) -> Result<()> {
        let pin = self.0.submitted_allocation(path.root).await?;
        let claim = self.claim_on(&pin).ok_or_else(Error::not_found)?;
        if claim.has_uploaded {
            return Ok(());
        }

        Err(Error::forbidden(format!(
            "a token with the scope own can read only the files that it has uploaded, and {} was \
             pinned by its CID, from a CAR file, or through an earlier release",
            path.root
        )))
    }

    /// Adds the sizes, kinds and file names to pins that [`Self::view`] has returned.
    pub(super) async fn with_files(&self, pins: Vec<Pin>) -> Result<Vec<FilePin>> {
        let mut files = self.0.peer.file_info.join(pins).await?;
        // A refused pin is no file.
        files.retain(|file| {
            let refused = self
                .0
                .layer
                .undo
                .refused_pin(&self.0.caller.party, &file.pin.cid);
            !matches!(refused, Ok(Some(_)))
        });
        files
            .into_iter()
            .map(|file| self.with_own_names(file))
            .collect()
    }

    /// Replaces the names of a file, which any party may have given, with those of the token's
    /// claim. A single file goes by the name of the claim.
    fn with_own_names(&self, FilePin { pin, mut file }: FilePin) -> Result<FilePin> {
        let whole = self.0.peer.reader.get_local(&pin.cid)?;
        let claim = whole.and_then(|whole| self.claim_on(&whole));
        let names = claim.map(|claim| claim.file_names).unwrap_or_default();

        set_names(&mut file, &pin, &names);
        Ok(FilePin { pin, file })
    }

    fn view_record(&self, mut record: RemovedPin) -> Option<RemovedPin> {
        let names = self.claim_on(&record.pin)?.file_names;
        record.pin = self.view(record.pin)?;
        if let Some(file) = &mut record.file {
            set_names(file, &record.pin, &names);
        }
        Some(record)
    }

    fn view_restored(&self, mut restored: RestoredPin) -> Result<RestoredPin> {
        restored.pin = self.view(restored.pin).ok_or_else(Error::not_found)?;
        Ok(restored)
    }
}

/// Gives a file the `names` of the claim from which `pin` is derived.
fn set_names(file: &mut FileInfo, pin: &Pin, names: &[String]) {
    (file.name, file.other_names) = match names {
        [] | [_] => (pin.options.name.clone(), Vec::new()),
        [first, others @ ..] => (first.clone(), others.to_vec()),
    };
}

#[async_trait]
#[outline_futures]
impl Files for Guest {
    fn names(&self) -> Result<Arc<dyn NameApi>> {
        refused()
    }

    fn tree(&self) -> Result<Arc<dyn TreeApi>> {
        refused()
    }

    /// The view of a guest has only her own trash.
    fn trash(&self) -> Result<Arc<dyn TrashApi>> {
        self.0.view().trash()
    }

    fn public_hosts(&self) -> PublicHosts {
        self.0.view().public_hosts()
    }

    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        self.check_readable(path).await?;
        self.0.view().content_stat(path).await
    }

    async fn content_list(&self, path: &ContentPath, offset: u64) -> Result<Items<ContentEntry>> {
        self.check_readable(path).await?;
        self.0.view().content_list(path, offset).await
    }

    async fn content_read(
        &self,
        path: &ContentPath,
        format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        // Blocks that a client names need not belong to the pin.
        if matches!(format, ContentFormat::Blocks(_)) {
            return Err(Error::forbidden(
                "a token with the scope own cannot read single blocks",
            ));
        }

        self.check_readable(path).await?;
        self.0.view().content_read(path, format).await
    }

    async fn content_zip(&self, entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>> {
        for (_, path) in entries {
            self.check_readable(path).await?;
        }
        self.0.view().content_zip(entries).await
    }

    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<Bytes>> {
        self.check_readable(path).await?;
        self.0.view().content_tree(path, from).await
    }

    async fn find_files(&self, query: FileQuery) -> Result<Page<FilePin>> {
        if query.sort.is_some() {
            return Err(Error::bad_request(
                "a token with the scope own can sort its files by name, time or expiry, but not \
                 by size, kind or file name",
            ));
        }

        let mut shortlist = Shortlist::new(&query.pins).map_err(Error::bad_request)?;
        let (mut pins, mut n_wanted) = self.candidates(&query.pins)?;
        let mut batch = Vec::new();
        let mut n_excess_bytes = 0;
        loop {
            let next = pins.try_next().await?;
            let is_over = next.is_none();
            n_excess_bytes += next.as_ref().map_or(0, Pin::excess_bytes);
            batch.extend(next);

            if is_over || batch.len() >= MAX_COUNTED_PINS || n_excess_bytes >= MAX_PAGE_EXCESS_BYTES
            {
                n_excess_bytes = 0;
                for found in self.with_files(std::mem::take(&mut batch)).await? {
                    if query.matches(&found.pin, &found.file) {
                        shortlist.push_matching(found.pin);
                        n_wanted = n_wanted.saturating_sub(1);
                    }
                }
            }
            if is_over || n_wanted == 0 {
                break;
            }
        }

        let page = shortlist.finish();
        Ok(Page {
            items: self.with_files(page.items).await?,
            next: page.next,
        })
    }

    fn every_page(&self, query: &FileQuery) -> Option<Items<Vec<FilePin>>> {
        // `find_files` refuses the other orders.
        let is_supported = query.sort.is_none();
        is_supported.then(|| self.sorted_pages(query.clone()))
    }

    async fn files_of(&self, cids: Vec<Cid>) -> Result<Vec<FilePin>> {
        let mut pins = Vec::new();
        for cid in &cids {
            let pin = self.0.peer.reader.get_local(cid)?;
            pins.extend(pin.and_then(|pin| self.view(pin)));
        }
        self.with_files(pins).await
    }

    async fn file(&self, cid: Cid) -> Result<FilePin> {
        self.allocation(cid).await?;
        let FilePin { pin, file } = self.0.peer.file_info.file(cid).await?;
        let pin = self.view(pin).ok_or_else(Error::not_found)?;
        self.with_own_names(FilePin { pin, file })
    }

    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin> {
        let pin = self.allocation_for_write(cid).await?;
        if !self.dismiss_refusal(cid).await? {
            self.0.view().remove_pin_name(cid, name).await?;
        }
        Ok(pin)
    }

    fn removed_pins(&self, since: Option<Duration>, checks_content: bool) -> Items<RemovedPin> {
        let this = self.clone();
        let records = self.0.view().removed_pins(since, checks_content);
        let viewed = records.try_filter_map(move |record| future::ok(this.view_record(record)));
        viewed.boxed()
    }

    /// A guest restores only content that is still there.
    async fn restore_pin(&self, cid: Cid, _: bool) -> Result<RestoredPin> {
        self.view_restored(self.0.view().restore_pin(cid, true).await?)
    }

    fn restore_pins(&self, since: Duration, _: bool) -> Items<RestoredPin> {
        let this = self.clone();
        let results = self.0.view().restore_pins(since, true);
        let viewed = results.and_then(move |result| future::ready(this.view_restored(result)));
        viewed.boxed()
    }

    async fn space(&self) -> Result<SpaceUsage> {
        let mut space = SpaceUsage::default();
        space.guests = vec![::files::usage::of_guest(&self.0.layer, &self.0.caller.party).await?];
        Ok(space)
    }
}
