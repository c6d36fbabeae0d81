//! A guest's own removals, and her line of the used space.

use async_trait::async_trait;
use cluster_api::{Error, Items, Result, UsageApi};
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, CreatedToken, GcReport, QuotaChange, RemovedPin, RestoredPin, SpaceUsage, TokenRequest,
};
use futures::{StreamExt as _, TryStreamExt as _, future};
use macros::outline_futures;

use super::{OwnView, refused, set_names};
use crate::usage;

impl OwnView {
    /// Gives the records of the guest's log the options and the file names of her claims.
    pub(super) fn view_removed(&self, records: Items<RemovedPin>) -> Items<RemovedPin> {
        let this = self.clone();
        let viewed = records.try_filter_map(move |record| future::ok(this.view_record(record)));
        viewed.boxed()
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

#[async_trait]
#[outline_futures]
impl UsageApi for OwnView {
    async fn space(&self) -> Result<SpaceUsage> {
        let mut space = SpaceUsage::default();
        space.guests = vec![usage::of_guest(&self.0.inner, &self.0.party).await?];
        Ok(space)
    }

    fn trash(&self, since: Option<Duration>) -> Items<RemovedPin> {
        self.view_removed(self.0.trash(since))
    }

    async fn restore_if_present(&self, cid: Cid) -> Result<RestoredPin> {
        self.view_restored(self.0.restore_if_present(cid).await?)
    }

    fn restore_present(&self, since: Duration) -> Items<RestoredPin> {
        let this = self.clone();
        let results = self.0.restore_present(since);
        let viewed = results.and_then(move |result| future::ready(this.view_restored(result)));
        viewed.boxed()
    }

    async fn empty_trash(&self, _: bool) -> Result<GcReport> {
        refused()
    }

    async fn create_guest(&self, _: TokenRequest, _: Option<u64>, _: &str) -> Result<CreatedToken> {
        refused()
    }

    async fn set_quota(&self, _: &str, _: Option<u64>) -> Result<QuotaChange> {
        refused()
    }
}
