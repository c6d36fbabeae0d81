//! The one type of request that changes a pin, and its authorisation.

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Existing, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    CLAIM_PREFIX, Cid, ClaimSize, Party, Pin, PinEdit, REVIEW_KEY, is_mark, is_reserved,
};

use super::protection::Protection;

/// A change of one pin on behalf of a party.
pub struct Request {
    pub cid: Cid,
    pub party: Party,
    pub change: Change,
    pub source: Source,
    /// The name of the client's token, for the event log. Empty if there is none.
    pub author: String,
    /// Whether another peer has authorised the request and chosen this peer as its coordinator.
    pub is_forwarded: bool,
    /// Whether the party is a guest, which may end or weaken its own claim.
    pub may_remove: bool,
    /// Learns if the write may be on one machine only.
    pub notice: Notice,
    /// Whether the client has sent every block of the content itself.
    pub has_all_content: bool,
    /// Whether a restore moves the existing pin to the peers that have received its content.
    pub needs_new_peers: bool,
    /// The file names that an upload brings. A guest's claim keeps them.
    pub file_names: Vec<String>,
    /// The file names that the pin has, if the request is about its names.
    pub known_file_names: Vec<String>,
    /// The size of the content, if the party has a quota.
    pub size: ClaimSize,
    /// The guard of content that the caller has already protected.
    pub protection: Option<Protection>,
}

/// What a [`Request`] does.
pub enum Change {
    /// Makes or renews the party's claim.
    Claim(Box<Pin>, Existing),
    /// Writes a shard or a cluster DAG, with a claim of the running upload that needs it.
    ClaimPart(Box<Pin>, Party),
    /// Adds the party's claim, without options, to a pin that exists.
    Join,
    /// Adds those claims of an earlier version of the pin that the pinset lacks.
    Restore(Box<Pin>),
    /// Changes some options of the users' claim, or else of the claims that take its place.
    Edit(PinEdit),
    /// Changes some options of a shard or a cluster DAG.
    EditPart {
        edit: PinEdit,
        /// The factors of the root's further claims, if the edit sets those of its lead claim.
        further: Vec<(i64, i64)>,
        /// The claim of the part that must get its minimum, if the request has set its factors.
        required: Option<Party>,
    },
    /// Gives the pin the peers that its claims ask for, and ends a handover that is complete.
    Refill,
    /// Ends the party's claim. For the users, also those of secrets and `add` tokens.
    Release,
    /// Adds the claim of a successor. The claims that a release would end do so now, or together
    /// with the new claim.
    Supersede { successor: Cid, keeps_claims: bool },
    /// Ends the claim of a successor, and the claims that it supersedes.
    Succeed,
    /// Turns the pending claim of a version into an active one, which replaces the earlier claims
    /// of that version.
    Activate,
    /// Ends the claims that have expired by this time.
    Expire(Time),
    /// Removes the pin, whoever needs it. The versions of published names stay, and so does content
    /// that MFS has just linked to, until MFS is replicated.
    Remove(Guests),
    /// Takes a name from the claims that have it. Without another name, it is a removal that spares
    /// guests, or a guest's release.
    RemoveName(String),
    /// Marks claims as given up, so that their end is not logged as a removal that can be undone.
    GiveUp(Vec<Party>),
    /// Gives a guest's claim its size, if that is still as it `was`. A pending claim then keeps the
    /// whole DAG, or is given up if it was refused.
    SetSize {
        guest: Party,
        was: ClaimSize,
        size: ClaimSize,
    },
    /// Ends those of these claims that the pin has.
    EndClaims(Vec<Party>),
    /// Ends the claim of another party.
    RemoveClaim(Party),
    /// Writes a shard or a cluster DAG again, so that it outlives a concurrent removal, or writes
    /// this one if it is absent.
    KeepPart(Box<Pin>),
    /// Removes a shard or a cluster DAG if it is still as given, and no running upload needs it.
    RemovePart(Box<Pin>),
}

/// What a removal does to the claims of tokens with the scope `own`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guests {
    /// They end too. This is a takedown.
    Ended,
    Spared,
}

/// Where the content of a pin comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The content is somewhere in IPFS, possibly only in this peer's daemon.
    Network,
    /// A client has just stored the root block in this peer's daemon.
    LocalBlock,
    /// This peer's daemon has just fetched and pinned all of the content.
    LocalDag,
    /// The content comes from an upload, which has already protected its blocks from garbage
    /// collection.
    Upload,
}

impl Request {
    pub fn new(cid: Cid, party: Party, change: Change) -> Self {
        Self {
            cid,
            party,
            change,
            source: Source::Network,
            author: String::new(),
            is_forwarded: false,
            may_remove: false,
            notice: Notice::default(),
            has_all_content: false,
            needs_new_peers: false,
            file_names: Vec::new(),
            known_file_names: Vec::new(),
            size: ClaimSize::Unknown,
            protection: None,
        }
    }

    pub fn claim(party: Party, pin: Pin, options: Existing) -> Self {
        Self::new(pin.cid, party, Change::Claim(Box::new(pin), options))
    }

    /// Returns whether a client has sent the content. It cannot know whether that is pinned already.
    pub(super) fn is_upload(&self) -> bool {
        matches!(self.source, Source::Upload | Source::LocalBlock) && self.party.is_client()
    }

    /// Returns the pin whose content the request needs, if there is one.
    pub(super) fn wanted(&self) -> Option<&Pin> {
        match &self.change {
            Change::Claim(pin, _)
            | Change::ClaimPart(pin, _)
            | Change::Restore(pin)
            | Change::KeepPart(pin) => Some(pin),
            _ => None,
        }
    }

    /// Returns whether the metadata of the request has reserved keys.
    pub(super) fn names_marks(&self) -> bool {
        match &self.change {
            Change::Edit(edit) => edit
                .metadata
                .keys()
                .any(|key| is_mark(key) || key == REVIEW_KEY),
            _ => self.wanted().is_some_and(|pin| pin.options.has_marks()),
        }
    }

    /// Refuses options that would be read back with other values.
    pub(super) fn check_round_trip(&self) -> Result<()> {
        match &self.change {
            Change::Claim(pin, _) | Change::ClaimPart(pin, _) => check_round_trip(pin),
            // What the cluster has once stored can always be restored. An archive can have more.
            Change::Restore(pin) if self.source == Source::Upload => check_round_trip(pin),
            Change::Edit(edit) => {
                let mut pin = Pin::new(self.cid);
                edit.apply(&mut pin.options);
                check_round_trip(&pin)
            }
            _ => Ok(()),
        }
    }

    /// Refuses what the party may not do, and keeps a client from forging or removing claims
    /// through metadata. Marks that it has read from the `existing` pin and posts back are ignored.
    pub(super) fn authorise(&mut self, existing: Option<&Pin>) -> Result<()> {
        let party = &self.party;
        // A token with the scope `own` reads no marks. Accepting a correct guess would tell it who
        // else has the pin.
        let visible = existing.filter(|_| !self.may_remove);

        match &mut self.change {
            Change::Claim(pin, _) | Change::ClaimPart(pin, _) => {
                if party.is_restricted() {
                    refuse_forged_marks(party, pin, visible)?;
                }
                // Clients copy pins together with their metadata, so the marks of the users'
                // requests are only dropped.
                pin.options.clear_owners();
                check_size(pin)
            }
            // Credentials that allow `pin/update` may replace their own claim.
            Change::Supersede { .. } => Ok(()),
            Change::Release | Change::RemoveName(_) if self.may_remove => Ok(()),
            _ if party.is_restricted() => {
                Err(Error::forbidden(format!("{party} may only add pins")))
            }
            Change::Edit(edit) => remove_marks(edit, visible),
            _ => Ok(()),
        }
    }
}

fn metadata_value<'a>(pin: Option<&'a Pin>, key: &str) -> Option<&'a str> {
    pin?.options.metadata.as_ref()?.get(key).map(String::as_str)
}

/// Fails if `pin` has the mark of another party, unless it is a copy from the `visible` pin.
fn refuse_forged_marks(party: &Party, pin: &Pin, visible: Option<&Pin>) -> Result<()> {
    let own = format!("{CLAIM_PREFIX}{party}");
    for (key, value) in pin.options.owners() {
        if key != own && metadata_value(visible, key) != Some(value) {
            return Err(Error::forbidden(format!(
                "{party} may not set the metadata key {key:?}"
            )));
        }
    }
    Ok(())
}

/// Removes the reserved entries that an edit only repeats from the `visible` pin. Fails if it would
/// change a mark.
fn remove_marks(edit: &mut PinEdit, visible: Option<&Pin>) -> Result<()> {
    if visible.is_some_and(|pin| pin.options.has_marks()) {
        edit.metadata.retain(|key, value| {
            let is_repeated = value.as_deref().is_some_and(|value| {
                is_reserved(key, value) && metadata_value(visible, key) == Some(value)
            });
            !is_repeated
        });
    }

    match edit.metadata.keys().find(|key| is_mark(key)) {
        Some(key) => Err(Error::bad_request(format!(
            "the metadata key {key:?} records who needs the pin and cannot be edited; leave it out"
        ))),
        None => Ok(()),
    }
}

/// Rejects a pin that is too large to replicate.
pub(crate) fn check_size(pin: &Pin) -> Result<()> {
    wire::pin_pb::check_size(pin).map_err(Error::bad_request)
}

/// Rejects a pin that its encodings would change.
pub(crate) fn check_round_trip(pin: &Pin) -> Result<()> {
    wire::round_trip::check(pin).map_err(Error::bad_request)
}
