//! Handlers that list, create and revoke scoped tokens (`/tokens`).

use cluster_api::access::Caller;
use cluster_http::{Cutoff, respond};
use cluster_types::{CreatedToken, Scope, TokenRequest};
use http::StatusCode;
use http::header::{CACHE_CONTROL, HeaderValue};

use super::error::Failure;
use super::{Answer, Call};

const OPEN_API: &str = "this API accepts requests without credentials, so a client can simply omit \
    the token; set basic_auth_credentials or require_token for each API that others can reach, or \
    give them only the port of api.remote.listen_multiaddress";

/// The response to `POST /tokens`.
#[derive(serde::Serialize)]
struct Created {
    #[serde(flatten)]
    created: CreatedToken,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    publish: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    own: bool,
}

/// Handles `GET /tokens`: lists the scoped access tokens.
pub(super) async fn list(call: Call) -> Answer {
    let tokens = call.api.listed_tokens().await?;
    Ok(respond::json(StatusCode::OK, &tokens))
}

/// Handles `POST /tokens`: creates a scoped access token.
pub(super) async fn create(call: Call) -> Answer {
    let query = &call.query;
    // Unknown parameters are rejected, so that a misspelt `expire-in` cannot yield a token that
    // never expires.
    let known = ["name", "scope", "publish", "expire-in"];
    if let Some((key, _)) = query.iter().find(|(key, _)| !known.contains(key)) {
        return Err(Failure::bad_request(format!(
            "unknown parameter {key:?}; there are name, scope, publish and expire-in"
        )));
    }

    let publish: Vec<String> = query
        .get_all("publish")
        .flat_map(|names| names.split(','))
        .map(str::to_owned)
        .collect();
    if !publish.is_empty() && query.contains("scope") {
        return Err(Failure::bad_request(
            "a token has either a scope or names to publish; give one of them",
        ));
    }

    let own = query.get("scope") == cluster_types::OWN_SCOPE;
    let scope = if publish.is_empty() && !own {
        query.get("scope")
    } else {
        Scope::Read.as_str()
    };
    let request = TokenRequest::parse(query.get("name"), scope, query.get("expire-in"));
    let request = request.map_err(Failure::bad_request)?;

    let creator = Caller::creator(&call.request);
    let mut created = if !publish.is_empty() {
        call.api
            .names()?
            .create_publish_token(&request.name, &publish, request.expire_in, &creator)
            .await?
    } else if own {
        call.api.create_own_token(request, &creator).await?
    } else {
        call.api.create_token_as(request, &creator).await?
    };

    if Caller::of(&call.request).is_none() && !call.others.is_remote_guarded {
        let separator = if created.warning.is_empty() {
            ""
        } else {
            "; also, "
        };
        created.warning = format!("{OPEN_API}{separator}{}", created.warning);
    }

    let body = Created {
        created,
        publish,
        own,
    };
    let mut response = respond::json(StatusCode::OK, &body);
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Handles `DELETE /tokens/{token}`: revokes a scoped access token.
pub(super) async fn revoke(call: Call) -> Answer {
    // A client that revokes its own token must learn whether the other peers have stored the
    // revocation.
    Cutoff::lift(&call.request);

    let revoked = call.api.revoke_token(call.params.get("token")).await?;
    Ok(respond::json(StatusCode::OK, &revoked))
}
