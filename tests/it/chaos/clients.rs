//! Clients that add, pin, read, edit and unpin small content through all APIs of all machines.

use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use serde_json::json;
use test_support::with_file;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::ledger::Fate;
use super::machine::Machine;
use super::plan::Build;
use super::requests::{Confirmation, fetch, field, last_document, send_write};
use crate::drivers::multipart::{self, DIRECTORY, Part};

/// With chunks of this size, even a small file has several blocks.
pub(super) const CHUNKER: &str = "chunker=size-1024";
const FILE_BYTES: usize = 2000;

const PAUSE: Duration = Duration::from_millis(150);
const GC_LOCK_TIMEOUT: Duration = Duration::from_secs(15);

/// The manual promises no protection if the peer crashes this soon after it has accepted a pin.
const UNPROTECTED_TIME: Duration = Duration::from_secs(1);

/// The pairs of replication factors that clients ask for.
const FACTORS: [(i32, i32); 7] = [(1, 1), (1, 1), (1, 2), (2, 2), (2, 2), (2, 3), (-1, -1)];

#[derive(Debug, Clone, Copy)]
pub(super) enum Operation {
    RestAdd,
    ProxyAdd,
    GuestAdd,
    AddDirectory,
    Put,
    PinLocalContent,
    WriteMfs,
    Read,
    Edit,
    GuestPinAndUnpin,
    Unpin,
}

/// A client repeats these operations.
pub(super) const ROUND: [Operation; 20] = {
    use Operation::*;
    [
        RestAdd,
        ProxyAdd,
        Read,
        Edit,
        GuestAdd,
        AddDirectory,
        Put,
        Unpin,
        PinLocalContent,
        Edit,
        WriteMfs,
        RestAdd,
        GuestPinAndUnpin,
        RestAdd,
        Read,
        Edit,
        ProxyAdd,
        RestAdd,
        Put,
        RestAdd,
    ]
};

pub(super) struct Client<'a> {
    cluster: &'a Cluster,
    guest_token: &'a str,
    chance: Chance,
    /// What this client has pinned and not yet tried to unpin. No other client changes these pins.
    pins: Vec<String>,
}

impl<'a> Client<'a> {
    pub(super) fn new(cluster: &'a Cluster, number: usize, guest_token: &'a str) -> Self {
        Self {
            cluster,
            guest_token,
            chance: cluster.plan.chance(number + 1),
            pins: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let plan = &self.cluster.plan;
        let mut round = ROUND.into_iter().cycle();
        while self.cluster.continues_after(PAUSE).await {
            let via = self.chance.pick(&self.cluster.machines());
            let takes_requests = via.takes_requests.read().await;
            if !*takes_requests {
                continue;
            }

            let operation = if self.pins.len() > plan.n_pins / plan.n_clients {
                Operation::Unpin
            } else {
                round.next().unwrap()
            };
            if is_offered(operation, via.build()) {
                let result = self.perform(operation, &via).await;
                let kind = format!("{operation:?}");
                self.cluster.journal.count(&kind, &result);
            }
        }
    }

    async fn perform(&mut self, operation: Operation, via: &Machine) -> Result<(), String> {
        match operation {
            Operation::RestAdd if via.build() == Build::Go => self.add_through_go(via).await,
            Operation::RestAdd => self.rest_add(via).await,
            Operation::ProxyAdd => self.proxy_add(via).await,
            Operation::GuestAdd => self.guest_add(via).await,
            Operation::AddDirectory => self.add_directory(via).await,
            Operation::Put => self.put(via).await,
            Operation::PinLocalContent => self.pin_local_content(via).await,
            Operation::WriteMfs => self.write_mfs(via).await,
            Operation::Read => self.read(via).await,
            Operation::Edit => self.edit(via).await,
            Operation::GuestPinAndUnpin => self.guest_pin_and_unpin(via).await,
            Operation::Unpin => self.unpin(via).await,
        }
    }

    async fn rest_add(&mut self, via: &Machine) -> Result<(), String> {
        let text = self.text();
        let is_local = self.chance.one_in(2);
        let target = format!("/add?{CHUNKER}&{}&local={is_local}", self.factors());

        let upload = with_file(via.rest("POST", &target), text.as_bytes());
        let receipt = send_write(upload).await?;
        let cid = receipt.field("/cid")?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        self.acknowledge(cid, confirmation, via, &target, Some(text));
        Ok(())
    }

    /// A Go peer does not protect an upload from garbage collection, so only the status counts.
    async fn add_through_go(&mut self, via: &Machine) -> Result<(), String> {
        let text = self.text();
        let upload = with_file(via.rest("POST", "/add"), text.as_bytes());
        let cid = field(upload, "/cid").await?;

        sleep(2 * PAUSE).await;
        let status = last_document(via.rest("GET", &format!("/pins/{cid}"))).await?;
        if status.to_string().matches("\"pinned\"").count() < 2 {
            fetch(via.rest("DELETE", &format!("/pins/{cid}"))).await?;
            return Err(format!("{cid} is not pinned twice yet"));
        }
        self.acknowledge(cid, Confirmation::OneMachine, via, "/add", Some(text));
        Ok(())
    }

    async fn proxy_add(&mut self, via: &Machine) -> Result<(), String> {
        let text = self.text();
        let upload = with_file(via.proxy(&format!("add?{CHUNKER}")), text.as_bytes());
        let receipt = send_write(upload).await?;
        let cid = receipt.field("/Hash")?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        self.acknowledge(cid, confirmation, via, "proxy add", Some(text));
        Ok(())
    }

    async fn guest_add(&mut self, via: &Machine) -> Result<(), String> {
        let text = self.text();
        let request = via.rest("POST", "/add").bearer_auth(self.guest_token);
        let receipt = send_write(with_file(request, text.as_bytes())).await?;
        let cid = receipt.field("/cid")?;

        self.note_guest_claim(&cid, via);
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        self.acknowledge(cid, confirmation, via, "guest's add", Some(text));
        Ok(())
    }

    async fn add_directory(&mut self, via: &Machine) -> Result<(), String> {
        let parts = directory(&mut self.chance);
        let target = format!("/add?recursive=true&{}", self.factors());
        let receipt = send_write(multipart::attach(via.rest("POST", &target), &parts)).await?;
        let cid = receipt.field("/cid")?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        self.acknowledge(cid, confirmation, via, &target, None);
        Ok(())
    }

    async fn put(&mut self, via: &Machine) -> Result<(), String> {
        let content = json!(self.text()).to_string();
        let (command, pointer) = self.chance.pick(&[
            ("block/put?pin=true", "/Key"),
            ("dag/put?pin=true", "/Cid/~1"),
        ]);

        let receipt = send_write(with_file(via.proxy(command), content.as_bytes())).await?;
        let cid = receipt.field(pointer)?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        self.acknowledge(cid, confirmation, via, command, None);
        Ok(())
    }

    /// Adds a file to one daemon, and then pins it through the cluster. The cluster has to protect
    /// the file only once it has acknowledged the pin.
    async fn pin_local_content(&mut self, via: &Machine) -> Result<(), String> {
        let period = via.working_period().ok_or("the machine has a fault")?;
        let no_collection = timeout(GC_LOCK_TIMEOUT, via.gc_lock.lock()).await;
        let no_collection = no_collection.or(Err("a collection is running"))?;
        let text = self.text();
        let add = via.daemon(&format!("add?{CHUNKER}&pin=false"));
        let cid = field(with_file(add, text.as_bytes()), "/Hash").await?;

        let target = format!("/pins/{cid}?{}", self.factors());
        let body = json!({ "cid": cid }).to_string();
        let (request, how) = match self.chance.below(3) {
            0 => (via.proxy(&format!("pin/add?arg={cid}")), "proxy pin"),
            1 => (via.rest("POST", &target), target.as_str()),
            _ => (via.pinsvc("POST", "/pins").body(body), "pinning service"),
        };
        let receipt = send_write(request).await?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;
        drop(no_collection);

        // The other APIs respond before the content is fetched.
        let confirmation = match how {
            "proxy pin" => confirmation,
            _ => Confirmation::OneMachine,
        };

        sleep(UNPROTECTED_TIME).await;
        if via.working_period() != Some(period) {
            return Err("the machine had a fault meanwhile".to_owned());
        }
        self.acknowledge(cid, confirmation, via, how, Some(text));
        Ok(())
    }

    async fn write_mfs(&mut self, via: &Machine) -> Result<(), String> {
        // Kubo's own collection can damage a write to its MFS.
        let no_collection = via.gc_lock.try_lock();
        if via.has_kubo() && no_collection.is_err() {
            return Err("a collection is running".to_owned());
        }

        let text = self.text();
        let path = format!("/{}/{}", &text[..1], &text[1..16]);
        let write = via.proxy(&format!("files/write?arg={path}&create=true&parents=true"));
        let receipt = send_write(with_file(write, text.as_bytes())).await?;
        let confirmation = self.cluster.judge_response(via, &receipt, &path).await;

        let cid = field(via.proxy(&format!("files/stat?arg={path}")), "/Hash").await?;
        let event = format!("MFS file {path} on {}", via.name);
        let ledger = &self.cluster.ledger;
        ledger.acknowledge(&cid, Fate::InMfs, confirmation, &event);
        Ok(())
    }

    /// A read may fail, but one that succeeds must return what was stored.
    async fn read(&mut self, via: &Machine) -> Result<(), String> {
        let cid = self.any_pin()?;
        let entry = self.cluster.ledger.get(&cid).unwrap();
        let Some(text) = entry.text else {
            return fetch(via.rest("GET", &format!("/pins/{cid}")))
                .await
                .map(drop);
        };

        let (request, how) = match self.chance.below(3) {
            0 => (via.gateway(&cid), "gateway"),
            1 if via.build() != Build::Go => (via.rest("GET", &format!("/content/{cid}")), "REST"),
            _ => (via.proxy(&format!("cat?arg={cid}")), "proxy"),
        };
        let content = fetch(request.timeout(Duration::from_secs(5))).await?;

        // Kubo does not check the blocks that it reads from its own disk.
        let is_unchecked = entry.has_changed_bit && via.has_kubo() && how != "REST";
        if content != text && !is_unchecked {
            let fact = format!("is read wrongly through the {how} API of {}", via.name);
            let violation = self.cluster.ledger.describe(&cid, &fact);
            self.cluster.journal.violation(violation);
        }
        Ok(())
    }

    async fn edit(&mut self, via: &Machine) -> Result<(), String> {
        let cid = self.any_pin()?;
        let machines = self.cluster.machines();
        let from = self.chance.pick(&machines);
        let to = self.chance.pick(&machines);
        let (method, change) = match self.chance.below(6) {
            0 => ("PATCH", "?name=renamed".to_owned()),
            1 => ("POST", format!("/move?from={}&to={}", from.id, to.id)),
            2 => ("POST", format!("?{}", self.factors())),
            _ => ("PATCH", format!("?{}", self.factors())),
        };

        let event = format!("{method} {change} through {}", via.name);
        self.cluster.ledger.record(&cid, &event, |entry| {
            entry.allows_one_replica |= allows_one_replica(&change);
            entry.was_repinned |= method == "POST" && change.starts_with('?');
        });
        fetch(via.rest(method, &format!("/pins/{cid}{change}"))).await?;
        Ok(())
    }

    /// The guest pins what the user has pinned, and removes her pin. The user's must stay.
    async fn guest_pin_and_unpin(&mut self, via: &Machine) -> Result<(), String> {
        let cid = self.any_pin()?;
        if self.cluster.ledger.get(&cid).unwrap().has_guest_claim {
            return Err(format!("{cid} may be the guest's own"));
        }
        self.note_guest_claim(&cid, via);

        let pin = via.pinsvc("POST", "/pins").bearer_auth(self.guest_token);
        let id = field(pin.body(json!({ "cid": cid }).to_string()), "/requestid").await?;

        let unpin = via.pinsvc("DELETE", &format!("/pins/{id}"));
        fetch(unpin.bearer_auth(self.guest_token)).await?;
        Ok(())
    }

    async fn unpin(&mut self, via: &Machine) -> Result<(), String> {
        let cid = self.any_pin()?;
        self.pins.retain(|other| *other != cid);
        let ledger = &self.cluster.ledger;
        let entry = ledger.get(&cid).unwrap();
        ledger.set_fate(&cid, Fate::Unknown, &format!("unpin through {}", via.name));

        // Only the REST API also ends the claims of guests.
        let request = match self.chance.below(3) {
            0 if !entry.has_guest_claim => via.proxy(&format!("pin/rm?arg={cid}")),
            1 if !entry.has_guest_claim => via.pinsvc("DELETE", &format!("/pins/{cid}")),
            _ => via.rest("DELETE", &format!("/pins/{cid}?everyone=true")),
        };
        let receipt = send_write(request).await?;
        let confirmation = self.cluster.judge_response(via, &receipt, &cid).await;

        // A Go peer acknowledges a write before it is on disk.
        if !entry.was_repinned && !entry.has_guest_claim && via.build() != Build::Go {
            ledger.acknowledge(&cid, Fate::Unpinned, confirmation, "acknowledged");
        }
        Ok(())
    }

    fn acknowledge(
        &mut self,
        cid: String,
        confirmation: Confirmation,
        via: &Machine,
        request: &str,
        text: Option<String>,
    ) {
        let ledger = &self.cluster.ledger;
        ledger.acknowledge(&cid, Fate::Pinned, confirmation, request);
        ledger.record(&cid, &format!("through {}", via.name), |entry| {
            entry.allows_one_replica = allows_one_replica(request);
            entry.text = text;
        });
        self.pins.push(cid);
    }

    fn note_guest_claim(&self, cid: &str, via: &Machine) {
        let event = format!("guest's claim through {}", via.name);
        let ledger = &self.cluster.ledger;
        ledger.record(cid, &event, |entry| entry.has_guest_claim = true);
    }

    fn any_pin(&mut self) -> Result<String, String> {
        // The judge gives up the pins that a fault has destroyed.
        self.pins.retain(|cid| self.cluster.ledger.is_kept(cid));
        if self.pins.is_empty() {
            return Err("the client has no pin".to_owned());
        }
        Ok(self.chance.pick(&self.pins))
    }

    fn text(&mut self) -> String {
        random_text(&mut self.chance)
    }

    fn factors(&mut self) -> String {
        let (min, max) = self.chance.pick(&FACTORS);
        format!("replication-min={min}&replication-max={max}")
    }
}

pub(super) fn random_text(chance: &mut Chance) -> String {
    let letters: Vec<char> = ('a'..='z').collect();
    (0..FILE_BYTES).map(|_| chance.pick(&letters)).collect()
}

/// Returns an upload of two nested directories with a file in each.
pub(super) fn directory(chance: &mut Chance) -> Vec<Part> {
    let mut parts = Vec::new();
    for path in ["top", "top/inner"] {
        parts.push(Part {
            path: path.to_owned(),
            content_type: DIRECTORY,
            ..Part::unnamed(Vec::new())
        });
        parts.push(Part {
            path: format!("{path}/file"),
            ..Part::unnamed(random_text(chance).into_bytes())
        });
    }
    parts
}

fn allows_one_replica(request: &str) -> bool {
    request.contains("replication-min=1")
}

/// Returns whether the manual promises anything for an operation through such a peer.
fn is_offered(operation: Operation, build: Build) -> bool {
    use Operation::{GuestPinAndUnpin, Read, RestAdd, Unpin};
    match build {
        Build::Tested => true,
        Build::Released => !matches!(operation, GuestPinAndUnpin),
        Build::Go => matches!(operation, RestAdd | Read | Unpin),
    }
}
