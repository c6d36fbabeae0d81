//! The `pin rm` command. With `--everyone` it is a takedown, which ends the pins of guests too.

use args::table::Values;
use cluster_client::RestClient;
use cluster_types::{Cid, Claim, FilePin, PartyKind, Pin, TrackerStatus, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future};
use tokio::time::Instant;

use super::pin::{finish_write, path};
use super::unpin_confirmation;
use crate::escape::pin_argument;
use crate::lookup::{labels, names};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// How many of the latest removals are searched for the one that has just been made.
const MAX_SEARCHED: usize = 100;

/// Runs the `pin rm` command.
pub(crate) async fn rm(
    request: &Request<'_>,
    given_name: Option<String>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = &request.client;
    let path = path(&request.arg(0))?;
    let removed = if request.flags.bool("everyone") {
        confirm_tokens(request, &path, output).await?;
        client.take_down_path(&path).await?
    } else if let Some(name) = given_name {
        match remove_name(client, cid(&request.arg(0))?, &name, output).await? {
            ByName::Unpinned(removed) => removed,
            ByName::Kept(left) => return output.show(&left),
        }
    } else {
        confirm_tokens(request, &path, output).await?;
        client.unpin_path(&path).await?
    };

    let claims = removed.claims();
    let may_stay = removed.has_versions() || claims.iter().any(is_of_token);
    let left = if may_stay {
        remaining(client, removed.cid).await?
    } else {
        None
    };
    let staying = left.as_ref().map(Pin::claims).unwrap_or_default();

    let has_ended = |claim: &&Claim| staying.iter().all(|other| other.party != claim.party);
    let ended = describe(
        claims
            .iter()
            .filter(|claim| is_of_token(claim))
            .filter(has_ended),
    );
    if !ended.is_empty() {
        let cid = removed.cid;
        output.note(&format!(
            "This has ended the pin of {ended}. To undo that, run \"pin restore {cid}\"."
        ));
    }
    note_versions(&removed, left.is_some(), output);

    let guests = describe(staying.iter().filter(|claim| is_of_token(claim)));
    if !guests.is_empty() {
        output.note(&format!(
            "The content stays pinned for {guests}. To take it down, run \
             \"pin rm --everyone {}\".",
            removed.cid
        ));
    }

    if let Some(left) = left {
        return output.show(&left);
    }

    let target = TrackerStatus::UNPINNED;
    let is_brief = output.view().is_some() || request.flags.is_shortcut;
    if !is_brief || request.flags.bool("wait") {
        finish_write(request, output, &removed, target, Instant::now()).await?;
    } else if output.view().is_none() {
        output.show(&removed)?;
    }
    if request.flags.bool("wait") {
        unpin_confirmation::confirm(client, &removed, output).await;
    }

    if output.is_for_person() {
        output.note(&closing_line(client, &removed).await);
    }
    Ok(())
}

/// What the removal of a name has done.
enum ByName {
    /// It was the last name of this pin.
    Unpinned(Pin),
    /// The pin stays like this, under another name.
    Kept(Pin),
}

/// Removes a name of a pin, which the user has typed as `text`.
async fn remove_name(
    client: &RestClient,
    cid: Cid,
    text: &str,
    output: &mut Output<'_>,
) -> Result<ByName, Failure> {
    let name = names::stored_spelling(&names::names_of(client, cid).await?, text);
    let Some(removed) = client.remove_pin_name(cid, &name).await? else {
        // This peer can remove a pin only with all its names.
        names::refuse_shared(client, cid).await?;
        let path = format!("/ipfs/{cid}");
        let removed = client.unpin_path_sparing_guests(&path).await?;
        return Ok(ByName::Unpinned(removed));
    };

    let Some(FilePin { pin, file }) = labels::pins_of(client, &[cid]).await?.pop() else {
        return Ok(ByName::Unpinned(removed));
    };
    let mut others = pin.names(&file);
    others.remove(&name);
    if others.is_empty() {
        return Ok(ByName::Unpinned(removed));
    }

    output.note(&format!(
        "Removed the name {name:?}. The content stays pinned as {}.",
        names::describe_names(&others)
    ));
    Ok(ByName::Kept(pin))
}

/// Says what was removed, and how to undo that if the peer can.
async fn closing_line(client: &RestClient, removed: &Pin) -> String {
    let latest = client.removed_files(None).take(MAX_SEARCHED);
    let mut own = latest.try_filter(|record| future::ready(record.pin.cid == removed.cid));
    let record = own.try_next().await.ok().flatten().map(labels::of_removed);

    let label = record.as_ref().map(FilePin::label);
    let name = pin_argument(label.unwrap_or(&removed.options.name), removed.cid);
    match record {
        Some(_) => format!("Removed {name}. To undo that, run \"pin restore {name}\"."),
        None => format!("Removed {name}."),
    }
}

/// Returns the question to ask before `pin rm` with these flags ends the pins of tokens.
pub async fn tokens_question(client: &RestClient, flags: &Values, cid: Cid) -> Option<String> {
    // If the pin cannot be read, the removal reports the peer's error.
    let claims = client.allocation(cid).await.ok()?.claims();
    let is_takedown = flags.bool("everyone");
    let is_ended = |claim: &&Claim| is_of_token(claim) && (is_takedown || !claim.is_guest);

    let tokens = describe(claims.iter().filter(is_ended));
    (!tokens.is_empty()).then(|| format!("End the pin of {tokens} on {cid}"))
}

/// Asks on a terminal. The shell has asked already.
async fn confirm_tokens(
    request: &Request<'_>,
    path: &str,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let cid = path
        .strip_prefix("/ipfs/")
        .and_then(|text| parse_cid(text).ok());
    let Some(cid) = cid.filter(|_| output.can_ask()) else {
        return Ok(());
    };
    let Some(question) = tokens_question(&request.client, request.flags, cid).await else {
        return Ok(());
    };
    output.confirm(&question, "removing the pin")
}

async fn remaining(client: &RestClient, cid: Cid) -> Result<Option<Pin>, Failure> {
    match client.allocation(cid).await {
        Ok(left) => Ok(Some(left)),
        Err(error) if error.code == 404 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn note_versions(removed: &Pin, is_left: bool, output: &mut Output<'_>) {
    let Some(version) = removed.version_claims().next() else {
        return;
    };

    let cid = removed.cid;
    let number = version.number;
    let name = version.name;
    output.note(&if is_left {
        format!(
            "The other claims have ended, but {cid} stays pinned as version {number} of {name}."
        )
    } else {
        format!(
            "This peer does not protect published names, so it has also removed version {number} \
             of {name}. To undo that, run \"pin restore {cid}\" with a Rust peer."
        )
    });
}

fn is_of_token(claim: &Claim) -> bool {
    matches!(claim.party.kind(), PartyKind::Token | PartyKind::Secret)
}

fn describe<'a>(claims: impl Iterator<Item = &'a Claim>) -> String {
    claims
        .map(Claim::describe)
        .collect::<Vec<_>>()
        .join(" and ")
}
