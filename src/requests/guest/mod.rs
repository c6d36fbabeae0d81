//! The cluster as a token with the scope `own` sees it: a pinset with only its own claims.
//!
//! This type passes on a few calls and refuses the rest, so a new call of [`ClusterApi`] shows such
//! a token nothing. The pins of other parties look like CIDs that are not pinned.

mod quota;
mod sorted;
mod trash;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::listing::{self, Confirmations, PinsetOutline};
use cluster_api::{
    ClusterApi, Error, FileInfoApi, Items, LocalBlocks, Requester, Result, Upload,
    UsageApi,
};
use cluster_types::go::time::Duration;
use cluster_types::{
    About, AddParams, AddedOutput, Alert, Bandwidths, CLAIM_PREFIX, Capacity, Cid, Claim,
    ClaimSize, ConnectGraph, ContentEntry, ContentFormat, ContentPath, FetchPercentage, FileInfo,
    FilePin, FileQuery, GlobalPinInfo, GlobalRepoGc, Id, ImportEvent, ImportOptions, IpfsRepoStat,
    MAX_COUNTED_PINS, MAX_PAGE_EXCESS_BYTES, MAX_PAGE_PINS, Metric, Page, Party, PeerId, Pin,
    PinInfoShort, PinMode, PinOptions, PinQuery, PinSort, PinTypes, Purpose, RemovedPin,
    ReplicaCount, RestoredPin, Shortlist, TrackerStatus, Version, parse_cid,
};
use futures::future::{self, BoxFuture};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use macros::outline_futures;
use state::Cursor;

use super::Cluster;
use super::membership::PING;

/// The multihash code of a CID that contains its block.
const IDENTITY_HASH: u64 = 0;

/// A handle to the cluster for one token.
#[derive(Clone)]
struct OwnView(Cluster);

fn refused<T>() -> Result<T> {
    Err(Error::forbidden(
        "a token with the scope own can only add, list and remove its own pins",
    ))
}

fn refused_items<T: Send + 'static>() -> Items<T> {
    stream::iter([refused()]).boxed()
}

impl Cluster {
    /// Returns the API of a party that sees and removes only its own claims.
    #[doc(hidden)]
    pub fn limited_to_own_pins(&self, party: Party) -> Arc<dyn ClusterApi> {
        Arc::new(OwnView(Self {
            party,
            is_own_only: true,
            ..self.clone()
        }))
    }
}

impl OwnView {
    /// Streams the token's pins in the order of the pinset. Some before the cursor may be among
    /// them.
    fn pins_after(&self, types: PinTypes, after: Option<Cursor>) -> Items<Pin> {
        let this = self.clone();
        let key = format!("{CLAIM_PREFIX}{}", self.0.party);
        let pins = if types.matches(cluster_types::PinType::Data) {
            self.0.inner.reader.with_key(key, after)
        } else {
            self.0.allocations(types)
        };
        self.with_refused(pins)
            .try_filter(move |pin| future::ready(types.matches(pin.pin_type)))
            .try_filter_map(move |pin| future::ok(this.view(pin)))
            .boxed()
    }

    /// Streams the pins from which the page of a query is chosen, and returns how many matches are
    /// enough. Only a page in the order of the pinset can be found without reading all.
    fn candidates(&self, query: &PinQuery) -> Result<(Items<Pin>, usize)> {
        if query.order() != PinSort::Cid || query.is_descending {
            return Ok((self.allocations(query.types), usize::MAX));
        }

        let position = query.position().map_err(Error::bad_request)?;
        let after = position.as_deref().map(Cursor::at_position);
        let pins = self
            .pins_after(query.types, after)
            .try_filter(move |pin| future::ready(PinSort::Cid.place(pin) > position));

        // One more shows that there is a next page.
        let limit = query.limit.unwrap_or(MAX_PAGE_PINS);
        Ok((pins.boxed(), limit.saturating_add(1)))
    }

    /// Returns the statuses of a few dozen of the token's pins, without those that have just gone.
    async fn listed(self, pins: Vec<Pin>, local: bool) -> Result<Vec<GlobalPinInfo>> {
        let cids: Vec<Cid> = pins.into_iter().map(|pin| pin.cid).collect();
        let mut listed = Vec::new();
        for info in self.0.statuses(&cids, local).await {
            listed.extend(self.view_status(info?)?);
        }
        Ok(listed)
    }

    fn claim_on(&self, pin: &Pin) -> Option<Claim> {
        let key = format!("{CLAIM_PREFIX}{}", self.0.party);
        if !pin.options.metadata.as_ref()?.contains_key(&key) {
            return None;
        }

        let mut claims = pin.claims().into_iter();
        claims.find(|claim| claim.party == self.0.party && !claim.is_given_up())
    }

    /// Returns a pin with the options and the time of the token's claim, if it has one.
    fn view(&self, pin: Pin) -> Option<Pin> {
        let mut claim = self.claim_on(&pin)?;
        let timestamp = claim.since.unwrap_or(pin.timestamp);
        if matches!(claim.size, ClaimSize::Pending(_) | ClaimSize::Refused(_)) {
            claim.options.mode = PinMode::Recursive;
        }

        let mut own = pin.as_asked_by(claim);
        own.options.pin_update = None;
        own.timestamp = timestamp;
        Some(own)
    }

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

    fn own(&self, read: Result<Pin>) -> Result<Pin> {
        self.view(read?).ok_or_else(Error::not_found)
    }

    /// Like [`Self::own`], but a pin that has been refused is found too.
    fn own_or_refused(&self, cid: &Cid, read: Result<Pin>) -> Result<Pin> {
        match self.own(read) {
            Err(cause) if cause.is_not_found() => {
                let refused = self.0.inner.undo.refused_pin(&self.0.party, cid)?;
                self.own(refused.ok_or(cause))
            }
            own => own,
        }
    }

    /// Returns the whole pin on which the token has a claim, or else its refused pin.
    fn whole(&self, cid: &Cid) -> Result<Option<Pin>> {
        let pin = self.0.inner.reader.get_local(cid)?;
        match pin.filter(|pin| self.claim_on(pin).is_some()) {
            Some(pin) => Ok(Some(pin)),
            None => self.0.inner.undo.refused_pin(&self.0.party, cid),
        }
    }

    /// Returns a status with the options of the token's claim, if it has one on that pin.
    fn view_status(&self, info: GlobalPinInfo) -> Result<Option<GlobalPinInfo>> {
        let Some(cid) = info.cid else { return Ok(None) };
        let Some(pin) = self.whole(&cid)? else {
            return Ok(None);
        };

        let info = self.with_measurement(info, &pin);
        Ok(self.view(pin).map(|pin| with_options(info, pin)))
    }

    /// Adds the sizes, kinds and file names to pins that [`Self::view`] has returned.
    async fn with_files(&self, pins: Vec<Pin>) -> Result<Vec<FilePin>> {
        let mut files = self.0.inner.files.join(pins).await?;
        // A refused pin is no file.
        files.retain(|file| {
            let refused = self.0.inner.undo.refused_pin(&self.0.party, &file.pin.cid);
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
        let whole = self.0.inner.reader.get_local(&pin.cid)?;
        let claim = whole.and_then(|whole| self.claim_on(&whole));
        let names = claim.map(|claim| claim.file_names).unwrap_or_default();

        set_names(&mut file, &pin, &names);
        Ok(FilePin { pin, file })
    }

    /// An update of another pin would copy the options of its other parties.
    fn check_update(&self, options: &PinOptions) -> Result<()> {
        match options.pin_update {
            Some(_) => Err(Error::forbidden(
                "a token with the scope own cannot update a pin; pin the new CID instead",
            )),
            None => Ok(()),
        }
    }
}

/// Gives a file the `names` of the claim from which `pin` is derived.
fn set_names(file: &mut FileInfo, pin: &Pin, names: &[String]) {
    (file.name, file.other_names) = match names {
        [] | [_] => (pin.options.name.clone(), Vec::new()),
        [first, others @ ..] => (first.clone(), others.to_vec()),
    };
}

fn with_options(
    mut info: GlobalPinInfo,
    Pin {
        options, timestamp, ..
    }: Pin,
) -> GlobalPinInfo {
    for (peer, row) in std::mem::take(&mut info.peer_map).iter() {
        // An earlier time would tell when another party has pinned the content.
        info.peer_map.insert(
            peer.clone(),
            PinInfoShort {
                timestamp: row.timestamp.max(timestamp),
                ..row.clone()
            },
        );
    }

    GlobalPinInfo {
        name: options.name,
        metadata: options.metadata,
        origins: options.origins,
        created: timestamp,
        ..info
    }
}

#[async_trait]
#[outline_futures]
impl ClusterApi for OwnView {
    fn is_limited_to_own_pins(&self) -> bool {
        true
    }

    fn session_ended(&self) -> BoxFuture<'static, String> {
        self.0.session_ended()
    }

    fn record_write(&self, request: &str) {
        self.0.record_write(request);
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        self.0.admit_pins(cids).await
    }

    async fn version(&self) -> Result<Version> {
        self.0.version().await
    }

    async fn about(&self) -> Result<About> {
        self.0.about().await
    }

    fn privacy(&self) -> cluster_types::Privacy {
        self.0.privacy()
    }

    /// The pinning service reads the addresses of its delegates from the pings.
    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        if name == PING {
            self.0.metrics(name).await
        } else {
            refused()
        }
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        let cid = self.0.resolve(path).await?;
        let is_given = path
            .split('/')
            .any(|segment| parse_cid(segment).is_ok_and(|own| own == cid));
        if cid.hash().code() != IDENTITY_HASH || is_given {
            return Ok(cid);
        }

        Err(Error::forbidden(format!(
            "a token with the scope own cannot resolve {path:?}, because its CID contains its content"
        )))
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        self.check_update(&pin.options)?;
        self.own(self.pin_within_quota(pin).await)
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        self.pin(Pin::with_options(self.resolve(path).await?, options))
            .await
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        let pin = self.allocation_for_write(cid).await?;
        if !self.dismiss_refusal(cid).await? {
            self.0.release_pin(cid, Requester::User).await?;
        }
        Ok(pin)
    }

    async fn take_down(&self, _: Cid) -> Result<Pin> {
        refused()
    }

    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin> {
        let pin = self.allocation_for_write(cid).await?;
        if !self.dismiss_refusal(cid).await? {
            self.0.remove_pin_name(cid, name).await?;
        }
        Ok(pin)
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        self.unpin(self.resolve(path).await?).await
    }

    async fn release_pin(&self, cid: Cid, _: Requester) -> Result<()> {
        self.unpin(cid).await.map(drop)
    }

    async fn release_pin_for(&self, cid: Cid, successor: Cid, _: Requester) -> Result<()> {
        self.allocation_for_write(cid).await?;
        if self.dismiss_refusal(cid).await? {
            return Ok(());
        }

        self.0
            .release_pin_for(cid, successor, Requester::User)
            .await
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        self.pins_after(types, None)
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        let mut shortlist = Shortlist::new(&query).map_err(Error::bad_request)?;
        let (mut pins, mut n_wanted) = self.candidates(&query)?;
        while n_wanted > 0
            && let Some(pin) = pins.try_next().await?
        {
            if query.matches(&pin) {
                shortlist.push_matching(pin);
                n_wanted -= 1;
            }
        }
        Ok(shortlist.finish())
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        let outline = self.0.pinset_outline().await?;
        Ok(outline.map(|all| PinsetOutline {
            n_pins: None,
            ..all
        }))
    }

    /// The exceptions are only looked up through this view, so no client sees those of others.
    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        // The members confirm the root of a pending pin, and know nothing of a refused one.
        if self.0.inner.quotas.limit_of(&self.0.party).is_some() {
            return Ok(None);
        }
        self.0.confirmations().await
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.allocation(cid).await)
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.allocation_for_write(cid).await)
    }

    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.submitted_allocation(cid).await)
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.submitted_allocation(cid).await?;
        let info = self.0.status(cid, local).await?;
        self.view_status(info)?.ok_or_else(Error::not_found)
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        let infos = self.0.statuses(cids, local).await.into_iter();
        infos
            .map(|info| self.view_status(info?)?.ok_or_else(Error::not_found))
            .collect()
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        let this = self.clone();
        let infos = listing::in_batches(self.allocations(PinTypes::ALL))
            .and_then(move |pins| this.clone().listed(pins, local))
            .map_ok(|infos| stream::iter(infos).map(Ok))
            .try_flatten();
        listing::filter_statuses(Arc::new(self.clone()), infos.boxed(), filter)
    }

    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        let mut own = HashMap::new();
        let mut own_cids = Vec::new();
        for cid in cids {
            if let Some(pin) = self.whole(cid)? {
                own.insert(*cid, pin);
                own_cids.push(*cid);
            }
        }

        let mut counts = self.0.replica_counts(&own_cids, purpose).await?;
        for pin in own.values() {
            self.correct_count(&mut counts, pin);
        }
        Ok(counts)
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        // The replicas are those of the whole pin, but the minimum is the token's own.
        let whole = self.whole(&pin.cid).ok().flatten();
        let whole = whole.as_ref().unwrap_or(pin);
        let mut count = match self.refused_count(whole) {
            Some(count) => count,
            None => self.0.listed_replica_count(whole, info).await,
        };
        if let Ok(min @ 1..) = u64::try_from(pin.options.replication_factor_min) {
            count.minimum = min;
        }
        count
    }

    fn removed_pins(&self, since: Option<Duration>) -> Items<RemovedPin> {
        self.view_removed(self.0.removed_pins(since))
    }

    async fn restore_pin(&self, cid: Cid) -> Result<RestoredPin> {
        self.restore_if_present(cid).await
    }

    fn restore_pins(&self, since: Duration) -> Items<RestoredPin> {
        self.restore_present(since)
    }

    fn usage(&self) -> Option<Arc<dyn UsageApi>> {
        Some(Arc::new(self.clone()))
    }

    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        self.check_readable(path).await?;
        self.0.content_stat(path).await
    }

    async fn content_list(&self, path: &ContentPath) -> Result<Items<ContentEntry>> {
        self.check_readable(path).await?;
        self.0.content_list(path).await
    }

    async fn content_list_from(
        &self,
        path: &ContentPath,
        offset: u64,
    ) -> Result<Items<ContentEntry>> {
        self.check_readable(path).await?;
        self.0.content_list_from(path, offset).await
    }

    async fn content_zip(&self, entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>> {
        for (_, path) in entries {
            self.check_readable(path).await?;
        }
        self.0.content_zip(entries).await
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
        self.0.content_read(path, format).await
    }

    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<Bytes>> {
        self.check_readable(path).await?;
        self.0.content_tree(path, from).await
    }

    fn file_info(&self) -> Option<Arc<dyn FileInfoApi>> {
        Some(Arc::new(self.clone()))
    }

    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput> {
        self.0.add(params, upload)
    }

    fn import(
        &self,
        params: AddParams,
        options: ImportOptions,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.0.import(params, options, upload)
    }

    fn merge_import(
        &self,
        params: AddParams,
        options: ImportOptions,
        local: LocalBlocks,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.0.merge_import(params, options, local, upload)
    }

    fn import_keeping_options(
        &self,
        params: AddParams,
        options: ImportOptions,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.0.import_keeping_options(params, options, upload)
    }

    async fn id(&self) -> Result<Id> {
        refused()
    }

    fn peers(&self) -> Items<Id> {
        refused_items()
    }

    async fn peer_add(&self, _: PeerId) -> Result<Id> {
        refused()
    }

    async fn peer_rm(&self, _: PeerId) -> Result<()> {
        refused()
    }

    async fn recover(&self, _: Cid, _: bool) -> Result<GlobalPinInfo> {
        refused()
    }

    fn recover_all(&self, _: bool) -> Items<GlobalPinInfo> {
        refused_items()
    }

    async fn repo_gc(&self, _: bool) -> Result<GlobalRepoGc> {
        refused()
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        refused()
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        refused()
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        refused()
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        refused()
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        refused()
    }
}

#[async_trait]
#[outline_futures]
impl FileInfoApi for OwnView {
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
            let pin = self.0.inner.reader.get_local(cid)?;
            pins.extend(pin.and_then(|pin| self.view(pin)));
        }
        self.with_files(pins).await
    }

    async fn file(&self, cid: Cid) -> Result<FilePin> {
        self.allocation(cid).await?;
        let FilePin { pin, file } = self.0.inner.files.file(cid).await?;
        let pin = self.view(pin).ok_or_else(Error::not_found)?;
        self.with_own_names(FilePin { pin, file })
    }

    async fn set_file_names(&self, _: Cid, _: &[&str]) -> Result<FilePin> {
        refused()
    }

    async fn fetch_percentages(&self, _: Cid) -> Result<Vec<FetchPercentage>> {
        refused()
    }

    async fn capacity(&self, _: Option<u64>) -> Result<Capacity> {
        refused()
    }
}
