//! Decides which name and ID a folder may get when it is created, restored or renamed.

use cluster_api::{Error, Result};
use cluster_types::spellings::composed;
use cluster_types::{ChangedFolder, PeerId, byte_text, excerpt, parse_cid};
use folders::Step;
use peer::refuse_follower;
use state::consensus::operation;

use super::publisher::{FolderId, Publisher, unknown_name};
use super::roster::{Roster, with_suffix};
use crate::View;
use crate::folders::Settings;

impl Publisher {
    /// Returns the folder with a name, or the ID under which it may be created.
    pub(crate) async fn id_for(&self, name: &str) -> Result<FolderId> {
        check_folder_name(name)?;

        // The local pinset is enough to show that a folder exists. Only its absence is worth
        // catching up with the other members.
        if self.directory.is_known()
            && let Some(found) = self.directory.find(name).await?
        {
            return Ok(FolderId::of(&found));
        }

        let roster = self.caught_up_roster().await?;
        match roster.id_of(name) {
            Some(id) => Ok(FolderId {
                id: id.to_owned(),
                name: roster.name_of(id).to_owned(),
                exists: true,
            }),
            None => self.new_folder(&roster, name.to_owned()),
        }
    }

    /// Returns the name and the ID under which a removed folder can return.
    pub(crate) async fn free_name(&self, wanted: &str) -> Result<FolderId> {
        let roster = self.caught_up_roster().await?;
        if roster.id_of(wanted).is_none() {
            return self.new_folder(&roster, wanted.to_owned());
        }

        let mut name = with_suffix(wanted, "restored");
        let mut number = 1;
        while roster.id_of(&name).is_some() || self.bindings.describe(&name).is_some() {
            number += 1;
            name = with_suffix(wanted, &format!("restored-{number}"));
        }
        self.new_folder(&roster, name)
    }

    async fn caught_up_roster(&self) -> Result<Roster> {
        operation(self.catch_up()).await?;
        Ok(Roster::of(&self.directory.list().await?))
    }

    fn new_folder(&self, roster: &Roster, name: String) -> Result<FolderId> {
        self.check_room_for_name()?;

        let id = roster.free_id(&name);
        if id != name {
            self.require_current_members(&format!("a new folder with the name {name:?}"))?;
        }
        Ok(FolderId {
            id,
            name,
            exists: false,
        })
    }

    /// Refuses `what` while a connected member runs release 0.4.0.
    pub(crate) fn require_current_members(&self, what: &str) -> Result<()> {
        let membership = self.placement.membership();
        let is_outdated = |peer: &PeerId| {
            membership.last_ping(peer).is_some_and(|ping| {
                // A Go peer says none of this.
                let is_rust_peer =
                    ping.has_folders() || ping.takes_snapshots() || ping.is_follower();
                is_rust_peer && !ping.has_journals()
            })
        };

        let connected = self.network.connected_peers();
        let mut outdated = membership.live_members();
        outdated.retain(|peer| connected.contains(peer) && is_outdated(peer));
        if outdated.is_empty() {
            return Ok(());
        }

        let labels: Vec<String> = outdated.iter().map(|it| membership.label_of(it)).collect();
        Err(Error::bad_request(format!(
            "{what} is not possible while a member runs release 0.4.0; first upgrade {}",
            labels.join(", ")
        )))
    }
}

impl View {
    /// Gives a folder another name. `force` allows a name that something is bound to.
    pub(crate) async fn rename_folder(
        &self,
        from: &str,
        to: &str,
        force: bool,
    ) -> Result<ChangedFolder> {
        let publisher = &self.layer.names;
        self.check_publisher(None)?;
        refuse_follower(&self.peer.config)?;
        check_folder_name(from)?;
        check_folder_name(to)?;

        let roster = publisher.caught_up_roster().await?;
        let id = roster.id_of(from).ok_or_else(|| unknown_name(from))?;
        if roster.id_of(to).is_some() {
            return Err(Error::bad_request(format!(
                "there is a folder {to:?} already; choose another name"
            )));
        }
        self.refuse_namesake(to).await?;
        publisher.require_current_members("renaming a folder")?;

        for name in [from, to] {
            if !force && let Some(bound) = publisher.bindings.describe(name) {
                return Err(Error::bad_request(format!(
                    "{bound} is bound to the name {name:?}, and does not follow a folder; to rename \
                     {from:?} anyway, add --force"
                )));
            }
        }

        let folder = FolderId {
            id: id.to_owned(),
            name: roster.name_of(id).to_owned(),
            exists: true,
        };
        let steps = vec![Step::Rename {
            name: to.to_owned(),
        }];
        let settings = Settings::default();
        let applied = Box::pin(self.apply_steps(&folder, steps, &settings, None)).await?;
        publisher.directory.on_titled(id, to);

        let mut changed = applied.folder;
        to.clone_into(&mut changed.version.name);
        Ok(changed)
    }
}

/// Refuses a name that no file could have, or that would be taken for a CID or a version.
pub(super) fn check_folder_name(name: &str) -> Result<()> {
    let bytes = byte_text::to_bytes(name);
    folders::check_name(&bytes)?;

    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let fault = if bytes != name.as_bytes() {
        "is not UTF-8"
    } else if parse_cid(&composed(name)).is_ok() {
        "is a CID"
    } else if name.rsplit_once('@').is_some_and(|(_, end)| is_number(end)) {
        "ends in @ and a number, as a version does"
    } else {
        return Ok(());
    };

    Err(Error::bad_request(format!(
        "{:?} {fault}, and cannot be the name of a folder",
        excerpt(&byte_text::printable(name))
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_has_any_file_name_that_is_no_cid_or_version() {
        for name in ["Urlaub M\u{fc}nchen", "a+b", "me@home", "a@", ".hidden"] {
            assert!(check_folder_name(name).is_ok(), "{name}");
        }

        let cid = "QmUB9Nr7RpqNYQpyh4W9r3RQNttiPQ6BQ9iQLkw9LztJFz";
        let latin_1 = byte_text::from_bytes(b"M\xfcnchen");
        for name in ["", "..", "a/b", "a@12", cid, &latin_1, &"x".repeat(256)] {
            assert!(check_folder_name(name).is_err(), "{name}");
        }
    }
}
