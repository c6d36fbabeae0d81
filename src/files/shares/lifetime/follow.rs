//! Brings the shares of a folder up to date with its moves, removals, restores and rollbacks.
//!
//! The peer of a request, the review and a visitor's request all take the same steps, and reach the
//! same state. A record is written only if a step has concerned its share.

use std::cmp::Reverse;

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::{ChangedFolder, Cid, ContentPath, NameVersion, Pin, PublishedName};
use folders::{Event, EventKind, Names};
use peer::tokens::share::{Share, mark_of};
use wire::tokens::{ShareEnding, SharePlace, ShareSource};

use super::super::course::{Course, Exit, Position, Rollback};
use super::Shares;

/// How often shares are written again because another peer has changed them meanwhile.
const MAX_ROUNDS: usize = 5;

/// Says that nothing up to the version `stamp` concerns a share in the state `revision`.
#[derive(Clone, Copy)]
pub(super) struct Checked {
    revision: Option<u32>,
    stamp: u64,
}

impl Shares {
    /// Applies the events of the version `stamp` to the shares of a folder. Adds to the result the
    /// names of those that have ended, and of those that still show something that was removed.
    pub(crate) async fn on_events(
        &self,
        id: &str,
        stamp: u64,
        events: &[Event],
        changed: &mut ChangedFolder,
        notice: &Notice,
    ) -> Result<()> {
        if events.is_empty() || self.shares_of(id).is_empty() {
            return Ok(());
        }

        // The versions are read first, so that the journal has the events of them all.
        let Some(folder) = self.names.get(id).await? else {
            return Ok(());
        };
        let mut all = self.host.job(id).events_after(0).await?;

        // The coordinator's version may not have reached this peer yet.
        if all.iter().all(|(known, _)| *known != stamp) {
            all.extend(events.iter().map(|event| (stamp, event.clone())));
            all.sort_by_key(|(stamp, _)| *stamp);
        }

        let course = Course::new(all, rollbacks_of(&folder));
        self.follow_course(&folder, &course, notice).await?;

        for share in self.followers_of(&folder) {
            match share.ending() {
                Some(ShareEnding::Path { stamp: at, .. }) if *at == stamp => {
                    changed.ended_links.push(share.token.name);
                }
                None if self.shows_removed(&share, &course, stamp).await => {
                    changed.remaining_links.push(share.token.name);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Applies what the shares of a folder have missed. Reads nothing unless one of them, or the
    /// one with the token `only`, may have missed something.
    pub(super) async fn follow(&self, folder: &PublishedName, only: Option<&str>) -> Result<()> {
        let shares = match only.zip(self.tokens.get()) {
            Some((id, tokens)) => tokens.share(id).into_iter().collect(),
            None => self.shares_of(&folder.name),
        };

        let mut is_behind = false;
        for share in shares.iter().filter(|share| follows(share, folder)) {
            if is_quiet_since(folder, self.checked_until(share)) {
                self.mark_checked(share, folder);
            } else {
                is_behind = true;
            }
        }
        if !is_behind || self.is_follower {
            return Ok(());
        }

        // Neither the review nor a visitor waits for a write of its own.
        let course = self.course_of(folder).await?;
        self.follow_course(folder, &course, &Notice::default())
            .await
    }

    /// Returns where a new share starts to follow the file at `path` in `version`.
    pub(in crate::shares) async fn place_for(
        &self,
        source: &ShareSource,
        version: &Pin,
        path: &Names,
    ) -> Result<Option<SharePlace>> {
        let (ShareSource::Version { name, .. } | ShareSource::Latest { name, .. }) = source else {
            return Ok(None);
        };
        let folder = self.names.get(name).await?;
        let Some((folder, shown)) = folder
            .as_ref()
            .and_then(|it| Some((it, shown_version(it)?)))
        else {
            return Ok(None);
        };

        let claims = version.version_claims().filter(|claim| claim.name == *name);
        let shared = claims.map(|claim| claim.stamp).max().unwrap_or(u64::MAX);
        let mut place = SharePlace {
            stamp: shared.min(shown.stamp),
            ..SharePlace::default()
        };
        if is_quiet_since(folder, place.stamp) {
            return Ok(Some(place));
        }

        // Whoever shares a file that is gone, from an earlier version, wants that link to work.
        let course = self.course_of(folder).await?;
        let mut trail = Trail {
            position: Position::new(path.clone(), place.stamp, None),
            dropped_from: String::new(),
            ends_if_dropped: true,
        };
        self.walk(folder, &course, &mut trail).await?;
        if trail.position.exit.is_some() {
            place.stamp = shown.stamp;
            place.is_detached = matches!(source, ShareSource::Version { .. });
        }
        Ok(Some(place))
    }

    pub(super) async fn course_of(&self, folder: &PublishedName) -> Result<Course> {
        let mut events = Vec::new();
        if folder.latest.is_some() {
            events = self.host.job(&folder.name).events_after(0).await?;
        }
        Ok(Course::new(events, rollbacks_of(folder)))
    }

    fn followers_of(&self, folder: &PublishedName) -> Vec<Share> {
        let mut shares = self.shares_of(&folder.name);
        shares.retain(|share| follows(share, folder));
        shares
    }

    fn checked_until(&self, share: &Share) -> u64 {
        let checked = self.checked.lock().get(&share.token.id).copied();
        let checked = checked.filter(|checked| checked.revision == revision_of(share));
        checked.map_or_else(|| share.stamp(), |checked| checked.stamp)
    }

    fn mark_checked(&self, share: &Share, folder: &PublishedName) {
        if let Some(shown) = shown_version(folder) {
            let checked = Checked {
                revision: revision_of(share),
                stamp: shown.stamp,
            };
            self.checked.lock().insert(share.token.id.clone(), checked);
        }
    }

    pub(super) async fn follow_course(
        &self,
        folder: &PublishedName,
        course: &Course,
        notice: &Notice,
    ) -> Result<()> {
        for _ in 0..MAX_ROUNDS {
            // A share that fails does not hold up the others.
            let mut result = Ok(());
            let mut changed = Vec::new();
            for share in self.followers_of(folder) {
                match self.followed(&share, folder, course, notice).await {
                    Ok(Some(share)) => changed.push(share),
                    Ok(None) => self.mark_checked(&share, folder),
                    Err(cause) => result = Err(cause),
                }
            }

            let is_done = changed.is_empty();
            self.store(changed).await?;
            if is_done || result.is_err() {
                return result;
            }
        }
        Err(Error::internal(
            "other peers keep changing the links of the folder; try again",
        ))
    }

    /// Returns the next state of a share, if it has one, and makes the claim that it then needs.
    async fn followed(
        &self,
        share: &Share,
        folder: &PublishedName,
        course: &Course,
        notice: &Notice,
    ) -> Result<Option<Share>> {
        let mut trail = Trail::of(share, folder);
        self.walk(folder, course, &mut trail).await?;
        let position = trail.position;
        if position.n_steps == 0 {
            return Ok(None);
        }

        let mut next = share.clone();
        next.move_to(&folder.name, share.since(), position.path.clone());
        let ending_at = |stamp| {
            let from = trail.dropped_from.clone();
            Some(ShareEnding::Path { from, stamp })
        };
        let Some(exit) = &position.exit else {
            let works = if share.ending().is_some() {
                self.is_back(folder, &position).await? && self.keep_content(&next, notice).await?
            } else {
                next.hold() == share.hold() || self.keep_content(&next, notice).await?
            };
            let ending = ending_at(position.stamp).filter(|_| !works);
            next.advance(position.stamp, position.n_steps, ending);
            return Ok(Some(next));
        };

        if let Some((key, rest)) = &exit.departure
            && share.content().is_some()
            && let Some((target, stamp, path)) = self.find_arrival(folder, key).await?
        {
            let mut arrived = share.clone();
            let path = [&path[..], rest].concat();
            arrived.move_to(&target.name, mark_of(Some(&target)), path);
            if self.keep_content(&arrived, notice).await? {
                arrived.advance(stamp, position.n_steps, None);
                return Ok(Some(arrived));
            }
        }

        next.advance(position.stamp, position.n_steps, ending_at(exit.stamp));
        Ok(Some(next))
    }

    /// Applies the events and the rollbacks after the stamp of a trail.
    async fn walk(&self, folder: &PublishedName, course: &Course, trail: &mut Trail) -> Result<()> {
        let mut passed = trail.position.stamp;
        while let Some(rollback) = course.rollback_after(passed) {
            course.advance(&mut trail.position, rollback.stamp);
            if trail.position.exit.is_none() {
                trail.dropped_from.clear();
            }

            self.roll_back(folder, course, rollback, trail).await?;
            trail.position.count(rollback.stamp);
            passed = rollback.stamp;
        }

        course.advance(&mut trail.position, u64::MAX);
        if trail.position.exit.is_none() {
            trail.dropped_from.clear();
        }
        Ok(())
    }

    /// Ends a trail whose file a rollback has dropped, and brings one back whose file has returned.
    async fn roll_back(
        &self,
        folder: &PublishedName,
        course: &Course,
        rollback: Rollback,
        trail: &mut Trail,
    ) -> Result<()> {
        let Some(reached) = active_version(folder, |stamp| stamp == rollback.stamp) else {
            return Ok(());
        };
        let was_there = trail.position.exit.is_none();
        if !was_there && trail.dropped_from == reached.id {
            trail.position.exit = None;
            trail.dropped_from.clear();
            return Ok(());
        }

        if let Some(position) = course.roll_back(&trail.position, rollback) {
            if position.exit.is_some() && !was_there {
                return Ok(());
            }
            if position.exit.is_some() || self.has_path(reached.cid, &position.path).await? {
                trail.position = position;
                trail.dropped_from.clear();
                return Ok(());
            }
        }

        let left = active_version(folder, |stamp| stamp < rollback.stamp);
        if let Some(left) = left.filter(|_| was_there && trail.ends_if_dropped)
            && self.has_path(left.cid, &trail.position.path).await?
        {
            trail.position.exit = Some(Exit::at(rollback.stamp));
            trail.dropped_from.clone_from(&left.id);
        }
        Ok(())
    }

    /// Returns whether a file has really come back. A restored directory lacks what was deleted for
    /// good while it was in the trash.
    async fn is_back(&self, folder: &PublishedName, position: &Position) -> Result<bool> {
        match shown_version(folder).filter(|shown| shown.stamp >= position.stamp) {
            Some(shown) => self.has_path(shown.cid, &position.path).await,
            None => Ok(true),
        }
    }

    async fn has_path(&self, root: Cid, path: &[Vec<u8>]) -> Result<bool> {
        Ok(self.content.find(&in_version(root, path)).await?.is_some())
    }

    /// Returns the folder, the stamp and the path of the arrival that belongs to a departure.
    async fn find_arrival(
        &self,
        left: &PublishedName,
        key: &str,
    ) -> Result<Option<(PublishedName, u64, Names)>> {
        // A departure does not name the other folder, which has probably changed last.
        let mut folders = self.names.list().await?;
        folders.retain(|folder| folder.name != left.name && folder.latest.is_some());
        folders.sort_by_key(|folder| Reverse(folder.latest.as_ref().map(|it| it.stamp)));

        let is_arrival = |(_, event): &(u64, Event)| match &event.kind {
            EventKind::Arrived { source, .. } => source == key,
            _ => false,
        };
        let mut result = Ok(None);
        for folder in folders {
            match self.host.job(&folder.name).events_after(0).await {
                Ok(events) => {
                    if let Some((stamp, event)) = events.into_iter().find(is_arrival) {
                        return Ok(Some((folder, stamp, event.path)));
                    }
                }
                Err(cause) => result = Err(cause.into()),
            }
        }
        result
    }

    /// Returns whether the fixed content of a share may have something that the version `stamp` has
    /// removed, under any of the paths that it has had.
    async fn shows_removed(&self, share: &Share, course: &Course, stamp: u64) -> bool {
        let Some(content) = share.content() else {
            return false;
        };

        let events = course.events();
        let moves = moves_in(events, share.since().1);
        for (at, (_, removal)) in events.iter().enumerate().filter(|(_, it)| it.0 == stamp) {
            if removal.removed_content().is_none() {
                continue;
            }

            let mut paths = vec![removal.path.clone()];
            for (_, from, to) in moves.iter().rev().filter(|(index, ..)| *index < at) {
                let rest = paths.last().and_then(|path| path.strip_prefix(&to[..]));
                paths.extend(rest.map(|rest| [&from[..], rest].concat()));
            }

            for rest in paths.iter().flat_map(|path| paths_below(share, path)) {
                // A path that cannot be looked up counts as shown, so the user is warned.
                if !matches!(self.has_path(content, rest).await, Ok(false)) {
                    return true;
                }
            }
        }
        false
    }
}

/// The way of one share through a folder.
struct Trail {
    position: Position,
    /// The ID of a version to which a rollback brings the share back, or empty.
    dropped_from: String,
    /// Whether it ends with a rollback to a version that lacks its file.
    ends_if_dropped: bool,
}

impl Trail {
    fn of(share: &Share, folder: &PublishedName) -> Self {
        let (dropped_from, ended_at) = match share.ending() {
            Some(ShareEnding::Path { from, stamp }) => (from.clone(), Some(*stamp)),
            _ => (String::new(), None),
        };
        Self {
            position: Position::new(share.path.clone(), share.stamp(), ended_at),
            dropped_from,
            // The latest version of a site has paths, and no files with an identity.
            ends_if_dropped: share.content().is_some() || folder.latest.is_some(),
        }
    }
}

/// Returns the version that readers see. Whoever has changed a folder expects to see that at once.
pub(super) fn shown_version(folder: &PublishedName) -> Option<&NameVersion> {
    folder.latest.as_ref().or(folder.current.as_ref())
}

pub(super) fn in_version(root: Cid, path: &[Vec<u8>]) -> ContentPath {
    ContentPath {
        root,
        segments: path.to_vec(),
    }
}

/// Returns the paths that something has inside a shared directory, by its first and its present
/// path.
pub(super) fn paths_below<'a>(share: &Share, path: &'a [Vec<u8>]) -> Vec<&'a [Vec<u8>]> {
    let bases = [&share.segments, &share.path].into_iter();
    let mut below: Vec<_> = bases.filter_map(|it| path.strip_prefix(&it[..])).collect();
    below.retain(|rest| !rest.is_empty());
    below.dedup();
    below
}

/// Returns the index, the source and the target of each move after a stamp.
fn moves_in(events: &[(u64, Event)], after: u64) -> Vec<(usize, &Names, &Names)> {
    let mut moves = Vec::new();
    for (at, (stamp, event)) in events.iter().enumerate() {
        if let EventKind::Moved { to } = &event.kind
            && *stamp > after
        {
            moves.push((at, &event.path, to));
        }
    }
    moves
}

/// Returns whether what happens in a folder can change a share.
fn follows(share: &Share, folder: &PublishedName) -> bool {
    let is_own = share.name().as_ref() == Some(&folder.name) && share.belongs_to(folder);
    let may_work = matches!(share.ending(), None | Some(ShareEnding::Path { .. }));
    is_own && may_work && !share.is_detached()
}

fn revision_of(share: &Share) -> Option<u32> {
    share.state.as_ref().map(|state| state.revision)
}

/// Returns whether the records of the versions show that neither an event nor a rollback has
/// followed the version `stamp`.
fn is_quiet_since(folder: &PublishedName, stamp: u64) -> bool {
    let Some(mut version) = shown_version(folder) else {
        return true;
    };

    while version.stamp > stamp {
        let Some(lineage) = version.lineage.as_ref() else {
            return false;
        };
        let [parent] = lineage.parents[..] else {
            return false;
        };
        if lineage.has_events || version.is_rolled_back_to() || parent >= version.stamp {
            return false;
        }
        if parent == stamp {
            return true;
        }

        match folder.versions.iter().find(|it| it.stamp == parent) {
            Some(earlier) => version = earlier,
            None => return false,
        }
    }
    version.stamp == stamp
}

/// Returns the rollbacks that have taken effect, as far as the kept versions tell.
fn rollbacks_of(folder: &PublishedName) -> Vec<Rollback> {
    let claims = folder.versions.iter().flat_map(|version| &version.claims);
    let active = claims.filter(|claim| claim.is_active);
    active
        .map(|claim| Rollback {
            stamp: claim.stamp,
            target: claim.id,
        })
        .collect()
}

/// Returns the version that was made current last, among those with a wanted stamp.
fn active_version(folder: &PublishedName, is_wanted: impl Fn(u64) -> bool) -> Option<&NameVersion> {
    let mut last = None;
    for version in &folder.versions {
        let active = version.claims.iter().filter(|claim| claim.is_active);
        for stamp in active.map(|claim| claim.stamp).filter(|it| is_wanted(*it)) {
            if last.is_none_or(|(known, _)| known < stamp) {
                last = Some((stamp, version));
            }
        }
    }
    last.map(|(_, version)| version)
}
