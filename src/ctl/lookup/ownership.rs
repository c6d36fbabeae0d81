//! Decides which pins a name means if several parties use it: the caller's own first, and those of
//! guests last.

use cluster_client::{self as client, RestClient};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, FilePin, FileQuery, Party, Pin, PinQuery, PinTypes, name_key};
use futures::{StreamExt as _, TryStreamExt as _, future};

use super::names::{ERROR_CONTEXT, Lookup, MAX_CANDIDATES};
use crate::output::Failure;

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

impl Fit {
    /// Returns the fit that the same pin would have without its name.
    fn unnamed(self) -> Self {
        match self {
            Self::OwnName => Self::OwnFile,
            Self::Name => Self::File,
            other => other,
        }
    }
}

/// A pin that has a name, or whose file has it.
struct Candidate {
    cid: Cid,
    pinned_at: Time,
    has_name: bool,
    has_file_name: bool,
    /// Whether the pin has no name apart from those of its files.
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
            pinned_at: pin.timestamp,
            has_name: pin.options.name == name
                || pin.options.listed_names().any(|listed| listed == name),
            has_file_name: false,
            is_unnamed: pin.options.name.is_empty(),
            guest: lead.map(Claim::describe),
            parties: claims.into_iter().map(|claim| claim.party).collect(),
        }
    }

    /// Returns the candidate for a pin whose file has the name.
    fn of_file(found: &FilePin, name: &str) -> Self {
        Self {
            has_file_name: true,
            is_unnamed: !found.pin.options.lists_names()
                && found.file.names().any(|file| file == found.label()),
            ..Self::of(&found.pin, name)
        }
    }

    /// Returns whether two pins have the same name, or the same file name. Their times cannot tell
    /// which is the current one, because a restore renews them.
    fn is_version_of(&self, other: &Self) -> bool {
        let is_namesake =
            self.has_name && other.has_name || self.has_file_name && other.has_file_name;
        is_namesake && self.guest.is_none()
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

/// Returns the pins that `name` fits best, and adds a warning if it also fits a newer one.
pub(crate) async fn pins_named(
    client: &RestClient,
    name: &str,
    lookup: Lookup,
    warnings: &mut Vec<String>,
) -> Result<Vec<Cid>, Failure> {
    let mut candidates = with_name(client, name).await?;
    for file in with_file_name(client, name).await? {
        match candidates.iter_mut().find(|known| known.cid == file.cid) {
            Some(known) => *known = file,
            None => candidates.push(file),
        }
    }

    let is_only_for_users = |candidate: &Candidate| candidate.parties == [Party::users()];
    let caller = if candidates.iter().all(is_only_for_users) {
        Party::users()
    } else {
        client.party().await?
    };
    let fit = |candidate: &Candidate| candidate.fit(&caller, lookup);
    candidates.retain(|candidate| fit(candidate).is_some());
    let Some(best) = candidates.iter().filter_map(fit).min() else {
        return Ok(Vec::new());
    };

    // The web UI names a pin after its file, and ctl does not. Both make versions of that file.
    let is_best_file = |file: &Candidate| file.has_file_name && fit(file) == Some(best);
    let has_versions = lookup == Lookup::Removal && candidates.iter().any(is_best_file);
    let worst = if has_versions { best.unnamed() } else { best };
    let (mut candidates, mut passed_over): (Vec<_>, Vec<_>) = candidates
        .into_iter()
        .partition(|candidate| fit(candidate) <= Some(worst));

    if lookup == Lookup::Content {
        let is_version =
            |other: &mut Candidate| candidates.iter().any(|best| other.is_version_of(best));
        let versions: Vec<Candidate> = passed_over.extract_if(.., is_version).collect();
        candidates.extend(versions);
    }
    if let [chosen] = &candidates[..] {
        warnings.extend(newer_pin_warning(name, chosen, &passed_over));
    }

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
             down, run \"pin rm --everyone {cid}\""
        );
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    Ok(candidates.iter().map(|candidate| candidate.cid).collect())
}

/// Names the latest pin that `name` fits less well, unless it is older than the chosen one.
fn newer_pin_warning(name: &str, chosen: &Candidate, others: &[Candidate]) -> Option<String> {
    let latest = others
        .iter()
        .filter(|other| other.guest.is_none() && other.pinned_at >= chosen.pinned_at)
        .max_by_key(|other| other.pinned_at)?;

    Some(format!(
        "Warning: {name:?} stands for {}, which may not be the latest version. The name also \
         fits {}, pinned at {}. To use that one, give its CID.",
        chosen.cid,
        latest.cid,
        latest.pinned_at.truncate_to_secs()
    ))
}

/// Lists the pins with a name. Those of guests have a limit of their own, or a guest could push the
/// others out of the list.
async fn with_name(client: &RestClient, name: &str) -> client::Result<Vec<Candidate>> {
    let showing = client.every_pin(&PinQuery {
        name: name.to_owned(),
        ..PinQuery::default()
    });
    let listing = client.every_pin(&PinQuery {
        metadata: [(name_key(name), String::new())].into(),
        types: PinTypes::parse("pin,meta-pin").unwrap_or_default(),
        ..PinQuery::default()
    });
    let pins = showing.chain(listing.try_filter(|pin| future::ready(pin.options.name != name)));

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

/// Lists the pins whose file has a name.
async fn with_file_name(client: &RestClient, name: &str) -> client::Result<Vec<Candidate>> {
    let files = client.every_file(&FileQuery {
        file_name: name.to_owned(),
        ..FileQuery::default()
    });

    let candidates = files.map_ok(|file| Candidate::of_file(&file, name));
    match candidates.take(MAX_CANDIDATES).try_collect().await {
        Err(error) if error.is_missing_route() => Ok(Vec::new()),
        found => found,
    }
}
