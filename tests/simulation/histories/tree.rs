//! Runs the histories of `test_support::tree` on a simulated cluster, where days pass, peers
//! restart and an archive is restored.
//!
//! `TREE_HISTORIES=n` runs `n` histories from the seed `TREE_FROM`, and lists all that fail.
//! `TREE_SEED=n` replays one.

use std::collections::{BTreeMap, HashMap};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_compat::api::{
    self, Access as _, ClusterApi as _, Entry, EntryKind, Files, FolderUpload, Operations as _,
    Upload,
};
use cluster_compat::go::time::Duration;
use cluster_compat::testing::chance::Chance;
use cluster_compat::types::{
    AddParams, ChangedTree, Cid, ContentFormat, ContentPath, Deletion, FileKind, FolderMoment,
    ImportOptions, PathState, Pin, PinTypes, ShareRequest, TreeChange, TreeItem, TreeQuery,
    TreeRequest, parse_content_path,
};
use futures::TryStreamExt as _;
use futures::future::join_all;
use test_support::tree::{self, Driver, Kind, Listing, Operation, PathRow, Plan, TrashRow};
use tokio::time::sleep;

use super::seeds;
use crate::harness::{RealBlocks, Sim, clocks, mins, secs, simulate};

/// Number of histories in a default run.
const HISTORIES: u64 = 16;
const OPERATIONS: usize = 32;

/// Longer than any history.
const LINK_LIFETIME: Duration = Duration::from_hours(1000 * 24);

/// A user who sends each operation to any peer, and reads the result there.
struct User {
    sim: Sim,
    blocks: RealBlocks,
    chance: Chance,
    via: usize,
    /// The files that have been read since the last operation.
    contents: HashMap<Cid, String>,
}

/// An upload of one file, which is called [`OneFile::NAME`].
struct OneFile {
    is_announced: bool,
    content: Option<Bytes>,
}

impl OneFile {
    const NAME: &str = "upload";
}

#[async_trait]
impl Upload for OneFile {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        if std::mem::replace(&mut self.is_announced, true) {
            return Ok(None);
        }

        Ok(Some(Entry {
            path: Self::NAME.into(),
            kind: EntryKind::File,
            abspath: None,
        }))
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        Ok(self.content.take())
    }
}

async fn read_file(files: &dyn Files, path: &ContentPath) -> api::Result<String> {
    let whole = ContentFormat::File {
        offset: 0,
        length: None,
    };
    let chunks: Vec<Bytes> = files.content_read(path, whole).await?.try_collect().await?;
    Ok(String::from_utf8(chunks.concat()).unwrap())
}

/// All members are online, so a deletion has no excuse.
fn check_deletion(deletion: &Deletion) -> api::Result<()> {
    if deletion.errors.is_empty() && deletion.unreached.is_empty() {
        return Ok(());
    }
    Err(api::Error::internal(format!("{deletion:?}")))
}

fn move_to(from: &str, to: &str, replace: bool) -> TreeChange {
    TreeChange::Move {
        from: from.to_owned(),
        to: to.to_owned(),
        replace,
    }
}

async fn start_cluster(n_peers: usize, has_listed_members: bool) -> (Sim, RealBlocks) {
    let mut sim = Sim::new(n_peers);
    let blocks = sim.use_real_blocks();
    sim.offer_tokens();
    if has_listed_members {
        sim.list_members();
    }

    sim.start_all(&Vec::from_iter(0..n_peers)).await;
    (sim, blocks)
}

impl User {
    async fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed.rotate_left(32));
        let n_peers = chance.pick(&[1, 1, 1, 1, 2, 2, 2, 3]);
        let (sim, blocks) = start_cluster(n_peers, chance.one_in(3)).await;

        Self {
            sim,
            blocks,
            chance,
            via: 0,
            contents: HashMap::new(),
        }
    }

    fn files(&self) -> impl Files + use<> {
        self.sim.peer(self.via).view()
    }

    async fn read(&mut self, cid: Cid, source: &str) -> api::Result<String> {
        if !self.contents.contains_key(&cid) {
            let path = parse_content_path(source).unwrap();
            let content = read_file(&self.files(), &path).await?;
            self.contents.insert(cid, content);
        }
        Ok(self.contents[&cid].clone())
    }

    async fn items(&self, path: &str, query: TreeQuery) -> api::Result<Vec<TreeItem>> {
        let listed = self.files().tree()?.list(path, query).await?;
        listed.try_collect().await
    }

    async fn change(&self, changes: Vec<TreeChange>) -> api::Result<()> {
        let request = TreeRequest::new(changes);
        let changed = self.files().tree()?.change(request, None).await?;
        changed.deletion.as_ref().map_or(Ok(()), check_deletion)
    }

    async fn put(&self, via: usize, path: &str, content: &str) -> api::Result<ChangedTree> {
        let file = Box::new(OneFile {
            is_announced: false,
            content: Some(Bytes::from(content.to_owned())),
        });
        let upload = FolderUpload::new(AddParams::default(), ImportOptions::default(), file);
        let request = TreeRequest::new(vec![TreeChange::Put {
            from: OneFile::NAME.to_owned(),
            to: path.to_owned(),
        }]);

        let tree = self.sim.peer(via).view().tree()?;
        tree.change(request, Some(upload)).await
    }

    /// Sends the puts at once, to one peer after another.
    async fn put_together(&self, path: &str, contents: &[String]) -> api::Result<()> {
        let peers = (0..self.sim.ids.len()).cycle().skip(self.via);
        let puts = peers.zip(contents).map(|(via, it)| self.put(via, path, it));
        for result in join_all(puts).await {
            result?;
        }

        if contents.len() > 1 {
            sleep(secs(2)).await;
        }
        Ok(())
    }

    async fn restore(&self, id: &str) -> api::Result<String> {
        let mut results = self.files().trash()?.restore(vec![id.to_owned()]).await?;
        let restored = results.remove(0);
        if restored.error.is_empty() {
            return Ok(restored.path);
        }
        Err(api::Error::internal(restored.error))
    }

    /// Returns the secret of a new link.
    async fn share(&self, path: &str, is_latest: bool) -> api::Result<String> {
        let item = self.files().tree()?.resolve(path, None).await?;

        let mut request = ShareRequest::new(parse_content_path(&item.source).unwrap());
        request.published_name = path.split('/').next().unwrap().to_owned();
        request.is_latest = is_latest;
        request.expire_in = LINK_LIFETIME;
        request.address = "http://peer".to_owned();

        let created = self
            .sim
            .peer(self.via)
            .create_share(request, "user")
            .await?;
        Ok(created.token)
    }

    /// The peers then need new metrics. Sometimes their rare jobs get a turn too.
    async fn pass(&mut self, hours: u64) {
        for at in 0..self.sim.ids.len() {
            clocks::set_skew(at, clocks::skew_of(at) + hours.cast_signed() * 3600);
        }

        let is_long = self.chance.one_in(4);
        sleep(if is_long { mins(11) } else { secs(40) }).await;
    }

    /// Does what `archive restore` does in a new cluster, without the files in between.
    async fn restore_archive(&mut self) -> api::Result<()> {
        let listed = self.sim.peer(self.via).allocations(PinTypes::ALL);
        let pins: Vec<Pin> = listed.try_collect().await?;
        for at in 0..self.sim.ids.len() {
            self.sim.crash(at).await;
        }

        let (sim, blocks) = start_cluster(1, false).await;
        for pin in pins {
            blocks.import(&self.blocks, pin.cid);
            sim.peer(0).restore_archived(pin, None).await?;
        }
        sleep(secs(20)).await;
        sim.peer(0).repo_gc(false).await?;

        self.sim = sim;
        self.blocks = blocks;
        self.via = 0;
        Ok(())
    }

    async fn run(&mut self, operation: Operation) -> api::Result<String> {
        let files = self.files();

        match operation {
            Operation::Restore { id, .. } => return self.restore(&id).await,
            Operation::Share { path, is_latest } => return self.share(&path, is_latest).await,
            Operation::Put { path, contents } => self.put_together(&path, &contents).await?,
            Operation::Mkdir(path) => {
                let may_exist = false;
                self.change(vec![TreeChange::Mkdir { path, may_exist }])
                    .await?;
            }
            Operation::Move {
                from,
                to,
                may_replace,
            } => self.change(vec![move_to(&from, &to, may_replace)]).await?,
            Operation::RenameFolder { from, to } => {
                self.change(vec![move_to(&from, &to, false)]).await?;
            }
            Operation::MoveNamesakes { sources, directory } => {
                let moves = sources.map(|from| move_to(&from, &format!("{directory}/"), false));
                self.change(moves.into()).await?;
            }
            Operation::Copy { from, to } => {
                let at = String::new();
                self.change(vec![TreeChange::Copy { from, to, at }]).await?;
            }
            Operation::Remove {
                path,
                is_recursive,
                is_for_good,
            } => {
                let removal = TreeChange::Remove {
                    path,
                    recursive: is_recursive,
                    all_versions: is_for_good,
                };
                self.change(vec![removal]).await?;
            }
            Operation::Delete { id, .. } => {
                check_deletion(&files.trash()?.delete(vec![id]).await?)?;
            }
            Operation::Rollback { folder, version } => {
                let version = version.to_string();
                files.names()?.rollback(&folder, Some(&version)).await?;
                // The version becomes current once its replicas are confirmed.
                sleep(secs(5)).await;
            }
            Operation::DropOlder(folder) => {
                check_deletion(&files.tree()?.drop_older_versions(&folder).await?)?;
            }
            Operation::Collect => {
                self.sim.peer(self.via).repo_gc(false).await?;
            }
            Operation::Pass { hours } => self.pass(hours).await,
            Operation::Restart => {
                self.sim.kill_peer(self.via).await;
                self.sim.start_all(&[self.via]).await;
            }
            Operation::RestoreArchive => self.restore_archive().await?,
        }
        Ok(String::new())
    }

    async fn read_folder(&mut self, folder: &str, version: Option<u64>) -> api::Result<Listing> {
        let mut query = TreeQuery::default();
        query.at = version.map(FolderMoment::Version);
        query.is_recursive = true;

        let mut listing = Listing::new();
        for item in self.items(folder, query).await? {
            let content = match item.entry.kind {
                FileKind::Directory => None,
                _ => Some(self.read(item.entry.cid, &item.source).await?),
            };
            let path = item.path.replacen(&format!("{folder}/"), "", 1);
            listing.insert(path, content);
        }
        Ok(listing)
    }

    async fn read_versions(&mut self, path: &str) -> api::Result<Vec<PathRow>> {
        let mut rows = Vec::new();
        for version in self.files().tree()?.versions(path).await? {
            rows.push(PathRow {
                content: self.read(version.cid, &version.source).await?,
                is_current: version.state == PathState::Current,
            });
        }
        Ok(rows)
    }

    async fn read_trash(&self) -> api::Result<Vec<TrashRow>> {
        let listed = self.files().trash()?.list("").await?;
        let rows = listed.map_ok(|item| TrashRow {
            id: item.id,
            kind: item.kind.as_str().to_owned(),
            path: item.path,
        });
        rows.try_collect().await
    }
}

impl Driver for User {
    async fn apply(&mut self, operation: &Operation) -> Result<String, String> {
        // A peer shows its own writes at once, and those of the others a little later.
        let via = self.chance.below(self.sim.ids.len());
        if via != self.via || self.chance.one_in(2) {
            sleep(secs(2)).await;
        }
        self.via = via;
        self.contents.clear();

        tracing::info!(target: "history", "n{via}: {operation:?}");
        let result = self.run(operation.clone()).await;
        self.sim.check_tasks();
        result.map_err(|cause| cause.message)
    }

    async fn wait(&mut self) {
        sleep(secs(10)).await;
    }

    async fn folders(&mut self) -> Result<BTreeMap<String, u64>, String> {
        let listed = self.items("", TreeQuery::default()).await;
        let items = listed.map_err(|cause| cause.message)?.into_iter();
        Ok(items.map(|item| (item.path, item.version)).collect())
    }

    async fn list(&mut self, folder: &str, version: Option<u64>) -> Result<Listing, String> {
        let listing = self.read_folder(folder, version).await;
        listing.map_err(|cause| cause.message)
    }

    async fn versions(&mut self, path: &str) -> Result<Vec<PathRow>, String> {
        let rows = self.read_versions(path).await;
        rows.map_err(|cause| cause.message)
    }

    async fn trash(&mut self) -> Result<Vec<TrashRow>, String> {
        self.read_trash().await.map_err(|cause| cause.message)
    }

    async fn open(&mut self, link: &str) -> Option<String> {
        let (session, path) = self.sim.peer(self.via).open_share(link).await.ok()?;
        read_file(&*session.api.files().unwrap(), &path).await.ok()
    }

    async fn is_stored(&mut self, content: &str) -> bool {
        self.blocks.contains(content.as_bytes())
    }
}

#[test]
fn tree_of_files_behaves_as_its_model() {
    let kinds = [&Kind::REQUESTS[..], &Kind::EVENTS].concat();

    seeds::run_all("TREE", HISTORIES, |seed| {
        let plan = Plan {
            seed,
            n_operations: OPERATIONS,
            kinds: &kinds,
        };
        let history = async { tree::run(&mut User::new(seed).await, &plan).await };
        Vec::from_iter(simulate(seed, Box::pin(history)).err())
    });
}
