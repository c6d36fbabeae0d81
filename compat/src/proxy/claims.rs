//! Determines for which party a request makes claims, and ends the claims of a client.

use std::sync::Arc;

use cluster_api::access::Caller;
use cluster_api::{ClusterApi, PinRequest, Requester, Result};
use cluster_http::conn::Request;
use cluster_types::{Cid, Party, Pin, PinMode, PinOptions, PinType, Scope, parse_cid};

use super::authorization::AccessRequest;
use super::dispatch::Context;
use super::{Shared, upper};

/// A client whose credentials do not allow this command cannot remove pins, so it is a party of its
/// own.
const PIN_RM: &str = "/api/v0/pin/rm";
/// The commands with which a client makes claims.
const PIN_ADD: &str = "/api/v0/pin/add";
const ADD: &str = "/api/v0/add";

/// The name of the party of all restricted secrets that only the daemon knows. The proxy cannot
/// learn their names, and a hash in the pinset would help to guess them.
const DAEMON_SECRETS: &str = "(daemon)";

/// Returns the cluster with the permissions and the party of a request's client.
pub(super) fn api_for(
    shared: &Shared,
    request: &Request,
) -> impl Future<Output = Arc<dyn ClusterApi>> + Send {
    let api = Caller::api_for(request, &shared.api);
    let upper = upper::identity(request.headers()).map(Party::upper_cluster);
    let secret = restricted_secret(shared, request, PIN_RM);

    async move {
        let party = secret.await.or(upper);
        party.and_then(|party| api.acting_for(party)).unwrap_or(api)
    }
}

/// Returns the party of the client's secret, if it has one that does not allow `command`.
fn restricted_secret(
    shared: &Shared,
    request: &Request,
    command: &'static str,
) -> impl Future<Output = Option<Party>> + Send {
    let (secret, access) = match Caller::of(request) {
        Some(Caller::Secret(secret)) => (secret.party_unless_allowed(command), None),
        Some(_) => (None, None),
        None => {
            let access = AccessRequest::new(command, request);
            (None, Some(access).filter(AccessRequest::has_secret))
        }
    };

    async move {
        match access {
            Some(access) if !shared.verdicts.allows(access.clone()).await => {
                Some(Party::secret(DAEMON_SECRETS))
            }
            _ => secret,
        }
    }
}

/// Returns the party whose claims a client means when it asks whether a CID is pinned. An upper
/// cluster makes its claims itself. A client that cannot pin means those of the users, and a token
/// with the scope `own` sees its claims as theirs.
pub(super) fn asking_party(
    shared: &Shared,
    request: &Request,
) -> impl Future<Output = Option<Party>> + Send {
    let is_user = upper::requester(request.headers()) == Requester::User;
    let token = match Caller::of(request) {
        Some(Caller::Token(session)) if session.token.scope == Scope::Add && !session.is_guest => {
            Some(Party::of_token(&session.token))
        }
        _ => None,
    };
    let [cannot_unpin, cannot_pin, cannot_add] =
        [PIN_RM, PIN_ADD, ADD].map(|command| restricted_secret(shared, request, command));

    async move {
        let mut secret = cannot_unpin.await;
        if secret.is_some() && cannot_pin.await.is_some() && cannot_add.await.is_some() {
            secret = None;
        }
        is_user.then(|| token.or(secret).unwrap_or_else(Party::users))
    }
}

/// Ends the client's claims on a pin.
pub(super) async fn release(context: &Context, cid: Cid) -> Result<()> {
    let Context {
        api,
        shared,
        requester,
        ..
    } = context;
    let released = api.release_pin(cid, *requester).await;
    let has_failed = matches!(&released, Err(cause) if !cause.is_not_found());
    if *requester != Requester::UpperCluster || has_failed {
        return released;
    }

    // The upper peer may have made its claim before it was upgraded. That claim is all that is left
    // if an earlier request was interrupted.
    let is_claimed_anonymously = api
        .allocation(cid)
        .await
        .is_ok_and(|pin| has_anonymous_claim(&**api, &pin));
    if !is_claimed_anonymously || shared.anonymous_upper.runs_beside(context.upper_peer).await {
        return released;
    }

    let cluster = Arc::clone(&shared.api).reporting_to(context.notice.clone());
    match cluster.release_pin(cid, *requester).await {
        Err(cause) if cause.is_not_found() => released,
        released => released,
    }
}

/// Returns whether a pin has the claim of the upper peers that do not identify themselves. It is
/// named after this peer.
fn has_anonymous_claim(api: &dyn ClusterApi, pin: &Pin) -> bool {
    let party = api
        .daemon_peers()
        .first()
        .copied()
        .map(Party::upper_cluster);
    pin.claims()
        .into_iter()
        .any(|claim| Some(claim.party) == party)
}

/// Makes the claim of a Go peer that asks with `pin/ls` whether its daemon has a pin. Such a peer
/// asks only about pins that it needs, and sends no `pin/add` if another party has the pin already.
pub(super) async fn claim_listed(context: &Context) -> Result<()> {
    let api = &context.api;
    let Ok(cid) = parse_cid(context.query.get("arg")) else {
        return Ok(());
    };
    let Ok(pin) = api.allocation(cid).await else {
        return Ok(());
    };

    let mode = PinMode::parse(context.query.get("type"));
    let needs_claim = !has_anonymous_claim(&**api, &pin)
        && matches!(pin.pin_type, PinType::Data | PinType::Meta)
        && mode == PinMode::from_depth(pin.max_depth);
    if !needs_claim {
        return Ok(());
    }

    let options = PinOptions {
        mode,
        ..PinOptions::default()
    };
    let claim = PinRequest::new(Pin::with_options(cid, options), Requester::UpperCluster);
    api.merge_pin(claim).await?;
    Ok(())
}
