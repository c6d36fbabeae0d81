//! The owners of pins, which are the parties of their claims: the flags `--owner` and `--owners` of
//! `ls`, and the `pin release` command.

use args::declare::command;
use args::table::{Argument, Command, Flag, Values};
use cluster_client::{self as client, Items, RestClient};
use cluster_types::go::time::Time;
use cluster_types::{Cid, FilePin, Party, PartyKind, Pin, VersionClaim};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use serde::Serialize;

use super::file_info;
use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Maximum number of claims that are ended at the same time.
const MAX_CONCURRENT: usize = 16;

/// Declares the flags of `ls` about owners.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        Flag::bool("owners", "show who needs each pin"),
        Flag::string(
            "owner",
            "only the pins of this token, or of this owner as --owners shows it",
            "",
        ),
    ]
}

/// Declares the `release` subcommand of `pin`.
pub(crate) fn pin_subcommands() -> Vec<Command> {
    vec![
        command(
            "release",
            "<owner>",
            "End all pins of a token, and keep those of everybody else",
            "
The owner is the name of a token, or a proxy secret or an upper cluster as
\"ls --owners\" shows it. \"ls --owner\" lists its pins beforehand. Content that
somebody else has pinned too stays pinned for them.

Revoke a token first, or its holder can add new pins. \"pin restore --since\" brings
back the removed pins, unless garbage collection has deleted their content.
",
            vec![Flag::bool("dry-run", "Only count the pins")],
        )
        .taking(&[Argument::Token]),
    ]
}

/// Returns the party that a user names. A bare name is that of a token.
pub fn parse(text: &str) -> Party {
    let party = Party::from(text.to_owned());
    if party.kind() == PartyKind::Other || party.id().is_empty() && party != Party::users() {
        Party::from(format!("token/{text}"))
    } else {
        party
    }
}

/// Returns the parties that need a pin, without the cluster's own. The versions of a published name
/// are one owner, `name/NAME`.
pub fn of(pin: &Pin) -> Vec<Party> {
    let mut owners = Vec::new();
    for claim in pin.claims() {
        if claim.is_given_up() || claim.party.is_internal() {
            continue;
        }

        let owner = match VersionClaim::of(&claim.party, &pin.cid) {
            Some(version) => Party::from(format!("name/{}", version.name)),
            None => claim.party,
        };
        if !owners.contains(&owner) {
            owners.push(owner);
        }
    }
    owners
}

/// Returns whether `ls` has a flag about owners.
pub(crate) fn are_requested(flags: &Values) -> bool {
    flags.bool("owners") || flags.is_set("owner")
}

/// Prints the pins that `--owner` selects, with `--owners` together with their owners.
pub(super) async fn list(
    request: &Request<'_>,
    mut files: Items<FilePin>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let flags = request.flags;
    if are_requested(flags) {
        check_visible(&request.client).await?;
    }

    if flags.is_set("owner") {
        let owner = parse(flags.string("owner"));
        let is_owned = move |found: &FilePin| future::ready(of(&found.pin).contains(&owner));
        files = files.try_filter(is_owned).boxed();
    }
    if !flags.bool("owners") {
        return output.stream(files).await;
    }

    let owned = files.map_ok(|found| OwnedPin {
        owners: of(&found.pin),
        found,
    });
    output.stream(owned).await
}

async fn check_visible(client: &RestClient) -> Result<(), Failure> {
    if client.sees_only_own_pins().await? {
        let cause = "a token with the scope own sees only its own pins; \"ls\" lists them";
        return Err(Failure::new("reading the owners", cause));
    }
    Ok(())
}

/// A row of `ls --owners`.
#[derive(Serialize)]
struct OwnedPin {
    #[serde(flatten)]
    found: FilePin,
    owners: Vec<Party>,
}

impl OwnedPin {
    fn owners(&self) -> String {
        let owners: Vec<String> = self.owners.iter().map(Party::to_string).collect();
        owners.join(", ")
    }
}

impl Text for OwnedPin {
    fn text(&self, _: Time, out: &mut Lines) {
        let line = file_info::line(&self.found);
        put_line!(out, "{line} | Owners: {}", self.owners());
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let mut cells = file_info::cells(&self.found);
        cells.push(Cell::text(self.owners()));
        Some(Rows::one(&file_info::COLUMNS, cells))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        Some(file_info::table(&self.found, &self.owners()))
    }
}

/// The result of `pin release`.
#[derive(Serialize)]
struct Released {
    owner: Party,
    /// The number of pins that only the owner needed.
    removed: usize,
    /// The number of pins that stay for others.
    kept_for_others: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

impl Text for Released {
    fn text(&self, _: Time, out: &mut Lines) {
        let [removed, kept] = if self.dry_run {
            ["Would remove", "Would keep"]
        } else {
            ["Removed", "Kept"]
        };
        put_line!(
            out,
            "Owner: {} | {removed}: {} | {kept} for others: {}",
            self.owner,
            self.removed,
            self.kept_for_others
        );
    }
}

/// Runs the `pin release` command.
pub(crate) async fn release(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let owner = parse(&request.arg(0));
    let failed = |cause: String| Failure::new("releasing pins", cause);
    if !owner.can_leave() {
        let cause = format!("{owner} is neither a token, a proxy secret nor an upper cluster");
        return Err(failed(cause));
    }

    let client = &request.client;
    check_visible(client).await?;
    let pins = pins_of(client, &owner).await?;
    if pins.is_empty() {
        let cause = format!("{owner} has no pins; \"ls --owners\" shows the owners");
        return Err(failed(cause));
    }

    let dry_run = request.flags.bool("dry-run");
    if !dry_run {
        let requests = stream::iter(&pins).map(|(cid, _)| client.end_claim(*cid, &owner));
        let responses = requests.buffer_unordered(MAX_CONCURRENT);
        responses.try_for_each(|_| future::ok(())).await?;
    }

    let kept_for_others = pins.iter().filter(|(_, is_shared)| *is_shared).count();
    output.show(&Released {
        owner,
        removed: pins.len() - kept_for_others,
        kept_for_others,
        dry_run,
    })
}

/// Returns the CID of each pin of an owner, and whether another party needs it too.
async fn pins_of(client: &RestClient, owner: &Party) -> client::Result<Vec<(Cid, bool)>> {
    let own = |pin: Pin| {
        let is_own = of(&pin).contains(owner);
        future::ok(is_own.then(|| (pin.cid, pin.claims().len() > 1)))
    };
    let pins = client.allocations("pin,meta-pin");
    pins.try_filter_map(own).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_owned_by_its_published_name() {
        let cid = "QmVtXd8Q5RgQaFMtVjPpgGymfDhNwC1EaTPj2yqPvuejPf";
        let mut pin = Pin::new(cid.parse().unwrap());
        let mut claims = pin.claims();
        let version = "name/site/1/6643ea47b8d0c/5/1799070070561927/qPvuejPf/active";
        claims[0].party = Party::from(version.to_owned());
        pin.set_claims(claims);

        assert_eq!(of(&pin), [parse("name/site")]);
    }

    #[test]
    fn bare_name_is_a_token() {
        for (text, party) in [
            ("anna", "token/anna"),
            ("token/anna", "token/anna"),
            ("secret/ci", "secret/ci"),
            ("secret", "token/secret"),
            ("user", "user"),
        ] {
            assert_eq!(parse(text).to_string(), party);
        }
    }
}
