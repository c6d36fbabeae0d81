//! Handlers that list, create and revoke scoped tokens (`/tokens`).

use cluster_api::Limit;
use cluster_api::access::Caller;
use cluster_http::Cutoff;
use cluster_http::respond::{self, Response};
use cluster_types::api::phrases::OPEN_API;
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::{
    CreatedToken, Scope, ShareRequest, TokenRequest, excerpt, parse_content_path, parse_lifetime,
};
use http::StatusCode;
use http::header::{CACHE_CONTROL, HeaderValue};

use super::error::Failure;
use super::{Answer, Call, usage};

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
    let tokens = call.api.access()?.tokens().await?;
    Ok(respond::json(StatusCode::OK, &tokens))
}

/// Handles `POST /tokens`: creates a scoped access token.
pub(super) async fn create(call: Call) -> Answer {
    let query = &call.query;
    if query.contains("share") {
        return create_share(call).await;
    }
    refuse_unknown(query, &["name", "scope", "publish", "expire-in", "quota"])?;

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

    if query.contains("quota") && !own {
        return Err(Failure::bad_request(
            "only a token with the scope own can have a quota",
        ));
    }

    let limit = if !publish.is_empty() {
        Limit::Names(publish.clone())
    } else if query.contains("quota") {
        Limit::Quota(usage::quota(&call)?)
    } else if own {
        Limit::Own
    } else {
        Limit::Scope
    };
    let creator = Caller::creator(&call.request);
    let access = call.api.access()?;
    let mut created = access.create_token(request, limit, &creator).await?;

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
    Ok(with_secret(&body))
}

/// Handles `POST /tokens?share=PATH`: creates a share.
async fn create_share(call: Call) -> Answer {
    let query = &call.query;
    let known = [
        "share",
        "name",
        "filename",
        "address",
        "reached-at",
        "published",
        "latest",
        "expire-in",
    ];
    refuse_unknown(query, &known)?;

    let path = parse_content_path(query.get("share")).map_err(|cause| {
        let shown = quote(&excerpt(query.get("share")));
        Failure::bad_request(format!(
            "share is {shown}, which starts with no CID: {cause}"
        ))
    })?;
    let lifetime = parse_lifetime(query.get("expire-in")).map_err(Failure::bad_request)?;

    let mut request = ShareRequest::new(path);
    request.expire_in = lifetime.unwrap_or(request.expire_in);
    request.token_name = query.get("name").to_owned();
    request.file_name = query.get("filename").to_owned();
    request.address = query.get("address").to_owned();
    request.reached_at = query.get("reached-at").to_owned();
    request.published_name = query.get("published").to_owned();
    request.is_latest = switch(query, "latest")?;

    let access = call.api.access()?;
    let creator = Caller::creator(&call.request);
    Ok(with_secret(&access.create_share(request, &creator).await?))
}

/// Rejects unknown parameters, so that a misspelt `expire-in` cannot yield a token that never
/// expires.
pub(super) fn refuse_unknown(query: &Query, known: &[&str]) -> Result<(), Failure> {
    let Some((key, _)) = query.iter().find(|(key, _)| !known.contains(key)) else {
        return Ok(());
    };

    let choice = match known {
        [] => "this request takes none".to_owned(),
        [others @ .., last] if !others.is_empty() => {
            format!("there are {} and {last}", others.join(", "))
        }
        _ => format!("there is only {}", known.concat()),
    };
    Err(Failure::bad_request(format!(
        "unknown parameter {key:?}; {choice}"
    )))
}

/// Reads a parameter that is `true` or `false`, or is absent.
pub(super) fn switch(query: &Query, key: &str) -> Result<bool, Failure> {
    match query.get(key) {
        "" | "false" => Ok(false),
        "true" => Ok(true),
        other => Err(Failure::bad_request(format!(
            "{key} must be true or false, not {}",
            quote(&excerpt(other))
        ))),
    }
}

pub(super) fn with_secret(body: &impl serde::Serialize) -> Response {
    let mut response = respond::json(StatusCode::OK, body);
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Handles `DELETE /tokens/{token}`: revokes a scoped access token.
pub(super) async fn revoke(call: Call) -> Answer {
    // A client that revokes its own token must learn whether the other peers have stored the
    // revocation.
    Cutoff::lift(&call.request);

    let revoked = call
        .api
        .access()?
        .revoke_token(call.params.get("token"))
        .await?;
    Ok(respond::json(StatusCode::OK, &revoked))
}
