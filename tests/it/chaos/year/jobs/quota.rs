//! A guest who lives at her quota. To store a new file, she must first remove an old one.

use std::collections::VecDeque;

use reqwest::StatusCode;
use test_support::with_file;

use super::unique_text;
use super::uploads::{Api, upload};
use crate::chaos::clients::CHUNKER;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::requests::{fetch, field, last_document, send_write};
use crate::chaos::year::findings::Finding;
use crate::chaos::year::world::World;

const NAME: &str = "thrifty";

/// The quota has room for this many files and a half.
const N_FILES: u64 = 3;

const DAYS_PER_VISIT: u32 = 3;

#[derive(Default)]
pub(super) struct Quota {
    secret: Option<String>,
    quota_bytes: u64,
    /// The oldest is first.
    files: VecDeque<String>,
}

impl Quota {
    pub(super) async fn work(&mut self, world: &World) {
        if world.day() % DAYS_PER_VISIT != 1 {
            return;
        }

        let via = world.any_working();
        let Some(secret) = self.secret.clone() else {
            return self.begin(world, &via).await;
        };

        self.expect_refusal(world, &via, &secret).await;
        self.remove_oldest(world, &via, &secret).await;
        self.add(world, &via, &secret).await;
    }

    /// Creates her token and her first files, and then sets the quota.
    async fn begin(&mut self, world: &World, via: &Machine) {
        let target = format!("/tokens?name={NAME}&scope=own&quota=1GB");
        let create = async || field(via.rest("POST", &target), "/token").await;
        let Some(secret) = world.perform(via, create).await else {
            return;
        };
        for _ in 0..N_FILES {
            self.add(world, via, &secret).await;
        }

        let read_usage = async || n_used_bytes(via, &secret).await;
        let n_bytes = world.perform(via, read_usage).await.unwrap_or_default();
        self.quota_bytes = n_bytes + n_bytes / (2 * N_FILES);

        let command = format!("token quota {NAME} {}", self.quota_bytes);
        let set = async || world.ctl(via, &command).await;
        world.perform(via, set).await;
        self.secret = Some(secret);
    }

    async fn expect_refusal(&self, world: &World, via: &Machine, secret: &str) {
        // After a fault, her last change may not have arrived yet.
        let is_at_quota = async || {
            let n_bytes = n_used_bytes(via, secret).await?;
            let n_room_bytes = self.quota_bytes.checked_sub(n_bytes);
            if n_room_bytes.is_some_and(|room| room < n_bytes / N_FILES) {
                return Ok(());
            }
            let fact = format!("{} counts {n_bytes} of {}", via.name, self.quota_bytes);
            Err(Finding::UsageIsWrong.because(fact))
        };
        world.expect(is_at_quota).await;

        let is_refused = async || {
            let request = via.rest("POST", &format!("/add?{CHUNKER}&stream-channels=false"));
            let request = with_file(request.bearer_auth(secret), unique_text(world).as_bytes());
            let response = request.send().await.map_err(|cause| cause.to_string())?;
            match response.status() {
                StatusCode::CONFLICT => Ok(true),
                StatusCode::OK => Ok(false),
                status => Err(format!("an upload beyond the quota gets {status}")),
            }
        };
        match world.perform(via, is_refused).await {
            Some(true) => world.journal.count("upload beyond a quota", &Ok(())),
            Some(false) => world.report(Finding::QuotaIsExceeded.because(&via.name)),
            None => {}
        }
    }

    async fn remove_oldest(&mut self, world: &World, via: &Machine, secret: &str) {
        let Some(cid) = self.files.pop_front() else {
            return;
        };
        world.ledger.set_fate(&cid, Fate::Unknown, "being removed");

        let remove = async || {
            fetch(via.rest("GET", &format!("/allocations/{cid}"))).await?;
            let request = via.rest("DELETE", &format!("/pins/{cid}"));
            send_write(request.bearer_auth(secret)).await
        };
        if let Some(receipt) = world.perform(via, remove).await {
            let kind = "removal at a quota";
            world
                .acknowledge(via, kind, &cid, Fate::Unpinned, receipt.into())
                .await;
        }
    }

    async fn add(&mut self, world: &World, via: &Machine, secret: &str) {
        let text = unique_text(world);
        let attempt = async || upload(world, via, Api::RestAsGuest(secret), &text).await;
        if let Some((cid, upload)) = world.perform(via, attempt).await {
            world
                .acknowledge(via, "upload within a quota", &cid, Fate::Pinned, upload)
                .await;
            self.files.push_back(cid);
        }
    }
}

async fn n_used_bytes(via: &Machine, secret: &str) -> Result<u64, String> {
    let space = last_document(via.rest("GET", "/space").bearer_auth(secret)).await?;
    let n_bytes = space["guests"][0]["used_bytes"].as_u64();
    n_bytes.ok_or_else(|| format!("no usage in {space}"))
}
