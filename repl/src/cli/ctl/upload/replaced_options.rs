//! Tells what a pin has lost because its unchanged file was added again. As in the Go
//! implementation, the options of the new upload replace the old ones.

use cluster_client::RestClient;
use cluster_types::go::query::Query;
use cluster_types::{Cid, FileQuery, Pin, PinOptions};

/// Number of the newest versions of a file that are compared with the upload.
const MAX_VERSIONS: usize = 100;

/// The pins of a file name before an upload.
#[derive(Default)]
pub(super) struct EarlierPins(Vec<Pin>);

impl EarlierPins {
    /// Reads the pins if the upload has `options` of its own. A peer that knows no file names
    /// cannot tell, which must not fail the upload.
    pub(super) async fn read(client: &RestClient, file_name: &str, options: &PinOptions) -> Self {
        if options.name.is_empty() && options.expire_at.is_zero() {
            return Self::default();
        }

        let mut parameters = Query::default();
        parameters.set("file_name", file_name);
        parameters.set("sort", "-created");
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
        warnings
    }
}
