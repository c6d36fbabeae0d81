//! Chooses the next command from the seed and from the state of the single Kubo daemon.
//!
//! A command that needs a block which that daemon lacks always has `offline` or `timeout`, so none
//! waits for long.

use cluster_compat::testing::chance::Chance;
use cluster_compat::types::Cid;

use super::exchange::{Command, Output, READ_STDIN};
use super::reference::{Presence, Reference};
use super::uploads::{self, Choices as _, PIN_NAMES};
use crate::drivers::multipart::Part;

/// Number of CIDs from earlier responses that are kept as arguments. A new one replaces a random
/// one.
const MAX_KNOWN_CIDS: usize = 80;

/// Number of exported CARs that are kept, so that content can be imported after it was collected.
const MAX_CARS: usize = 8;

/// Number of reads that follow each garbage collection.
const N_READS_AFTER_GC: usize = 8;

/// Largest tree that is copied within MFS. Without a limit, copies of copies would grow
/// exponentially.
const MAX_COPIED_BYTES: u64 = 20_000;

/// Timeout of commands that wait for a block which no daemon has.
const SHORT_TIMEOUT: &str = "400ms";

const BAD_ARGUMENTS: [&str; 3] = ["not-a-cid", "/ipfs/not-a-cid", "/unknown/namespace"];

/// An argument that names content.
struct Target {
    /// A CID or a path.
    argument: String,
    cid: String,
    presence: Presence,
}

pub(super) struct Generator {
    chance: Chance,
    reference: Reference,
    known_cids: Vec<String>,
    cars: Vec<Vec<u8>>,
    n_reads_due: usize,
    n_mfs_names: usize,
    /// Whether `object patch` is among the commands.
    pub(super) patches_objects: bool,
    /// Whether the commands avoid the documented differences of the embedded node.
    pub(super) suits_embedded_node: bool,
}

impl Generator {
    pub(super) fn new(seed: u64, reference: Reference) -> Self {
        let known_cids = vec![test_support::cid(0).to_string()];
        Self {
            chance: Chance::new(seed),
            reference,
            known_cids,
            cars: Vec::new(),
            n_reads_due: 0,
            n_mfs_names: 0,
            patches_objects: false,
            suits_embedded_node: false,
        }
    }

    /// Takes arguments for later commands from Kubo's response.
    pub(super) fn observe(&mut self, command: &Command, output: &Output) {
        match command.path {
            "add"
            | "block/put"
            | "dag/put"
            | "files/stat"
            | "object/patch/add-link"
            | "object/patch/rm-link" => {
                for value in output.values() {
                    let fields = [&value["Hash"], &value["Key"], &value["Cid"]["/"]];
                    if let Some(cid) = fields.into_iter().find_map(|field| field.as_str()) {
                        remember(
                            &mut self.chance,
                            &mut self.known_cids,
                            MAX_KNOWN_CIDS,
                            cid.to_owned(),
                        );
                    }
                }
            }
            "dag/export" if output.is_ok() => {
                remember(
                    &mut self.chance,
                    &mut self.cars,
                    MAX_CARS,
                    output.body.clone(),
                );
            }
            "repo/gc" => self.n_reads_due = N_READS_AFTER_GC,
            _ => {}
        }
    }

    pub(super) async fn next_command(&mut self) -> Command {
        let mut command = self.choose_command().await;

        // The node responds to the commands that the proxy forwards only with JSON.
        if self.suits_embedded_node
            && matches!(command.path, "block/put" | "dag/put" | "dag/import")
        {
            command.query.retain(|(name, _)| *name != "encoding");
        }

        let takes_several = matches!(command.path, "cat" | "ls" | "refs");
        if takes_several
            && self.chance.one_in(3)
            && let Some(second) = self.complete().await
        {
            command.set("arg", second.argument);
        }

        if READ_STDIN.contains(&command.path)
            && command.option("arg").is_some()
            && self.chance.one_in(4)
        {
            command.pipe_arguments();
        }
        command
    }

    async fn choose_command(&mut self) -> Command {
        if self.n_reads_due > 0 {
            self.n_reads_due -= 1;
            return match self.chance.below(4) {
                0 => self.mfs_read().await,
                1 => {
                    let target = self.pinned().await;
                    self.read(target)
                }
                _ => {
                    let target = self.any().await;
                    self.read(target)
                }
            };
        }
        match self.chance.below(100) {
            0..13 => uploads::add(&mut self.chance, None),
            13..15 => uploads::add_empty(&mut self.chance),
            15..17 => {
                let path = self.new_mfs_path().await;
                uploads::add(&mut self.chance, Some(path))
            }
            17..21 => uploads::block_put(&mut self.chance),
            21..25 => {
                let link = self.complete().await.map(|target| target.cid);
                uploads::dag_put(&mut self.chance, link)
            }
            25..29 => self.dag_import().await,
            29..39 => self.pin_add().await,
            39..52 => self.pin_rm().await,
            52..56 => self.pin_update().await,
            56..67 => self.pin_ls().await,
            67..69 => self.pin_verify(),
            69..81 => self.mfs_write().await,
            81..86 => self.mfs_read().await,
            86..89 => {
                let mut gc = Command::new("repo/gc");
                self.chance.flag(3, &mut gc, "stream-errors");
                gc
            }
            89..92 if self.patches_objects => self.object_patch().await,
            _ => {
                let target = self.any().await;
                self.read(target)
            }
        }
    }

    /// Names `cid` or, sometimes, an entry of it.
    async fn target(&mut self, cid: String) -> Target {
        let presence = self.reference.presence(&cid).await;
        if presence == Presence::Complete && self.chance.one_in(3) {
            let entries = self.reference.entries(&cid).await;
            if !entries.is_empty() {
                let (name, entry) = self.chance.pick(&entries);
                return Target {
                    argument: format!("/ipfs/{cid}/{name}"),
                    cid: entry,
                    presence,
                };
            }
        }
        let argument = if self.chance.one_in(5) {
            format!("/ipfs/{cid}")
        } else {
            cid.clone()
        };
        Target {
            argument,
            cid,
            presence,
        }
    }

    /// Chooses content that an earlier response named. It may have been collected since, or never
    /// been stored.
    async fn any(&mut self) -> Target {
        let cid = self.chance.pick(&self.known_cids);
        self.target(cid).await
    }

    /// Looks for content of which the daemon has all blocks.
    async fn complete(&mut self) -> Option<Target> {
        for _ in 0..6 {
            let target = self.any().await;
            if target.presence == Presence::Complete {
                return Some(target);
            }
        }
        None
    }

    /// Chooses content that is usually pinned.
    async fn pinned(&mut self) -> Target {
        let kind =
            self.chance
                .pick(&["recursive", "recursive", "recursive", "recursive", "direct"]);
        let pins = self.reference.pins(kind).await;
        if pins.is_empty() || self.chance.one_in(8) {
            return self.any().await;
        }
        let cid = self.chance.pick(&pins);
        // It is remembered so that it is also read after its pin has been removed.
        remember(
            &mut self.chance,
            &mut self.known_cids,
            MAX_KNOWN_CIDS,
            cid.clone(),
        );
        self.target(cid).await
    }

    fn output_options(&mut self, command: &mut Command) {
        self.chance.cid_base(command);
        self.chance.maybe(6, command, "encoding", &["text"]);
    }

    fn read(&mut self, target: Target) -> Command {
        let paths = [
            "block/get",
            "block/stat",
            "dag/get",
            "cat",
            "cat",
            "ls",
            "get",
            "dag/export",
            "dag/export",
            "refs",
        ];
        let n_possible = if target.presence == Presence::Partial {
            3
        } else {
            paths.len()
        };
        let mut read =
            Command::new(self.chance.pick(&paths[..n_possible])).with("arg", target.argument);
        if target.presence == Presence::Absent {
            read.set("offline", true);
        }
        match read.path {
            "cat" => {
                self.chance.maybe(5, &mut read, "offset", &["1", "300"]);
                self.chance.maybe(5, &mut read, "length", &["5", "400"]);
            }
            "ls" => self.chance.flag(4, &mut read, "stream"),
            "refs" => {
                self.chance.flag(2, &mut read, "recursive");
                self.chance.flag(3, &mut read, "unique");
            }
            _ => {}
        }
        read
    }

    async fn object_patch(&mut self) -> Command {
        let (Some(root), Some(child)) = (self.complete().await, self.complete().await) else {
            return uploads::add_empty(&mut self.chance);
        };

        // Kubo would inline the patched block, which can exceed the 64 bytes of our CIDs.
        let cid = cluster_compat::types::parse_cid(&root.cid).unwrap();
        if self.suits_embedded_node && cid.hash().code() == 0 {
            return uploads::add_empty(&mut self.chance);
        }

        let name = self.chance.pick(&["a", "b.txt", "new", "a/new", "x/y"]);
        if self.chance.one_in(3) {
            return Command::new("object/patch/rm-link")
                .with("arg", root.argument)
                .with("arg", name);
        }

        let mut add = Command::new("object/patch/add-link")
            .with("arg", root.argument)
            .with("arg", name)
            .with("arg", child.argument);
        self.chance.flag(2, &mut add, "create");
        add
    }

    async fn dag_import(&mut self) -> Command {
        if let Some(target) = self.complete().await
            && let Some(car) = self.reference.export(&target.cid).await
        {
            remember(&mut self.chance, &mut self.cars, MAX_CARS, car);
        }
        let mut import = Command::new("dag/import");
        if self.cars.is_empty() || self.chance.one_in(15) {
            import.parts.push(Part::unnamed(b"\x05not a CAR".to_vec()));
            return import;
        }
        for _ in 0..self.chance.pick(&[1, 1, 2]) {
            import
                .parts
                .push(Part::unnamed(self.chance.pick(&self.cars)));
        }
        self.chance
            .maybe(3, &mut import, "pin-roots", &["false", "0", "true"]);
        self.chance.flag(4, &mut import, "stats");
        self.chance.flag(10, &mut import, "silent");
        self.output_options(&mut import);
        import
    }

    /// Only the first argument is ever one that fails. After a later one, Kubo would keep the pins
    /// of those before it, whereas a failed command leaves no new pin in a cluster.
    async fn pin_add(&mut self) -> Command {
        let mut add = Command::new("pin/add");
        self.chance.maybe(3, &mut add, "name", &PIN_NAMES);
        self.output_options(&mut add);
        let target = self.any().await;
        if self.chance.one_in(12) {
            return match self.chance.below(4) {
                0 => add,
                1 if target.presence == Presence::Complete => {
                    add.with("arg", format!("/ipfs/{}/no-such-entry", target.cid))
                }
                _ => add
                    .with("arg", self.chance.pick(&BAD_ARGUMENTS))
                    .with("arg", target.argument),
            };
        }
        add.set("arg", target.argument);
        let is_direct = self.chance.one_in(3);
        if is_direct {
            add.set(self.chance.pick(&["recursive", "r"]), false);
        }
        match target.presence {
            Presence::Absent if !self.chance.one_in(5) => add.set("offline", true),
            Presence::Absent => add.set("timeout", SHORT_TIMEOUT),
            _ if is_direct => {}
            // Kubo looks for the blocks below the root on the network even with `offline`.
            Presence::Partial => add.set("timeout", SHORT_TIMEOUT),
            Presence::Complete => {
                if self.chance.one_in(4)
                    && let Some(second) = self.complete().await
                {
                    add.set("arg", second.argument);
                }
                self.chance.flag(8, &mut add, "offline");
                if add.option("encoding").is_none() {
                    self.chance.flag(3, &mut add, "progress");
                }
            }
        }
        add
    }

    async fn pin_rm(&mut self) -> Command {
        let mut rm = Command::new("pin/rm");
        for _ in 0..self.chance.pick(&[1, 1, 1, 2]) {
            if self.chance.one_in(25) {
                rm.set("arg", self.chance.pick(&BAD_ARGUMENTS));
            } else {
                rm.set("arg", self.pinned().await.argument);
            }
        }
        self.chance.maybe(8, &mut rm, "recursive", &["false"]);
        self.output_options(&mut rm);
        rm
    }

    async fn pin_update(&mut self) -> Command {
        let from = self.pinned().await;
        let to = match self.complete().await {
            Some(target) if !self.chance.one_in(8) => target,
            _ => self.any().await,
        };
        // Kubo would keep the direct pin beside the new recursive one, but the pinset has one pin
        // per CID.
        if self
            .reference
            .pins("direct")
            .await
            .iter()
            .any(|pin| pin.parse::<Cid>().ok() == to.cid.parse().ok())
        {
            return Command::new("pin/add")
                .with("arg", to.argument)
                .with("offline", true);
        }
        let mut update = Command::new("pin/update")
            .with("arg", from.argument)
            .with("arg", to.argument);
        if to.presence != Presence::Complete {
            update.set("timeout", SHORT_TIMEOUT);
        }
        self.chance
            .maybe(3, &mut update, "unpin", &["false", "false", "true"]);
        self.output_options(&mut update);
        update
    }

    async fn pin_ls(&mut self) -> Command {
        let mut ls = Command::new("pin/ls");
        let n_args = self.chance.pick(&[0, 0, 0, 1, 1, 2]);
        for _ in 0..n_args {
            let target = if self.chance.one_in(3) {
                self.any().await
            } else {
                self.pinned().await
            };
            ls.has_several_ancestors |= self.reference.count_ancestors(&target.cid).await > 1;
            ls.set("arg", target.argument);
        }
        let types = [
            "all",
            "recursive",
            "recursive",
            "direct",
            "direct",
            "indirect",
            "indirect",
            "unknown",
        ];
        match n_args {
            // If some of several arguments are indirect pins, Kubo reports the results for the
            // wrong arguments.
            2 => ls.set("type", self.chance.pick(&["recursive", "direct"])),
            _ => self.chance.maybe(2, &mut ls, "type", &types),
        }
        self.chance.flag(2, &mut ls, "names");
        self.chance
            .maybe(8, &mut ls, "name", &["docs", "old", "site", "unused"]);
        self.chance.flag(3, &mut ls, "stream");
        self.chance.flag(8, &mut ls, "quiet");
        self.output_options(&mut ls);
        ls
    }

    fn pin_verify(&mut self) -> Command {
        let mut verify = Command::new("pin/verify");
        self.chance.flag(2, &mut verify, "verbose");
        self.chance.flag(5, &mut verify, "quiet");
        self.output_options(&mut verify);
        verify
    }

    /// Walks down from the MFS root. Returns the directory in which the walk ended, with a slash at
    /// its end, and the path of one of its entries. If the directory is empty, that path does not
    /// exist.
    async fn mfs_walk(&mut self) -> (String, String) {
        let mut directory = "/".to_owned();
        loop {
            let entries = self.reference.mfs_entries(&directory).await;
            let (name, is_directory) = if entries.is_empty() {
                ("missing".to_owned(), false)
            } else {
                self.chance.pick(&entries)
            };
            let path = format!("{directory}{name}");
            // A change in a directory that has a modification time sets it to the current time, so
            // CIDs would differ.
            if !is_directory
                || self.chance.one_in(3)
                || self.reference.stat(&path).await.get("Mtime").is_some()
            {
                return (directory, path);
            }
            directory = path + "/";
        }
    }

    async fn new_mfs_path(&mut self) -> String {
        self.n_mfs_names += 1;
        let (directory, _) = self.mfs_walk().await;
        format!("{directory}n{}", self.n_mfs_names)
    }

    async fn mfs_write(&mut self) -> Command {
        let (_, old) = self.mfs_walk().await;
        let new = self.new_mfs_path().await;
        match self.chance.below(12) {
            0..2 => {
                let path =
                    self.chance
                        .pick(&[new.clone(), new.clone(), format!("{new}/below"), old]);
                let mut mkdir = Command::new("files/mkdir").with("arg", path);
                self.chance.flag(2, &mut mkdir, "parents");
                self.chance.maybe(5, &mut mkdir, "cid-version", &["1"]);
                mkdir
            }
            2..5 => {
                // If a file has a modification time, a write sets it to the current time, and the
                // CIDs would differ.
                let has_time = self.reference.stat(&old).await.get("Mtime").is_some();
                // The embedded node lays a file out anew, so only the first write gives Kubo's CID.
                let path = if has_time || self.suits_embedded_node || self.chance.one_in(2) {
                    new
                } else {
                    old
                };
                let mut write = Command::new("files/write")
                    .with("arg", path)
                    .with("create", !self.chance.one_in(8));
                write.parts.push(Part::unnamed(self.chance.content()));
                self.chance.flag(3, &mut write, "truncate");
                if !self.suits_embedded_node {
                    self.chance.maybe(5, &mut write, "offset", &["3"]);
                }
                self.chance.flag(5, &mut write, "raw-leaves");
                write
            }
            5..9 => {
                let source = match self.complete().await {
                    Some(target) if !self.chance.one_in(4) => format!("/ipfs/{}", target.cid),
                    _ => old,
                };
                // Kubo fails halfway through the copy of a symbolic link, and keeps it damaged.
                let stat = self.reference.stat(&source).await;
                let is_link = self.suits_embedded_node && self.reference.is_symlink(&source).await;
                // It also replaces a file that has a single raw leaf by that leaf.
                let may_shrink =
                    self.suits_embedded_node && stat["Type"] == "file" && stat["Blocks"] == 1;
                if is_link || may_shrink || stat["CumulativeSize"].as_u64() > Some(MAX_COPIED_BYTES)
                {
                    return Command::new("files/stat").with("arg", source);
                }
                Command::new("files/cp")
                    .with("arg", source)
                    .with("arg", new)
            }
            9 if !new.starts_with(&format!("{old}/")) => {
                Command::new("files/mv").with("arg", old).with("arg", new)
            }
            _ => {
                // It is remembered so that a later read checks whether it was collected.
                if let Some(cid) = self.reference.stat(&old).await["Hash"].as_str() {
                    remember(
                        &mut self.chance,
                        &mut self.known_cids,
                        MAX_KNOWN_CIDS,
                        cid.to_owned(),
                    );
                }
                Command::new("files/rm")
                    .with("arg", old)
                    .with("recursive", !self.chance.one_in(5))
            }
        }
    }

    async fn mfs_read(&mut self) -> Command {
        let (directory, path) = self.mfs_walk().await;
        match self.chance.below(5) {
            0 => Command::new("files/stat").with("arg", directory),
            1 => Command::new("files/stat").with("arg", path),
            2 => Command::new("files/ls")
                .with("arg", directory)
                .with("long", self.chance.one_in(2)),
            _ => Command::new("files/read").with("arg", path),
        }
    }
}

/// Adds an item to a list of at most `max` different items.
fn remember<T: PartialEq>(chance: &mut Chance, items: &mut Vec<T>, max: usize, item: T) {
    if items.contains(&item) {
        return;
    }
    if items.len() == max {
        items.swap_remove(chance.below(max));
    }
    items.push(item);
}
