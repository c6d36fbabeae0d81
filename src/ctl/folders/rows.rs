//! Reduces the many pins of a folder to one row of `ls`.

use std::collections::HashMap;

use cluster_client::{self as client, Items, RestClient};
use cluster_types::{Cid, Claim, FilePin, FolderHold, VersionClaim};
use futures::{StreamExt as _, TryStreamExt as _, stream};

/// Keeps the latest version of each folder, under the folder's name. Leaves out the pins that only
/// hold its history or the content of a share.
pub(crate) fn one_for_each_folder(client: &RestClient, files: Items<FilePin>) -> Items<FilePin> {
    let rows = Rows {
        client: client.clone(),
        files,
        latest: None,
    };
    let next = async |mut rows: Rows| Ok(rows.next().await?.map(|row| (row, rows)));
    stream::try_unfold(rows, next).boxed()
}

struct Rows {
    client: RestClient,
    files: Items<FilePin>,
    /// The latest version of each folder. It is requested when the first pin of a folder arrives.
    latest: Option<HashMap<String, Cid>>,
}

impl Rows {
    async fn next(&mut self) -> client::Result<Option<FilePin>> {
        while let Some(found) = self.files.try_next().await? {
            let claims = found.pin.claims();
            if !claims.iter().any(is_hold) {
                return Ok(Some(found));
            }

            if let Some(row) = row_of(found, &claims, self.latest().await?) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    async fn latest(&mut self) -> client::Result<&HashMap<String, Cid>> {
        if self.latest.is_none() {
            let names = self.client.published_names().await?.into_iter();
            let folders = names.filter_map(|name| Some((name.name, name.latest?.cid)));
            self.latest = Some(folders.collect());
        }
        Ok(self.latest.get_or_insert_default())
    }
}

fn is_hold(claim: &Claim) -> bool {
    FolderHold::of(&claim.party).is_some() || claim.party.as_share().is_some()
}

fn row_of(mut found: FilePin, claims: &[Claim], latest: &HashMap<String, Cid>) -> Option<FilePin> {
    let cid = found.pin.cid;
    let is_of_folder = |claim: &Claim| {
        VersionClaim::of(&claim.party, &cid).is_some_and(|it| latest.contains_key(&it.name))
    };
    let has_other_owner = claims
        .iter()
        .any(|claim| !is_hold(claim) && !is_of_folder(claim) && !claim.is_given_up());

    let folders = latest.iter().filter(|(_, version)| **version == cid);
    let mut names: Vec<&str> = folders.map(|(name, _)| name.as_str()).collect();
    if names.is_empty() {
        return has_other_owner.then_some(found);
    }

    names.sort_unstable();
    if has_other_owner && !found.label().is_empty() && !names.contains(&found.label()) {
        names.push(found.label());
    }
    found.pin.options.name = names.join(", ");
    Some(found)
}
