//! Creates shares and sign-in links.

use cluster_api::{Error, Files as _, Result};
use cluster_types::{
    ContentEntry, ContentPath, CreatedShare, FileKind, Pin, SHARE_PREFIX, Scope, ShareRequest,
    TokenRequest, check_token_name, share_segment,
};
use peer::refuse_follower;
use peer::tokens::NewShare;
use peer::tokens::share::{Hold, expiry_of, share_text};
use wire::tokens::{ShareSource, ShareState};

use super::address::{self, Reach};
use crate::{FileLayer, View};

/// Maximum number of characters of a file name in the name of a token.
const MAX_NAME_CHARS: usize = 40;

impl View {
    /// Returns the name at the end of a link, from which a browser takes the type of a file.
    async fn link_name(&self, request: &ShareRequest, is_file: bool) -> Result<Vec<u8>> {
        let path = &request.path;
        let given = request.file_name.as_str();
        if !path.segments.is_empty() && given.is_empty() {
            return Ok(path.name());
        }

        let lacks_type = is_file && !given.contains('.') && path.segments.is_empty();
        let mut names = vec![given.to_owned()];
        if given.is_empty() || lacks_type {
            let stored = self.peer.file_info.file(path.root).await?;
            names = vec![stored.file.name, given.to_owned(), stored.pin.options.name];
        }

        let usable = names
            .iter()
            .filter_map(|name| name.rsplit('/').next())
            .find(|name| !matches!(*name, "" | "." | ".."));
        Ok(usable.unwrap_or("shared").as_bytes().to_vec())
    }

    /// Returns the pin that has a path, and the entry at the path. Fails unless it is a pinned file
    /// or directory.
    async fn check_shareable(&self, path: &ContentPath) -> Result<(Pin, ContentEntry)> {
        let Some(pin) = self.peer.reader.get_submitted(&path.root).await? else {
            return Err(Error::bad_request(format!(
                "{} is not pinned; share a pin, or PIN/PATH for something in it",
                path.root
            )));
        };

        let entry = self.content_stat(path).await?;
        match entry.kind {
            FileKind::File | FileKind::Directory => Ok((pin, entry)),
            _ => Err(Error::bad_request(format!(
                "{path} is neither a file nor a directory"
            ))),
        }
    }

    /// Creates a share and its token.
    pub async fn create_share(&self, request: ShareRequest, creator: &str) -> Result<CreatedShare> {
        refuse_follower(&self.peer.config)?;
        let (address, reach) = address::choose(&request, self.layer.share_addresses.get())?;
        let (pin, entry) = self.check_shareable(&request.path).await?;
        let shares = &self.layer.shares;
        let id = shares.id_of(&request, &pin).await?;
        let source = shares.source_for(id.as_deref(), request.is_latest, &pin, entry.cid);
        let mut source = source.await?;
        let place = shares.place_for(&source, &pin, &request.path.segments);
        let place = Box::pin(place).await?;
        if let (ShareSource::Version { stamp, .. }, Some(place)) = (&mut source, &place) {
            *stamp = place.stamp;
        }

        let is_file = entry.kind == FileKind::File;
        let file_name = self.link_name(&request, is_file).await?;

        let name = match request.token_name.as_str() {
            "" => token_name(&file_name),
            given => given.to_owned(),
        };
        check_token_name(&name).map_err(Error::bad_request)?;
        let wanted = TokenRequest {
            name,
            scope: Scope::Read,
            expire_in: Some(request.expire_in),
        };
        let tokens = self.peer.token_registry()?;
        let new = NewShare::issue(&wanted, share_text(&source, &request.path)?, creator);

        // A token without its claim would look like a share whose content has been removed.
        if let ShareSource::Version { name, .. } = &source {
            let hold = Hold::new(entry.cid, name, new.token());
            let notice = &self.caller.notice;
            shares.holds.make(new.token(), &hold, &pin, notice).await?;
        }
        let pin_ends_at = expiry_of(&source, &pin);
        let state = ShareState {
            revision: 1,
            ending: None,
            source,
        };
        let created = tokens.create_share(new, state, place).await?;

        let secret = created.token;
        let segment = share_segment(&file_name);
        // Relative URLs in a shared directory resolve only below a final slash.
        let end = if is_file { "" } else { "/" };
        let link = format!("{address}{SHARE_PREFIX}{secret}/{segment}{end}");

        let mut warnings = Vec::new();
        if reach != Reach::Internet && request.address.is_empty() {
            warnings.push("the link works only in your own network".to_owned());
        }
        if let Some(at) = pin_ends_at.filter(|at| Some(*at) < created.details.expires_at) {
            let at = at.truncate_to_secs();
            warnings.push(format!("it ends earlier, when its pin expires at {at}"));
        }
        Ok(CreatedShare::new(
            link,
            secret,
            created.details,
            warnings.join(", and "),
        ))
    }
}

impl FileLayer {
    /// Returns whether the peer knows an address at which other machines can open its shares.
    pub fn has_share_address(&self) -> bool {
        address::is_reachable(self.share_addresses.get())
    }

    /// Creates a link to the web UI that gives one device the access of a token.
    pub async fn create_sign_in(
        &self,
        token_name: &str,
        reached_at: &str,
        creator: &str,
    ) -> Result<CreatedShare> {
        refuse_follower(&self.peer.config)?;
        let addresses = self.share_addresses.get();
        let (address, reach) = address::choose_for_web_ui(reached_at, addresses)?;
        let tokens = self.peer.token_registry()?;
        let created = tokens.create_sign_in(token_name, creator).await?;

        // A browser does not send the fragment, so no log gets the secret.
        let link = format!("{address}/ui/#/sign-in/{}", created.token);
        let warning = match reach {
            Reach::Machine => "the link works only on this machine",
            Reach::LocalNetwork => "the link works only in your own network",
            Reach::Internet => "",
        };
        Ok(CreatedShare::new(
            link,
            created.token,
            created.details,
            warning.to_owned(),
        ))
    }
}

/// Returns a name for the token of a share, by which its creator can recognise it.
fn token_name(file_name: &[u8]) -> String {
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    let plain: String = String::from_utf8_lossy(file_name)
        .chars()
        .map(|c| if c == ' ' { '-' } else { c })
        .filter(is_plain)
        .take(MAX_NAME_CHARS)
        .collect();
    format!("link-{plain}-{}", hex::encode(rand::random::<[u8; 3]>()))
}
