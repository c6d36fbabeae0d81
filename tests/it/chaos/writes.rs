//! One write of each kind, whose machine stops at the moment of the response.

use cluster_compat::testing::chance::Chance;
use cluster_types::api::phrases::ON_ONE_MACHINE;
use reqwest::RequestBuilder;
use serde_json::json;
use test_support::with_file;

use super::clients::{CHUNKER, directory, random_text};
use super::cluster::Cluster;
use super::judge::{Claim, Promise};
use super::machine::Machine;
use super::requests::{Confirmation, Receipt, fetch, field, send_write};
use crate::drivers::multipart;

const NEW_NAME: &str = "renamed";

/// The ways in which the clients change the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    RestAdd,
    LocalAdd,
    ProxyAdd,
    GuestAdd,
    AddDirectory,
    BlockPut,
    DagPut,
    CreateInMfs,
    MkdirInMfs,
    CopyInMfs,
    MoveInMfs,
    RemoveFromMfs,
    FlushMfs,
    ProxyPin,
    RestPin,
    ServicePin,
    GuestPin,
    Edit,
    RestUnpin,
    ProxyUnpin,
    ServiceUnpin,
}

impl Write {
    pub(super) const ALL: [Self; 21] = [
        Self::RestAdd,
        Self::LocalAdd,
        Self::ProxyAdd,
        Self::GuestAdd,
        Self::AddDirectory,
        Self::BlockPut,
        Self::DagPut,
        Self::CreateInMfs,
        Self::MkdirInMfs,
        Self::CopyInMfs,
        Self::MoveInMfs,
        Self::RemoveFromMfs,
        Self::FlushMfs,
        Self::ProxyPin,
        Self::RestPin,
        Self::ServicePin,
        Self::GuestPin,
        Self::Edit,
        Self::RestUnpin,
        Self::ProxyUnpin,
        Self::ServiceUnpin,
    ];
}

/// A client of one machine. Its pins have the default of two replicas.
pub(super) struct Writer<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) via: &'a Machine,
    pub(super) guest_token: &'a str,
    pub(super) chance: &'a mut Chance,
}

impl Writer<'_> {
    /// Repeats a write until the machine acknowledges it without a warning, and halts the machine at
    /// that moment. Returns what the response has promised.
    pub(super) async fn write_and_halt(mut self, write: Write) -> Result<Promise, String> {
        let cluster = self.cluster;
        let attempt = async || {
            let result = self.attempt(write).await;
            cluster.journal.count("write before a halt", &result);
            result
        };
        let goal = format!("{write:?} is acknowledged");
        let promise = cluster.retry(&goal, attempt).await?;

        self.via.halt();
        Ok(promise)
    }

    async fn attempt(&mut self, write: Write) -> Result<Promise, String> {
        let via = self.via;
        let text = random_text(self.chance);
        let add = format!("/add?{CHUNKER}");
        let name = &text[..16];
        let parts = directory(self.chance);
        let upload = async |request, pointer| {
            let request = with_file(request, json!(text).to_string().as_bytes());
            Ok(Claim::Stored.about(self.confirmed(request).await?.field(pointer)?))
        };

        match write {
            Write::RestAdd => upload(via.rest("POST", &add), "/cid").await,
            Write::LocalAdd => upload(via.rest("POST", &format!("{add}&local=true")), "/cid").await,
            Write::ProxyAdd => upload(via.proxy(&format!("add?{CHUNKER}")), "/Hash").await,
            Write::GuestAdd => {
                let request = via.rest("POST", &add).bearer_auth(self.guest_token);
                upload(request, "/cid").await
            }
            Write::AddDirectory => {
                let request = via.rest("POST", "/add?recursive=true");
                let request = multipart::attach(request, &parts);
                Ok(Claim::Stored.about(self.confirmed(request).await?.field("/cid")?))
            }
            Write::BlockPut => upload(via.proxy("block/put?pin=true"), "/Key").await,
            Write::DagPut => upload(via.proxy("dag/put?pin=true"), "/Cid/~1").await,
            Write::CreateInMfs => {
                let write = via.proxy(&format!("files/write?arg=/{name}&create=true"));
                self.change_mfs(None, with_file(write, text.as_bytes()))
                    .await?;
                Ok(Claim::InMfs.about(name.to_owned()))
            }
            Write::MkdirInMfs => {
                let mkdir = via.proxy(&format!("files/mkdir?arg=/{name}"));
                self.change_mfs(None, mkdir).await?;
                Ok(Claim::InMfs.about(name.to_owned()))
            }
            Write::CopyInMfs => {
                let copy = via.proxy(&format!("files/cp?arg=/{name}&arg=/{name}.copy"));
                self.change_mfs(Some((name, &text)), copy).await?;
                Ok(Claim::InMfs.about(format!("{name}.copy")))
            }
            Write::MoveInMfs => {
                let rename = via.proxy(&format!("files/mv?arg=/{name}&arg=/{name}.moved"));
                self.change_mfs(Some((name, &text)), rename).await?;
                Ok(Claim::InMfs.about(format!("{name}.moved")))
            }
            Write::RemoveFromMfs => {
                let remove = via.proxy(&format!("files/rm?arg=/{name}"));
                self.change_mfs(Some((name, &text)), remove).await?;
                Ok(Claim::NotInMfs.about(name.to_owned()))
            }
            Write::FlushMfs => self.flush_mfs(name, &text).await,
            Write::ProxyPin => {
                let pin = |cid: &str| via.proxy(&format!("pin/add?arg={cid}"));
                Ok(Claim::Stored.about(self.pin_local_content(&text, pin).await?))
            }
            Write::RestPin => {
                let pin = |cid: &str| via.rest("POST", &format!("/pins/{cid}"));
                Ok(Claim::Listed.about(self.pin_local_content(&text, pin).await?))
            }
            Write::ServicePin => {
                let pin = |cid: &str| service_pin(via, cid);
                Ok(Claim::Listed.about(self.pin_local_content(&text, pin).await?))
            }
            Write::GuestPin => {
                let pin = |cid: &str| service_pin(via, cid).bearer_auth(self.guest_token);
                Ok(Claim::Listed.about(self.pin_local_content(&text, pin).await?))
            }
            Write::Edit => {
                let edit = |cid: &str| via.rest("PATCH", &format!("/pins/{cid}?name={NEW_NAME}"));
                Ok(Claim::Named(NEW_NAME).about(self.change_pin(&text, edit).await?))
            }
            Write::RestUnpin => {
                let unpin = |cid: &str| via.rest("DELETE", &format!("/pins/{cid}"));
                Ok(Claim::Removed.about(self.change_pin(&text, unpin).await?))
            }
            Write::ProxyUnpin => {
                let unpin = |cid: &str| via.proxy(&format!("pin/rm?arg={cid}"));
                Ok(Claim::Removed.about(self.change_pin(&text, unpin).await?))
            }
            Write::ServiceUnpin => {
                let unpin = |cid: &str| via.pinsvc("DELETE", &format!("/pins/{cid}"));
                Ok(Claim::Removed.about(self.change_pin(&text, unpin).await?))
            }
        }
    }

    /// Sends a command that flushes. Before that, it writes the file with this name and text.
    async fn change_mfs(
        &self,
        file: Option<(&str, &str)>,
        command: RequestBuilder,
    ) -> Result<(), String> {
        // Kubo's own collection can damage the write.
        let _no_collection = self.via.gc_lock.lock().await;
        if let Some((name, text)) = file {
            let write = format!("files/write?arg=/{name}&create=true");
            fetch(with_file(self.via.proxy(&write), text.as_bytes())).await?;
        }

        self.confirmed(command).await.map(drop)
    }

    async fn flush_mfs(&self, name: &str, text: &str) -> Result<Promise, String> {
        let via = self.via;
        // Another client would replace the root, and Kubo's own collection can damage the write.
        let _no_requests = via.takes_requests.write().await;
        let _no_collection = via.gc_lock.lock().await;

        let write = via.proxy(&format!("files/write?arg=/{name}&create=true&flush=false"));
        fetch(with_file(write, text.as_bytes())).await?;
        let receipt = self.confirmed(via.proxy("files/flush?arg=/")).await?;
        Ok(Claim::MfsRoot.about(receipt.field("/Cid")?))
    }

    /// Adds a file to the machine's daemon alone, and pins it. Returns its CID.
    async fn pin_local_content(
        &self,
        text: &str,
        pin: impl Fn(&str) -> RequestBuilder,
    ) -> Result<String, String> {
        let _no_collection = self.via.gc_lock.lock().await;
        let add = self.via.daemon(&format!("add?{CHUNKER}&pin=false"));
        let cid = field(with_file(add, text.as_bytes()), "/Hash").await?;

        self.confirmed(pin(&cid)).await?;
        Ok(cid)
    }

    /// Adds a file, waits until every peer has its pin, and changes that pin. Returns its CID.
    async fn change_pin(
        &self,
        text: &str,
        change: impl Fn(&str) -> RequestBuilder,
    ) -> Result<String, String> {
        let add = with_file(self.via.rest("POST", "/add"), text.as_bytes());
        let cid = field(add, "/cid").await?;

        let target = format!("/allocations/{cid}");
        for machine in self.cluster.machines() {
            let lookup = async || fetch(machine.rest("GET", &target)).await;
            self.cluster.retry("the pin arrives", lookup).await?;
        }

        self.confirmed(change(&cid)).await?;
        Ok(cid)
    }

    /// Sends a write, and fails if the response says that only one machine has it.
    async fn confirmed(&self, request: RequestBuilder) -> Result<Receipt, String> {
        let receipt = send_write(request).await?;
        let subject = "a write before a halt";
        self.cluster
            .judge_response(self.via, &receipt, subject)
            .await;

        match receipt.confirmation {
            Confirmation::OneMachine => Err(ON_ONE_MACHINE.to_owned()),
            Confirmation::TwoMachines => Ok(receipt),
        }
    }
}

fn service_pin(via: &Machine, cid: &str) -> RequestBuilder {
    let body = json!({ "cid": cid }).to_string();
    via.pinsvc("POST", "/pins").body(body)
}
