//! Tells what a pin has lost because its unchanged file was added again. As in the Go
//! implementation, the options of the new upload replace the old ones.

use std::io::IsTerminal as _;

use cluster_client::RestClient;
use cluster_types::go::query::Query;
use cluster_types::{Cid, FileQuery, Party, Pin, PinOptions};

use super::files::Files;

/// Most pins of one search that are compared with the upload. They are not sorted, because older
/// peers would scan the whole pinset for that.
const MAX_COMPARED: usize = 100;

/// The size of a directory includes its links. This much is allowed for those of small files.
const MAX_LINK_BYTES: u64 = 1 << 20;

/// Returns whether an upload is worth the further request. A script's plain upload stays one
/// request, because its token may have a request limit.
pub(super) fn is_checked(options: &PinOptions) -> bool {
    std::io::stderr().is_terminal()
        || !options.name.is_empty()
        || !options.expire_at.is_zero()
        || options.factors() != (0, 0)
}

/// What is known about the content of an upload before it has a CID.
pub(super) struct Outline {
    /// Several arguments, URLs and standard input have none.
    file_name: Option<String>,
    is_directory: bool,
    n_bytes: Option<u64>,
}

impl Outline {
    /// Performs blocking I/O.
    pub(super) fn of(files: &Files, is_wrapped: bool) -> Self {
        let root = files
            .local_roots()
            .next()
            .filter(|_| files.local_roots().count() == 1);
        Self {
            file_name: root.map(|(_, name)| String::from_utf8_lossy(name).into_owned()),
            is_directory: is_wrapped || root.is_some_and(|(path, _)| path.is_dir()),
            n_bytes: files.local_bytes(),
        }
    }

    /// Returns the search for content of the same kind and size.
    fn similar(&self) -> Option<Query> {
        let min = self.n_bytes?;
        let (kind, max) = if self.is_directory {
            ("directory", min.saturating_add(min / 10 + MAX_LINK_BYTES))
        } else {
            ("file", min)
        };

        let mut parameters = Query::default();
        parameters.set("kind", kind);
        parameters.set("min_size", min.to_string());
        parameters.set("max_size", max.to_string());
        Some(parameters)
    }
}

/// The pins that an upload may replace, as they were before it.
#[derive(Default)]
pub(super) struct EarlierPins(Vec<Pin>);

impl EarlierPins {
    /// Reads the pins that may have the content of an upload.
    pub(super) async fn read(client: &RestClient, upload: Outline) -> Self {
        let mut pins = Vec::new();
        if let Some(name) = &upload.file_name {
            let mut by_name = Query::default();
            by_name.set("file_name", name.as_str());
            pins = search(client, by_name).await;
        }

        // A token's claim is named after its latest file, so a copy renames the original.
        let is_token = |party: Party| party != Party::users();
        if let Some(similar) = upload.similar()
            && (upload.file_name.is_none() || client.party().await.is_ok_and(is_token))
        {
            pins.extend(search(client, similar).await);
        }
        Self(pins)
    }

    /// Returns a warning for each thing that the pin of `cid` has lost. A script is warned only if
    /// less is stored than before.
    pub(super) async fn warnings(
        &self,
        client: &RestClient,
        cid: Cid,
        is_for_person: bool,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let Some(old) = self.0.iter().find(|pin| pin.cid == cid) else {
            return warnings;
        };
        let Ok(new) = client.allocation(cid).await else {
            return warnings;
        };

        if is_for_person && !old.options.name.is_empty() && old.options.name != new.options.name {
            warnings.push(format!(
                "Warning: this content was already pinned as {:?}. A pin has one name, so that \
                 name is replaced. Removing the pin removes the content of both.",
                old.options.name
            ));
        }
        if old.options.expire_at.is_zero() && !new.options.expire_at.is_zero() {
            warnings.push(format!(
                "Warning: this content was already pinned for good, and now expires. To keep it, \
                 run \"pin edit --expire-in never {cid}\", or add it again without --expire-in."
            ));
        }
        if most_copies(&new) < most_copies(old) {
            let (min, max) = old.options.factors();
            warnings.push(format!(
                "Warning: this content was already pinned with more copies. To keep them, run \
                 \"pin edit --rmin {min} --rmax {max} {cid}\", or add it again with these flags."
            ));
        }

        let kept = new.options.metadata.unwrap_or_default();
        for (key, value) in old.options.metadata.iter().flatten() {
            if is_for_person && !kept.contains_key(key) {
                warnings.push(format!(
                    "Warning: the pin has lost its metadata {key:?}, which was {value:?}."
                ));
            }
        }
        warnings
    }
}

/// A peer that knows no file names cannot tell, which must not fail the upload.
async fn search(client: &RestClient, mut parameters: Query) -> Vec<Pin> {
    parameters.set("limit", MAX_COMPARED.to_string());
    if let Ok(query) = FileQuery::from_query(&parameters)
        && let Ok(page) = client.find_files(&query).await
    {
        return page.items.into_iter().map(|found| found.pin).collect();
    }
    Vec::new()
}

/// A negative factor means all peers.
fn most_copies(pin: &Pin) -> u64 {
    u64::try_from(pin.options.replication_factor_max).unwrap_or(u64::MAX)
}
