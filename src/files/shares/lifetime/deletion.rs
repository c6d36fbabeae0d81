//! Ends the shares that show a file that is deleted for good.

use std::collections::HashSet;

use cluster_api::Result;
use cluster_api::acknowledgement::Notice;
use cluster_types::Cid;
use cluster_types::go::time::Time;
use folders::{Event, Host as _, Plan};
use ipld::edit::{Editor, SizeCache};
use peer::tokens::Tokens;
use peer::tokens::share::Share;
use wire::tokens::ShareEnding;

use super::Shares;
use super::follow::{in_version, paths_below};

/// Maximum number of pairs of directories that one comparison reads.
const MAX_COMPARED: usize = 10_000;

impl Shares {
    /// Ends for good the shares that show what a plan deletes from the folder `id`, and lets their
    /// content go. Returns the names of those that have worked until now.
    pub(crate) async fn on_purged(&self, id: &str, plan: &Plan) -> Result<Vec<String>> {
        self.release_inactive(id).await?;
        if self.shares_through(id).is_empty() {
            return Ok(Vec::new());
        }

        // The deletion takes its events out of the journal, so no share may still need them.
        let mut events = Vec::new();
        if let Some(folder) = self.names.get(id).await? {
            let course = self.course_of(&folder).await?;
            self.follow_course(&folder, &course, &Notice::default())
                .await?;
            events = course.events().to_vec();
        }

        let mut names = Vec::new();
        let mut ended = Vec::new();
        for share in self.shares_through(id) {
            if self.shows_deleted(&share, plan, &events).await {
                if share.ending().is_none() {
                    names.push(share.token.name.clone());
                }
                ended.push(share);
            }
        }

        self.end_for_good(ended).await?;
        Ok(names)
    }

    /// Ends the claims that revoked and expired shares still have in a folder.
    async fn release_inactive(&self, id: &str) -> Result<()> {
        let now = Time::now();
        for hold in self.holds.list().await?.iter().filter(|it| it.name == id) {
            let share = self.tokens.get().and_then(|it| it.share(&hold.token_id));
            if share.is_some_and(|share| !share.token.is_active(now)) {
                self.holds.release(hold).await?;
            }
        }
        Ok(())
    }

    /// Returns the shares that are in a folder, or were made there.
    fn shares_through(&self, id: &str) -> Vec<Share> {
        let tokens = self.tokens.get();
        let mut shares = tokens.map(Tokens::active_shares).unwrap_or_default();
        shares.retain(|share| [share.name(), share.first_name()].contains(&Some(id.to_owned())));
        shares
    }

    /// Ends shares so that nothing brings them back, and releases all claims that they still have.
    async fn end_for_good(&self, mut shares: Vec<Share>) -> Result<()> {
        let ids: HashSet<String> = shares.iter().map(|share| share.token.id.clone()).collect();

        // The write skips a share that has changed since it was read.
        while !shares.is_empty() {
            let mut ended = shares.clone();
            ended.iter_mut().for_each(Share::end_for_good);
            self.store(ended).await?;

            shares = shares.iter().filter_map(|it| self.stored(it)).collect();
            shares.retain(|share| share.ending() != Some(&ShareEnding::Final));
        }

        for hold in self.holds.list().await? {
            if ids.contains(&hold.token_id) {
                self.holds.release(&hold).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a share shows one of the files of a plan, or would if it came back.
    async fn shows_deleted(&self, share: &Share, plan: &Plan, events: &[(u64, Event)]) -> bool {
        let mut contents = Vec::new();
        // The file of a share that follows it is alive, so it is none of those that are deleted.
        if share.ending().is_some() || share.is_detached() {
            contents.extend(share.content());
            contents.extend(self.last_content(share, events).await);
        }

        for (path, deleted) in plan.places() {
            for rest in paths_below(share, path) {
                if let Some(content) = share.content()
                    && self.overlap(content, rest, deleted).await
                {
                    return true;
                }
            }

            let own = [&share.segments, &share.path].into_iter();
            let inside: HashSet<_> = own.filter_map(|it| it.strip_prefix(&path[..])).collect();
            for rest in inside {
                for content in &contents {
                    if self.overlap(deleted, rest, *content).await {
                        return true;
                    }
                }
            }
        }
        false
    }

    /// Returns what the file of a share was when it went to the trash.
    async fn last_content(&self, share: &Share, events: &[(u64, Event)]) -> Option<Cid> {
        let Some(ShareEnding::Path { stamp, .. }) = share.ending() else {
            return None;
        };

        let mut own = events.iter().filter(|(at, _)| at == stamp);
        let removed = own.find_map(|(_, event)| {
            let rest = share.path.strip_prefix(&event.path[..])?;
            Some(in_version(event.removed_content()?.cid, rest))
        })?;
        self.content.find(&removed).await.ok().flatten()
    }

    /// Returns whether `other` is at a path below `root`, or has a file in common with the directory
    /// there. What cannot be read counts as the same.
    async fn overlap(&self, root: Cid, path: &[Vec<u8>], other: Cid) -> bool {
        let mut one = root;
        if !path.is_empty() {
            match self.content.find(&in_version(root, path)).await {
                Ok(Some(found)) => one = found,
                Ok(None) => return false,
                Err(_) => return true,
            }
        }

        let editor = Editor::new(self.host.blocks(), SizeCache::default());
        have_common_entry(&editor, one, other).await.unwrap_or(true)
    }
}

/// Returns whether two trees have the same content at some path, or are too large to tell.
async fn have_common_entry(
    editor: &Editor,
    one: Cid,
    other: Cid,
) -> Result<bool, ipld::read::Error> {
    let mut compared = HashSet::new();
    let mut pending = vec![(one, other)];
    while let Some((one, other)) = pending.pop() {
        if one == other || compared.len() > MAX_COMPARED {
            return Ok(true);
        }

        let are_directories = editor.is_directory(one).await? && editor.is_directory(other).await?;
        if !are_directories || !compared.insert((one, other)) {
            continue;
        }

        let entries = editor.entries(other).await?;
        for (name, item) in editor.entries(one).await? {
            pending.extend(entries.get(&name).map(|other| (item.cid, other.cid)));
        }
    }
    Ok(false)
}
