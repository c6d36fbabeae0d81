//! Finds the folder that a request names, and keeps a new one from hiding a pin.

use cluster_api::{Error, Result};
use cluster_types::{
    Cid, FileQuery, NameMatch, PartyKind, Pin, PinQuery, byte_text, check_published_name, excerpt,
};
use folders::Folder;
use state::consensus::operation;

use crate::View;
use crate::names::FolderId;

/// Number of pins that are examined for each way in which they can have a name.
const MAX_NAMESAKES: usize = 100;

/// A folder with its versions, as this peer has them. A new one has none.
pub(crate) struct Opened {
    pub(crate) folder: FolderId,
    pub(super) stored: Folder,
}

impl View {
    /// Opens a folder for a change that may create it.
    pub(crate) async fn open_folder(&self, name: &str) -> Result<Opened> {
        match self.open_untitled(name).await {
            Some(opened) => Ok(opened),
            None => self.open_by_id(self.layer.names.id_for(name).await?).await,
        }
    }

    /// Opens a folder that must exist.
    pub(crate) async fn open_existing(&self, name: &str) -> Result<Opened> {
        if let Some(opened) = self.open_untitled(name).await {
            return Ok(opened);
        }

        let names = &self.layer.names;
        operation(names.catch_up()).await?;
        let found = names.directory.find(name).await?;
        let found = found.ok_or_else(|| no_folder(name))?;
        self.open_by_id(FolderId::of(&found)).await
    }

    pub(super) async fn open_by_id(&self, folder: FolderId) -> Result<Opened> {
        let pins = self.layer.names.directory.folder_pins(&folder.id).await?;
        let stored = Folder::of(&folder.id, &pins);
        Ok(Opened { folder, stored })
    }

    /// Opens a folder that has its ID as its name, with one read of the local pinset. No other folder
    /// can take that name from it.
    async fn open_untitled(&self, name: &str) -> Option<Opened> {
        check_published_name(name).ok()?;

        let folder = FolderId {
            id: name.to_owned(),
            name: name.to_owned(),
            exists: true,
        };
        let opened = self.open_by_id(folder).await.ok()?;
        (opened.stored.exists() && opened.stored.title().is_none()).then_some(opened)
    }

    /// Fails if a new folder would hide a pin with its name.
    pub(crate) async fn refuse_namesake(&self, name: &str) -> Result<()> {
        self.refuse_other_namesake(name, None).await
    }

    /// Like [`Self::refuse_namesake`], if the pin `moved` is about to lose that name.
    pub(crate) async fn refuse_other_namesake(&self, name: &str, moved: Option<Cid>) -> Result<()> {
        let by_name = |name: String, matching| {
            FileQuery::from(PinQuery {
                name,
                matching,
                limit: Some(MAX_NAMESAKES),
                ..PinQuery::default()
            })
        };
        let mut by_file = by_name(String::new(), NameMatch::Exact);
        name.clone_into(&mut by_file.file_name);

        let reader = &self.peer.reader;
        let mut namesakes = reader
            .find_files(by_name(name.to_owned(), NameMatch::Exact))
            .await?
            .items;
        namesakes.extend(reader.find_files(by_file).await?.items);
        namesakes.retain(|pin| Some(pin.cid) != moved);
        if let Some(Pin { cid, .. }) = namesakes.iter().find(|pin| has_owner(pin)) {
            // A token for publishing cannot list pins, so it does not learn the CID.
            if self.caller.party.is_restricted() {
                return Err(Error::bad_request(format!("a pin has the name {name}")));
            }
            return Err(Error::bad_request(format!(
                "{name} is a pin, which cannot be changed. To make a folder of it without copying \
                 anything, run: publish {name} --cid {cid}"
            )));
        }

        let below = reader
            .find_files(by_name(format!("{name}/"), NameMatch::Prefix))
            .await?;
        if below.items.iter().any(has_owner) {
            return Err(Error::bad_request(format!(
                "a folder {name} would hide the pins whose names begin with \"{name}/\"; choose \
                 another name"
            )));
        }
        Ok(())
    }
}

pub(crate) fn no_folder(name: &str) -> Error {
    let name = byte_text::printable(name);
    Error::absent(format!("there is no folder {:?}", excerpt(&name)))
}

/// Returns whether a pin's name belongs to the operator or to a program of theirs.
fn has_owner(pin: &Pin) -> bool {
    pin.claims().iter().any(|claim| {
        !claim.is_guest && !claim.party.is_internal() && claim.party.kind() != PartyKind::Name
    })
}
