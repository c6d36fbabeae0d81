//! Files that are uploaded, renamed, removed and restored through each API.

use std::collections::VecDeque;

use cid::Cid;
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::json;
use test_support::with_file;

use super::unique_text;
use crate::chaos::clients::CHUNKER;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::requests::{fetch, field, send_write};
use crate::chaos::year::findings::Finding;
use crate::chaos::year::world::World;
use crate::chaos::year::writes::Upload;

/// The oldest files beyond this number are removed, so that the live content does not grow.
const N_FILES: usize = 16;

#[derive(Debug, Clone, Copy)]
pub(super) enum Api<'a> {
    Rest,
    /// Two replicas in place of one on every peer, so that a failure needs repair.
    RestWithTwoReplicas,
    RestAsGuest(&'a str),
    ProxyAdd,
    BlockPut,
    DagImport,
    PinningService,
}

impl Api<'_> {
    /// Returns the APIs that store the content before they respond, and need no token.
    pub(super) fn with_content(world: &World) -> &'static [Api<'static>] {
        use Api::{BlockPut, DagImport, ProxyAdd, Rest, RestWithTwoReplicas};
        if world.plan.has_settings_of_up() {
            return &[RestWithTwoReplicas, Rest, ProxyAdd, BlockPut, DagImport];
        }

        // With Go's settings, nothing is repaired, and the proxy leaves `dag import` to Kubo.
        &[Rest, ProxyAdd, BlockPut]
    }
}

struct File {
    cid: String,
    /// A guest's file cannot be renamed, and only the REST API ends her claim.
    is_of_guest: bool,
}

#[derive(Default)]
pub(super) struct Uploads {
    /// The oldest is first.
    files: VecDeque<File>,
    /// The file that was removed last, since the last garbage collection.
    removed: Option<File>,
}

impl Uploads {
    pub(super) async fn work(&mut self, world: &World, guest_token: Option<&str>) {
        let mut apis = Api::with_content(world).to_vec();
        apis.push(Api::PinningService);
        apis.extend(guest_token.map(Api::RestAsGuest));
        for n in 0..2 {
            let api = apis[(2 * world.day() as usize + n) % apis.len()];
            self.add(world, &world.any_working(), api).await;
        }

        self.rename(world).await;
        if world.day() % 7 == 4 {
            self.undo_removal(world).await;
        }
        while self.files.len() > N_FILES && self.remove_oldest(world).await {}

        // The weekend's garbage collection follows.
        if world.is_weekend() {
            self.removed = None;
        }
    }

    pub(super) async fn add(&mut self, world: &World, via: &Machine, api: Api<'_>) {
        let text = unique_text(world);
        let attempt = async || upload(world, via, api, &text).await;
        let Some((cid, upload)) = world.perform(via, attempt).await else {
            return;
        };

        let is_of_guest = matches!(api, Api::RestAsGuest(_));
        let kind = format!("{api:?}");
        let kind = kind.split('(').next().unwrap();
        world
            .acknowledge(via, kind, &cid, Fate::Pinned, upload)
            .await;
        self.files.push_back(File { cid, is_of_guest });
    }

    /// Takes over the file of another job, to remove it in its turn.
    pub(super) fn adopt(&mut self, cid: String) {
        self.files.push_back(File {
            cid,
            is_of_guest: false,
        });
    }

    async fn rename(&self, world: &World) {
        let file = world.pick(&Vec::from_iter(&self.files));
        if file.is_of_guest || world.is_stranded(&file.cid) || !world.ledger.is_kept(&file.cid) {
            return;
        }

        let via = world.any_working();
        let name = format!("renamed-on-day-{}", world.day());
        let target = format!("/pins/{}?name={name}", file.cid);
        let rename = async || send_write(via.rest("PATCH", &target)).await;
        let Some(receipt) = world.perform(&via, rename).await else {
            return;
        };
        world
            .acknowledge(&via, "rename", &file.cid, Fate::Pinned, receipt.into())
            .await;

        let other = world.any_working();
        let target = format!("/allocations/{}", file.cid);
        let check = async || {
            let found = field(other.rest("GET", &target), "/name").await?;
            if found != name {
                let fact = format!("is called {found:?} on {}", other.name);
                return Err(world.violation_about(Finding::PinIsMissing, &file.cid, &fact));
            }
            Ok(())
        };
        world.expect(check).await;
    }

    /// Returns `false` if no file can be removed.
    async fn remove_oldest(&mut self, world: &World) -> bool {
        let known = self.files.iter().position(|it| !world.is_stranded(&it.cid));
        let Some(file) = known.and_then(|position| self.files.remove(position)) else {
            return false;
        };

        let route = if file.is_of_guest {
            Removal::Takedown
        } else {
            world.pick(&[Removal::Rest, Removal::Proxy, Removal::PinningService])
        };
        remove(world, &file.cid, route).await;
        self.removed = Some(file);
        true
    }

    async fn undo_removal(&mut self, world: &World) {
        // During a fault, the only machine with the content may be away.
        let Some(file) = self.removed.take().filter(|_| world.fault().is_none()) else {
            return;
        };

        // A member remembers only the removals since it has joined.
        let via = world.machines().remove(0);
        let command = format!("pin restore {}", file.cid);
        let restore = async || world.ctl(&via, &command).await;
        if let Some(receipt) = world.perform(&via, restore).await {
            world
                .acknowledge(&via, "undo", &file.cid, Fate::Pinned, receipt.into())
                .await;
            self.files.push_back(file);
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Removal {
    Rest,
    /// Ends the claims of guests too.
    Takedown,
    Proxy,
    PinningService,
}

/// Removes a pin through any working machine.
pub(super) async fn remove(world: &World, cid: &str, route: Removal) {
    let via = world.any_working();
    world.ledger.set_fate(cid, Fate::Unknown, "being removed");

    let attempt = async || {
        // After a fault, the pin may not have arrived yet.
        fetch(via.rest("GET", &format!("/allocations/{cid}"))).await?;
        send_write(match route {
            Removal::Rest => via.rest("DELETE", &format!("/pins/{cid}")),
            Removal::Takedown => via.rest("DELETE", &format!("/pins/{cid}?everyone=true")),
            Removal::Proxy => via.proxy(&format!("pin/rm?arg={cid}")),
            Removal::PinningService => via.pinsvc("DELETE", &format!("/pins/{cid}")),
        })
        .await
    };
    if let Some(receipt) = world.perform(&via, attempt).await {
        let kind = format!("removal: {route:?}");
        world
            .acknowledge(&via, &kind, cid, Fate::Unpinned, receipt.into())
            .await;
    }
}

/// Returns the CID of the content, and the response.
pub(super) async fn upload(
    world: &World,
    via: &Machine,
    api: Api<'_>,
    text: &str,
) -> Result<(String, Upload), String> {
    let add = |options: &str| via.rest("POST", &format!("/add?{CHUNKER}{options}"));
    let mut body = text.as_bytes().to_vec();
    let (request, pointer) = match api {
        Api::Rest => (add(""), "/cid"),
        Api::RestWithTwoReplicas => (add("&replication=2"), "/cid"),
        Api::RestAsGuest(token) => (add("").bearer_auth(token), "/cid"),
        Api::ProxyAdd => (via.proxy(&format!("add?{CHUNKER}")), "/Hash"),
        Api::BlockPut => (via.proxy("block/put?pin=true"), "/Key"),
        Api::DagImport => {
            body = car_with_block(&body);
            (via.proxy("dag/import"), "/Root/Cid/~1")
        }
        Api::PinningService => return pin_local_content(via, text).await,
    };

    let upload = world.upload(via, with_file(request, &body)).await?;
    Ok((upload.receipt.field(pointer)?, upload))
}

/// Adds content to a machine's daemon without pinning it, and returns its CID.
pub(super) async fn add_to_daemon(machine: &Machine, content: &[u8]) -> Result<String, String> {
    field(with_file(machine.daemon("add?pin=false"), content), "/Hash").await
}

async fn pin_local_content(via: &Machine, text: &str) -> Result<(String, Upload), String> {
    let cid = add_to_daemon(via, text.as_bytes()).await?;
    let body = json!({ "cid": cid }).to_string();
    let receipt = send_write(via.pinsvc("POST", "/pins").body(body)).await?;
    Ok((cid, receipt.into()))
}

/// Returns a CAR file whose root is one raw block.
fn car_with_block(content: &[u8]) -> Vec<u8> {
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(content)).to_bytes();

    // This is `{"roots": [CID], "version": 1}` in DAG-CBOR.
    let before_cid = b"\xa2\x65roots\x81\xd8\x2a\x58\x25\x00".as_slice();
    let header = [before_cid, &cid, b"\x67version\x01"].concat();

    let mut car = Vec::new();
    for section in [header, [&cid, content].concat()] {
        prost::encoding::encode_varint(section.len() as u64, &mut car);
        car.extend(section);
    }
    car
}
