//! Asks the single Kubo daemon about its state, without changing it and without waiting for the
//! network.

use std::collections::HashMap;

use cid::Cid;
use cluster_compat::testing::wait::LIMIT;
use serde_json::Value;

use super::exchange::{Command, Endpoint, Output};

/// How much of a DAG the daemon has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Presence {
    Complete,
    /// The root block, but not all blocks below it.
    Partial,
    Absent,
}

pub(super) struct Reference {
    endpoint: Endpoint,
    /// The blocks below each root that was found among the recursive pins.
    descendants: HashMap<String, Vec<Cid>>,
}

impl Reference {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            descendants: HashMap::new(),
        }
    }

    async fn ask(&self, command: Command) -> Option<Output> {
        let command = command.with("offline", true);
        let output = self.endpoint.send(&command, LIMIT).await;
        assert!(
            output.broken.is_none(),
            "Kubo broke off {command}\n{output}"
        );
        output.is_ok().then_some(output)
    }

    /// Returns the first JSON value of the response, or `Null` if the command fails.
    async fn value(&self, command: Command) -> Value {
        self.ask(command)
            .await
            .and_then(|output| output.values().into_iter().next())
            .unwrap_or_default()
    }

    /// Returns the blocks below `cid`, or `None` if a block is missing.
    async fn refs(&self, cid: &str) -> Option<Vec<Cid>> {
        let command = Command::new("refs")
            .with("arg", cid)
            .with("recursive", true)
            .with("unique", true);
        self.ask(command)
            .await?
            .values()
            .iter()
            .map(|line| line["Ref"].as_str()?.parse().ok())
            .collect()
    }

    pub(super) async fn presence(&self, cid: &str) -> Presence {
        if self
            .ask(Command::new("block/stat").with("arg", cid))
            .await
            .is_none()
        {
            Presence::Absent
        } else if self.refs(cid).await.is_none() {
            Presence::Partial
        } else {
            Presence::Complete
        }
    }

    /// Returns the pins of one type, in sorted order.
    pub(super) async fn pins(&self, kind: &str) -> Vec<String> {
        let pins = self.value(Command::new("pin/ls").with("type", kind)).await;
        pins["Keys"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(cid, _)| cid.clone())
            .collect()
    }

    /// Returns the name of each pin, and whether the pin is recursive.
    pub(super) async fn names(&self) -> HashMap<String, (String, bool)> {
        let mut names = HashMap::new();
        for kind in ["recursive", "direct"] {
            let pins = self
                .value(
                    Command::new("pin/ls")
                        .with("type", kind)
                        .with("names", true),
                )
                .await;
            for (cid, pin) in pins["Keys"].as_object().into_iter().flatten() {
                names.insert(
                    cid.clone(),
                    (
                        pin["Name"].as_str().unwrap().to_owned(),
                        kind == "recursive",
                    ),
                );
            }
        }
        names
    }

    /// Gives back the names that pins had `before` a command. Kubo erases a name if the CID is
    /// pinned again without one, whereas the cluster keeps it on purpose.
    pub(super) async fn restore_names(&self, before: &HashMap<String, (String, bool)>) {
        for (cid, (name, is_recursive)) in self.names().await {
            if let Some((old, _)) = before
                .get(&cid)
                .filter(|(old, _)| name.is_empty() && !old.is_empty())
            {
                let command = Command::new("pin/add")
                    .with("arg", &cid)
                    .with("recursive", is_recursive);
                assert!(
                    self.ask(command.with("name", old)).await.is_some(),
                    "{cid} cannot be renamed"
                );
            }
        }
    }

    /// Counts the recursive pins that have the block `cid` below them.
    pub(super) async fn count_ancestors(&mut self, cid: &str) -> usize {
        let cid: Cid = cid.parse().unwrap();
        let mut count = 0;
        for root in self.pins("recursive").await {
            if !self.descendants.contains_key(&root) {
                let blocks = self.refs(&root).await.expect("a recursive pin is complete");
                self.descendants.insert(root.clone(), blocks);
            }
            count += usize::from(
                self.descendants[&root]
                    .iter()
                    .any(|block| block.hash() == cid.hash()),
            );
        }
        count
    }

    /// Returns the names and CIDs of the entries of a directory, and nothing for other content.
    pub(super) async fn entries(&self, cid: &str) -> Vec<(String, String)> {
        let listing = self.value(Command::new("ls").with("arg", cid)).await;
        let links = listing["Objects"][0]["Links"]
            .as_array()
            .into_iter()
            .flatten();
        links
            .map(|link| (text(&link["Name"]), text(&link["Hash"])))
            .filter(|(name, _)| !name.is_empty())
            .collect()
    }

    /// Converts an MFS path to a path below the CID of the MFS root. Looking into MFS itself would
    /// fill the daemon's cache of directory entries, and Kubo may rewrite a sharded directory when
    /// it flushes that cache.
    async fn immutable_path(&self, path: &str) -> String {
        if path.starts_with("/ipfs/") {
            return path.to_owned();
        }
        let root = self
            .value(Command::new("files/stat").with("arg", "/"))
            .await;
        format!("/ipfs/{}{path}", text(&root["Hash"]))
    }

    /// Returns the names in an MFS directory, each with whether it is a directory itself.
    pub(super) async fn mfs_entries(&self, path: &str) -> Vec<(String, bool)> {
        let listing = self
            .value(Command::new("ls").with("arg", self.immutable_path(path).await))
            .await;
        let links = listing["Objects"][0]["Links"]
            .as_array()
            .expect("an MFS directory can be listed");
        links
            .iter()
            .map(|link| (text(&link["Name"]), link["Type"] == 1))
            .collect()
    }

    /// Returns the output of `files/stat`, or `Null` if there is no such file or directory.
    pub(super) async fn stat(&self, path: &str) -> Value {
        self.value(Command::new("files/stat").with("arg", self.immutable_path(path).await))
            .await
    }

    /// Returns whether an MFS path or a content path names a symbolic link.
    pub(super) async fn is_symlink(&self, path: &str) -> bool {
        let node = self
            .value(Command::new("dag/get").with("arg", self.immutable_path(path).await))
            .await;
        // The UnixFS data of a link starts with these bytes, here in Base64.
        node["Data"]["/"]["bytes"]
            .as_str()
            .is_some_and(|data| data.starts_with("CAQ"))
    }

    /// Exports a complete DAG as a CAR.
    pub(super) async fn export(&self, cid: &str) -> Option<Vec<u8>> {
        Some(
            self.ask(Command::new("dag/export").with("arg", cid))
                .await?
                .body,
        )
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}
