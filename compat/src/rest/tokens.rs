//! Handlers that list, create and revoke scoped tokens (`/tokens`).

use http::StatusCode;
use http::header::{CACHE_CONTROL, HeaderValue};

use super::error::Failure;
use super::{Answer, Call};
use crate::access::Caller;
use crate::http::{Cutoff, respond};
use crate::types::TokenRequest;

const OPEN_API: &str = "this API accepts requests without credentials, so a client can simply omit the token; set \
                        basic_auth_credentials or require_token for each API that others can reach";

/// Handles `GET /tokens`: lists the scoped access tokens.
pub(super) async fn list(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.listed_tokens().await?))
}

/// Handles `POST /tokens`: creates a scoped access token.
pub(super) async fn create(call: Call) -> Answer {
    let query = &call.query;
    // Unknown parameters are rejected, so that a misspelt `expire-in` cannot yield a token that never expires.
    if let Some((key, _)) = query.iter().find(|(key, _)| !["name", "scope", "expire-in"].contains(key)) {
        return Err(Failure::bad_request(format!(
            "unknown parameter {key:?}; there are name, scope and expire-in"
        )));
    }
    let request = TokenRequest::parse(query.get("name"), query.get("scope"), query.get("expire-in"));
    let creator = Caller::creator(&call.request);
    let mut created = call.api.create_token_as(request.map_err(Failure::bad_request)?, &creator).await?;
    if Caller::of(&call.request).is_none() {
        let separator = if created.warning.is_empty() { "" } else { "; also, " };
        created.warning = format!("{OPEN_API}{separator}{}", created.warning);
    }
    let mut response = respond::json(StatusCode::OK, &created);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Handles `DELETE /tokens/{token}`: revokes a scoped access token.
pub(super) async fn revoke(call: Call) -> Answer {
    // A client that revokes its own token must learn whether the other peers have stored the revocation.
    Cutoff::lift(&call.request);
    Ok(respond::json(StatusCode::OK, &call.api.revoke_token(call.params.get("token")).await?))
}
