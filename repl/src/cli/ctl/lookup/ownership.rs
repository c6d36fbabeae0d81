//! Decides which pins a name means if several parties use it: the caller's own first, and those of
//! guests last.

use cluster_client::{self as client, RestClient};
use cluster_types::{Cid, Claim, FilePin, FileQuery, Party, Pin, PinQuery};
use futures::{StreamExt as _, TryStreamExt as _, future};

use super::names::{ERROR_CONTEXT, Lookup, MAX_CANDIDATES};
use crate::cli::ctl::output::Failure;

/// How a name fits a pin, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    OwnName,
    /// The file name of the caller's pin, which has no name.
    OwnFile,
    Name,
    File,
    /// The file name of a pin with another name.
    OwnRenamedFile,
    RenamedFile,
    GuestName,
}

/// A pin that has a name, or whose file has it.
struct Candidate {
    cid: Cid,
    has_name: bool,
    is_unnamed: bool,
    parties: Vec<Party>,
    /// The description of a guest, if no other client needs the pin.
    guest: Option<String>,
}

impl Candidate {
    fn of(pin: &Pin, name: &str) -> Self {
        let claims = pin.claims();
        let lead = claims.first().filter(|lead| lead.is_guest);
        Self {
            cid: pin.cid,
            has_name: pin.options.name == name,
            is_unnamed: pin.options.name.is_empty(),
            guest: lead.map(Claim::describe),
            parties: claims.into_iter().map(|claim| claim.party).collect(),
        }
    }

    fn fit(&self, caller: &Party, lookup: Lookup) -> Option<Fit> {
        let is_own = self.parties.contains(caller);
        if self.guest.is_some() {
            return self.has_name.then_some(Fit::GuestName);
        }

        match (self.has_name, self.is_unnamed, is_own) {
            (true, _, true) => Some(Fit::OwnName),
            (true, _, false) => Some(Fit::Name),
            (false, true, true) => Some(Fit::OwnFile),
            (false, true, false) => Some(Fit::File),
            _ if lookup == Lookup::Removal => None,
            (false, false, true) => Some(Fit::OwnRenamedFile),
            (false, false, false) => Some(Fit::RenamedFile),
        }
    }
}

/// Keeps those of the removed pins that `name` fits best. Only the users restore pins.
pub(crate) fn retain_best(found: &mut Vec<FilePin>, name: &str) {
    let fit = |found: &FilePin| Candidate::of(&found.pin, name).fit(&Party::users(), Lookup::Pin);
    if let Some(best) = found.iter().filter_map(fit).min() {
        found.retain(|found| fit(found) == Some(best));
    }
}

/// Returns the pins that `name` fits best.
pub(super) async fn pins_named(
    client: &RestClient,
    name: &str,
    lookup: Lookup,
) -> Result<Vec<Cid>, Failure> {
    let mut candidates = with_name(client, name).await?;
    let is_only_for_users = |candidate: &Candidate| candidate.parties == [Party::users()];
    if candidates.is_empty() || !candidates.iter().all(is_only_for_users) {
        candidates.extend(with_file_name(client, name).await?);
    }

    let caller = if candidates.iter().all(is_only_for_users) {
        Party::users()
    } else {
        client.party().await?
    };
    let fits = candidates
        .iter()
        .filter_map(|candidate| candidate.fit(&caller, lookup));
    let Some(best) = fits.min() else {
        return Ok(Vec::new());
    };
    candidates.retain(|candidate| candidate.fit(&caller, lookup) == Some(best));

    if lookup == Lookup::Removal
        && let [
            Candidate {
                cid,
                guest: Some(guest),
                ..
            },
        ] = &candidates[..]
    {
        let cause = format!(
            "{name:?} stays pinned for {guest}, whose holder removes its own pins; to take it \
             down, give its CID: {cid}"
        );
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    Ok(candidates.iter().map(|candidate| candidate.cid).collect())
}

/// Lists the pins with a name. Those of guests have a limit of their own, or a guest could push the
/// others out of the list.
async fn with_name(client: &RestClient, name: &str) -> client::Result<Vec<Candidate>> {
    let pins = client.every_pin(&PinQuery {
        name: name.to_owned(),
        ..PinQuery::default()
    });

    let mut n_of_guests = 0;
    let candidates = pins
        .map_ok(|pin| Candidate::of(&pin, name))
        .try_filter(|candidate| {
            n_of_guests += usize::from(candidate.has_name && candidate.guest.is_some());
            let is_surplus = candidate.guest.is_some() && n_of_guests > MAX_CANDIDATES / 2;
            future::ready(candidate.has_name && !is_surplus)
        });
    candidates.take(MAX_CANDIDATES).try_collect().await
}

/// Lists the pins whose file has a name, although they have another name or none.
async fn with_file_name(client: &RestClient, name: &str) -> client::Result<Vec<Candidate>> {
    let files = client.every_file(&FileQuery {
        file_name: name.to_owned(),
        ..FileQuery::default()
    });

    let candidates = files.map_ok(|file| Candidate::of(&file.pin, name));
    let others = candidates.try_filter(|candidate| future::ready(!candidate.has_name));
    match others.take(MAX_CANDIDATES).try_collect().await {
        Err(error) if error.is_files_unsupported() => Ok(Vec::new()),
        found => found,
    }
}
