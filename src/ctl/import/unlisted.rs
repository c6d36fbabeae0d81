//! Reports the pins that the pinning service of a cluster does not list.
//!
//! A Rust peer omits MFS roots, and counts them on request. A Go peer omits the pins whose peers or
//! daemons are offline, and no response shows that, so its list is never known to be complete.

use cluster_types::headers::{COUNT_MFS_ROOTS, MFS_ROOTS};
use reqwest::StatusCode;

use super::listing::Listing;
use super::progress::Progress;
use super::remote::{Remote, RequestError};

const JSON: &str = "application/json";

const ADVICE: &str = "import the output of that cluster's `ipfs-cluster-ctl --enc json pin ls`";

/// Returns whether a service has the health route of a cluster. An empty list has no other sign.
pub(super) async fn is_cluster(remote: &Remote) -> bool {
    let Ok(url) = remote.url("/pins", "").join("health") else {
        return false;
    };

    let response = remote.get(&url, JSON).await;
    response.is_ok_and(|response| response.status() == StatusCode::NO_CONTENT)
}

/// Records in `listing` that pins are missing, or warns if the cluster cannot tell.
pub(super) async fn report(
    remote: &Remote,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), RequestError> {
    let mut url = remote.url("/pins", "");
    url.set_query(Some(&format!("limit=1&{COUNT_MFS_ROOTS}=true")));
    let response = remote.get(&url, JSON).await?;
    let count = response.headers().get(MFS_ROOTS);

    match count.and_then(|count| count.to_str().ok()?.parse::<u64>().ok()) {
        Some(0) => {}
        Some(n) => listing.reject(
            "the unlisted pins",
            format!("the service omits the cluster's {n} replicated MFS roots; {ADVICE}"),
        ),
        None => progress.note(&format!(
            "Warning: the pinning service of a Go cluster omits the pins of offline peers. \
             Before you shut it down, also {ADVICE}"
        )),
    }
    Ok(())
}
