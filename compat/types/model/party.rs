//! The parties that can have a [claim](super::Claim) on a pin.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Cid, PeerId, Scope, Token, parse_cid, parse_peer_id};

/// Somebody who needs pins. Its text is the part of a claim's metadata key after `pinned-for:`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Party(pub(super) String);

/// The kind of a [`Party`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PartyKind {
    /// All clients that may remove pins.
    Users,
    /// A token with the scope `add` or `own`.
    Token,
    /// A secret of the IPFS proxy that may add pins but not remove them.
    Secret,
    /// A peer of an upper cluster.
    UpperCluster,
    /// The MFS of a daemon, for its root.
    Mfs,
    /// The MFS of a daemon, for content that it links to and that no replicated root covers yet.
    MfsLink,
    /// The pin that replaces this one, until it is replicated.
    Successor,
    /// A running sharded upload.
    Upload,
    /// A kind that only a newer peer knows.
    Other,
    /// A version of a published name. See [`VersionClaim`](super::VersionClaim).
    Name,
}

/// The text before the first slash of each kind of party.
const KINDS: [(&str, PartyKind); 9] = [
    ("user", PartyKind::Users),
    ("token", PartyKind::Token),
    ("secret", PartyKind::Secret),
    ("cluster", PartyKind::UpperCluster),
    ("mfs", PartyKind::Mfs),
    ("mfs-link", PartyKind::MfsLink),
    ("successor", PartyKind::Successor),
    ("upload", PartyKind::Upload),
    ("name", PartyKind::Name),
];

const HANDOVER: &str = "successor/handover";
const SHARDED_ROOT: &str = "successor/root";
const SHARE: &str = "successor/link/";
const REMOVED_FOLDER: &str = "successor/removed/";

/// Returns whether a text names a party of a known kind.
pub(super) fn is_known(text: &str) -> bool {
    let kind = text.split_once('/').map(|(kind, _)| kind);
    KINDS.iter().any(|(name, known)| {
        if *known == PartyKind::Users {
            text == *name
        } else {
            kind == Some(*name)
        }
    })
}

impl Party {
    /// Returns the party of the cluster's users.
    pub fn users() -> Self {
        Self("user".to_owned())
    }

    /// Returns the party of a token. Tokens that may remove pins belong to the users.
    pub fn of_token(token: &Token) -> Self {
        if token.scope < Scope::Write {
            Self::token(&token.name)
        } else {
            Self::users()
        }
    }

    /// Returns the party of a secret that may not remove pins.
    pub fn secret(name: &str) -> Self {
        Self(format!("secret/{name}"))
    }

    /// Returns the party of an upper cluster's peer. One that does not identify itself is named
    /// after the lower peer whose proxy it uses.
    pub fn upper_cluster(peer: PeerId) -> Self {
        Self(format!("cluster/{peer}"))
    }

    /// Returns the party of a daemon's MFS. The incarnation number identifies the database of the
    /// daemon's peer.
    pub fn mfs(daemon: PeerId, incarnation: u32) -> Self {
        Self(format!("mfs/{daemon}/{incarnation}"))
    }

    /// Returns the party of the tokens with this name, if they cannot remove the pins of others.
    pub fn token(name: &str) -> Self {
        Self(format!("token/{name}"))
    }

    /// Returns the party of the recent links in a daemon's MFS.
    pub fn mfs_link(daemon: PeerId) -> Self {
        Self(format!("mfs-link/{daemon}"))
    }

    /// Returns the party that keeps a replaced pin until the pin of `cid` is replicated.
    pub fn successor(cid: Cid) -> Self {
        Self(format!("successor/{cid}"))
    }

    /// Returns the party that keeps the replicas of a claim that has ended, until the peers of the
    /// other claims have the content.
    pub fn handover() -> Self {
        Self(HANDOVER.to_owned())
    }

    /// Returns whether this is [`Party::handover`].
    pub fn is_handover(&self) -> bool {
        self.0 == HANDOVER
    }

    /// Returns the party that gives a shard the `factors` of further claims on its root. One such
    /// party stands for all that name numbers, and another for all that ask for every peer.
    pub fn sharded_root(factors: (i64, i64)) -> Self {
        let suffix = if factors.1 < 0 { "-everywhere" } else { "" };
        Self(format!("{SHARDED_ROOT}{suffix}"))
    }

    /// Returns whether [`Party::sharded_root`] returns this party.
    pub fn is_sharded_root(&self) -> bool {
        self.0.starts_with(SHARDED_ROOT)
    }

    /// Returns the party that keeps what a share of the published name `name` shows.
    pub fn share(name: &str, token_id: &str) -> Self {
        Self(format!("{SHARE}{name}/{token_id}"))
    }

    /// Returns the name and the token's ID that [`Party::share`] was given.
    pub fn as_share(&self) -> Option<(&str, &str)> {
        self.0.strip_prefix(SHARE)?.split_once('/')
    }

    /// Returns the beginning of the metadata keys that mark the claims of shares.
    #[doc(hidden)]
    pub fn share_key_prefix() -> String {
        format!("{}{SHARE}", crate::CLAIM_PREFIX)
    }

    /// Returns the party that takes the place of this one while its folder is in the trash. `stamp`
    /// is the time of the removal.
    #[doc(hidden)]
    #[must_use]
    pub fn in_removed_folder(&self, stamp: u64) -> Self {
        Self(format!("{REMOVED_FOLDER}{stamp}/{self}"))
    }

    /// Returns the party and the stamp that [`Party::in_removed_folder`] was given.
    #[doc(hidden)]
    pub fn as_removed_folder(&self) -> Option<(Self, u64)> {
        let (stamp, party) = self.0.strip_prefix(REMOVED_FOLDER)?.split_once('/')?;
        Some((Self(party.to_owned()), stamp.parse().ok()?))
    }

    /// Returns the beginning of the metadata keys that mark the claims of removed folders.
    #[doc(hidden)]
    pub fn removed_folder_key_prefix() -> String {
        format!("{}{REMOVED_FOLDER}", crate::CLAIM_PREFIX)
    }

    /// Returns the party of a sharded upload with a random ID.
    pub fn upload(id: u64) -> Self {
        Self(format!("upload/{id:016x}"))
    }

    /// Returns the kind of this party.
    pub fn kind(&self) -> PartyKind {
        let prefix = self.0.split('/').next();
        KINDS
            .iter()
            .find(|(known, _)| Some(*known) == prefix)
            .map_or(PartyKind::Other, |(_, kind)| *kind)
    }

    /// Returns the beginnings of the metadata keys that mark the claims of internal parties.
    #[doc(hidden)]
    pub fn internal_key_prefixes() -> impl Iterator<Item = String> {
        let parties = KINDS.iter().map(|(prefix, _)| Self((*prefix).to_owned()));
        parties
            .filter(Self::is_internal)
            .map(|party| format!("{}{party}", crate::CLAIM_PREFIX))
    }

    /// Returns what distinguishes this party from others of its kind, such as the name of a token.
    pub fn id(&self) -> &str {
        self.0.split_once('/').map_or("", |(_, id)| id)
    }

    /// Returns the CID of the successor, if this party is one.
    pub fn successor_cid(&self) -> Option<Cid> {
        if self.kind() != PartyKind::Successor {
            return None;
        }
        parse_cid(self.id()).ok()
    }

    /// Returns the peer ID that names an upper cluster, if this party is one.
    pub fn upper_peer(&self) -> Option<PeerId> {
        if self.kind() != PartyKind::UpperCluster {
            return None;
        }
        parse_peer_id(self.id()).ok()
    }

    /// Returns whether this party may add pins but not remove them.
    pub fn is_restricted(&self) -> bool {
        matches!(self.kind(), PartyKind::Token | PartyKind::Secret)
    }

    /// Returns whether this party is the users, a token or a secret.
    pub fn is_client(&self) -> bool {
        self.kind() == PartyKind::Users || self.is_restricted()
    }

    /// Returns whether this party is a token, a secret or an upper cluster, whose claims the users
    /// may end one by one.
    pub fn can_leave(&self) -> bool {
        let is_outsider = self.is_restricted() || self.kind() == PartyKind::UpperCluster;
        is_outsider && !self.id().is_empty()
    }

    /// Returns whether this party only waits for a successor or an upload, and may end at any moment.
    pub fn is_transient(&self) -> bool {
        let is_waiting = matches!(self.kind(), PartyKind::Successor | PartyKind::Upload);
        is_waiting && super::FolderHold::of(self).is_none() && self.as_removed_folder().is_none()
    }

    /// Returns whether this party is a part of the cluster itself.
    pub fn is_internal(&self) -> bool {
        matches!(
            self.kind(),
            PartyKind::Mfs | PartyKind::MfsLink | PartyKind::Successor | PartyKind::Upload
        )
    }
}

impl From<String> for Party {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
