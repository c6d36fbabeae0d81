//! Where the space of a cluster has gone, and the quotas of its guests (`GET /space`).

use serde::{Deserialize, Serialize};

use super::IpfsRepoStat;
use crate::go::size;
use crate::values::ValueError;

/// The word that lifts a quota.
pub const NO_QUOTA: &str = "none";

/// What takes the space of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SpaceUsage {
    /// The parts that belong to no guest. A guest gets `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterUsage>,
    /// The tokens with the scope `own`, by name. A guest gets only herself.
    pub guests: Vec<GuestUsage>,
}

/// The space that is not used by guests. All sizes include every replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterUsage {
    /// The pins of the cluster's users, and the current versions of folders and published names.
    pub files_bytes: u64,
    /// What only older versions need.
    pub versions_bytes: u64,
    /// Removed content that is still on the disks.
    pub trash_bytes: u64,
    /// The rest of the repositories, such as the daemons' own pins and caches.
    pub other_bytes: u64,
    /// The space that is left on the peers, without the trash.
    pub free_bytes: u64,
}

/// What one guest stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GuestUsage {
    /// The name of her token.
    pub name: String,
    /// The size of one replica of each of her pins. The quota limits this.
    pub used_bytes: u64,
    /// Her quota, if she has one.
    pub quota_bytes: Option<u64>,
    /// The size of all replicas of the pins that only guests need. A guest gets `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
}

/// The result of changing a quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QuotaChange {
    /// The guest with her new quota.
    #[serde(flatten)]
    pub guest: GuestUsage,
    /// A warning about peers that have not stored the change, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

/// A guest's usage and limit at the moment when a request did not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excess {
    /// What she used without that request.
    pub used_bytes: u64,
    /// Her quota.
    pub quota_bytes: u64,
}

impl Excess {
    /// Tells the guest with the token `name` why her request was refused.
    pub fn describe(self, name: &str) -> String {
        format!(
            "{name} uses {} of {}, and this does not fit; remove something or ask for a higher \
             quota, and then try again",
            size::bytes(self.used_bytes),
            size::bytes(self.quota_bytes)
        )
    }
}

/// Parses a quota such as `5GB`. The word `none` gives `None`.
pub fn parse_quota(text: &str) -> Result<Option<u64>, ValueError> {
    if text == NO_QUOTA {
        return Ok(None);
    }

    let n_bytes = size::parse_bytes(text).ok_or_else(|| ValueError::Quota(text.to_owned()))?;
    Ok(Some(n_bytes))
}

/// The size of an IPFS repository, with the part that its node gives up when it needs room.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepoUsage {
    /// What the daemon reports.
    pub stat: IpfsRepoStat,
    /// The size of the trash and the garbage, if they count as free.
    pub trash_bytes: u64,
}

impl RepoUsage {
    /// Returns the sizes by which pins are placed.
    pub const fn without_trash(self) -> IpfsRepoStat {
        IpfsRepoStat {
            repo_size: self.stat.repo_size.saturating_sub(self.trash_bytes),
            storage_max: self.stat.storage_max,
        }
    }
}
