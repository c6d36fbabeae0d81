//! The marks of [claims](super::Claim) as metadata entries, and the inheritance of options.

use super::{CLAIM_PREFIX as PREFIX, PeerId, Pin, PinOptions, is_mark, is_reserved};

/// The metadata key that marks a pin with other owners as also belonging to the cluster's users.
const USER_KEY: &str = "pinned-for:user";
/// Prefix of the metadata keys of MFS roots.
const MFS_PREFIX: &str = "pinned-for:mfs/";

/// A party that needs a pin. [`Party`](super::Party) covers these and more.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// The cluster's users.
    User,
    /// The peer of an upper cluster that uses the IPFS proxy of the given peer as its daemon.
    UpperCluster(PeerId),
    /// The MFS of an IPFS daemon.
    Mfs {
        /// The ID of the daemon.
        daemon: PeerId,
        /// A number that changes if the peer or its daemon loses its data. A replacement that has
        /// the same ID therefore never releases the root of its predecessor.
        incarnation: u32,
        /// The name of the daemon's cluster peer.
        peername: String,
    },
}

impl Owner {
    /// Returns the key and value of the metadata entry that records this owner.
    pub fn entry(&self) -> (String, String) {
        match self {
            Self::User => (USER_KEY.to_owned(), "true".to_owned()),
            Self::UpperCluster(peer) => (format!("{PREFIX}cluster/{peer}"), "true".to_owned()),
            Self::Mfs {
                daemon,
                incarnation,
                peername,
            } => (
                format!("{MFS_PREFIX}{daemon}/{incarnation}"),
                peername.clone(),
            ),
        }
    }
}

impl PinOptions {
    /// Returns the metadata entries that record owners.
    pub fn owners(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self
            .metadata
            .iter()
            .flatten()
            .filter(|(key, _)| is_mark(key));
        entries.map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the metadata entries that record MFS roots. Each value is the name of a cluster
    /// peer.
    pub fn mfs_owners(&self) -> impl Iterator<Item = (&str, &str)> {
        self.owners().filter(|(key, _)| key.starts_with(MFS_PREFIX))
    }

    /// Removes the metadata entries that record owners.
    pub fn clear_owners(&mut self) {
        if self.has_marks()
            && let Some(metadata) = &mut self.metadata
        {
            metadata.retain(|key, value| !is_reserved(key, value));
        }
    }

    /// Gives every option that is not set the value that it has in `existing`. The mode is always
    /// set.
    pub fn inherit(&mut self, existing: &Self) {
        if self.name.is_empty() {
            self.name.clone_from(&existing.name);
        }

        // If only one factor is given, the other is adjusted as far as necessary to make a valid
        // pair.
        let (kept_min, kept_max) = existing.factors();
        let factors = match self.factors() {
            (0, 0) => (kept_min, kept_max),
            (-1, 0) | (0, -1) => (-1, -1),
            (min, 0) => (min, kept_max.max(min)),
            (0, max) if kept_min < 0 => (max, max),
            (0, max) => (kept_min.min(max), max),
            given => given,
        };
        self.set_factors(factors);

        if self.expire_at.is_zero() && existing.check_expiry().is_ok() {
            self.expire_at = existing.expire_at;
        }
        if self.origins.as_ref().is_none_or(Vec::is_empty) {
            self.origins.clone_from(&existing.origins);
        }

        for (key, value) in existing.metadata.iter().flatten() {
            self.metadata
                .get_or_insert_default()
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
}

impl Pin {
    /// Returns whether this pin exists only to replicate MFS. Kubo's clients do not expect to see
    /// such a pin.
    pub fn is_only_mfs_root(&self) -> bool {
        let n_roots = self.options.mfs_owners().count();
        n_roots > 0 && n_roots == self.options.owners().count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::query::Query;

    fn inherited(wanted: &str, existing: &str) -> PinOptions {
        let parse = |query: &str| PinOptions::from_query(&Query::parse(query)).unwrap();
        let mut options = parse(wanted);
        options.inherit(&parse(existing));
        options
    }

    #[test]
    fn options_that_a_request_omits_are_inherited() {
        let options = inherited(
            "meta-b=new",
            "name=n&replication=3&meta-a=1&meta-b=2&expire-in=1h",
        );
        assert_eq!(
            (options.name.as_str(), options.replication_factor_min),
            ("n", 3)
        );
        assert_eq!(
            options
                .metadata
                .unwrap()
                .into_values()
                .collect::<Vec<String>>(),
            ["1", "new"]
        );
        assert!(!options.expire_at.is_zero());
        assert_eq!(inherited("name=m", "name=n").name, "m");
    }

    #[test]
    fn one_replication_factor_always_gives_a_valid_pair() {
        for (wanted, existing, pair) in [
            ("replication-min=1", "replication=3", (1, 3)),
            ("replication-min=4", "replication=3", (4, 4)),
            ("replication-max=2", "replication=3", (2, 2)),
            ("replication-max=2", "replication=-1", (2, 2)),
            ("replication-min=2", "replication=-1", (2, 2)),
            ("replication-min=-1", "replication=3", (-1, -1)),
        ] {
            let options = inherited(wanted, existing);
            assert_eq!(
                (
                    options.replication_factor_min,
                    options.replication_factor_max
                ),
                pair,
                "{wanted}"
            );
        }
    }
}
