//! Tests that the embedded node starts, frees space and keeps working on a small disk that another
//! program fills.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster_compat::testing::skip;
use serde_json::Value;
use test_support::{ON_LOOPBACK, eventually, with_file};

/// Size of the disk in bytes; the node keeps 64 MiB of it free.
const DISK_BYTES: u64 = 256 << 20;
/// Size of each added file in bytes.
const FILE_BYTES: usize = 8 << 20;

/// A tmpfs in a private mount namespace, with a node on it that a shell loop restarts whenever it
/// exits.
struct Disk {
    holder: Child,
    dir: tempfile::TempDir,
    /// A file outside the disk, to which the shell loop appends a line whenever the node has
    /// exited.
    exits: tempfile::NamedTempFile,
}

impl Disk {
    /// Mounts the disk and starts the node. Returns `None` if this machine does not allow mounts.
    async fn start() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let exits = tempfile::NamedTempFile::new().unwrap();
        let script = format!(
            "mount -t tmpfs -o size={DISK_BYTES} tmpfs \"$1\" || exit 3; \
             while :; do \"$2\" --config \"$1\" node; echo >> \"$3\"; done"
        );
        let holder = Command::new("unshare")
            .args([
                "--user",
                "--map-root-user",
                "--mount",
                "sh",
                "-c",
                &script,
                "sh",
            ])
            .arg(dir.path())
            .arg(env!("CARGO_BIN_EXE_ipfs-cluster-service"))
            .arg(exits.path())
            .envs(ON_LOOPBACK)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut disk = Self {
            holder: holder.ok()?,
            dir,
            exits,
        };
        let up = async || disk.path().join("node-socket").exists();
        let is_up = eventually("a node on a disk of its own", up).await.is_ok();
        if !is_up && disk.holder.try_wait().unwrap().is_some() {
            skip("this machine does not allow mounting a disk");
            return None;
        }
        assert!(is_up, "the node does not start");
        Some(disk)
    }

    /// Returns a path through which the test can reach the node's directory inside the mount
    /// namespace.
    fn path(&self) -> PathBuf {
        let dir = self.dir.path().strip_prefix("/").unwrap();
        Path::new("/proc")
            .join(self.holder.id().to_string())
            .join("root")
            .join(dir)
    }

    fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(self.path()).unwrap();
        stat.f_bavail * stat.f_frsize
    }

    async fn call(&self, path: &str, file: Option<&[u8]>) -> Result<String, String> {
        let client = reqwest::Client::builder()
            .unix_socket(self.path().join("node-socket"))
            .build()
            .unwrap();
        let mut request = client.post(format!("http://node/api/v0/{path}"));
        if let Some(file) = file {
            request = with_file(request, file);
        }
        let response = request.send().await.map_err(|cause| cause.to_string())?;
        let is_ok = response.status().is_success();
        let text = response.text().await.map_err(|cause| cause.to_string())?;
        if is_ok && !text.contains("\"Type\":\"error\"") {
            Ok(text)
        } else {
            Err(text)
        }
    }

    /// Restarts the node. The old process still responds for a moment after `shutdown`, so its exit
    /// is awaited first.
    async fn restart(&self, what: &str) {
        let n_exits = || self.exits.as_file().metadata().unwrap().len();
        let n_before = n_exits();
        let _ = self.call("shutdown", None).await;
        eventually(what, async || {
            n_exits() > n_before && self.call("id", None).await.is_ok()
        })
        .await
        .unwrap();
    }

    async fn add(&self, n: u8) -> Result<String, String> {
        // The content is a sequence of distinct numbers, so all chunks differ.
        let file: Vec<u8> = (0..FILE_BYTES as u64 / 8)
            .flat_map(|at| (at << 8 | u64::from(n)).to_be_bytes())
            .collect();
        let reported = self.call("add?quieter=true", Some(&file)).await?;
        let row: Value = serde_json::from_str(reported.lines().last().unwrap())
            .map_err(|cause| cause.to_string())?;
        let cid = row["Hash"].as_str().unwrap_or_default().to_owned();
        // Confirm with `pin/ls` that the add succeeded, because a late error is sent in an HTTP
        // trailer, which this client does not read.
        self.call(&format!("pin/ls?arg={cid}"), None)
            .await
            .map(|_| cid)
    }

    /// Returns the repository's free space according to `repo/stat`, which is what a peer reports
    /// to its cluster.
    async fn reported_free(&self) -> u64 {
        let stat: Value =
            serde_json::from_str(&self.call("repo/stat", None).await.unwrap()).unwrap();
        stat["StorageMax"]
            .as_u64()
            .unwrap()
            .saturating_sub(stat["RepoSize"].as_u64().unwrap())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let children = format!("/proc/{0}/task/{0}/children", self.holder.id());
        let children = std::fs::read_to_string(children).unwrap_or_default();
        let _ = self.holder.kill();
        for child in children
            .split_whitespace()
            .filter_map(|pid| pid.parse().ok())
        {
            if let Some(pid) = rustix::process::Pid::from_raw(child) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        let _ = self.holder.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_on_a_full_disk_and_gc_frees_space() {
    let Some(disk) = Disk::start().await else {
        return;
    };
    let free = disk.reported_free().await;
    assert!(
        free < DISK_BYTES,
        "a limit above the disk's size promises nothing: {free}"
    );
    let mut pinned = Vec::new();
    while let Ok(cid) = disk.add(pinned.len() as u8).await {
        pinned.push(cid);
        assert!(pinned.len() < 40, "the disk is never full");
    }
    assert!(pinned.len() >= 12, "{} files only", pinned.len());
    assert!(
        disk.reported_free().await < FILE_BYTES as u64 * 3,
        "the node reports that the disk is full"
    );

    // Fill the rest of the disk from outside the node, as another program might.
    let mut ballast = std::fs::File::create(disk.path().join("ballast")).unwrap();
    while ballast.write_all(&[7; 4096]).is_ok() {}
    assert_eq!(disk.free_bytes(), 0);
    disk.restart("the node starts on a full disk").await;

    for cid in &pinned {
        disk.call(&format!("pin/rm?arg={cid}"), None).await.unwrap();
    }
    disk.call("repo/gc?silent=true", None).await.unwrap();
    let stored = (FILE_BYTES * pinned.len()) as u64;
    assert!(
        disk.free_bytes() > stored - (24 << 20),
        "{} of {stored} are back",
        disk.free_bytes()
    );
    let reported = disk.reported_free().await;
    assert!(
        reported > 0 && reported <= disk.free_bytes() + (24 << 20),
        "{reported}"
    );

    disk.restart("the node starts with an empty repository")
        .await;
    let cid = disk.add(99).await.unwrap();
    assert_eq!(
        disk.call(&format!("cat?arg={cid}"), None)
            .await
            .map(|text| text.len() > 1000),
        Ok(true)
    );
}
