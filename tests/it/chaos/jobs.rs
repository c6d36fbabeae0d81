//! Work that runs on a schedule: large uploads, a site, the archive and garbage collection.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::process::Command;

use super::cluster::Cluster;
use super::ledger::Fate;
use super::requests::{fetch, output};

pub(super) const SITE_NAME: &str = "site";

/// The archive's directory, as an argument of ctl.
pub(super) const ARCHIVE: &str = "./archive";

const LARGE_ADD: &str = "LargeAdd";
const SHARDED_ADD: &str = "ShardedAdd";
const PUBLISH: &str = "Publish";
const ARCHIVE_RUN: &str = "ArchiveRun";
const COLLECTION: &str = "Collection";
pub(super) const KINDS: [&str; 5] = [LARGE_ADD, SHARDED_ADD, PUBLISH, ARCHIVE_RUN, COLLECTION];

pub(super) async fn run_all(cluster: &Cluster) {
    let plan = &cluster.plan;
    let mut large = None;
    let mut sharded = None;
    let mut version = None;
    let shards = format!(
        "--shard --shard-size {}",
        plan.large_bytes / 32 + (300 << 10)
    );

    tokio::join!(
        repeat(cluster, LARGE_ADD, 2 * plan.jobs_every, async || {
            replace_file(cluster, plan.large_bytes, "--name large", &mut large).await
        }),
        repeat(cluster, SHARDED_ADD, plan.jobs_every, async || {
            replace_file(
                cluster,
                plan.large_bytes / 8 + (1 << 20),
                &shards,
                &mut sharded,
            )
            .await
        }),
        repeat(cluster, PUBLISH, plan.jobs_every / 4, async || {
            publish(cluster, &mut version).await
        }),
        repeat(cluster, ARCHIVE_RUN, plan.jobs_every, async || {
            cluster.ctl(&format!("archive create {ARCHIVE}")).await?;
            let prune = format!("archive prune --keep-last 2 {ARCHIVE}");
            cluster.ctl(&prune).await.map(drop)
        }),
        join_all((0..plan.machines.len()).map(|n| keep_collecting(cluster, n))),
    );
}

async fn repeat(
    cluster: &Cluster,
    kind: &str,
    every: Duration,
    mut job: impl AsyncFnMut() -> Result<(), String>,
) {
    let mut pause = every / 10;
    while cluster.continues_after(pause).await {
        let result = job().await;
        cluster.journal.count(kind, &result);
        pause = if result.is_ok() { every } else { every / 4 };
    }
}

/// Uploads a new file, and then unpins the previous one.
async fn replace_file(
    cluster: &Cluster,
    n_bytes: u64,
    flags: &str,
    previous: &mut Option<String>,
) -> Result<(), String> {
    let name = format!("file-{n_bytes}");
    let mut generate = Command::new("sh");
    generate.args(["-c", &format!("head -c {n_bytes} /dev/urandom > {name}")]);
    output(generate.current_dir(cluster.work_dir())).await?;

    let add = format!("add --raw-leaves {flags} {name}");
    let added = cluster.ctl_with_receipt(&add).await;
    fs::remove_file(cluster.work_dir().join(&name)).unwrap();

    // A sharded upload also has a line for each shard.
    let added = added?;
    let line = added.text.lines().find(|line| line.ends_with(&name));
    let cid = line.unwrap().split(' ').nth(1).unwrap();
    let confirmation = cluster.judge_response(&cluster.first(), &added, cid).await;
    let ledger = &cluster.ledger;
    ledger.acknowledge(cid, Fate::Pinned, confirmation, &add);

    if let Some(cid) = previous.replace(cid.to_owned()) {
        ledger.set_fate(&cid, Fate::Unknown, "pin rm");
        let unpin = cluster.first().rest("DELETE", &format!("/pins/{cid}"));
        let result = fetch(unpin).await;
        cluster.journal.count("LargeUnpin", &result);
    }
    Ok(())
}

async fn publish(cluster: &Cluster, current: &mut Option<String>) -> Result<(), String> {
    let page = format!("<h1>{}</h1>", rand::random::<u64>());
    let dir = cluster.work_dir().join("pages");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("index.html"), &page).unwrap();

    // Even a command that fails can replace the current version.
    if let Some(cid) = current.take() {
        cluster.ledger.set_fate(&cid, Fate::Unknown, "replaced");
    }
    let publish = format!("--enc json publish {SITE_NAME} ./pages --keep 3");
    let published = cluster.ctl_with_receipt(&publish).await?;
    let version: Value = serde_json::from_str(&published.text).unwrap();
    let cid = current.insert(version["cid"].as_str().unwrap().to_owned());
    let confirmation = cluster
        .judge_response(&cluster.first(), &published, cid)
        .await;
    let ledger = &cluster.ledger;
    ledger.acknowledge(cid, Fate::Pinned, confirmation, "publish");

    let served = fetch(cluster.first().site()).await?;
    if served != page {
        let violation = format!("the site shows {served:?} after {page:?} was published");
        cluster.journal.violation(violation);
    }
    Ok(())
}

/// Collects the garbage of the machine at a position, past its peer.
async fn keep_collecting(cluster: &Cluster, position: usize) {
    while cluster.continues_after(cluster.plan.collect_every).await {
        let Some(machine) = cluster.machines().get(position).cloned() else {
            continue;
        };

        let result = machine.collect_garbage(cluster.plan.timeout).await;
        cluster.journal.count(COLLECTION, &result);
    }
}
