//! Tells what a pin has lost because its unchanged file was added again. As in the Go
//! implementation, the options of the new upload replace the old ones.

use std::io::IsTerminal as _;

use cluster_client::RestClient;
use cluster_types::go::query::Query;
use cluster_types::{Cid, FileQuery, Pin, PinOptions};

/// Most versions of a file that are compared with the upload. They are not sorted, because older
/// peers would scan the whole pinset for that.
const MAX_VERSIONS: usize = 100;

/// Returns whether an upload is worth the further request. A script's plain upload stays one
/// request, because its token may have a request limit.
pub(super) fn is_checked(options: &PinOptions) -> bool {
    std::io::stderr().is_terminal()
        || !options.name.is_empty()
        || !options.expire_at.is_zero()
        || options.factors() != (0, 0)
}

/// The pins of a file name before an upload.
#[derive(Default)]
pub(super) struct EarlierPins(Vec<Pin>);

impl EarlierPins {
    /// Reads the pins of a file name. A peer that knows no file names cannot tell, which must not
    /// fail the upload.
    pub(super) async fn read(client: &RestClient, file_name: &str) -> Self {
        let mut parameters = Query::default();
        parameters.set("file_name", file_name);
        parameters.set("limit", MAX_VERSIONS.to_string());
        if let Ok(query) = FileQuery::from_query(&parameters)
            && let Ok(page) = client.find_files(&query).await
        {
            return Self(page.items.into_iter().map(|found| found.pin).collect());
        }
        Self::default()
    }

    /// Returns a warning for each thing that the pin of `cid` has lost.
    pub(super) async fn warnings(&self, client: &RestClient, cid: Cid) -> Vec<String> {
        let mut warnings = Vec::new();
        let Some(old) = self.0.iter().find(|pin| pin.cid == cid) else {
            return warnings;
        };
        let Ok(new) = client.allocation(cid).await else {
            return warnings;
        };

        if !old.options.name.is_empty() && old.options.name != new.options.name {
            warnings.push(format!(
                "Warning: this content was already pinned as {:?}. A pin has one name, so that \
                 name is replaced.",
                old.options.name
            ));
        }
        if old.options.expire_at.is_zero() && !new.options.expire_at.is_zero() {
            warnings.push(format!(
                "Warning: this content was already pinned for good, and now expires. To keep it, \
                 run \"pin edit --expire-in never {cid}\"."
            ));
        }
        if most_copies(&new) < most_copies(old) {
            let (min, max) = old.options.factors();
            warnings.push(format!(
                "Warning: this content was already pinned with more copies. To keep them, run \
                 \"pin edit --rmin {min} --rmax {max} {cid}\"."
            ));
        }

        let kept = new.options.metadata.unwrap_or_default();
        for (key, value) in old.options.metadata.iter().flatten() {
            if !kept.contains_key(key) {
                warnings.push(format!(
                    "Warning: the pin has lost its metadata {key:?}, which was {value:?}."
                ));
            }
        }
        warnings
    }
}

/// A negative factor means all peers.
fn most_copies(pin: &Pin) -> u64 {
    u64::try_from(pin.options.replication_factor_max).unwrap_or(u64::MAX)
}
