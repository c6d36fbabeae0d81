//! The fake cluster's side of the commands.

use bytes::Bytes;
use cluster_client::{self as client, Items};
use cluster_types::backup::{Encoder, Line};
use cluster_types::go::time::Time;
use cluster_types::{ArchiveState, Cid, ContentFormat, FileInfo, PeerId, Pin, PublishedName};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::World;
use crate::Result;
use crate::block::{Block, car_header, next_section, open_car};
use crate::source::Source;
use crate::target::Target;

impl World {
    pub(super) fn peer_id(&self) -> PeerId {
        let digest = ipld::hash::digest(0x12, 32, &self.peer.get().to_le_bytes()).unwrap();
        PeerId::from_bytes(&digest.to_bytes()).unwrap()
    }
}

impl Source for World {
    fn pinset(&self) -> BoxStream<'_, Result<Line>> {
        let peer = self.peer_id();
        let now = Time::from_unix(Time::now().unix() - self.clock_lag.get(), 0);
        let (mut encoder, header) =
            Encoder::begin(peer, now, self.warning.borrow().clone()).unwrap();
        let mut lines = vec![header];
        lines.extend(
            self.pins
                .borrow()
                .iter()
                .map(|pin| encoder.pin(pin).unwrap()),
        );
        lines.push(encoder.finish().unwrap());
        stream::iter(lines).map(Ok).boxed()
    }

    fn file_names(&self) -> BoxStream<'_, Result<(Cid, FileInfo)>> {
        let file = FileInfo {
            name: "a \"file\"".to_owned(),
            ..FileInfo::default()
        };
        let names: Vec<_> = self
            .pins
            .borrow()
            .iter()
            .map(|pin| Ok((pin.cid, file.clone())))
            .collect();
        stream::iter(names).boxed()
    }

    async fn read(&self, root: Cid, format: ContentFormat) -> client::Result<Items<Bytes>> {
        let absent = || {
            self.has_refused.set(true);
            client::Error::refusal(404, "no daemon has it")
        };
        let cids = match format {
            ContentFormat::Blocks(cids) if cids == [root] || !self.has_only_go_holders.get() => {
                cids
            }
            ContentFormat::Car if self.has_only_go_holders.get() => {
                self.blocks.borrow().keys().copied().collect()
            }
            _ => return Err(absent()),
        };
        if self.permits.available_permits() == 0 {
            self.stalled.notify_one();
        }
        self.permits.acquire().await.unwrap().forget();
        self.n_sent.set(self.n_sent.get() + cids.len());
        let section = |cid| self.blocks.borrow().get(cid).cloned().ok_or_else(absent);
        let chunks: Vec<_> = [Ok(car_header(root))]
            .into_iter()
            .chain(cids.iter().map(section))
            .collect();
        Ok(stream::iter(chunks).boxed())
    }

    async fn probe(&self) -> Result<()> {
        Ok(())
    }

    async fn state(&self) -> Result<ArchiveState> {
        if self.has_refused.get()
            && let Some(blocks) = self.late_blocks.take()
        {
            self.blocks.borrow_mut().extend(blocks);
            self.state.borrow_mut().never_stored.clear();
        }
        Ok(self.state.borrow().clone())
    }

    async fn record_run(&self, id: &str, is_good: bool) -> client::Result<()> {
        if self.is_read_only.get() {
            return Err(client::Error::refusal(403, "forbidden"));
        }

        let mut state = self.state.borrow_mut();
        state.runs.insert(id.into());
        state.archived_at = state.archived_at.max(is_good.then(Time::now));
        Ok(())
    }
}

impl Target for World {
    async fn report_loss(&self, _: &Pin) -> client::Result<()> {
        Ok(())
    }

    async fn existing_pin(&self, cid: Cid) -> client::Result<Option<Pin>> {
        Ok(self
            .pins
            .borrow()
            .iter()
            .find(|pin| pin.cid == cid)
            .cloned())
    }

    async fn has_replica(&self, pin: &Pin) -> client::Result<bool> {
        Ok(self.blocks.borrow().contains_key(&pin.cid))
    }

    async fn write(&self, pin: &Pin, car: cluster_api::Items<Bytes>) -> client::Result<Pin> {
        let car: Vec<Bytes> = car.try_collect().await.unwrap();
        if !car.is_empty() {
            let mut sections = open_car(stream::iter(car).map(Ok).boxed()).await.unwrap();
            while let Some(section) = next_section(&mut sections).await.unwrap() {
                self.store(Block::verify(section).unwrap());
            }
        }
        // An existing pin keeps its expiry time.
        let mut pin = pin.clone();
        if let Some(own) = self.existing_pin(pin.cid).await? {
            pin.options.expire_at = own.options.expire_at;
        }
        self.pins.borrow_mut().retain(|other| other.cid != pin.cid);
        self.pins.borrow_mut().push(pin.clone());
        Ok(pin)
    }

    async fn name_file(&self, _cid: Cid, names: &[&str], _is_new: bool) -> client::Result<()> {
        assert_eq!(names, ["a \"file\""]);
        Ok(())
    }

    async fn retry(&self, _cid: Cid) -> client::Result<()> {
        Ok(())
    }

    async fn names(&self) -> client::Result<Vec<PublishedName>> {
        Ok(PublishedName::from_pins(&self.pins.borrow()))
    }
}
