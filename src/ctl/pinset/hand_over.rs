//! The `pin hand-over` command.
//!
//! A Go cluster does not record who has made a pin, so after a migration all pins belong to the
//! users. An upper cluster adds its own claim, but its unpin then frees nothing. Only the operator
//! knows whether the users need such a pin too.

use args::declare::command;
use args::table::{Command, Flag};
use cluster_types::go::time::Time;
use cluster_types::{Claim, Party, PartyKind, Pin};
use futures::{StreamExt as _, TryStreamExt as _, future};
use serde::Serialize;

use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Maximum number of claims that are ended at the same time.
const MAX_CONCURRENT: usize = 16;

/// Declares the `hand-over` subcommand of `pin`.
pub(crate) fn pin_subcommands() -> Vec<Command> {
    vec![command(
        "hand-over",
        "",
        "Let an upper cluster own the pins that it made before a migration from Go",
        "
Run this in the lower cluster of a stack. It ends your claim on each pin that an
upper cluster needs too, so that an unpin above frees it here. A pin stays yours
if you have given it a name, metadata or an expiry.

Nothing is unpinned now. \"pin add\" makes a pin yours again.
",
        vec![Flag::bool("dry-run", "Only list the pins")],
    )]
}

/// A pin that is handed over.
#[derive(Serialize)]
struct HandedOver {
    cid: String,
    to: Party,
}

impl HandedOver {
    /// Returns the row of a pin that an upper cluster claims, and may also have made.
    fn of(pin: &Pin) -> Option<Self> {
        let claims = pin.claims();
        let upper = claims
            .iter()
            .find(|claim| claim.party.kind() == PartyKind::UpperCluster && !claim.is_given_up())?;

        claims.iter().any(is_bare_claim_of_users).then(|| Self {
            cid: pin.cid.to_string(),
            to: upper.party.clone(),
        })
    }
}

impl Text for HandedOver {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{} | {}", self.cid, self.to);
    }
}

/// Returns whether a claim of the users has none of the options that Go's proxy cannot set.
fn is_bare_claim_of_users(claim: &Claim) -> bool {
    let options = &claim.options;
    claim.party == Party::users()
        && options.name.is_empty()
        && options.metadata.as_ref().is_none_or(|it| it.is_empty())
        && options.expire_at.unix() <= 0
}

/// Runs the `pin hand-over` command.
pub(crate) async fn run(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let client = request.client.clone();
    let is_dry_run = request.flags.bool("dry-run");
    let pins = client.allocations("pin");
    let rows = pins.try_filter_map(|pin| {
        let row = HandedOver::of(&pin);
        future::ok(row.map(|row| (pin.cid, row)))
    });

    let hand_over = move |(cid, row)| {
        let client = client.clone();
        async move {
            if !is_dry_run {
                client.end_claim(cid, &Party::users()).await?;
            }
            Ok(row)
        }
    };
    let handed = rows.map_ok(hand_over).try_buffered(MAX_CONCURRENT);
    output.stream(handed.boxed()).await
}
